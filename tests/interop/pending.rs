//! One store changes hands with timers, open transactions and popped messages in it.

use crate::server::{Broker, Peer};
use crate::store_swap::start;
use crate::{run, toolchain};

const CONF: &str =
    "recallMessageEnable=true\ntransactionTimeOut=1000\ntransactionCheckInterval=1000\ntransactionCheckMax=1000\n";

#[test]
fn all_that_is_pending_goes_to_java_and_back() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (broker, notes) =
        (Broker::replica("broker-a", 0, CONF, directory.path()), directory.path().display().to_string());
    let lives = [(Peer::Ours, "", "OfOurs"), (Peer::Java, "OfOurs", "OfJava"), (Peer::Ours, "OfJava", "")];
    for (peer, found, left) in lives {
        let server = start(java, peer, directory.path(), &broker);
        let run = |program, arguments: &[&str]| run::java(java, &server, program, arguments);
        if !found.is_empty() {
            let whose = if peer == Peer::Java { "broker=java" } else { "broker=ours" };
            run("PopSwap", &[&notes, found, ""]);
            run("TimersLeft", &[&notes, found, ""]);
            run("Scenarios", &[whose, &format!("found={found}"), "transactions_found"]);
        }
        if !left.is_empty() {
            run("Scenarios", &[&format!("left={left}"), "transactions_left"]);
            run("TimersLeft", &[&notes, "", left]);
            run("PopSwap", &[&notes, "", left]);
        }
        server.stop();
    }
}
