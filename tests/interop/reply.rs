//! Request-reply messages: a producer sends a request and a consumer replies.

use crate::{run, server, toolchain};

#[test]
fn a_requester_receives_the_reply() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["reply"]);
}
