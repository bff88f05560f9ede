//! Transactions and traces of stock clients, and a store that changes hands while transactions are open.

use std::path::Path;
use std::process::Command;

use crate::server::{Broker, Implementation, implementation_under_test};
use crate::store_swap::start;
use crate::{run, toolchain};

/// A broker that checks every second, with further lines of its .conf.
fn broker(directory: &Path, extra_config: &str) -> Broker {
    Broker::replica(
        "broker-a",
        0,
        &format!("transactionTimeOut=1000\ntransactionCheckInterval=1000\n{extra_config}"),
        directory,
    )
}

#[test]
fn java_clients_end_transactions_and_leave_traces() {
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
    command.args([&server.namesrv, "GoTransactions", "5", "transactions"]).env("HOME", server.directory());
    run::assert_passes(command, &server);
}

/// Each broker is killed; Java before it has written any operation.
#[test]
fn open_transactions_survive_a_store_swap_with_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = broker(directory.path(), "transactionCheckMax=1000\ntransactionOpBatchInterval=3600000");
    let incarnations: [(Implementation, &[&str]); 3] = [
        (Implementation::Native, &["left=OfOurs", "transactions_left"]),
        (
            Implementation::Java,
            &["broker=java", "found=OfOurs", "transactions_found", "left=OfJava", "transactions_left"],
        ),
        (Implementation::Native, &["found=OfJava", "transactions_found"]),
    ];
    for (peer, scenarios) in incarnations {
        run::java(java, &start(java, peer, directory.path(), &broker), "Scenarios", scenarios);
    }
}
