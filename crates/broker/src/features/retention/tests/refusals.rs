//! Tests of the purges that the broker refuses.

use mqcontainer_protocol::codes::response::INVALID_PARAMETER;

use super::*;

#[test]
fn a_negative_size_to_keep_purges_nothing() {
    let broker = &mut broker_with_topic("");
    send_each(broker, "ab");
    assert_eq!(broker.call(PURGE_TOPIC, &[("topic", "t"), ("bytesToKeep", "-1")], "").code, INVALID_PARAMETER);
    assert_eq!(bodies(broker, "t"), "ab");
}
