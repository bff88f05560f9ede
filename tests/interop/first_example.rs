//! Runs the Java examples of the quick start, with its commands, against the built-in configuration.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::run::ClientProgram;
use crate::server::{Server, skip_with_java_peer};
use crate::toolchain;

/// Number of messages that the example sends.
const MESSAGES_SENT: usize = 8;

#[test]
fn the_first_example_sends_and_consumes_on_the_master_and_the_dledger_group() {
    let Some(output) = run_example("examples/first", "First.java") else { return };
    assert!(received_lines(&output).len() >= MESSAGES_SENT, "{output}");
    for broker in ["broker-a", "broker-d"] {
        let sent = output.lines().filter(|line| line.starts_with("SEND_OK") && line.contains(broker)).count();
        let consumed = received_lines(&output).into_iter().filter(|line| line.ends_with(broker)).count();
        assert!(sent > 0 && sent == consumed, "{broker}: {sent} sent, {consumed} consumed\n{output}");
    }
}

/// Returns the lines that `First.java` prints for the messages it has consumed.
fn received_lines(output: &str) -> Vec<&str> {
    output.lines().filter(|line| line.starts_with("world ")).collect()
}

#[test]
fn the_grpc_client_receives_what_it_sent() {
    let Some(output) = run_example("examples/grpc", "Hello.java") else { return };
    let id = output.lines().find_map(|line| line.split_once("sent ")).expect(&output).1;
    assert!(output.contains(&format!("received {id}: hello, gRPC")), "{output}");
}

/// Runs the example in directory `example` and returns its output, or `None` if the test is skipped.
fn run_example(example: &str, program: &str) -> Option<String> {
    if skip_with_java_peer() {
        return None;
    }
    toolchain::java()?;
    let _maven_guard = toolchain::lock_maven();
    let server = Server::with_built_in_config();
    let dir = server.directory().join(example);
    fs::create_dir_all(&dir).unwrap();
    for name in [program, "pom.xml"] {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(example).join(name)).unwrap();
        let text =
            text.replace("127.0.0.1:9876", &server.namesrv).replace("127.0.0.1:8081", server.grpc.as_ref().unwrap());
        fs::write(dir.join(name), text).unwrap();
    }
    let mut command = command(example);
    command.current_dir(server.directory());
    Some(ClientProgram::start(command, &server).expect_success(&[&server]))
}

/// Returns the command from the quick start that runs the example.
fn command(example: &str) -> Command {
    let page = include_str!("../../docs/getting-started/quick-start.md");
    let line = page.lines().filter_map(|line| line.strip_prefix("$ mvn ")).find(|line| line.contains(example));
    let mut command = Command::new("mvn");
    command.args(
        line.expect("the quick start has a command that runs the example")
            .split_whitespace()
            .take_while(|word| *word != "#"),
    );
    command
}
