//! Light message queues (LMQ) at a running broker. `tests/interop/light_queues.rs` compares the responses with Java's.

use bytes::BytesMut;
use mqcontainer_protocol::batch::{self, BatchMessage};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::{message_id, sys_flag};

use crate::support::light_queues::{self as lmq, CONFIG_LINES};
use crate::support::requests::{command, with_fields};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, member_tables,
    only_on_master, send_command, until,
};

const QUEUE: &str = "%LMQ%home%+%me@example.com%";
const GROUP: &str = "%LMQ%GID@@@device 1";

/// A broker named `a` that has the topic `home`.
struct Fixture {
    running: TestContainer,
    tables: String,
    address: String,
    peer: TestClient,
}

impl Fixture {
    /// Starts the broker with the additional configuration `lines`.
    async fn start(lines: &str) -> TestResult<Fixture> {
        let port = free_port();
        let tables = broker_table("a", port) + "messageDelayLevel = \"1s\"\n" + lines;
        let running = TestContainer::start(&tables).await?;
        let fixture = Fixture { running, tables, address: format!("127.0.0.1:{port}"), peer: TestClient::new() };
        fixture.call(create_topic_command("home", "NORMAL", 1)).await?;
        Ok(fixture)
    }

    async fn call(&self, command: Command) -> TestResult<Command> {
        self.peer.call(&self.address, command).await
    }

    /// Sends `command` and returns the response code.
    async fn code(&self, command: Command) -> TestResult<i32> {
        Ok(self.peer.call_any_code(&self.address, command).await?.code)
    }

    async fn bodies(&self, queue: &str, count: usize) -> TestResult<Vec<String>> {
        self.peer.pull_all(&self.address, queue, count).await
    }
}

