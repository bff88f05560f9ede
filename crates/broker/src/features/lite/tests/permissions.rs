//! Tests of the settings that forbid a group to pop lite topics. A permission of 2 means write-only.

use super::*;
use crate::testing::messages::update_topic;

/// The response code of a refused poll, as `describe_response` returns it.
const NO_PERMISSION: &str = "16";

fn fixture_with_message(config_lines: &str) -> LiteFixture {
    let mut fixture = lite_fixture(config_lines, "");
    assert_eq!(subscribe(&mut fixture, "one", "PARTIAL_ADD", "a", ""), 0);
    assert_eq!(send(&mut fixture, "a"), [0]);
    fixture
}

#[test]
fn a_write_only_broker_refuses_pops() {
    assert_eq!(pop(&mut fixture_with_message("brokerPermission = 2"), "one", &[]), NO_PERMISSION);
}

#[test]
fn a_write_only_parent_topic_refuses_pops_and_keeps_the_messages() {
    let broker = &mut fixture_with_message("");
    for (permission, expected) in [("2", NO_PERMISSION), ("6", "a0")] {
        update_topic(broker, "t", &[("perm", permission)]);
        assert_eq!(pop(broker, "one", &[]), expected);
    }
}

#[test]
fn a_disabled_group_can_neither_pop_nor_subscribe_but_can_unsubscribe() {
    let broker = &mut fixture_with_message("");
    let group = r#"{"groupName":"g","consumeEnable":false,"attributes":{"+lite.bind.topic":"t"}}"#;
    assert_eq!(broker.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group).code, 0);
    assert_eq!(pop(broker, "one", &[]), NO_PERMISSION);
    assert_eq!(["PARTIAL_ADD", "PARTIAL_REMOVE"].map(|action| subscribe(broker, "one", action, "b", "")), [604, 0]);
    create_group(broker, "g", "");
    send(broker, "b");
    assert_eq!(pop(broker, "one", &[]), "a0");
}

#[test]
fn a_group_that_is_forbidden_to_read_the_parent_topic_cannot_pop() {
    let broker = &mut fixture_with_message("");
    for (readable, expected) in [("false", NO_PERMISSION), ("true", "a0")] {
        let fields = [("group", "g"), ("topic", "t"), ("readable", readable)];
        assert_eq!(broker.call(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &fields, "").code, 0);
        assert_eq!(pop(broker, "one", &[]), expected);
    }
}
