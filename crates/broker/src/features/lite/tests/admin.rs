//! Tests of offset resets, offset cloning and group deletion.
//!
//! Each letter is a lite topic: `send(_, "ab")` sends one message to `a` and one to `b`, and `a1` is the message at
//! offset 1 of `a`. `one` and `two` are client IDs. A reset to time -1 skips to the end. Response codes: 0 is SUCCESS
//! and 29 is INVALID_PARAMETER.
//!
//! `lite_fixture` takes broker configuration lines and group attributes. `subscribe` takes a client, an action, the
//! lite topics and extra JSON fields. `poll` starts a POP request, `pop` also returns its messages, and `consume` also
//! acknowledges them. `ack_or_change_time` without extra fields is an ack. The parent topic is `t` and the group is
//! `g`, so `%LMQ%$t$a` is the queue of `a`.

use super::*;

#[test]
fn offset_reset_applies_to_all_lite_topics() {
    for group_attributes in ["", WILDCARD] {
        let broker = &mut lite_fixture("", group_attributes);
        subscribe(broker, "one", "COMPLETE_ADD", "abc", "");
        send(broker, "ab");
        broker.advance_millis(100);
        let time_between_sends = broker.now.wall.0;
        send(broker, "ab");
        assert_eq!(consume(broker, "one"), "a0 a1 b0 b1");
        assert_eq!((reset_offsets(broker, time_between_sends, &[]), pop(broker, "one", &[])), (0, "a1 b1".to_owned()));
        send(broker, "c");
        assert_eq!(
            reset_offsets(broker, -1, &[]),
            0,
            "a reset to the end (mqadmin skipAccumulatedMessage) must succeed"
        );
        broker.advance_millis(5_000);
        send(broker, "a");
        assert_eq!(consume(broker, "one"), "a2");
        assert_eq!(reset_offsets(broker, 0, &[("queueId", "0"), ("offset", "0")]), 29);
    }
}

#[test]
fn subscription_starts_at_requested_timestamp() {
    let broker = &mut lite_fixture("", "");
    send(broker, "ab");
    broker.advance_millis(100);
    let option = format!(r#","offsetOption":{{"type":"TIMESTAMP","value":{}}}"#, broker.now.wall);
    send(broker, "a");
    assert_eq!(subscribe(broker, "one", "PARTIAL_ADD", "abc", &option), 0);
    send(broker, "c");
    assert_eq!(pop(broker, "one", &[]), "a1 c0");
}

#[test]
fn cloned_offsets_include_lite_topics() {
    let broker = &mut lite_fixture("", "");
    create_group(broker, "source", "");
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    send(broker, "aaa");
    pop(broker, "one", &[]);
    broker.commit_offset("%LMQ%$t$a", "source", 2);
    let fields = [("srcGroup", "source"), ("destGroup", "g"), ("topic", "t")];
    assert_eq!(broker.call(request::CLONE_GROUP_OFFSET, &fields, "").code, 0);
    assert_eq!(pop(broker, "one", &[]), "a2");
}

#[test]
fn recreated_group_inherits_no_state() {
    let broker = &mut lite_fixture("", EXCLUSIVE);
    send(broker, "aa");
    for client in ["one", "two"] {
        subscribe(broker, client, "PARTIAL_ADD", "a", "");
    }
    pop(broker, "two", &[]);
    ack_or_change_time(broker, "a0", &[]);
    let long_poll = poll(broker, "two", &[("pollTime", "20000")]);
    broker.call(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], "");
    assert_eq!(take_and_describe_response(broker, long_poll), POLLING_TIMEOUT);
    create_group(broker, "g", EXCLUSIVE);
    subscribe(broker, "one", "COMPLETE_ADD", "a", "");
    assert_eq!(["two", "one"].map(|client| pop(broker, client, &[])), [POLLING_TIMEOUT, "a0 a1"]);
}

#[test]
fn a_purge_of_the_parent_topic_empties_its_lite_topics() {
    let broker = &mut lite_fixture("", "");
    assert_eq!(subscribe(broker, "one", "PARTIAL_ADD", "ab", ""), 0);
    send(broker, "aa");
    assert_eq!(pop(broker, "one", &[("maxMsgNum", "1")]), "a0");
    send(broker, "b");
    let purge = broker.call(mqcontainer_protocol::codes::own::PURGE_TOPIC, &[("topic", "t"), ("bytesToKeep", "0")], "");
    assert_eq!(purge.ext.get("messages"), Some("3"));
    send(broker, "ab");
    assert_eq!(consume(broker, "one"), "b1");
    assert_eq!(ack_or_change_time(broker, "a0", &[]), 0);
    assert_eq!(consume(broker, "one"), "a2");
}
