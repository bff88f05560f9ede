//! Tests that the dead letter of a popped message names the topic to which the message was sent.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{self, BodyCrc};
use mqcontainer_protocol::topic_name;

use super::{advance_in_steps, broker, call};
use crate::testing::TestBroker;
use crate::testing::messages::{expire_first_file, messages, property};

/// Pops one message, sends it back as a dead letter, and returns the topic that the dead letter names.
fn topic_of_dead_letter(broker: &mut TestBroker, pop_fields: &[(&str, &str)]) -> String {
    let body = call(broker, request::POP_MESSAGE, pop_fields).body.to_bytes();
    let offset = record::records(&body, BodyCrc::Check).next().unwrap().unwrap().physical_offset.to_string();
    let fields = [("offset", &*offset), ("group", "g"), ("delayLevel", "-1")];
    assert_eq!(broker.call(request::CONSUMER_SEND_MSG_BACK, &fields, "").code, 0);
    property(&messages(broker, "%DLQ%g")[0], key::RETRY_TOPIC).unwrap().to_owned()
}

#[test]
fn after_a_retry() {
    for config in ["", "enableRetryTopicV2 = true"] {
        let mut broker = broker(config, &["a"]);
        assert_eq!(call(&mut broker, request::POP_MESSAGE, &[]).code, 0);
        advance_in_steps(&mut broker, 15_000);
        assert_eq!(topic_of_dead_letter(&mut broker, &[]), "t");
    }
}

#[test]
fn after_retention_has_deleted_the_original() {
    let mut broker = broker("", &["a"]);
    let ordered = [("order", "true"), ("invisibleTime", "100000")];
    assert_eq!(call(&mut broker, request::POP_MESSAGE, &ordered).code, 0);
    expire_first_file(&mut broker);
    advance_in_steps(&mut broker, 15_000);
    assert_eq!(messages(&broker, topic_name::POP_KEPT).len(), 1);
    assert_eq!(topic_of_dead_letter(&mut broker, &ordered), "t");
}
