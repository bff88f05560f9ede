//! Tests of `mqcontainer topic`.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout. `column` returns one field of each JSON row.

use serde_json::json;

use super::{FAILED, INCOMPLETE, column, one_master, two_masters};
use crate::support::TestResult;
use crate::support::consumer::Consumer;

#[tokio::test(flavor = "multi_thread")]
async fn pending_work_is_shown_with_its_topic_and_before_the_deletion() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    for topic in ["s", "t", "u"] {
        shell.ok(&format!("topic create {topic} --queues 1"));
    }
    shell.ok("send t timer --delay 1h --count 7");
    shell.ok("send t delayed -p DELAY=18");
    shell.ok("send t half -p TRAN_MSG=true -p PGROUP=p --count 3");
    shell.ok("send t popped --count 2");
    shell.await_messages("t", 2);
    assert_eq!(Consumer::new(&broker, "g").pop("t", 2, 3_600_000).await.len(), 2);

    let expected = json!({ "timers": 7, "delayed": 1, "transactions": 3, "in_flight": 2 });
    shell.json_when("topic show t", |topic| topic["brokers"][0]["pending"] == expected);
    let text = "7 timers, up to 1 delayed message, 3 open transactions, 2 messages in flight";
    assert!(shell.ok("topic show t").contains(text));
    shell.run("topic delete t").expect(FAILED, text);
    for other in ["s", "u"] {
        shell.run(&format!("topic delete {other}")).expect(FAILED, "with 0 messages, up to 1 delayed message;");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_created_updated_and_deleted() -> TestResult<()> {
    let (_running, shell) = two_masters().await?;
    assert_eq!(shell.ok("topic create t --queues 2 --type fifo --broker b"), "Created topic t on b.\n");
    assert_eq!(column(&shell.json("topic create t --queues 2 --type fifo"), "change"), json!(["created", "unchanged"]));
    shell.run("topic create t --queues 3").expect(FAILED, "exists on b with other settings (read queues: 2, write");
    shell.run("topic create t --queues 3").expect(FAILED, "error: topic t exists on a");
    shell.run("topic create u --broker c").expect(FAILED, "broker c is not registered");
    shell.ok("send t x --count 4");
    shell.await_messages("t", 4);
    assert_eq!(
        shell.ok("topic list").lines().nth(1).unwrap().split_whitespace().collect::<Vec<_>>()[..5],
        ["t", "fifo", "2", "4", "4"]
    );
    assert_eq!(column(&shell.json("topic list"), "name"), json!(["t"]));
    assert!(shell.ok("topic list --all").contains("TBW102"));

    shell.ok("topic update t --write-queues 1 --broker a --yes");
    shell.run("topic update t --write-queues 3").expect(FAILED, "larger than the 2 queues that consumers read");
    shell.run("topic update t --queues 1").expect(FAILED, "hide 2 messages in the removed queues");
    let brokers = &shell.json("topic show t")["brokers"];
    assert_eq!([column(brokers, "read_queues"), column(brokers, "write_queues")], [json!([2, 2]), json!([1, 2])]);
    assert_eq!(brokers[0]["attributes"], json!({ "message.type": "FIFO" }), "an update keeps the other settings");

    shell.run_with_input("topic delete t", b"y\n").expect(FAILED, "delete topic t with 4 messages; add --yes");
    assert_eq!(shell.ok("topic delete t --yes"), "Deleted topic t on a, b.\n");
    shell.run("topic show t").expect(FAILED, "topic t does not exist");
    shell.run("topic delete TBW102 --yes").expect(FAILED, "rejected DELETE_TOPIC_IN_BROKER");

    shell.ok("topic create u --queues 1 --broker a");
    assert_eq!(shell.run("topic create u --queues 2").expect(INCOMPLETE, "exists on a"), "Created topic u on b.\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_counts_and_asks_before_it_removes_messages() -> TestResult<()> {
    let (_running, shell) = two_masters().await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t old --count 4");
    shell.await_messages("t", 4);
    shell.run("topic purge t").expect(FAILED, "remove everything from topic t for good, now 4 messages; add --yes");
    let next_hour = shell.json("topic show t")["oldest_stored_at"].as_i64().unwrap() + 3_600_000;
    shell.run(&format!("topic purge t --before {next_hour} --yes")).expect(FAILED, "is in the future");
    assert_eq!(column(&shell.json("topic purge t --dry-run"), "messages"), json!([2, 2]));
    assert_eq!(column(&shell.json("topic purge t --before 1d --yes"), "messages"), json!([0, 0]));
    assert_eq!(shell.ok("topic purge t --broker a --yes"), "Removed 2 messages of topic t on a.\n");
    assert_eq!(column(&shell.json("topic purge t --before now --yes"), "messages"), json!([0, 2]));
    shell.ok("send t new");
    shell.json_when("topic show t", |topic| topic["messages"] == 1 && topic["oldest_stored_at"].is_i64());
    assert_eq!(shell.ok("read t"), "new\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lowering_the_retention_asks_and_says_how_many_messages_go() -> TestResult<()> {
    let (_running, shell, _) = one_master("cleanResourceInterval = 100").await?;
    shell.ok("topic create t --queues 2 --retention 1d --max-size 1GiB");
    shell.ok(&format!("send t {} --count 5", "x".repeat(4_000)));
    shell.await_messages("t", 5);
    shell.run("topic update t --retention 12h").expect(FAILED, "lower the retention and remove 0 messages");
    shell.run("topic update t --max-size 10KiB").expect(FAILED, "remove 3 messages for good; add --yes");
    let file = br#"topic = [{ name = "t", queues = 2, attributes = { "retention.bytes" = "10240" } }]"#;
    shell.run_with_input("definitions apply -", file).expect(FAILED, "older messages for good (3 now)");

    shell.ok("topic update t --max-size 10KiB --retention 2d --yes");
    shell.json_when("topic show t", |topic| topic["messages"] == 2);
    assert!(shell.ok("topic show t").contains("2d00h (retention.ms)     10KiB"));
    shell.ok("topic update t --max-size none --retention none");
    assert_eq!(shell.json("topic show t")["brokers"][0]["attributes"], json!({}));
    shell.run("topic update t --attribute reserve.time=5").expect(0, "reserve.time has no effect");
    shell.ok("topic update t --retention 30d");
    Ok(())
}
