//! Tests that every example runs, prints the expected output and exits with code 0.
//!
//! Each test is named after the program in `examples/` that it runs.

use std::process::Command;

use crate::support::ports;

/// Reserves the ports that an example uses from its argument on, and returns the first.
fn free_ports() -> u16 {
    ports::claim(&Vec::from_iter(0..50))
}

fn assert_example_prints(name: &str, expected: &[&str]) {
    assert_run_prints(name, &[&free_ports().to_string()], expected);
}

fn assert_run_prints(name: &str, arguments: &[&str], expected: &[&str]) {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["run", "--quiet", "--locked", "--example", name]).current_dir(env!("CARGO_MANIFEST_DIR"));
    if !cfg!(debug_assertions) {
        cargo.arg("--release");
    }
    let output = cargo.arg("--").args(arguments).output().unwrap_or_else(|error| panic!("cannot run cargo: {error}"));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{name}: {}\n{text}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    for fragment in expected {
        assert!(text.contains(fragment), "{name} did not print {fragment:?}:\n{text}");
    }
}

#[test]
fn two_masters() {
    assert_example_prints(
        "two_masters",
        &["knows 2 masters", "hello 2 from broker-a", "hello 2 from broker-b", "both stopped"],
    );
}

#[test]
fn embed() {
    let port = free_ports();
    let broker = format!("broker-a_0 is serving at 127.0.0.1:{}", port + 8);
    let namesrv = format!("through Some(127.0.0.1:{port})");
    assert_run_prints("embed", &[&port.to_string()], &[&broker, &namesrv, "not saved: []"]);
}

#[test]
fn admin_client() {
    let expected =
        ["broker-a stored a message at offset 1", "read [\"first order\", \"second order\"]", "problems: []"];
    assert_example_prints("admin_client", &expected);
}

#[test]
fn java_conf() {
    assert_example_prints("java_conf", &["the broker reports brokerRole=ASYNC_MASTER", "read back [\"a message\"]"]);
}

#[test]
fn add_remove() {
    assert_example_prints("add_remove", &["has already been added", "it still has [\"sent to the added broker\"]"]);
}

#[test]
fn scrape() {
    assert_example_prints("scrape", &["/readyz 200", "\"state\": \"serving\"", "rocketmq_messages_in_total{"]);
}

/// In this example, each of two containers runs one master and the slave of the other container's master.
#[test]
fn crossed() {
    let expected = [
        "SEND_OK: broker-a and broker-b replicated the messages to their slaves",
        "consumers of broker-b continue on its slave: [\"1 to broker-b\", \"2 to broker-b\"]",
        "producers of broker-a continue, SEND_OK: [\"1 to broker-a\", \"2 to broker-a\", \"3 to broker-a\"]",
        "is back: broker-a's slave is 0 bytes behind, broker-b's slave is 0 bytes behind",
        "sends to broker-a and broker-b after the restart: SEND_OK",
    ];
    assert_example_prints("crossed", &expected);
}

#[test]
fn controller() {
    assert_example_prints(
        "controller",
        &["a slave has taken over: SEND_OK", "the old master is back as a slave, and has [\"1\", "],
    );
}

#[test]
fn dledger() {
    let expected = [
        "SEND_OK: two of three members have the message",
        "\nproducers continue on 127.0.0.1:",
        "the new leader has [\"1\", \"2\", \"3\", \"4\"]",
        "DefaultCluster_broker-d_",
    ];
    assert_example_prints("dledger", &expected);
}
