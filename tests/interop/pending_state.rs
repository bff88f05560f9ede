//! Store swap between mqcontainer and Java while the store holds pending timers, open transactions and in-flight POP
//! messages.
//!
//! The two implementations open the same store in turn. Each broker finishes the pending work that the previous one
//! left behind, and leaves new work for the next one.

use crate::server::{Broker, Implementation};
use crate::store_swap::start;
use crate::{run, toolchain};

const CONF: &str =
    "recallMessageEnable=true\ntransactionTimeOut=1000\ntransactionCheckInterval=1000\ntransactionCheckMax=1000\n";

#[test]
fn slow_timers_transactions_and_pops_survive_a_store_swap_with_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (broker, handles_dir) =
        (Broker::replica("broker-a", 0, CONF, directory.path()), directory.path().display().to_string());
    // Each round has a broker implementation, the label of the work to finish, and the label of the work to leave
    // pending. An empty label means none. `OfOurs` labels the work created on mqcontainer, and `OfJava` that created on
    // Java.
    let rounds = [
        (Implementation::Native, "", "OfOurs"),
        (Implementation::Java, "OfOurs", "OfJava"),
        (Implementation::Native, "OfJava", ""),
    ];
    for (implementation, inherited_label, created_label) in rounds {
        let server = start(java, implementation, directory.path(), &broker);
        // The Java programs `PopSwap`, `TimersLeft` and `Scenarios` cover POP, timers and transactions. The first two
        // pass their handles to the next round through files in `handles_dir`.
        let run = |program, arguments: &[&str]| run::java(java, &server, program, arguments);
        if !inherited_label.is_empty() {
            let broker_arg = if implementation == Implementation::Java { "broker=java" } else { "broker=ours" };
            run("PopSwap", &[&handles_dir, inherited_label, ""]);
            run("TimersLeft", &[&handles_dir, inherited_label, ""]);
            run("Scenarios", &[broker_arg, &format!("found={inherited_label}"), "transactions_found"]);
        }
        if !created_label.is_empty() {
            run("Scenarios", &[&format!("left={created_label}"), "transactions_left"]);
            run("TimersLeft", &[&handles_dir, "", created_label]);
            run("PopSwap", &[&handles_dir, "", created_label]);
        }
        server.stop();
    }
}
