//! README's first message, by the command that stands there, against the configuration that is used when there is none.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::run::Running;
use crate::server::{Server, skip_with_java_peer};
use crate::toolchain;

/// Messages the example sends.
const SENT: usize = 8;

#[test]
fn it_sends_to_and_consumes_from_the_master_and_the_dledger_group() {
    let Some(told) = run("examples/first", "First.java") else { return };
    assert!(received(&told).len() >= SENT, "{told}");
    for broker in ["broker-a", "broker-d"] {
        let sent = told.lines().filter(|line| line.starts_with("SEND_OK") && line.contains(broker)).count();
        let consumed = received(&told).into_iter().filter(|line| line.ends_with(broker)).count();
        assert!(sent > 0 && sent == consumed, "{broker}: {sent} sent, {consumed} consumed\n{told}");
    }
}

fn received(told: &str) -> Vec<&str> {
    told.lines().filter(|line| line.starts_with("world ")).collect()
}

#[test]
fn the_grpc_client_receives_what_it_sent() {
    let Some(told) = run("examples/grpc", "Hello.java") else { return };
    let id = told.lines().find_map(|line| line.split_once("sent ")).expect(&told).1;
    assert!(told.contains(&format!("received {id}: hello, gRPC")), "{told}");
}

/// What the example in this folder prints.
fn run(example: &str, program: &str) -> Option<String> {
    if skip_with_java_peer() {
        return None;
    }
    toolchain::java()?;
    let _turn = toolchain::maven_turn();
    let server = Server::shipped();
    let folder = server.directory().join(example);
    fs::create_dir_all(&folder).unwrap();
    for name in [program, "pom.xml"] {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(example).join(name)).unwrap();
        let text =
            text.replace("127.0.0.1:9876", &server.namesrv).replace("127.0.0.1:8081", server.grpc.as_ref().unwrap());
        fs::write(folder.join(name), text).unwrap();
    }
    let mut command = command(example);
    command.current_dir(server.directory());
    Some(Running::start(command, &server).succeeds(&[&server]))
}

/// The command of README that runs the example.
fn command(example: &str) -> Command {
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md")).unwrap();
    let line = readme.lines().filter_map(|line| line.strip_prefix("$ mvn ")).find(|line| line.contains(example));
    let mut command = Command::new("mvn");
    command.args(line.expect("README runs the program").split_whitespace().take_while(|word| *word != "#"));
    command
}
