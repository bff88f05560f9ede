//! Tests that a refused recall leaves its timer in place.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::properties::key;

use crate::testing::TestBroker;
use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, send};

/// Sends a timer to `t` and recalls it with a request that names `topic`. Asserts that the timer is still delivered,
/// and returns the response code of the recall.
fn refused_recall(broker: &mut TestBroker, topic: &str) -> i32 {
    let sent = send(broker, "t", "a", &[(key::TIMER_DELAY_MS, "3000"), (key::UNIQ_KEY, "a")]);
    let fields = [("topic", topic), ("recallHandle", sent.ext.get("recallHandle").unwrap())];
    let code = broker.call(request::RECALL_MESSAGE, &fields, "").code;
    advance_seconds(broker, 5);
    assert_eq!(bodies(broker, "t"), "a");
    code
}

/// Access control checks only the topic that the request names.
#[test]
fn a_recall_cannot_use_the_handle_of_another_topic() {
    let mut broker = broker_with_topic("recallMessageEnable = true");
    broker.create_topic("other");
    assert_eq!(refused_recall(&mut broker, "other"), response::ILLEGAL_OPERATION);
}

#[test]
fn a_read_only_broker_can_be_set_to_refuse_recalls() {
    let mut broker = broker_with_topic(
        "recallMessageEnable = true\nbrokerPermission = 4\nallowRecallWhenBrokerNotWriteable = false",
    );
    assert_eq!(refused_recall(&mut broker, "t"), response::SERVICE_NOT_AVAILABLE);
}
