//! Tests that an acknowledged recall (cancellation) of a timer message stays in effect and that repeating it changes
//! nothing.
//!
//! Response code 0 is SUCCESS. Each timer has a one-letter body, and `bodies` concatenates the bodies that were
//! delivered to a topic.

use std::sync::Arc;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::properties::key;

use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, send};
use crate::testing::{TestBroker, command};

const ENABLE_RECALL: &str = "recallMessageEnable = true";

/// Sends a timer with a delay of `millis`, and returns the request that recalls it.
fn send_timer(broker: &mut TestBroker, body: &str, millis: &str) -> Command {
    let sent = send(broker, "t", body, &[(key::TIMER_DELAY_MS, millis), (key::UNIQ_KEY, body)]);
    command(request::RECALL_MESSAGE, &[("topic", "t"), ("recallHandle", sent.ext.get("recallHandle").unwrap())], "")
}

/// Sends the requests so that the broker handles them in one batch, and returns their response codes.
fn send_and_get_codes(broker: &mut TestBroker, requests: &[&Command]) -> Vec<i32> {
    // The last argument, `use_fast_path`, concerns only message sends and makes no difference to recalls.
    broker.send_together(&requests.iter().copied().cloned().collect::<Vec<_>>(), true);
    broker.replies.drain(..).map(|(_, response)| response.code).collect()
}

#[test]
fn a_repeated_recall_is_not_stored_or_counted_again() {
    let mut broker = broker_with_topic(ENABLE_RECALL);
    let [recall, ..] = ["a", "b", "c"].map(|body| send_timer(&mut broker, body, "20000"));
    assert_eq!(send_and_get_codes(&mut broker, &[&recall, &recall]), [0, 0]);
    let log_end = broker.machine.store.written();
    for should_restart in [false, true] {
        if should_restart {
            broker = broker.crash_and_reopen();
        }
        assert_eq!(send_and_get_codes(&mut broker, &[&recall]), [0]);
        advance_seconds(&mut broker, 3);
        assert_eq!(
            (broker.machine.store.view().timer_metrics().unwrap().totals.waiting, broker.machine.store.written()),
            (2, log_end)
        );
    }
    advance_seconds(&mut broker, 15);
    assert_eq!(bodies(&broker, "t"), "bc");
}

#[test]
fn a_recall_finds_its_timer_after_the_precision_has_changed() {
    let mut broker = broker_with_topic(&format!("{ENABLE_RECALL}\ntimerPrecisionMs = 100"));
    let [recall, _] = ["a", "b"].map(|body| send_timer(&mut broker, body, "5350"));
    Arc::make_mut(&mut broker.machine.core.context.config).timers.precision_millis = 1_000;
    let mut broker = broker.crash_and_reopen();
    assert_eq!(send_and_get_codes(&mut broker, &[&recall]), [0]);
    advance_seconds(&mut broker, 8);
    assert_eq!(bodies(&broker, "t"), "b");
}

#[test]
fn delivered_timer_cannot_be_recalled_after_the_clock_steps_back() {
    let mut broker = broker_with_topic(ENABLE_RECALL);
    let recall = send_timer(&mut broker, "a", "3000");
    advance_seconds(&mut broker, 4);
    broker.now.wall = broker.now.wall.plus(-4_000);
    assert_eq!(
        (send_and_get_codes(&mut broker, &[&recall]), &*bodies(&broker, "t")),
        (vec![response::ILLEGAL_OPERATION], "a")
    );
}
