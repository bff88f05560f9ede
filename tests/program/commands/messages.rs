//! Tests of `send` and `read`.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout. `numbers(n)` is the lines "1" to n.

use std::collections::BTreeSet;

use mqcontainer::admin::{Compression, DECOMPRESSED_BYTES_MAX};
use mqcontainer_protocol::sys_flag::COMPRESSED;
use serde_json::json;

use super::{FAILED, INCOMPLETE, numbers, one_master, two_masters};
use crate::support::{TestClient, TestResult, send_command};

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_copied_to_another_cluster_with_their_content_and_order() -> TestResult<()> {
    let (_source_running, source, _) = one_master("").await?;
    let (_target_running, target, _) = one_master("").await?;
    source.ok("topic create t --queues 2");
    target.ok("topic create u --queues 5");
    source.run_with_input("send t --message-group m --tag x --key a --key b -p n=1", numbers(10).as_bytes()).ok();
    source.run_with_input("send t", numbers(10).as_bytes()).ok();
    source.run_with_input("send t --file -", b"\xff\0\n").ok();
    source.run_with_input("send t --file - --compress zstd", &vec![b'a'; 5 << 20]).ok();
    source.ok("send t timer --delay 1s");
    source
        .run_with_input("send t --from-json", br#"{"body":"by hand","flag":7,"properties":{"RETRY_TOPIC":"o"}}"#)
        .ok();
    source.await_messages("t", 24);

    target.run_with_input("send u --from-json", source.ok("read t --json").as_bytes()).ok();
    target.await_messages("u", 24);
    let originals = source.json_lines("read t");
    let copies = target.json_lines("read u");
    let mut last_copies = std::collections::BTreeMap::new();
    for original in &originals {
        let copy = copies.iter().find(|copy| copy["id"] == original["id"]).unwrap();
        for field in ["/body", "/body_base64", "/flag", "/tag", "/keys", "/properties/n", "/properties/__SHARDINGKEY"] {
            assert!(copy.pointer(field) == original.pointer(field), "{field} of {}", original["id"]);
        }
        assert_eq!(copy.pointer("/properties/TIMER_DELAY_MS"), None);
        let order_key = original.pointer("/properties/__SHARDINGKEY").unwrap_or(&original["queue"]).to_string();
        if let Some(previous) = last_copies.insert(order_key, copy) {
            assert!(previous["queue"] == copy["queue"] && previous["offset"].as_i64() < copy["offset"].as_i64());
        }
    }
    assert!(copies.iter().any(|copy| copy["flag"] == 7 && copy["properties"]["ORIGIN_TOPIC"] == "o"));
    let truncated = b"{\"body\":\"a\"}\n{\"body\":\"b";
    target.run_with_input("send u --from-json", truncated).expect(FAILED, "stopped after 1 message: line 2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn text_from_windows_is_sent_without_its_byte_order_mark() -> TestResult<()> {
    let (_running, shell, _) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.run_with_input("send t -", "\u{feff}one\r\ntwo\r\n".as_bytes()).ok();
    shell.run_with_input("send t", b"\xff\xfeo\0\n\0").expect(FAILED, "UTF-16");
    shell.await_messages("t", 2);
    assert_eq!(shell.ok("read t"), "one\ntwo\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_message_creates_its_topic_and_is_read_with_all_its_fields() -> TestResult<()> {
    let (_running, shell) = two_masters().await?;
    let sent = shell.run("send t hello --tag new --key k1 --key k2 --property size=5 --json");
    let receipt: serde_json::Value = serde_json::from_str(&sent.expect(0, "Created topic t on a"))?;
    shell.await_messages("t", 1);
    assert_eq!(shell.ok("read t"), "hello\n");
    let message = shell.json("read t");
    for field in ["id", "offset_id", "broker", "queue", "offset"] {
        assert_eq!(message[field], receipt[field], "{field}");
    }
    let fields = json!([message["body"], message["tag"], message["keys"], message["properties"]["size"]]);
    assert_eq!(fields, json!(["hello", "new", ["k1", "k2"], "5"]));
    assert!(shell.ok("read t --verbose").contains("\n  size: 5\nhello\n"));
    let groups = shell.json("group list --all");
    assert!(groups.as_array().unwrap().iter().all(|group| group["queues"] == json!([])), "read moved an offset");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_come_back_in_order_across_brokers_and_a_message_group_stays_in_one_queue() -> TestResult<()> {
    let (_running, shell) = two_masters().await?;
    shell.ok("topic create t --queues 2");
    let input = format!("\n{}", numbers(300)).replace("7\n", "7\r\n");
    assert_eq!(shell.run_with_input("send t", input.as_bytes()).ok(), "Sent 300 messages to t.\n");
    shell.await_messages("t", 300);
    assert_eq!(shell.ok("read t"), numbers(300));
    assert_eq!(shell.ok("read t --count 3"), numbers(3));
    let queues = |lines: &[&str]| -> BTreeSet<String> {
        let receipts = lines.iter().flat_map(|line| shell.json_lines(line));
        receipts.map(|receipt| format!("{}{}", receipt["broker"], receipt["queue"])).collect()
    };
    assert_eq!(queues(&["send t x --count 4"]).len(), 4);
    assert_eq!(queues(&["send t x --count 4 --message-group g"; 2]).len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_selected_by_time_tag_sql_key_and_id() -> TestResult<()> {
    let (_running, shell, _) = one_master("").await?;
    // "Aa" and "BB" have the same hash code, which is all that a broker compares.
    shell.ok("send t one --tag Aa --key Aa --property n=1");
    let two = shell.json("send t two --tag BB --key BB --property n=2");
    shell.ok("send t many --key shared --count 70");
    shell.await_messages("t", 72);
    assert_eq!(shell.ok("read t --tag Aa"), "one\n");
    assert_eq!(shell.ok("read t --tag Aa||BB"), "one\ntwo\n");
    assert_eq!(shell.ok("read t --sql n>1"), "two\n");
    shell.run("read t --sql n>").expect(FAILED, "invalid SQL92 expression");
    assert_eq!(shell.ok("read t --key shared").lines().count(), 70, "more than an index query returns");
    let stored_at = shell.json_when("read t --key BB", |message| message["body"] == "two")["stored_at"].clone();
    assert_eq!(shell.ok("read t --key Aa"), "one\n");
    for id in [&two["id"], &two["offset_id"]] {
        assert_eq!(shell.ok(&format!("read t --id {}", id.as_str().unwrap())), "two\n");
    }
    shell.run("read t --id 0123").expect(FAILED, "no message with the id 0123");
    assert_eq!(shell.ok(&format!("read t --from {stored_at} --count 1")), "two\n");
    assert_eq!(shell.ok("read t --from 1h --count 1"), "one\n");
    assert_eq!(shell.ok("read t --from now"), "");
    shell.run("read t --from 2999-01-01").expect(FAILED, "in the future");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_waits_for_the_topic_for_delayed_messages_and_for_new_queues() -> TestResult<()> {
    let (_running, shell) = two_masters().await?;
    let reader = shell.start("read t --from last --count 17 --json");
    assert_eq!(reader.next_stderr_line(), "waiting: topic t does not exist");
    shell.ok("send t late --delay 2s");
    let late: serde_json::Value = serde_json::from_str(&reader.next_line())?;
    // Timers have a precision of one second.
    assert!(late["stored_at"].as_i64().unwrap() - late["born_at"].as_i64().unwrap() >= 1_000, "{late}");
    shell.ok("topic create t");
    shell.ok("send t x --count 16");
    assert!((0..16).map(|_| reader.next_line()).filter(|line| line.contains(r#""broker":"b""#)).count() >= 8);
    assert_eq!(reader.exit_code(), Some(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_are_decompressed_up_to_a_limit() -> TestResult<()> {
    let (running, shell, broker) = one_master("").await?;
    shell.ok("topic create t --queues 1");

    let truncated = Compression::Zlib.compress(numbers(100).as_bytes())?[..40].to_vec();
    // A Zstandard frame of run-length blocks, each of which expands to 128 KiB.
    let bomb = [&b"\x28\xb5\x2f\xfd\x00\x38"[..], &b"\x02\x00\x10x".repeat(DECOMPRESSED_BYTES_MAX >> 16)].concat();
    // 0x200 selects Zstandard in the system flag, which is the header field "f".
    for (body, sys_flag) in [(truncated, COMPRESSED), (bomb, COMPRESSED | 0x200)] {
        let mut send = send_command("t", None, body.into());
        send.ext.set("f", sys_flag);
        TestClient::new().call(&broker, send).await?;
    }
    std::fs::write(running.file("body"), numbers(1000))?;
    for format in ["zlib", "lz4", "zstd"] {
        shell.ok(&format!("send t --file {} --compress {format}", running.file("body").display()));
    }
    shell.await_messages("t", 5);
    let read = shell.run("read t --raw");
    assert_eq!(read.stderr.matches("warning: cannot decode the compressed body").count(), 2, "{}", read.stderr);
    assert_eq!(read.expect(INCOMPLETE, "expands to more than"), numbers(1000).repeat(3));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_that_cannot_succeed_says_why_and_how_far_it_got() -> TestResult<()> {
    let (_running, shell, _) = one_master("autoCreateTopicEnable = false\nmaxMessageSize = \"64KiB\"\n").await?;
    shell.run("send t x").expect(FAILED, "no master has autoCreateTopicEnable");
    shell.ok("topic create t");
    shell.run("send t --file -").expect(FAILED, "the body is empty");
    shell.run("send t x --property a=\u{2}").expect(FAILED, "property \"a\"");
    let input = format!("first\n{}\nthird\n", "x".repeat(100_000));
    shell.run_with_input("send t", input.as_bytes()).expect(FAILED, "stopped after 1 message: a (");
    shell.await_messages("t", 1);
    shell.ok("topic update t --permission read");
    shell.run("send t x").expect(FAILED, "no writable queue");
    Ok(())
}
