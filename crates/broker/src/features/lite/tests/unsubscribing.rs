//! Tests of the removal of subscriptions, and of the offset at which a later subscriber continues.

use super::*;

const RESET_ON_UNSUBSCRIBE: &str = r#","+lite.sub.reset.offset.unsubscribe":"true""#;

#[test]
fn unsubscribing_resets_the_offset_only_if_the_group_asks_for_it() {
    for (attributes, expected) in [("", "a1"), (RESET_ON_UNSUBSCRIBE, "a0 a1")] {
        let broker = &mut lite_fixture("", attributes);
        subscribe(broker, "one", "PARTIAL_ADD", "ab", "");
        send(broker, "ab");
        assert_eq!(consume(broker, "one"), "a0 b0");
        assert_eq!(subscribe(broker, "one", "PARTIAL_REMOVE", "a", ""), 0);
        // A client that is not subscribed to `b` resets nothing.
        assert_eq!(subscribe(broker, "two", "PARTIAL_REMOVE", "b", ""), 0);
        send(broker, "ab");
        assert_eq!(consume(broker, "one"), "b1");
        subscribe(broker, "two", "PARTIAL_ADD", "a", "");
        assert_eq!(consume(broker, "two"), expected);
    }
}

#[test]
fn removing_all_subscriptions_of_a_client_keeps_the_offsets_and_the_other_clients() {
    let broker = &mut lite_fixture("", RESET_ON_UNSUBSCRIBE);
    subscribe(broker, "one", "PARTIAL_ADD", "ab", "");
    send(broker, "a");
    assert_eq!(consume(broker, "one"), "a0");
    subscribe(broker, "two", "PARTIAL_ADD", "a", "");
    assert_eq!(subscribe(broker, "one", "COMPLETE_REMOVE", "", ""), 0);
    send(broker, "ab");
    assert_eq!(["one", "two"].map(|client| pop(broker, client, &[])), [POLLING_TIMEOUT, "a1"]);
}
