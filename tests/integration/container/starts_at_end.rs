//! Consumers that fetch the end of a queue themselves. Their requests come in the order in which Java's client sends them.

use std::time::Duration;

use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use serde_json::json;

use crate::support::grpc::TOPIC;
use crate::support::proxy_cluster::{Cluster, READ_WRITE, proxy_table, update_topic};
use crate::support::requests::{command, command_with_body, with_fields};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, free_port, launch, pull_command, until,
};

const SETTINGS: &str = "groups.expiring_prefixes = ['live-']\n";

/// Far longer than the moment by which a start may be early.
const PAUSE: Duration = Duration::from_secs(3);

/// A name, the message model and the consume type. Names that begin with `live-` are those of expiring groups.
type Kind = [&'static str; 3];

const BROADCASTING: Kind = ["all", "BROADCASTING", "CONSUME_PASSIVELY"];
const LITE_PULL: Kind = ["lite", "CLUSTERING", "CONSUME_ACTIVELY"];
const KINDS: [Kind; 6] = [
    BROADCASTING,
    LITE_PULL,
    ["push", "CLUSTERING", "CONSUME_PASSIVELY"],
    ["all-lite", "BROADCASTING", "CONSUME_ACTIVELY"],
    ["live-all", "BROADCASTING", "CONSUME_PASSIVELY"],
    ["live-lite", "CLUSTERING", "CONSUME_ACTIVELY"],
];

/// A consumer with connections of its own. It reads the queue of the broker `b1`.
struct Consumer {
    client: TestClient,
    kind: Kind,
    group: String,
    id: String,
}

impl Consumer {
    fn new(kind: Kind, group_suffix: &str, id: &str) -> Consumer {
        Consumer { client: TestClient::new(), kind, group: format!("{}{group_suffix}", kind[0]), id: id.to_owned() }
    }

    /// Like a subscription that was renewed in a rebalance, this one does not tell when the consumer started.
    async fn heartbeat(&self, address: &str) -> TestResult<()> {
        let data = json!({
            "groupName": self.group, "messageModel": self.kind[1], "consumeType": self.kind[2],
            "subscriptionDataSet": [{"topic": TOPIC, "subString": "*"}],
        });
        let heartbeat = json!({"clientID": self.id, "consumerDataSet": [data]});
        self.client.call(address, command_with_body(request::HEART_BEAT, &[], &heartbeat)).await.map(drop)
    }

    async fn call(&self, address: &str, request: Command) -> TestResult<Command> {
        let fields = [("consumerGroup", self.group.as_str()), ("topic", TOPIC), ("queueId", "0"), ("bname", "b1")];
        self.client.call_any_code(address, with_fields(request, &fields)).await
    }

    async fn offset(&self, address: &str, code: i32) -> TestResult<Option<i64>> {
        let answer = self.call(address, command(code, &[])).await?;
        assert!(matches!(answer.code, response::SUCCESS | response::QUERY_NOT_FOUND), "{answer:?}");
        Ok(answer.ext.get("offset").map(str::parse).transpose()?)
    }

    async fn end(&self, address: &str) -> TestResult<i64> {
        Ok(self.offset(address, request::GET_MAX_OFFSET).await?.ok_or("the queue has no end")?)
    }

    /// Java: `computePullFromWhere` with `CONSUME_FROM_LAST_OFFSET`.
    async fn first_offset(&self, address: &str) -> TestResult<i64> {
        if self.kind[1] == "CLUSTERING"
            && let Some(offset) = self.offset(address, request::QUERY_CONSUMER_OFFSET).await?
        {
            return Ok(offset);
        }
        self.end(address).await
    }

    /// Pulls until nothing is left.
    async fn read(&self, address: &str, mut next: i64) -> TestResult<Vec<String>> {
        let mut bodies = Vec::new();
        for _ in 0..10 {
            let answer = self.call(address, pull_command(TOPIC, QueueOffset(next))).await?;
            if answer.code == response::PULL_NOT_FOUND {
                return Ok(bodies);
            }
            assert!(matches!(answer.code, response::SUCCESS | response::PULL_RETRY_IMMEDIATELY), "{answer:?}");
            for record in records(&answer.body.to_bytes(), BodyCrc::Check) {
                bodies.push(String::from_utf8_lossy(record?.body).into_owned());
            }
            next = answer.ext.get("nextBeginOffset").ok_or("the response has no next offset")?.parse()?;
        }
        Err(format!("{} does not reach the end", self.group).into())
    }

    /// A broadcasting consumer's heartbeat comes late, and that of a clustering one not at all.
    async fn start(&self, address: &str) -> TestResult<Vec<String>> {
        let first = self.first_offset(address).await?;
        let late_heartbeat = async {
            if self.kind[1] == "CLUSTERING" {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
            self.heartbeat(address).await
        };
        let (bodies, heartbeat) = tokio::join!(self.read(address, first), late_heartbeat);
        heartbeat.and(bodies)
    }
}

async fn send_and_pause(admin: &TestClient, broker: &str, body: &str) -> TestResult<()> {
    admin.send(broker, TOPIC, body).await?;
    tokio::time::sleep(PAUSE).await;
    Ok(())
}

/// Gives a queue a history without its first message, so that the broker does not offer all of it.
async fn write_history(admin: &TestClient, broker: &str) -> TestResult<()> {
    send_and_pause(admin, broker, "purged").await?;
    admin.call(broker, command(own::PURGE_TOPIC, &[("topic", TOPIC), ("bytesToKeep", "0")])).await?;
    assert_eq!(admin.offset(broker, request::GET_MIN_OFFSET, TOPIC).await?, QueueOffset(1));
    send_and_pause(admin, broker, "old").await
}

async fn cluster_with_history() -> TestResult<Cluster> {
    let cluster = Cluster::start(2, SETTINGS, "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    write_history(&cluster.admin, &cluster.brokers[1]).await?;
    Ok(cluster)
}

#[apply(simulated_test!)]
async fn a_broker_that_is_reached_late_delivers_exactly_what_came_after_the_start() -> TestResult<()> {
    let Cluster { running, brokers, admin } = cluster_with_history().await?;
    let [overtaking, renewed] =
        ["-overtaking", "-renewed"].map(|name| KINDS.map(|kind| Consumer::new(kind, name, "c")));
    for consumer in overtaking.iter().chain(&renewed) {
        consumer.heartbeat(&brokers[0]).await?;
    }
    send_and_pause(&admin, &brokers[1], "new").await?;
    for consumer in &renewed {
        consumer.heartbeat(&brokers[1]).await?;
    }
    for consumer in overtaking.iter().chain(&renewed) {
        assert_eq!(consumer.start(&brokers[1]).await?, ["new"], "{}", consumer.group);
        assert_eq!(consumer.end(&brokers[1]).await?, 3, "{}", consumer.group);
    }
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_returning_broker_delivers_what_it_took_before_the_first_pull() -> TestResult<()> {
    let cluster = Cluster::start(1, SETTINGS, "").await;
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let (dir, [admin, namesrv, port]) = (tempfile::tempdir()?, [(); 3].map(|()| free_port()));
    let text = configuration(dir.path(), admin, namesrv, &format!("{SETTINGS}{}", broker_table("b1", port)))
        .replace("[container]\n", &format!("[container]\nnamesrvAddr = '{}'\n", cluster.running.namesrv));
    let address = format!("127.0.0.1:{port}");
    let other = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    until("the second broker has the topic", || async {
        cluster.admin.call(&address, update_topic(TOPIC, "NORMAL", 1, READ_WRITE)).await.is_ok()
    })
    .await;
    write_history(&cluster.admin, &address).await?;
    let dir = other.stop().await;
    let [known, unknown] = ["-known", "-unknown"].map(|name| KINDS.map(|kind| Consumer::new(kind, name, "c")));
    for consumer in &known {
        consumer.heartbeat(&cluster.brokers[0]).await?;
    }
    let other = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    until("the second broker takes a message", || async { cluster.admin.send(&address, TOPIC, "new").await.is_ok() })
        .await;
    tokio::time::sleep(PAUSE).await;
    for consumer in known.iter().chain(&unknown) {
        assert_eq!(consumer.start(&address).await?, ["old", "new"], "{}", consumer.group);
    }
    other.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_new_consumer_of_a_healthy_cluster_gets_no_history_even_beside_an_old_broadcasting_one() -> TestResult<()> {
    let Cluster { running, brokers, admin } = cluster_with_history().await?;
    let veterans =
        KINDS.into_iter().filter(|kind| kind[1] == "BROADCASTING").map(|kind| Consumer::new(kind, "", "old"));
    let veterans = Vec::from_iter(veterans);
    for veteran in &veterans {
        veteran.heartbeat(&brokers[0]).await?;
        veteran.heartbeat(&brokers[1]).await?;
    }
    send_and_pause(&admin, &brokers[1], "before the start").await?;
    // Consumers on one host often have the same id.
    for (kind, id) in KINDS.into_iter().flat_map(|kind| [(kind, "new"), (kind, "old")]) {
        assert_eq!(Consumer::new(kind, "", id).start(&brokers[1]).await?, [""; 0], "{kind:?} {id}");
    }
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_consumer_that_has_a_position_or_seeks_is_not_moved() -> TestResult<()> {
    let Cluster { running, brokers, admin } = cluster_with_history().await?;
    let [saved, reading] = ["-saved", "-reading"].map(|name| Consumer::new(BROADCASTING, name, "c"));
    let [seeking, committed] = ["-seeking", "-committed"].map(|name| Consumer::new(LITE_PULL, name, "c"));
    let broker = &brokers[1];
    for consumer in [&saved, &reading, &seeking, &committed] {
        consumer.heartbeat(broker).await?;
    }
    assert_eq!(reading.read(broker, 1).await?, ["old"]);
    let commit = command(request::UPDATE_CONSUMER_OFFSET, &[("commitOffset", "1")]);
    assert_eq!(committed.call(broker, commit).await?.code, response::SUCCESS);
    send_and_pause(&admin, broker, "skipped").await?;
    assert_eq!(saved.read(broker, 3).await?, [""; 0]);
    assert_eq!(seeking.first_offset(broker).await?, 3);
    assert_eq!(seeking.offset(broker, request::GET_MIN_OFFSET).await?, Some(1));
    for consumer in [&reading, &seeking, &committed] {
        let end = consumer.end(broker).await?;
        assert_eq!(consumer.read(broker, end).await?, [""; 0], "{}", consumer.group);
    }
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn consumers_behind_a_proxy_keep_their_own_starts() -> TestResult<()> {
    let [first, second, colocated, standalone] = [(); 4].map(|()| free_port());
    let proxy = |port: u16, settings: &str| {
        proxy_table(settings).replace("remotingListenPort = 0", &format!("remotingListenPort = {port}"))
    };
    let tables =
        format!("{SETTINGS}{}{}{}", broker_table("b0", first), broker_table("b1", second), proxy(colocated, ""));
    let brokers = Vec::from([first, second].map(|port| format!("127.0.0.1:{port}")));
    let cluster = Cluster { running: TestContainer::start(&tables).await?, brokers, admin: TestClient::new() };
    cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
    let other = launch(&proxy(standalone, &format!("namesrvAddr = '{}'", cluster.running.namesrv))).await?;
    write_history(&cluster.admin, &cluster.brokers[1]).await?;
    for port in [colocated, standalone] {
        let (address, suffix) = (format!("127.0.0.1:{port}"), format!("-{port}"));
        let consumers = KINDS.map(|kind| Consumer::new(kind, &suffix, "early"));
        for consumer in &consumers {
            consumer.heartbeat(&address).await?;
        }
        send_and_pause(&cluster.admin, &cluster.brokers[1], "new").await?;
        for consumer in &consumers {
            assert_eq!(consumer.start(&address).await?, ["new"], "{}", consumer.group);
        }
        assert_eq!(Consumer::new(BROADCASTING, &suffix, "late").start(&address).await?, [""; 0]);
    }
    other.stop().await;
    cluster.running.stop().await;
    Ok(())
}
