//! Store swap between mqcontainer and Java while the store holds pending timers, open transactions and in-flight POP
//! messages.

use crate::server::{Broker, Implementation};
use crate::store_swap::start;
use crate::{run, toolchain};

const CONF: &str =
    "recallMessageEnable=true\ntransactionTimeOut=1000\ntransactionCheckInterval=1000\ntransactionCheckMax=1000\n";

#[test]
fn timers_transactions_and_pops_survive_a_store_swap_with_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (broker, notes_dir) =
        (Broker::replica("broker-a", 0, CONF, directory.path()), directory.path().display().to_string());
    let incarnations = [
        (Implementation::Native, "", "OfOurs"),
        (Implementation::Java, "OfOurs", "OfJava"),
        (Implementation::Native, "OfJava", ""),
    ];
    for (peer, inherited_label, created_label) in incarnations {
        let server = start(java, peer, directory.path(), &broker);
        let run = |program, arguments: &[&str]| run::java(java, &server, program, arguments);
        if !inherited_label.is_empty() {
            let broker_arg = if peer == Implementation::Java { "broker=java" } else { "broker=ours" };
            run("PopSwap", &[&notes_dir, inherited_label, ""]);
            run("TimersLeft", &[&notes_dir, inherited_label, ""]);
            run("Scenarios", &[broker_arg, &format!("found={inherited_label}"), "transactions_found"]);
        }
        if !created_label.is_empty() {
            run("Scenarios", &[&format!("left={created_label}"), "transactions_left"]);
            run("TimersLeft", &[&notes_dir, "", created_label]);
            run("PopSwap", &[&notes_dir, "", created_label]);
        }
        server.stop();
    }
}
