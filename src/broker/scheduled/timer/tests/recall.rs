//! Tests that an acknowledged recall stays in effect and that repeating it changes nothing.
//!
//! Response code 0 is SUCCESS. `bodies` concatenates the message bodies of a topic, and `wait` takes seconds.

use std::sync::Arc;

use crate::broker::testing::messages::{bench, bodies, send, wait};
use crate::broker::testing::{Bench, command};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::properties::key;

const RECALL: &str = "recallMessageEnable = true";

/// Sends a timer, and returns the request that recalls it.
fn send_timer(bench: &mut Bench, body: &str, millis: &str) -> Command {
    let sent = send(bench, "t", body, &[(key::TIMER_DELAY_MS, millis), (key::UNIQ_KEY, body)]);
    command(request::RECALL_MESSAGE, &[("topic", "t"), ("recallHandle", sent.ext.get("recallHandle").unwrap())], "")
}

/// Sends the requests so that the broker handles them in one batch, and returns their response codes.
fn response_codes(bench: &mut Bench, requests: &[&Command]) -> Vec<i32> {
    bench.send_together(&requests.iter().copied().cloned().collect::<Vec<_>>(), true);
    bench.replies.drain(..).map(|(_, response)| response.code).collect()
}

#[test]
fn a_repeated_recall_is_not_stored_or_counted_again() {
    let mut bench = bench(RECALL);
    let [recall, ..] = ["a", "b", "c"].map(|body| send_timer(&mut bench, body, "20000"));
    assert_eq!(response_codes(&mut bench, &[&recall, &recall]), [0, 0]);
    let end = bench.machine.store.written();
    for restarts in [false, true] {
        if restarts {
            bench = bench.reopen();
        }
        assert_eq!(response_codes(&mut bench, &[&recall]), [0]);
        wait(&mut bench, 3);
        assert_eq!(
            (bench.machine.store.view().timer_metrics().unwrap().all.waiting, bench.machine.store.written()),
            (2, end)
        );
    }
    wait(&mut bench, 15);
    assert_eq!(bodies(&bench, "t"), "bc");
}

#[test]
fn a_recall_finds_its_timer_after_the_precision_has_changed() {
    let mut bench = bench(&format!("{RECALL}\ntimerPrecisionMs = 100"));
    let [recall, _] = ["a", "b"].map(|body| send_timer(&mut bench, body, "5350"));
    Arc::make_mut(&mut bench.machine.core.turn.config).timers.precision_millis = 1_000;
    let mut bench = bench.reopen();
    assert_eq!(response_codes(&mut bench, &[&recall]), [0]);
    wait(&mut bench, 8);
    assert_eq!(bodies(&bench, "t"), "b");
}

#[test]
fn delivered_timer_cannot_be_recalled_after_the_clock_steps_back() {
    let mut bench = bench(RECALL);
    let recall = send_timer(&mut bench, "a", "3000");
    wait(&mut bench, 4);
    bench.now.wall = bench.now.wall.plus(-4_000);
    assert_eq!(
        (response_codes(&mut bench, &[&recall]), &*bodies(&bench, "t")),
        (vec![response::ILLEGAL_OPERATION], "a")
    );
}
