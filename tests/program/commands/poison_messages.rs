//! Finding one message, moving a group past it, and dropping its dead letter.

use serde_json::json;

use super::{FAILED, INCOMPLETE, column, numbers, start};
use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::support::{TestResult, broker_table, free_port};

#[tokio::test(flavor = "multi_thread")]
async fn one_message_can_be_read_skipped_and_dropped() -> TestResult<()> {
    let port = free_port();
    let (_running, shell) = start(&(broker_table("a", port) + &broker_table("b", free_port())), 2).await?;
    shell.ok("topic create t --queues 2");
    shell.ok("group create g");
    // Each of the four queues gets three messages, and one of them a fourth.
    shell.run_with_input("send t --tag early --key k", numbers(12).as_bytes()).ok();
    shell.ok("send t late");
    shell.await_messages("t", 13);
    let consumer = Consumer::new(&format!("127.0.0.1:{port}"), "g");
    consumer.commit("t", 1).await;
    check_reads(&shell);
    check_reset(&shell);

    for message in &consumer.pull("t").await {
        consumer.send_to_dead_letter_queue(message).await;
    }
    let count = shell.json_lines("read t --broker a --queue 0").len();
    shell.await_messages("%DLQ%g", count);
    let mut dead_letters = shell.json_lines("dlq show g");
    let drop_second = format!("dlq drop g --id {}", dead_letters.remove(1)["id"].as_str().unwrap());
    shell.run("dlq drop g --id 00 --yes").expect(FAILED, "no dead letter");
    shell.run(&drop_second).expect(FAILED, "add --yes");
    assert_eq!(shell.json(&format!("{drop_second} --yes"))["dropped"], 1);
    assert_eq!(shell.json(&drop_second)["dropped"], 0);
    assert_eq!(column(&shell.json("dlq list"), "pending"), json!([count - 1]));
    let resent = shell.json_lines("dlq resend g --mode pull --yes");
    assert_eq!(column(&json!(resent), "id"), column(&json!(dead_letters), "id"));
    Ok(())
}

fn check_reads(shell: &Shell) {
    assert_eq!(shell.ok("read t --last 3"), "11\n12\nlate\n");
    assert_eq!(shell.ok("read t --last 2 --tag early"), "11\n12\n");
    assert_eq!(shell.ok("read t --last 1 --follow --count 1"), "late\n");
    let end = shell.json("read t --last 1")["stored_at"].clone();
    assert_eq!(shell.ok(&format!("read t --until {end}")), numbers(12));
    assert_eq!(shell.ok(&format!("read t --until {end} --last 1")), "12\n");
    for selection in ["--count 1", "--key k"] {
        let message = shell.json(&format!("read t --broker b --queue 1 --offset 2 {selection}"));
        assert_eq!(json!([message["broker"], message["queue"], message["offset"]]), json!(["b", 1, 2]));
    }
    shell.run("read t --queue 1 --offset 2").expect(FAILED, "needs --broker");
    shell.run("read t --queue 2").expect(FAILED, "queue 2 of topic t does not exist");
    shell.run("read t --broker a --queue 0 --offset 9").expect(INCOMPLETE, "ends at offset");
    shell.run("read t --from 1h --until 2h").expect(FAILED, "later than --from");
}

fn check_reset(shell: &Shell) {
    let reset = |options: &str| shell.run(&format!("group reset g --topic t --queue 1 {options}"));
    let offsets = || column(&shell.json("group reset g --topic t --to last --dry-run"), "from");
    let mut expected = offsets();
    reset("--offset 2 --yes").expect(FAILED, "needs --broker");
    reset("--broker a --to last --yes").expect(FAILED, "cannot be used with");
    reset("--broker a --offset 9 --yes").expect(FAILED, "must be from 0 to");
    reset("--broker a --offset 2").expect(FAILED, "in queue 1 of a");
    reset("--broker a --offset 2 --yes").ok();
    expected[1] = json!(2);
    assert_eq!(offsets(), expected);
}
