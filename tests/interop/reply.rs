//! Request and reply: a producer asks, a consumer answers.

use crate::{run, server, toolchain};

#[test]
fn a_requester_receives_the_reply() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["reply"]);
}
