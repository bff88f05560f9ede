//! Open transactions after the loss of their master. Each is resolved exactly once, either by a slave that the
//! Controller promotes or by a master in the acting master's container.

use std::sync::{Arc, Mutex};

use mqcontainer_broker::ReplicaRole;
use mqcontainer_broker::features::transactions::CHECKPOINT_GROUP;
use mqcontainer_env::Tasks;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::headers::transaction::{CheckTransactionState, EndTransaction};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::{message_id, sys_flag, topic_name};
use mqcontainer_remoting::{Client, Connection, Limits, Request, Service, Transport};

use crate::container::controller_mode::{LONG_HEARTBEAT_TIMEOUT, find_in_role, group_tables, start};
use crate::container::fleet::{Fleet, FleetSettings, SIZE, query_offset};
use crate::container::metrics::until_metric_is;
use crate::support::shell::Shell;
use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, clock, free_port, send_command, until,
};

/// Settings under which a broker checks back open transactions every 200 ms and does not give up during a test.
const FREQUENT_CHECKS: &str = "transactionTimeOut = 0\ntransactionCheckInterval = 200\ntransactionCheckMax = 100000\n";

/// A producer that responds to every check-back with a commit and records the message ids that were checked.
#[derive(Default)]
struct Committer(Mutex<Vec<String>>);

impl Service for Committer {
    fn request(&self, request: Request) {
        let check = CheckTransactionState::decode(&request.command.ext).unwrap();
        self.0.lock().unwrap().extend(check.msg_id.map(str::to_owned));
        let _closed = request.connection.push(commit_request(check.tran_state_table_offset, check.commit_log_offset));
    }

    fn closed(&self, _: &Connection) {}
}

/// Connects a `Committer` and waits until the open transaction is committed. Asserts that the broker checks no other
/// transaction.
async fn commit_on_check_back(broker: &str) -> TestResult<()> {
    let (producer, transport) = (Arc::new(Committer::default()), Transport::new(Limits::default()));
    let client = Client::new(&"producer".into(), &transport, clock::current(), &Tasks::new(), Some(producer.clone()));
    let body = br#"{"clientID":"c","producerDataSet":[{"groupName":"examples"}]}"#.to_vec().into();
    client.call(broker, Command { code: request::HEART_BEAT, body, ..Command::default() }, DEADLINE).await?;
    let peer = TestClient::new();
    until("the open transaction is committed", || async { bodies(&peer, broker).await.contains("open") }).await;
    assert!(producer.0.lock().unwrap().iter().all(|id| id == "open"));
    Ok(())
}

fn commit_request(tran_state_table_offset: QueueOffset, commit_log_offset: PhysicalOffset) -> Command {
    let mut command = Command { code: request::END_TRANSACTION, ..Command::default() };
    let (producer_group, msg_id, commit_or_rollback) = ("examples", "any", sys_flag::TRANSACTION_COMMIT);
    EndTransaction {
        producer_group,
        msg_id,
        tran_state_table_offset,
        commit_log_offset,
        commit_or_rollback,
        ..Default::default()
    }
    .encode(&mut command.ext);
    command
}

/// Begins the transactions `open` and `done`, and commits `done`. Returns the request that would commit `open`.
async fn leave_one_open(peer: &TestClient, master: &str) -> TestResult<Command> {
    let mut commits = Vec::new();
    for id in ["open", "done"] {
        let properties = format!("TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}{id}");
        let response = peer.call(master, send_command("T", Some(&properties), id.into())).await?;
        let sent = SendResponse::decode(&response.ext)?;
        commits.push(commit_request(sent.queue_offset, message_id::decode(sent.msg_id).ok_or("no id")?.1));
    }
    peer.call(master, commits.remove(1)).await?;
    Ok(commits.remove(0))
}

/// Returns the bodies of the messages in topic `T`, separated by spaces.
async fn bodies(peer: &TestClient, broker: &str) -> String {
    peer.pull(broker, "T", QueueOffset(0)).await.unwrap_or_default().join(" ")
}

/// Waits until the consumer offset of the half topic, where the next master would resume checking, has passed both half
/// messages.
async fn until_half_offset_advances(peer: &TestClient, broker: &str) {
    let offset =
        || query_offset(peer, broker, request::QUERY_CONSUMER_OFFSET, topic_name::TRANSACTION_HALF, CHECKPOINT_GROUP);
    until("the consumer offset of the half topic advances", || async {
        offset().await.is_ok_and(|offset| offset >= Some(2))
    })
    .await;
}

