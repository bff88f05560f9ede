//! POP with the stock 5.5.0 client, and a store that changes hands while messages are in flight.

use crate::server::{self, Broker, Peer};
use crate::store_swap::start;
use crate::{run, toolchain};

#[test]
fn java_clients_pop() {
    let Some(java) = toolchain::java() else { return };
    run::java(java, &server::shared(java), "Pop", &[]);
}

#[test]
fn popped_messages_go_to_java_and_back() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (broker, notes) = (Broker::new("broker-a", directory.path()), directory.path().display().to_string());
    let lives = [(Peer::Ours, "", "OfOurs"), (Peer::Java, "OfOurs", "OfJava"), (Peer::Ours, "OfJava", "")];
    for (peer, found, left) in lives {
        let server = start(java, peer, directory.path(), &broker);
        run::java(java, &server, "PopSwap", &[&notes, found, left]);
        server.stop();
    }
}
