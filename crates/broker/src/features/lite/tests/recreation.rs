//! Tests of a new leader that knows a recreated topic but still has the queues of the deleted one.

use mqcontainer_protocol::codes::response;

use super::*;

/// Returns a broker with the undispatched deletions of `t` and of the ordinary topic `u`. Both have a message, and the
/// handle of `a0` is inherited. The next record in the log completes the deletions.
fn fixture_with_undispatched_deletions() -> LiteFixture {
    let mut fixture = lite_fixture("", "");
    fixture.create_topic("u");
    fixture.create_topic("other");
    fixture.create_group("h");
    assert_eq!(fixture.produce("u", 0, "x", "").code, 0);
    assert_eq!(send(&mut fixture, "a"), [0]);
    assert_eq!(subscribe(&mut fixture, "one", "PARTIAL_ADD", "a", ""), 0);
    assert_eq!(pop(&mut fixture, "one", &[]), "a0");
    restart_cleanly(&mut fixture);
    assert_eq!(subscribe(&mut fixture, "one", "PARTIAL_ADD", "a", ""), 0);
    // This is the state that `adopt_undispatched_changes` leaves.
    let core = &mut fixture.broker.machine.core;
    let end = core.context.view.log_range().1 + 1;
    for topic in ["t", "u"] {
        core.metadata.uncommitted.being_deleted.insert(topic.into(), end);
    }
    fixture
}

#[test]
fn requests_that_move_offsets_are_refused_until_the_deletion_is_dispatched() {
    // The request code, topic and group. A clone without a topic covers all topics of the group.
    let cases = [
        (request::PULL_MESSAGE, "u", "h"),
        (request::POP_MESSAGE, "u", "h"),
        (request::UPDATE_CONSUMER_OFFSET, "u", "h"),
        (request::INVOKE_BROKER_TO_RESET_OFFSET, "u", "h"),
        (request::LITE_SUBSCRIPTION_CTL, "t", "g"),
        (request::POP_LITE_MESSAGE, "t", "g"),
        (request::ACK_MESSAGE, "t", "g"),
        (request::CLONE_GROUP_OFFSET, "t", "g"),
        (request::CLONE_GROUP_OFFSET, "", "g"),
    ];
    let body = r#"{"subscriptionSet":[
        {"action":"PARTIAL_ADD","clientId":"one","group":"g","topic":"t","liteTopicSet":["b"]}]}"#;
    for (code, topic, group) in cases {
        let mut fixture = fixture_with_undispatched_deletions();
        let handle = fixture.handles["a0"].clone();
        // Each request ignores the fields and the body of the others.
        let mut fields = vec![("topic", topic), ("destGroup", "copy"), ("clientId", "one"), ("liteTopic", "a")];
        fields.extend([("extraInfo", handle.as_str()), ("invisibleTime", "5000"), ("offline", "true")]);
        fields.extend([("sysFlag", "4"), ("subscription", "*"), ("maxMsgNums", "1"), ("maxMsgNum", "1")]);
        fields.extend(["consumerGroup", "group", "srcGroup"].map(|name| (name, group)));
        fields.extend(["queueId", "queueOffset", "commitOffset", "offset"].map(|name| (name, "0")));

        let refusal = fixture.call(code, &fields, body);
        assert_eq!(refusal.code, response::SYSTEM_BUSY, "{code} {topic}: {refusal:?}");
        assert!(refusal.remark.as_deref().unwrap().contains("is being deleted"), "{code} {topic}: {refusal:?}");
        assert_eq!(fixture.produce("other", 0, "x", "").code, 0);
        let success = fixture.call(code, &fields, body);
        assert_eq!(success.code, response::SUCCESS, "{code} {topic}: {success:?}");
    }
}
