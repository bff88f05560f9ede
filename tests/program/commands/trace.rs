//! Tests of `mqcontainer trace` with remoting clients. Those with gRPC clients are in `container/proxy/trace_command.rs`.

use mqcontainer_protocol::body::heartbeat::{ConsumerData, MessageModel, SubscriptionData};
use mqcontainer_protocol::properties;
use serde_json::{Value, json};

use super::{FAILED, INCOMPLETE, column, one_master, two_masters};
use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::support::{TestClient, TestResult, send_command};

const TRACE: &str = "trace t --key k";

/// Level 1 ends during a test, and level 2 does not.
const DELAY_LEVELS: &str = "messageDelayLevel = \"1s 1h\"\n";

fn send_one(shell: &Shell) -> Value {
    shell.ok("topic create t --queues 1");
    let receipt = shell.json("send t body --key k --tag paid --property amount=5");
    shell.await_messages("t", 1);
    receipt
}

#[track_caller]
fn assert_state(shell: &Shell, group: &str, state: &str) -> Value {
    let trace = shell.json(TRACE);
    assert_eq!(trace["groups"][group]["state"], state, "{trace:#}");
    trace["groups"][group].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_followed_through_the_retries_of_a_pull_group() -> TestResult<()> {
    let (_running, shell, broker) = one_master(DELAY_LEVELS).await?;
    send_one(&shell);
    let consumer = Consumer::new(&broker, "g");
    consumer.subscribe("c", &["t", "%RETRY%g"]).await;
    assert_state(&shell, "g", "waiting");
    let message = consumer.pull("t").await.remove(0);
    assert_state(&shell, "g", "in_flight");
    consumer.commit("t", 1).await;
    assert_state(&shell, "g", "passed");
    Consumer::new(&broker, "other").commit("t", 1).await;

    consumer.send_back(&message, 1).await;
    assert_state(&shell, "g", "retrying");
    shell.await_messages("%RETRY%g", 1);
    assert_eq!(assert_state(&shell, "g", "retrying")["detail"], "retry 1 waits for a consumer");
    let retry = consumer.pull("%RETRY%g").await.remove(0);
    assert_state(&shell, "g", "in_flight");
    consumer.send_to_dead_letter_queue(&retry).await;
    consumer.commit("%RETRY%g", 1).await;
    let copies = &assert_state(&shell, "g", "dead_letter")["copies"];
    assert_eq!(column(copies, "kind"), json!(["topic", "delayed_retry", "retry", "dead_letter"]));
    assert!(shell.ok(TRACE).contains("g      dead letter  it is in %DLQ%g"));
    assert_state(&shell, "other", "passed");

    shell.ok("dlq resend g --yes");
    assert_state(&shell, "g", "retrying");
    shell.await_messages("%RETRY%g", 2);
    consumer.commit("%RETRY%g", 2).await;
    assert_state(&shell, "g", "passed");
    shell.ok("group reset g --topic t --to first --yes");
    assert_state(&shell, "g", "waiting");

    consumer.send_back(&message, 2).await;
    let delayed = assert_state(&shell, "g", "retrying");
    let stored_at = delayed["copies"].as_array().unwrap().last().unwrap()["stored_at"].as_i64().unwrap();
    assert_eq!(delayed["until"], stored_at + 3_600_000);
    shell.ok("group reset g --topic t --to last --yes");
    assert_state(&shell, "g", "discarded");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_and_broadcasting_are_recognized() -> TestResult<()> {
    let (_running, shell, broker) = one_master("enablePropertyFilter = true\n").await?;
    send_one(&shell);
    for (group, kind, expression, message_model, state) in [
        ("a", "TAG", "new || paid", MessageModel::Clustering, "waiting"),
        ("b", "TAG", "new", MessageModel::Clustering, "filtered_out"),
        ("c", "SQL92", "amount > 4", MessageModel::Clustering, "waiting"),
        ("d", "SQL92", "amount > 5", MessageModel::Clustering, "filtered_out"),
        ("e", "TAG", "*", MessageModel::Broadcasting, "broadcast"),
    ] {
        let subscription_data_set = vec![SubscriptionData {
            topic: "t".into(),
            expression_type: kind.into(),
            sub_string: expression.into(),
            ..Default::default()
        }];
        let consumer = Consumer::new(&broker, group);
        consumer.heartbeat("c", ConsumerData { subscription_data_set, message_model, ..Default::default() }).await;
        assert_state(&shell, group, state);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_messages_are_scheduled_and_then_delivered() -> TestResult<()> {
    let (_running, shell, broker) = one_master(DELAY_LEVELS).await?;
    shell.ok("topic create t --queues 1");
    Consumer::new(&broker, "g").commit("t", 0).await;
    for (property, short, long) in [("DELAY", "1", "2"), ("TIMER_DELAY_SEC", "1", "3600")] {
        for delay in [short, long] {
            let text = properties::from_pairs([(property, delay), ("UNIQ_KEY", &format!("{property}{delay}"))]);
            TestClient::new().call(&broker, send_command("t", Some(&text), "body".into())).await?;
        }
        let pending = shell.json(&format!("trace t --id {property}{long}"));
        assert_eq!([&pending["state"], &pending["groups"]], [&json!("scheduled"), &json!({})]);
        let delay = pending["until"].as_i64().unwrap() - pending["copies"][0]["stored_at"].as_i64().unwrap();
        assert!((3_500_000..=3_600_000).contains(&delay), "{pending}");
        let delivered = shell.json_when(&format!("trace t --id {property}{short}"), |it| it["state"] == "delivered");
        assert_eq!(delivered["groups"]["g"]["state"], "waiting");
    }
    shell.ok("topic delete t --yes");
    shell.ok("topic create t");
    shell.run("trace t --id DELAY2").expect(FAILED, "no registered broker has such a message");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_is_found_without_its_original_and_only_for_its_topic() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    send_one(&shell);
    let consumer = Consumer::new(&broker, "g");
    consumer.send_to_dead_letter_queue(&consumer.pull("t").await[0]).await;
    shell.ok("topic delete t --yes");
    shell.ok("topic create t");
    shell.ok("topic create other");
    let trace = shell.json("trace t --key k --group g");
    assert_eq!([&trace["state"], &trace["groups"]["g"]["state"]], ["expired", "dead_letter"]);
    shell.run("trace other --key k --group g").expect(FAILED, "no registered broker has such a message");
    shell.run("trace t --key k --group typo").expect(super::INCOMPLETE, "group typo does not exist");
    shell.run("trace t --id k").expect(FAILED, "try --key");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_found_on_all_brokers_by_key_id_and_offset_id() -> TestResult<()> {
    let (_running, shell) = two_masters().await?;
    let receipt = send_one(&shell);
    let trace = shell.json(TRACE);
    assert_eq!([&trace["id"], &trace["copies"][0]["broker"]], [&receipt["id"], &receipt["broker"]]);
    assert_eq!([&trace["state"], &trace["records"]], [&json!("stored"), &Value::Null]);
    for id in [&receipt["id"], &shell.json("read t")["offset_id"]] {
        assert_eq!(shell.json(&format!("trace t --id {}", id.as_str().unwrap())), trace);
    }
    shell.run("trace t --id k").expect(FAILED, "no registered broker has such a message");
    shell.run("trace typo --key k").expect(FAILED, "topic typo does not exist");
    shell.run("trace t --key k --trace-topic typo").expect(INCOMPLETE, "topic typo does not exist");
    shell.run("trace t").expect(FAILED, "--key");

    shell.ok("send t body --key k --count 32");
    shell.await_messages("t", 33);
    let newest = shell.run("trace t --key k --json").expect(INCOMPLETE, "only the newest 32 messages");
    assert_eq!(newest.lines().count(), 32);
    assert!(newest.contains(r#""broker":"a""#) && newest.contains(r#""broker":"b""#));
    assert!(!newest.contains(receipt["id"].as_str().unwrap()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_an_index_does_not_deny_that_it_has_the_message() -> TestResult<()> {
    let (_running, shell, _) = one_master("messageIndexEnable = false\n").await?;
    send_one(&shell);
    shell.run(TRACE).expect(INCOMPLETE, "needs messageIndexEnable = true");
    Ok(())
}