#[apply(simulated_test!)]
async fn a_promoted_slave_checks_back_open_transactions() -> TestResult<()> {
    let long_timeouts = "syncFlushTimeout = 60000\nslaveTimeout = 60000\n";
    let settings = format!("{LONG_HEARTBEAT_TIMEOUT}{FREQUENT_CHECKS}{long_timeouts}flushDiskType = \"SYNC_FLUSH\"\n");
    let running = start(tempfile::tempdir()?, |dir| group_tables(dir, 2, &settings)).await?;
    let (peer, (old_master_id, master, _)) = (TestClient::new(), find_in_role(&running, ReplicaRole::Master).await);
    let late_commit = leave_one_open(&peer, &master).await?;
    until_half_offset_advances(&peer, &master).await;
    peer.remove_broker_id(&running.admin, "g", old_master_id).await?;
    let (_, master, _) = find_in_role(&running, ReplicaRole::Master).await;
    commit_on_check_back(&master).await?;
    peer.call(&master, late_commit).await?;
    assert_eq!(bodies(&peer, &master).await, "done open");
    for (series, value) in [("rocketmq_commit_messages_total{", " 1"), ("rocketmq_half_messages{", " 0")] {
        let is_match = |line: &str| line.starts_with(series) && line.contains("topic=\"T\"") && line.ends_with(value);
        until(series, || async {
            running.http_get("/metrics").await.is_ok_and(|(_, metrics)| metrics.lines().any(is_match))
        })
        .await;
    }
    running.stop().await;
    Ok(())
}

/// While the master of group 0 is down, its slave acts as master and forwards ("escapes") the open transaction to the
/// master of group 1, which runs in the same container.
#[apply(simulated_test!)]
async fn a_returning_master_skips_transactions_escaped_by_the_acting_master() -> TestResult<()> {
    let mut fleet = Fleet::start(FleetSettings { auto_in_sync: true, remote_escape: false }).await?;
    fleet.create_topic("T").await?;
    fleet.until_in_sync(0, 2).await;
    // Each pair is a group number and a broker id.
    let (peer, [master, slave, local_master]) =
        (TestClient::new(), [(0, 0), (0, 1), (1, 0)].map(|(group, id)| fleet.broker(group, id)));
    let late_commit = leave_one_open(&peer, &master).await?;
    peer.pull_all(&slave, "T", 1).await?;
    for command in [late_commit.clone(), Command { code: request::RECALL_MESSAGE, ..Command::default() }] {
        assert_eq!(peer.call_any_code(&slave, command).await?.code, response::SLAVE_NOT_AVAILABLE);
    }
    fleet.stop_container(0).await?;
    fleet.until_members(1, 2).await;
    for broker in [&local_master, &slave] {
        let body = FREQUENT_CHECKS.as_bytes().to_vec().into();
        peer.call(broker, Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await?;
    }
    commit_on_check_back(&local_master).await?;
    until_half_offset_advances(&peer, &slave).await;
    fleet.start_container(0).await?;
    fleet.until_members(0, SIZE).await;
    assert_eq!(TestClient::new().call_any_code(&master, late_commit).await?.code, response::ILLEGAL_OPERATION);
    assert_eq!([bodies(&TestClient::new(), &master).await, bodies(&peer, &local_master).await], ["done", "open"]);
    fleet.stop().await
}

#[apply(simulated_test!)]
async fn every_transaction_outcome_is_counted() -> TestResult<()> {
    let (port, peer) = (free_port(), TestClient::new());
    let table = broker_table("a", port)
        + "transactionTimeOut = 0\ntransactionCheckMax = 1\ntransactionCheckInterval = 600000\n";
    let (running, broker) = (TestContainer::start(&table).await?, format!("127.0.0.1:{port}"));
    let mut rollback = leave_one_open(&peer, &broker).await?;
    // 12 is RocketMQ's `TRANSACTION_ROLLBACK_TYPE`.
    rollback.ext.set("commitOrRollback", "12");
    peer.call(&broker, rollback).await?;
    for _ in 0..2 {
        leave_one_open(&peer, &broker).await?;
    }
    until_metric_is(&running, "rocketmq_half_messages", "topic=\"T\"", &[2.0]).await;
    let body = b"transactionCheckInterval=200".to_vec().into();
    peer.call(&broker, Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await?;
    // No producer is connected, so only an operator can give the transactions up.
    let shell = Shell::new(&running.namesrv);
    let wait = "waits for producer group \"examples\" to answer the check-backs of 2 open transactions";
    until("status names the producer group", async || shell.run("status").stdout.contains(wait)).await;
    let advice = "broker give-up a --producer-group examples";
    assert!(shell.run("status").stdout.contains(advice));
    shell.ok(&format!("{advice} --yes"));
    for (name, value) in [
        ("mqcontainer_transactions_given_up_total", 2.0),
        ("rocketmq_half_messages", 0.0),
        ("rocketmq_commit_messages_total", 3.0),
        ("rocketmq_rollback_messages_total", 1.0),
        ("rocketmq_finish_message_latency_milliseconds_count", 3.0),
    ] {
        until_metric_is(&running, name, "topic=\"T\"", &[value]).await;
    }
    running.stop().await;
    Ok(())
}
