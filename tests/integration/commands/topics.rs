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

    shell.ok("topic update t --write-queues 1 --broker a");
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
