//! A reset reaches every consumer and every broker, or the command says that it has not.

use mqcontainer_protocol::body::heartbeat::{ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::{json, sys_flag};
use serde_json::json;

use super::failures::register_dead_broker;
use super::{FAILED, INCOMPLETE, column, start};
use crate::support::consumer::Consumer;
use crate::support::raw_connection::RawConnection;
use crate::support::{DEADLINE, TestClient, TestResult, broker_table, free_port, pull_command, until};

/// Connects a broadcasting consumer of group `g`. All have the same client id, like Java's on one machine.
async fn broadcasting_consumer(address: &str) -> TestResult<RawConnection> {
    let subscription = SubscriptionData { topic: "t".into(), sub_string: "*".into(), ..Default::default() };
    let data = ConsumerData {
        group_name: "g".into(),
        message_model: MessageModel::Broadcasting,
        subscription_data_set: vec![subscription],
        ..Default::default()
    };
    let heartbeat = HeartbeatData { client_id: "host".into(), consumer_data_set: vec![data], ..Default::default() };
    let body = json::to_java(&heartbeat).into();
    let mut consumer = RawConnection::connect(address).await?;
    let response = consumer.call(&Command { code: request::HEART_BEAT, body, ..Command::default() }).await?;
    assert_eq!(response.code, response::SUCCESS);
    assert_eq!(consumer.call(&pull(0)).await?.code, response::SUCCESS);
    Ok(consumer)
}

/// Builds a long poll of group `g` on broker `a`.
fn pull(offset: i64) -> Command {
    let mut command = pull_command("t", QueueOffset(offset));
    command.ext.set("consumerGroup", "g");
    command.ext.set("bname", "a");
    command.ext.set("sysFlag", sys_flag::pull::SUBSCRIPTION | sys_flag::pull::SUSPEND);
    command.ext.set("suspendTimeoutMillis", DEADLINE.as_millis() / 2);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broadcasting_consumer_receives_a_reset_once() -> TestResult<()> {
    let [broker, grpc, proxy] = [(); 3].map(|()| free_port());
    let tables =
        format!("{}[proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {proxy}\n", broker_table("a", broker));
    let (_running, shell) = start(&tables, 1).await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t x --count 3");
    shell.await_messages("t", 3);
    let mut consumers = Vec::new();
    for port in [broker, proxy, broker, proxy] {
        consumers.push(broadcasting_consumer(&format!("127.0.0.1:{port}")).await?);
    }
    let (waiting, busy) = consumers.split_at_mut(2);
    for consumer in waiting {
        consumer.write(&pull(3), 1).await?;
        // Requests are handled in order, so the long poll has arrived once this one has a response.
        consumer.call(&pull(0)).await?;
    }

    shell.run("group reset g --rewind-only --to first --yes").expect(FAILED, "keep their own offsets");
    shell.ok("group reset g --to first --yes");
    for consumer in busy {
        consumer.write(&pull(3), 1).await?;
    }
    for consumer in &mut consumers {
        let moved = consumer.next_response().await?;
        assert_eq!((moved.code, moved.ext.get("nextBeginOffset")), (response::PULL_OFFSET_MOVED, Some("0")));
        assert_eq!(consumer.call(&pull(0)).await?.code, response::SUCCESS);
    }

    drop(consumers);
    until("the consumers have left", || async { shell.json("group show g")["consumers"] == json!([]) }).await;
    shell.run("group reset g --topic t --to last --yes").expect(INCOMPLETE, "none is connected");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_covers_brokers_without_offsets_and_names_those_that_it_misses() -> TestResult<()> {
    let port = free_port();
    let (running, shell) = start(&(broker_table("a", port) + &broker_table("new", free_port())), 2).await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t x --count 4");
    shell.await_messages("t", 4);
    Consumer::new(&format!("127.0.0.1:{port}"), "g").commit("t", 1).await;
    let reset = "group reset g --to last --yes";
    shell.run(reset).expect(INCOMPLETE, "group g does not exist on new");

    shell.ok("group create g");
    let changes = shell.json(reset);
    assert_eq!([column(&changes, "broker"), column(&changes, "to")], [json!(["a", "new"]), json!([2, 2])]);

    let peer = TestClient::new();
    register_dead_broker(&peer, &running.namesrv).await?;
    shell.run(reset).expect(INCOMPLETE, "the result is incomplete: b (");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_covers_what_was_only_read_and_leaves_a_group_without_an_offset() -> TestResult<()> {
    let port = free_port();
    let (_running, shell) = start(&broker_table("a", port), 1).await?;
    let address = format!("127.0.0.1:{port}");
    shell.ok("topic create t --queues 1");
    shell.ok("group create g");
    shell.ok("send t expired");
    shell.await_messages("t", 1);
    shell.ok("topic purge t --yes");
    shell.ok("send t x --count 3");
    shell.await_messages("t", 3);
    assert_eq!(shell.json("group reset g --topic t --rewind-only --to first"), json!([]));

    Consumer::new(&address, "g").commit("t", 1).await;
    assert_eq!(TestClient::new().call(&address, pull(1)).await?.code, response::SUCCESS);
    let changes = shell.json("group reset g --rewind-only --to first --yes");
    assert_eq!([column(&changes, "from"), column(&changes, "to")], [json!([1]), json!([1])]);
    Ok(())
}
