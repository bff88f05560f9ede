//! Tests of transactions and message traces with stock clients, and of a store with open transactions that passes
//! between mqcontainer and a Java broker (a store swap).

use std::path::Path;
use std::process::Command;

use crate::server::{Broker, Implementation, implementation_under_test};
use crate::store_swap::start;
use crate::{run, toolchain};

/// Returns a broker that checks open transactions every second. `extra_config` is appended to its `.conf` file.
fn broker(directory: &Path, extra_config: &str) -> Broker {
    Broker::replica(
        "broker-a",
        0,
        &format!("transactionTimeOut=1000\ntransactionCheckInterval=1000\n{extra_config}"),
        directory,
    )
}

#[test]
fn java_clients_end_transactions_and_write_message_traces() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker =
        broker(directory.path(), "transactionCheckMax=3\ntransactionOpBatchInterval=10\ntraceTopicEnable=true");
    run::scenarios(
        java,
        &start(java, implementation_under_test(), directory.path(), &broker),
        &["transaction", "trace"],
    );
}

#[test]
fn the_go_client_ends_transactions() {
    let (Some(java), Some(go)) = (toolchain::java(), toolchain::go()) else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = broker(directory.path(), "transactionCheckMax=1000\ntransactionOpBatchInterval=10");
    let server = start(java, implementation_under_test(), directory.path(), &broker);
    let mut command = Command::new(go);
    // The arguments are the NameServer, the topic, the message count and the name of the check.
    command.args([&server.namesrv, "GoTransactions", "5", "transactions"]).env("HOME", server.directory());
    run::assert_passes(command, &server);
}

/// Each broker is killed instead of shut down. The Java broker is killed before it has written any op message, which
/// marks a half message as committed or rolled back.
#[test]
fn slow_open_transactions_survive_a_store_swap_with_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = broker(directory.path(), "transactionCheckMax=1000\ntransactionOpBatchInterval=3600000");
    // Arguments for the Java program `Scenarios`. `transactions_left` leaves transactions open in the topic named by
    // `left=`. `transactions_found` expects check-backs for those in the topic named by `found=`, and commits them.
    // The topic `OfOurs` holds the transactions left open on mqcontainer, and `OfJava` those left open on Java.
    let rounds: [(Implementation, &[&str]); 3] = [
        (Implementation::Native, &["left=OfOurs", "transactions_left"]),
        (
            Implementation::Java,
            &["broker=java", "found=OfOurs", "transactions_found", "left=OfJava", "transactions_left"],
        ),
        (Implementation::Native, &["found=OfJava", "transactions_found"]),
    ];
    for (implementation, scenarios) in rounds {
        run::java(java, &start(java, implementation, directory.path(), &broker), "Scenarios", scenarios);
    }
}
