//! Tests of offset resets, offset cloning and group deletion.
//!
//! Each letter is a lite topic: `send(_, "ab")` sends one message to `a` and one to `b`, and `a1` is the message at
//! offset 1 of `a`. `one` and `two` are client IDs. A reset to time -1 skips to the end. Response codes: 0 is SUCCESS
//! and 29 is INVALID_PARAMETER.

use super::*;

#[test]
fn offset_reset_applies_to_all_lite_topics() {
    for attributes in ["", WILDCARD] {
        let bench = &mut bench("", attributes);
        subscribe(bench, "one", "COMPLETE_ADD", "abc", "");
        send(bench, "ab");
        bench.pass(100);
        let middle = bench.now.wall.0;
        send(bench, "ab");
        assert_eq!(consume(bench, "one"), "a0 a1 b0 b1");
        assert_eq!((reset(bench, middle, &[]), pop(bench, "one", &[])), (0, "a1 b1".to_owned()));
        send(bench, "c");
        assert_eq!(reset(bench, -1, &[]), 0, "as skipAccumulatedMessage does");
        bench.pass(5_000);
        send(bench, "a");
        assert_eq!(consume(bench, "one"), "a2");
        assert_eq!(reset(bench, 0, &[("queueId", "0"), ("offset", "0")]), 29);
    }
}

#[test]
fn subscription_starts_at_requested_timestamp() {
    let bench = &mut bench("", "");
    send(bench, "ab");
    bench.pass(100);
    let option = format!(r#","offsetOption":{{"type":"TIMESTAMP","value":{}}}"#, bench.now.wall);
    send(bench, "a");
    assert_eq!(subscribe(bench, "one", "PARTIAL_ADD", "abc", &option), 0);
    send(bench, "c");
    assert_eq!(pop(bench, "one", &[]), "a1 c0");
}

#[test]
fn cloned_offsets_include_lite_topics() {
    let bench = &mut bench("", "");
    create_group(bench, "source", "");
    subscribe(bench, "one", "PARTIAL_ADD", "a", "");
    send(bench, "aaa");
    pop(bench, "one", &[]);
    bench.commit("%LMQ%$t$a", "source", 2);
    let fields = [("srcGroup", "source"), ("destGroup", "g"), ("topic", "t")];
    assert_eq!(bench.ask(request::CLONE_GROUP_OFFSET, &fields, "").code, 0);
    assert_eq!(pop(bench, "one", &[]), "a2");
}

#[test]
fn recreated_group_inherits_no_state() {
    let bench = &mut bench("", EXCLUSIVE);
    send(bench, "aa");
    for client in ["one", "two"] {
        subscribe(bench, client, "PARTIAL_ADD", "a", "");
    }
    pop(bench, "two", &[]);
    ack_or_change_time(bench, "a0", &[]);
    let waiting = poll(bench, "two", &[("pollTime", "20000")]);
    bench.ask(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], "");
    assert_eq!(received(bench, waiting), POLLING_TIMEOUT);
    create_group(bench, "g", EXCLUSIVE);
    subscribe(bench, "one", "COMPLETE_ADD", "a", "");
    assert_eq!(["two", "one"].map(|client| pop(bench, client, &[])), [POLLING_TIMEOUT, "a0 a1"]);
}
