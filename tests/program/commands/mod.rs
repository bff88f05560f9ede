//! Tests of the shell commands. They run the real binary against a container in the test process.

mod archive;
mod archive_mistakes;
mod backup;
mod brokers;
mod clusters;
mod conventions;
mod dead_letters;
mod definitions;
mod diagnosis;
mod effective_retention;
mod expiry;
mod failures;
mod group_limits;
mod groups;
mod host_names;
mod import;
mod messages;
mod missing_brokers;
mod mqadmin;
mod poison_messages;
mod reload;
mod replica_names;
mod resets;
mod safeguards;
mod sharing;
mod top;
mod topics;
mod trace;
mod users;

use std::path::Path;

use serde_json::Value;

use crate::support::cluster::LONG_ELECTION_TIMEOUT;
use crate::support::shell::Shell;
use crate::support::{TestContainer, TestResult, broker_table, free_port, member_tables};

/// Exit codes (docs/reference/command-line.md).
const FAILED: i32 = 2;
const INCOMPLETE: i32 = 4;
const UNHEALTHY: i32 = 5;

/// Starts the brokers in `tables` and waits until `count` of them are registered and healthy.
async fn start(tables: &str, count: usize) -> TestResult<(TestContainer, Shell)> {
    let running = TestContainer::start(tables).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok(&format!("status --wait 60s --brokers {count}"));
    Ok((running, shell))
}

/// Starts one master, `a`, with additional settings, and also returns its address.
async fn one_master(settings: &str) -> TestResult<(TestContainer, Shell, String)> {
    let port = free_port();
    let (running, shell) = start(&(broker_table("a", port) + settings), 1).await?;
    Ok((running, shell, format!("127.0.0.1:{port}")))
}

/// Starts the masters `a` and `b`.
async fn two_masters() -> TestResult<(TestContainer, Shell)> {
    start(&(broker_table("a", free_port()) + &broker_table("b", free_port())), 2).await
}

/// Returns the tables of a DLedger group that keeps its leader on a busy machine.
fn dledger_tables(name: &str, ports: &[u16], dir: &Path) -> Vec<String> {
    member_tables(name, ports, dir).into_iter().map(|table| table + LONG_ELECTION_TIMEOUT).collect()
}

/// Returns one field of each object in an array.
fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// Returns the lines "1" to `count`.
fn numbers(count: usize) -> String {
    (1..=count).map(|number| format!("{number}\n")).collect()
}
