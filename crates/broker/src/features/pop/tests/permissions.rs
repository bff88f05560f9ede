//! Tests of the settings that forbid a group to pop a topic. A permission of 2 means write-only.

use mqcontainer_protocol::codes::response::NO_PERMISSION;

use super::*;
use crate::testing::messages::update_topic;

#[test]
fn a_write_only_broker_refuses_pops() {
    let test_broker = &mut broker("brokerPermission = 2", &["a"]);
    assert_eq!(call(test_broker, request::POP_MESSAGE, &[]).code, NO_PERMISSION);
}

#[test]
fn a_forbidden_pop_is_refused_and_takes_no_message() {
    type SetReadable = fn(&mut TestBroker, bool);
    let settings: [SetReadable; 3] = [
        |broker, is_readable| update_topic(broker, "t", &[("perm", if is_readable { "6" } else { "2" })]),
        |broker, is_readable| {
            let group = format!(r#"{{"groupName":"g","consumeEnable":{is_readable}}}"#);
            broker.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group);
        },
        |broker, is_readable| {
            let fields = [("group", "g"), ("topic", "t"), ("readable", &is_readable.to_string())];
            broker.call(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &fields, "");
        },
    ];
    for (index, set_readable) in settings.into_iter().enumerate() {
        let test_broker = &mut broker("", &["a"]);
        test_broker.create_group("g");
        set_readable(test_broker, false);
        assert_eq!(call(test_broker, request::POP_MESSAGE, &[]).code, NO_PERMISSION, "setting {index}");
        set_readable(test_broker, true);
        assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "a", "setting {index}");
    }
}
