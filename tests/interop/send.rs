//! Producer tests: sync, async and one-way sends, batches, size limits, automatic topic creation, and all message
//! fields. This file also tests message queries, offsets and delay levels.

use crate::{run, server, toolchain};

#[test]
fn producers_send() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["send", "fields"]);
}

#[test]
fn queries_offsets_and_delay_levels_work() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["query", "offsets", "delay"]);
}
