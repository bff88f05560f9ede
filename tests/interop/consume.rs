//! Consumer tests: push, pull and lite pull consumers, broadcasting, rebalancing, and admin operations on consumers.
//!
//! `run::scenarios` runs the named groups of checks in `Scenarios.java` with the stock Java clients.

use crate::{run, server, toolchain};

#[test]
fn consumers_read() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["consume", "pull", "lite", "admin"]);
}

#[test]
fn broadcasting_consumers_get_what_arrives_before_they_ask_for_the_end() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["late_start"]);
}

/// The clients keep their default rebalance interval of 20 s, so they rebalance before the checks time out only if the
/// broker notifies them that the group has changed.
#[test]
fn slow_consumers_share_queues() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios_with_default_rebalance(java, &server::shared(java), &["rebalance"]);
}
