//! Tests that a received message that is sent again with all its properties is treated as a new message.

use crate::broker::testing::messages::{bench, bodies, messages, property, send, wait};
use crate::broker::testing::{Bench, send_fields};
use crate::broker::transactions::tests::{COMMIT, end, prepare};
use crate::protocol::codes::request;
use crate::protocol::properties::{self, key};
use crate::protocol::topic_name::TRANSACTION_HALF;

/// Sends the first message of topic `from` to topic `u`, with the properties in `changes` set. `group` is the producer
/// group (header field `a`).
fn forward(bench: &mut Bench, from: &str, group: &str, changes: &[(&str, &str)]) {
    let mut client_properties = String::from_utf8(messages(bench, from)[0].properties.to_vec()).unwrap();
    changes.iter().for_each(|(name, value)| properties::set(&mut client_properties, name, value));
    let fields = [&send_fields("u", "0", &client_properties)[..], &[("a", group)]].concat();
    assert_eq!(bench.ask(request::SEND_MESSAGE_V2, &fields, "again").code, 0);
}

/// Advances time until topic `u` has a message, and returns the whole seconds elapsed.
fn seconds_to_arrive(bench: &mut Bench) -> Option<i64> {
    (0..12).find(|_| {
        !bodies(bench, "u").is_empty() || {
            wait(bench, 1);
            false
        }
    })
}

#[test]
fn a_new_delay_overrides_an_elapsed_one() {
    let start = crate::broker::testing::START;
    let (first_time, new_time) = (start.plus(1_000).to_string(), start.plus(7_000).to_string());
    let delays = |seconds, millis, time, level| {
        [
            (key::TIMER_DELAY_SEC, seconds),
            (key::TIMER_DELAY_MS, millis),
            (key::TIMER_DELIVER_MS, time),
            ("DELAY", level),
        ]
    };
    for served in delays("1", "1000", &*first_time, "1") {
        for new in delays("5", "5000", &*new_time, "2") {
            let mut bench = bench("");
            send(&mut bench, "t", "first", &[served]);
            wait(&mut bench, 2);
            forward(&mut bench, "t", "p", &[new]);
            assert_eq!(seconds_to_arrive(&mut bench), Some(5), "{new:?} after {served:?}");
        }
    }
}

#[test]
fn a_timer_that_an_acting_slave_forwards_does_not_wait_again() {
    for (group, seconds) in [("InnerProducerGroup_b_1", 0), ("p", 3)] {
        let mut bench = bench("");
        send(&mut bench, "t", "first", &[(key::TIMER_DELAY_SEC, "3")]);
        wait(&mut bench, 3);
        forward(&mut bench, "t", group, &[]);
        assert_eq!(seconds_to_arrive(&mut bench), Some(seconds), "{group}");
    }
}

#[test]
fn a_committed_message_is_forwarded_as_an_ordinary_one() {
    // A committed message keeps TRAN_MSG. If the same producer group sends it again, it is indistinguishable from a new
    // transaction.
    for (from, group, expected) in [("t", "relay", "again"), ("t", "p", ""), (TRANSACTION_HALF, "relay", "")] {
        let mut bench = bench("");
        let half = prepare(&mut bench, "a", &[]);
        assert_eq!(end(&mut bench, &half, COMMIT), 0);
        forward(&mut bench, from, group, &[]);
        assert_eq!(bodies(&bench, "u"), expected, "from {from} by {group}");
    }
}

#[test]
fn a_forwarded_message_loses_its_retry_properties() {
    let mut bench = bench("");
    send(&mut bench, "t", "first", &[("colour", "red")]);
    let fields = [("offset", "0"), ("group", "g"), ("delayLevel", "-1")];
    assert_eq!(bench.ask(request::CONSUMER_SEND_MSG_BACK, &fields, "").code, 0);
    forward(&mut bench, "%DLQ%g", "p", &[(key::FIRST_POP_TIME, "1"), (key::MAX_OFFSET, "1")]);
    let forwarded = messages(&bench, "u").remove(0);
    let names = ["colour", key::RETRY_TOPIC, key::WAIT_STORE_MSG_OK, key::FIRST_POP_TIME, key::MAX_OFFSET];
    assert_eq!(names.map(|name| property(&forwarded, name)), [Some("red"), None, None, None, None]);
}
