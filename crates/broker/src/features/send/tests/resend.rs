//! Tests of forwarding: a consumer sends a message that it received, with all its properties, to another topic. The
//! broker must treat it as a new message.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::topic_name::TRANSACTION_HALF;

use crate::features::transactions::tests::{COMMIT, end_transaction, send_half_message};
use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, messages, property, send};
use crate::testing::{TestBroker, send_fields};

/// Sends the first message of topic `from` to topic `u`, with the properties in `changes` set. `group` is the producer
/// group (header field `a`).
fn forward(broker: &mut TestBroker, from: &str, group: &str, changes: &[(&str, &str)]) {
    let mut client_properties = String::from_utf8(messages(broker, from)[0].properties.to_vec()).unwrap();
    changes.iter().for_each(|(name, value)| properties::set(&mut client_properties, name, value));
    let fields = [&send_fields("u", "0", &client_properties)[..], &[("a", group)]].concat();
    assert_eq!(broker.call(request::SEND_MESSAGE_V2, &fields, "again").code, 0);
}

/// Advances time until topic `u` has a message, and returns the whole seconds elapsed, or `None` after 12 s.
fn seconds_to_arrive(broker: &mut TestBroker) -> Option<i64> {
    (0..12).find(|_| {
        !bodies(broker, "u").is_empty() || {
            advance_seconds(broker, 1);
            false
        }
    })
}

#[test]
fn a_new_delay_overrides_an_elapsed_one() {
    let start = crate::testing::START;
    let (first_time, new_time) = (start.plus(1_000).to_string(), start.plus(7_000).to_string());
    // Lists the same delay in each of its four forms. Delay level 1 is 1 s, and level 2 is 5 s.
    let delays = |seconds, millis, time, level| {
        [
            (key::TIMER_DELAY_SEC, seconds),
            (key::TIMER_DELAY_MS, millis),
            (key::TIMER_DELIVER_MS, time),
            ("DELAY", level),
        ]
    };
    for elapsed_delay in delays("1", "1000", &*first_time, "1") {
        for new_delay in delays("5", "5000", &*new_time, "2") {
            let mut broker = broker_with_topic("");
            send(&mut broker, "t", "first", &[elapsed_delay]);
            advance_seconds(&mut broker, 2);
            forward(&mut broker, "t", "p", &[new_delay]);
            assert_eq!(seconds_to_arrive(&mut broker), Some(5), "{new_delay:?} after {elapsed_delay:?}");
        }
    }
}

#[test]
fn a_timer_that_an_acting_master_forwards_does_not_wait_again() {
    // A slave that is acting master forwards due timers with a producer group that starts with `InnerProducerGroup_`.
    for (group, seconds) in [("InnerProducerGroup_b_1", 0), ("p", 3)] {
        let mut broker = broker_with_topic("");
        send(&mut broker, "t", "first", &[(key::TIMER_DELAY_SEC, "3")]);
        advance_seconds(&mut broker, 3);
        forward(&mut broker, "t", group, &[]);
        assert_eq!(seconds_to_arrive(&mut broker), Some(seconds), "{group}");
    }
}

#[test]
fn a_committed_message_is_forwarded_as_an_ordinary_one() {
    // A committed message keeps the property TRAN_MSG, which marks a send as transactional. If the same producer group
    // (`p`) sends it again, it is indistinguishable from a new transaction. A half message is uncommitted, so it stays
    // transactional whichever group forwards it. Each case is (source topic, forwarding producer group, bodies that
    // become visible in topic `u`).
    for (from, group, expected) in [("t", "relay", "again"), ("t", "p", ""), (TRANSACTION_HALF, "relay", "")] {
        let mut broker = broker_with_topic("");
        let half = send_half_message(&mut broker, "a", &[]);
        assert_eq!(end_transaction(&mut broker, &half, COMMIT), 0);
        forward(&mut broker, from, group, &[]);
        assert_eq!(bodies(&broker, "u"), expected, "from {from} by {group}");
    }
}

#[test]
fn a_forwarded_message_loses_its_retry_properties() {
    let mut broker = broker_with_topic("");
    send(&mut broker, "t", "first", &[("colour", "red")]);
    // Delay level -1 sends the message to the dead letter topic.
    let fields = [("offset", "0"), ("group", "g"), ("delayLevel", "-1")];
    assert_eq!(broker.call(request::CONSUMER_SEND_MSG_BACK, &fields, "").code, 0);
    forward(&mut broker, "%DLQ%g", "p", &[(key::FIRST_POP_TIME, "1"), (key::MAX_OFFSET, "1")]);
    let forwarded = messages(&broker, "u").remove(0);
    let names = ["colour", key::RETRY_TOPIC, key::WAIT_STORE_MSG_OK, key::FIRST_POP_TIME, key::MAX_OFFSET];
    assert_eq!(names.map(|name| property(&forwarded, name)), [Some("red"), None, None, None, None]);
}
