//! Request-reply messages: a producer sends a request and a consumer replies.

use crate::server::{Broker, Server};
use crate::{run, server, toolchain};

#[test]
fn a_requester_receives_the_reply() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["reply"]);
}

#[test]
fn a_reply_is_passed_to_the_broker_of_its_requester() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    // Without the template for new topics, a producer has no reason to connect to the other brokers.
    let broker = |name| Broker::replica(name, 0, "autoCreateTopicEnable=false", directory.path());
    let server = Server::native(directory.path(), ["broker-a", "broker-b", "broker-c"].map(broker).to_vec(), None);
    run::java(java, &server, "Scenarios", &["passed_reply"]);
}