#[apply(simulated_test!)]
async fn every_kind_of_send_reaches_a_light_queue_exactly_once() -> TestResult<()> {
    let broker = Fixture::start(CONFIG_LINES).await?;
    let half = broker.call(lmq::send("home", QUEUE, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}examples", "committed")).await?;
    broker.call(lmq::send("home", &format!("{QUEUE},{QUEUE},"), "", "listed twice")).await?;
    let mut body = BytesMut::new();
    for text in ["batch 1", "batch 2"] {
        let properties = lmq::properties(QUEUE, "INNER_MULTI_QUEUE_OFFSET\u{1}0");
        batch::encode(&BatchMessage { flag: 0, body: text.as_bytes(), properties: properties.as_bytes() }, &mut body)?;
    }
    // `m` is the batch flag in a `SEND_MESSAGE_V2` header.
    broker.call(with_fields(send_command("home", None, body.freeze()), &[("m", "true")])).await?;
    assert_eq!(broker.bodies(QUEUE, 3).await?, ["listed twice", "batch 1", "batch 2"]);

    let half = SendResponse::decode(&half.ext)?;
    let position = message_id::decode(half.msg_id).ok_or("no message id")?.1.to_string();
    let (offset, commit) = (half.queue_offset.to_string(), sys_flag::TRANSACTION_COMMIT.to_string());
    let fields = [("tranStateTableOffset", &*offset), ("commitLogOffset", &position), ("commitOrRollback", &commit)];
    let end = command(request::END_TRANSACTION, &[("producerGroup", "examples"), ("msgId", "any")]);
    broker.call(with_fields(end, &fields)).await?;
    let stored = broker.call(lmq::pull(QUEUE, GROUP, 0)).await?.body.to_bytes();
    let first = records(&stored, BodyCrc::Check).next().ok_or("no record")??.physical_offset.to_string();
    // Delay level 1 sends the message back to the retry topic, and -1 to the dead letter queue.
    for level in ["1", "-1"] {
        let fields = [("offset", &*first), ("group", "g"), ("delayLevel", level)];
        broker.call(command(request::CONSUMER_SEND_MSG_BACK, &fields)).await?;
    }
    broker.call(lmq::send("home", QUEUE, "DELAY\u{1}1", "delayed")).await?;
    broker.call(lmq::send("home", QUEUE, "TIMER_DELAY_MS\u{1}500", "timer")).await?;
    for topic in ["%RETRY%g", "%DLQ%g"] {
        broker.bodies(topic, 1).await?;
    }
    let mut later = broker.bodies(QUEUE, 6).await?.split_off(3);
    later.sort();
    assert_eq!(later, ["committed", "delayed", "timer"]);
    broker.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_send_that_cannot_reach_all_its_queues_is_rejected() -> TestResult<()> {
    let broker = Fixture::start(&format!("{CONFIG_LINES}enableLmqQuota = true\nmaxLmqConsumeQueueNum = 1\n")).await?;
    let (too_long, too_many) = (format!("%LMQ%{}", "x".repeat(251)), ["%LMQ%a"; 2_000].join(","));
    for list in ["%LMQ%a,home", "%LMQ%../a", "%LMQ%a,,%LMQ%b", "%LMQ%$other$lite", &too_long, &too_many] {
        assert_eq!(broker.code(lmq::send("home", list, "", "m")).await?, response::MESSAGE_ILLEGAL, "{list}");
    }
    assert_eq!(broker.code(lmq::send("home", "%LMQ%a,%LMQ%b", "", "m")).await?, response::LMQ_QUOTA_EXCEEDED);
    let listed_twice = format!("{QUEUE},{QUEUE}");
    for (list, code) in [(&*listed_twice, 0), ("%LMQ%second", response::LMQ_QUOTA_EXCEEDED), (QUEUE, 0)] {
        assert_eq!(broker.code(lmq::send("home", list, "", "m")).await?, code, "{list}");
    }
    let direct = send_command("%LMQ%second", None, "m".into());
    assert_eq!(broker.code(direct).await?, response::LMQ_QUOTA_EXCEEDED);
    assert_eq!(broker.bodies("home", 2).await?.len(), 2);
    let info = broker.call(command(request::GET_BROKER_LITE_INFO, &[])).await?;
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&info.body.to_bytes())?["currentLmqNum"], 1);
    broker.call(command(request::DELETE_TOPIC_IN_BROKER, &[("topic", QUEUE)])).await?;
    broker.call(lmq::send("home", "%LMQ%second", "", "m")).await?;
    broker.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn the_multi_dispatch_property_has_no_effect_while_lmq_is_disabled() -> TestResult<()> {
    let broker = Fixture::start("").await?;
    broker.call(lmq::send("home", "%LMQ%a,%LMQ%/", "", "m")).await?;
    broker.bodies("home", 1).await?;
    assert_eq!(broker.code(lmq::pull("%LMQ%a", "g", 0)).await?, response::TOPIC_NOT_EXIST);
    assert_eq!(broker.peer.offset(&broker.address, request::GET_MAX_OFFSET, "%LMQ%a").await?, QueueOffset(0));
    broker.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn offsets_survive_a_restart_without_entries_in_the_topic_and_group_tables() -> TestResult<()> {
    let broker = Fixture::start(&format!("{CONFIG_LINES}autoCreateSubscriptionGroup = false\n")).await?;
    let (polled, sent) =
        tokio::join!(broker.call(lmq::long_poll(QUEUE, GROUP, 0)), broker.call(lmq::send("home", QUEUE, "", "m")));
    assert_eq!((polled?.ext.get("nextBeginOffset"), sent?.code), (Some("1"), 0));
    broker.call(lmq::commit_offset(QUEUE, GROUP, 1)).await?;
    broker.call(create_topic_command("wide", "NORMAL", 2)).await?;
    let second_queue = [("queueId", "1")];
    // `e` is the queue id in a `SEND_MESSAGE_V2` header.
    broker.call(with_fields(send_command("wide", None, "m".into()), &[("e", "1")])).await?;
    broker.call(with_fields(lmq::commit_offset("wide", GROUP, 1), &second_queue)).await?;

    let running = TestContainer::start_in(broker.running.stop().await, &broker.tables, |env| env).await?;
    let broker = Fixture { running, peer: TestClient::new(), ..broker };
    assert_eq!(broker.call(lmq::query_offset(QUEUE, GROUP)).await?.ext.get("offset"), Some("1"));
    let query = with_fields(lmq::query_offset("wide", GROUP), &second_queue);
    assert_eq!(broker.call(query).await?.ext.get("offset"), Some("1"));
    for file in ["topics.json", "subscriptionGroup.json"] {
        assert!(!std::fs::read_to_string(broker.running.file("a/config").join(file))?.contains("%LMQ%"), "{file}");
    }
    broker.running.stop().await;
    Ok(())
}

/// rocketmq-mqtt sends such a pop for the shared subscription `$share/workers/home/door`.
#[apply(simulated_test!)]
async fn a_held_pop_from_the_max_offset_gets_the_message_that_creates_its_queue() -> TestResult<()> {
    let (broker, queue) = (Fixture::start(CONFIG_LINES).await?, "%LMQ%$share%workers%home%door%");
    let fields = [("initMode", "1"), ("expType", "TAG"), ("exp", "*")];
    let pop = with_fields(lmq::pop(queue, "workers", 60_000, 50_000), &fields);
    let is_held = || async {
        let query = command(request::POLLING_INFO, &[("consumerGroup", "workers"), ("topic", queue), ("queueId", "0")]);
        broker.call(query).await.is_ok_and(|info| info.ext.get("pollingNum") == Some("1"))
    };
    let send = async {
        until("the pop is held", is_held).await;
        broker.call(lmq::send("home", &format!("{queue},%LMQ%$share%others%home%door%"), "", "m")).await
    };
    let (popped, sent) = tokio::join!(broker.call(pop), send);
    sent?;
    // `msgOffsetInfo` holds the retry flag, the queue id and the queue offsets of the popped messages.
    assert_eq!(popped?.ext.get("msgOffsetInfo"), Some("0 0 0"));
    broker.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_pop_uses_the_offsets_of_the_light_queue_and_redelivers_what_is_not_acknowledged() -> TestResult<()> {
    let broker = Fixture::start(CONFIG_LINES).await?;
    for (list, body) in [("%LMQ%other", "shifts the topic's offsets"), (QUEUE, "acknowledged"), (QUEUE, "redelivered")]
    {
        broker.call(lmq::send("home", list, "", body)).await?;
    }
    broker.bodies(QUEUE, 2).await?;
    let popped = broker.call(lmq::pop(QUEUE, "shared", 3_600_000, 50_000)).await?;
    assert_eq!(popped.ext.get("msgOffsetInfo"), Some("0 0 0,1"));
    broker.call(lmq::ack(QUEUE, "shared", &popped, "a", 0)).await?;
    let release = with_fields(lmq::ack(QUEUE, "shared", &popped, "a", 1), &[("invisibleTime", "1")]);
    broker.call(Command { code: request::CHANGE_MESSAGE_INVISIBLETIME, ..release }).await?;
    let again = broker.call(lmq::pop(QUEUE, "shared", 3_600_000, 50_000)).await?.body.to_bytes();
    let again: Vec<_> = records(&again, BodyCrc::Check).collect::<Result<_, _>>()?;
    let again: Vec<_> =
        again.iter().map(|record| (record.body, record.queue_offset.0, record.reconsume_times)).collect();
    assert_eq!(again, [(&b"redelivered"[..], 1, 1)]);
    broker.running.stop().await;
    Ok(())
}

/// Sends messages to a light queue at the master among `replicas`, commits a consumer offset and deletes the queue.
/// Checks that every replica builds and then deletes the queue, and that the master forgets the consumer offset. A
/// second round checks that the recreated queue starts at offset 0.
async fn check_replication(replicas: &[u16]) -> TestResult<()> {
    let (peer, replicas): (_, Vec<_>) =
        (TestClient::new(), replicas.iter().map(|port| format!("127.0.0.1:{port}")).collect());
    let (peer, master) = (&peer, std::cell::Cell::new(0));
    until("a master has created the topic", || async {
        master.set((master.get() + 1) % replicas.len());
        peer.call(&replicas[master.get()], only_on_master(create_topic_command("home", "NORMAL", 1))).await.is_ok()
    })
    .await;
    let master = &replicas[master.get()];
    for expected in [2, 1] {
        for _ in 0..expected {
            peer.call(master, lmq::send("home", QUEUE, "", "m")).await?;
        }
        peer.call(master, lmq::commit_offset(QUEUE, GROUP, expected)).await?;
        let committed = peer.call(master, lmq::query_offset(QUEUE, GROUP)).await?;
        assert_eq!(committed.ext.get("offset"), Some(&*expected.to_string()));
        for replica in &replicas {
            let has_max_offset = || async {
                peer.offset(replica, request::GET_MAX_OFFSET, QUEUE).await.is_ok_and(|max| max.0 == expected)
            };
            until("the replica has the messages", has_max_offset).await;
        }
        peer.call(master, command(request::DELETE_TOPIC_IN_BROKER, &[("topic", QUEUE)])).await?;
        for replica in &replicas {
            let is_empty =
                || async { peer.offset(replica, request::GET_MAX_OFFSET, QUEUE).await.is_ok_and(|max| max.0 == 0) };
            until("the replica has deleted the queue", is_empty).await;
        }
        assert_eq!(peer.call_any_code(master, lmq::query_offset(QUEUE, GROUP)).await?.code, response::QUERY_NOT_FOUND);
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_builds_and_deletes_the_light_queues_of_its_master() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port()]);
    let slave = format!("brokerRole = \"SLAVE\"\nbrokerId = 1\nstorePathRootDir = {:?}\n", dir.path().join("slave"));
    let tables = ports.map(|port| broker_table("a", port) + CONFIG_LINES).concat() + &slave;
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    check_replication(&ports).await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_slave_with_lmq_disabled_builds_and_deletes_the_light_queues_of_its_master() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port()]);
    let slave = format!("brokerRole = \"SLAVE\"\nbrokerId = 1\nstorePathRootDir = {:?}\n", dir.path().join("slave"));
    let tables = broker_table("a", ports[0]) + CONFIG_LINES + &broker_table("a", ports[1]) + &slave;
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    check_replication(&ports).await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn dledger_members_build_and_delete_the_light_queues_of_their_leader() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    let tables = member_tables("a", &ports, dir.path()).into_iter().map(|table| table + CONFIG_LINES);
    let running = TestContainer::start_in(dir, &tables.collect::<String>(), |env| env).await?;
    check_replication(&ports).await?;
    running.stop().await;
    Ok(())
}
