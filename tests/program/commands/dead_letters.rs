//! Tests of `mqcontainer dlq`. `Consumer::send_to_dead_letter_queue` moves a message to the group's dead letter topic.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout. `column` returns one field of each JSON row.

use std::time::{Duration, Instant};

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use serde_json::json;

use super::{FAILED, INCOMPLETE, column, numbers, one_master, start};
use crate::support::consumer::{Consumer, Received};
use crate::support::{TestClient, TestResult, broker_table, create_topic_command, free_port, send_command};

fn bodies(messages: &[Received]) -> Vec<&str> {
    messages.iter().map(|message| message.body.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_an_ordered_pull_group_are_resent_once_at_the_given_rate() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("group create g");
    shell.run("dlq show g").expect(0, "Group g has no dead letters");
    shell.run("dlq show typo").expect(FAILED, "group typo does not exist");
    shell.run_with_input("send t", numbers(4).as_bytes()).ok();
    shell.await_messages("t", 4);
    let consumer = Consumer::new(&broker, "g");
    for message in consumer.pull("t").await {
        consumer.send_to_dead_letter_queue(&message).await;
    }
    shell.await_messages("%DLQ%g", 4);
    let pending = || column(&shell.json("dlq list"), "pending");
    let dead_letters = shell.json_lines("dlq show g");
    assert_eq!(column(&json!(dead_letters), "body"), json!(["1", "2", "3", "4"]));
    shell.run("dlq resend g --yes").expect(INCOMPLETE, "unknown whether the group pulls or pops");

    consumer.subscribe("c", &["t", "%RETRY%g"]).await;
    consumer.lock("t").await;
    shell.run("dlq resend g --mode pop --yes").expect(INCOMPLETE, "the group's connected consumers pull");
    shell.run("dlq resend g").expect(FAILED, "deliver 4 dead letters to group g again; add --yes");
    assert_eq!(shell.json_lines("dlq resend g --dry-run").len(), 4);
    assert_eq!(pending(), json!([4]));
    shell.ok("dlq resend g --count 1 --yes");
    assert_eq!(pending(), json!([3]));
    let started = Instant::now();
    assert_eq!(shell.ok("dlq resend g --rate 4 --yes"), "Resent 3 dead letters to group g.\n");
    assert!(started.elapsed() >= Duration::from_millis(500));
    assert_eq!(shell.ok("dlq resend g"), "Resent 0 dead letters to group g.\n");
    shell.ok(&format!("dlq resend g --yes --id {}", dead_letters[1]["id"].as_str().unwrap()));

    shell.await_messages("%RETRY%g", 5);
    assert_eq!(bodies(&consumer.pull("%RETRY%g").await), ["1", "2", "3", "4", "2"]);
    assert_eq!(shell.json("topic show t")["messages"], 4, "other groups must not see the messages again");
    assert_eq!(pending(), json!([0]));

    shell.ok("group delete g --yes");
    shell.run("topic show %RETRY%g").expect(FAILED, "does not exist");
    assert_eq!(column(&shell.json("dlq list g"), "messages"), json!([4]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_group_receives_its_dead_letters_with_a_new_retry_count() -> TestResult<()> {
    let (_running, shell, broker) =
        one_master("autoCreateSubscriptionGroup = false\nenableRetryTopicV2 = true\n").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("group create g");
    shell.ok("send t poison");
    let consumer = Consumer::new(&broker, "g");
    consumer.pop("t", 1, 1_000).await;
    let retry = consumer.pop("t", 1, 600_000).await;
    assert_eq!(retry[0].retries, 1);
    consumer.send_to_dead_letter_queue(&retry[0]).await;
    shell.await_messages("%DLQ%g", 1);

    let resent = shell.json("dlq resend g --yes");
    assert_eq!([&resent["topic"], &resent["retry_topic"]], ["t", "%RETRY%g_t"]);
    let again = consumer.pop("t", 1, 600_000).await;
    assert_eq!((bodies(&again), again[0].retries), (vec!["poison"], 0));
    assert_eq!(column(&shell.json("group list"), "name"), json!(["g"]), "the temporary group must be gone");
    assert_eq!(shell.json("topic show t")["messages"], 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_pops_the_dead_letters_of_another_receives_its_own_again() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t poison");
    for (group, topic) in [("g", "t"), ("h", "%DLQ%g")] {
        let consumer = Consumer::new(&broker, group);
        consumer.send_to_dead_letter_queue(&consumer.pop(topic, 1, 600_000).await[0]).await;
        shell.await_messages(&format!("%DLQ%{group}"), 1);
    }
    assert_eq!(shell.json("dlq resend h --mode pop --yes")["retry_topic"], "%RETRY%h_%DLQ%g");
    assert_eq!(bodies(&Consumer::new(&broker, "h").pop("%DLQ%g", 1, 600_000).await), ["poison"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_of_a_lite_topic_returns_to_that_lite_topic() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    let client = TestClient::new();
    let group = json!({ "groupName": "g", "attributes": { "+lite.bind.topic": "t" } }).to_string();
    let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    client.call(&broker, create_topic_command("t", "LITE", 1)).await?;
    client.call(&broker, Command { code, body: group.into_bytes().into(), ..Command::default() }).await?;
    client.call(&broker, send_command("t", Some("__LITE_TOPIC\u{1}chat\u{2}"), "poison".into())).await?;
    shell.await_messages("t", 1);
    let consumer = Consumer::new(&broker, "g");
    consumer.send_to_dead_letter_queue(&Consumer::new(&broker, "reader").pull("t").await[0]).await;
    shell.await_messages("%DLQ%g", 1);

    shell.ok("dlq resend g --yes");
    shell.await_messages("t", 2);
    let properties = &shell.json_lines("read t")[1]["properties"];
    let values = ["INNER_MULTI_DISPATCH", "INNER_MULTI_QUEUE_OFFSET", "MQC_RESENT_TO"].map(|name| &properties[name]);
    assert_eq!(values, ["%LMQ%$t$chat", "1", "g"]);
    Ok(())
}

/// An acting master forwards a dead letter to any other master, which need not have the message's topic.
#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_dead_letter_is_resent_on_a_broker_that_has_its_topic() -> TestResult<()> {
    let ports = [free_port(), free_port()];
    let (_running, shell) = start(&(broker_table("a", ports[0]) + &broker_table("b", ports[1])), 2).await?;
    let [a, b] = ports.map(|port| format!("127.0.0.1:{port}"));
    let client = TestClient::new();
    client.call(&a, create_topic_command("t", "NORMAL", 1)).await?;
    shell.await_messages("t", 0);
    let mut forwarded = send_command("%RETRY%g", Some("RETRY_TOPIC\u{1}t\u{2}"), "poison".into());
    // Field `j` is the reconsume count, and 17 exceeds the default maximum.
    forwarded.ext.set("j", 17);
    client.call(&b, forwarded).await?;
    shell.await_messages("%DLQ%g", 1);

    shell.ok("dlq resend g --mode pop --yes");
    assert_eq!(bodies(&Consumer::new(&a, "g").pop("t", 1, 600_000).await), ["poison"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_of_a_topic_with_the_longest_name_is_resent() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    let topic = "t".repeat(127);
    shell.ok(&format!("topic create {topic} --queues 1"));
    shell.ok(&format!("send {topic} poison"));
    let consumer = Consumer::new(&broker, "g");
    consumer.send_to_dead_letter_queue(&consumer.pop(&topic, 1, 600_000).await[0]).await;
    shell.await_messages("%DLQ%g", 1);
    shell.ok("dlq resend g --mode pop --yes");
    assert_eq!(bodies(&consumer.pop(&topic, 1, 600_000).await), ["poison"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_without_room_for_its_topic_is_resent() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    let topic = "t".repeat(120);
    shell.ok(&format!("topic create {topic} --queues 1"));
    let properties = format!("fill\u{1}{}\u{2}", "x".repeat(32_630));
    TestClient::new().call(&broker, send_command(&topic, Some(&properties), "poison".into())).await?;
    let [popping, pulling] = ["pop", "pull"].map(|group| Consumer::new(&broker, group));
    let message = &popping.pop(&topic, 1, 600_000).await[0];
    for (mode, consumer) in [("pop", &popping), ("pull", &pulling)] {
        consumer.send_to_dead_letter_queue(message).await;
        shell.await_messages(&format!("%DLQ%{mode}"), 1);
        assert!(shell.json_lines(&format!("read %DLQ%{mode}"))[0]["properties"]["RETRY_TOPIC"].is_null());
        shell.ok(&format!("dlq resend {mode} --mode {mode} --yes"));
    }
    assert_eq!(bodies(&popping.pop(&topic, 1, 600_000).await), ["poison"]);
    shell.await_messages("%RETRY%pull", 1);
    assert_eq!(bodies(&pulling.pull("%RETRY%pull").await), ["poison"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_that_its_group_would_not_receive_stays_pending() -> TestResult<()> {
    let (_running, shell, broker) = one_master("enableLmq = true\nenableMultiDispatch = true").await?;
    shell.ok("topic create t --queues 1");
    let listing = Some("INNER_MULTI_DISPATCH\u{1}%LMQ%door\u{2}");
    TestClient::new().call(&broker, send_command("t", listing, "poison".into())).await?;
    let consumer = Consumer::new(&broker, "g");
    consumer.send_to_dead_letter_queue(&consumer.pop("%LMQ%door", 1, 600_000).await[0]).await;
    shell.await_messages("%DLQ%g", 1);
    shell.run("dlq resend g --mode pop --yes").expect(INCOMPLETE, "pops a light message queue");
    assert_eq!(column(&shell.json("dlq list"), "pending"), json!([1]));
    Ok(())
}
