//! Ordered consumption under queue locks.
//!
//! The checks are in the Java test program `Scenarios`, under the name `orderly`.

use crate::{run, server, toolchain};

#[test]
fn messages_with_the_same_key_are_consumed_in_order() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["orderly"]);
}
