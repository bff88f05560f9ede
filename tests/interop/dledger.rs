//! An mqcontainer DLedger group with Java clients, tools and NameServer. Producers and consumers must continue when the
//! leader is killed.

use std::fs;
use std::path::{Path, PathBuf};

use crate::run::ClientProgram;
use crate::server::{Broker, Implementation, Server, free_ports, implementation_under_test, skip_with_java_peer};
use crate::{run, toolchain};

/// The number of members.
const SIZE: usize = 3;

/// Returns the members of one group, configured like Java's `conf/dledger` example.
fn members(name: &'static str, directory: &Path) -> Vec<Broker> {
    let ports: Vec<u16> = (0..SIZE).map(|_| free_ports(&[0])).collect();
    let peers: Vec<String> =
        ports.iter().enumerate().map(|(number, port)| format!("n{number}-127.0.0.1:{port}")).collect();
    let member = |number: usize| {
        let extra_config = format!(
            "enableDLegerCommitLog=true\ndLegerGroup={name}\ndLegerPeers={}\ndLegerSelfId=n{number}",
            peers.join(";")
        );
        Broker::replica(name, u32::try_from(number).unwrap(), &extra_config, directory)
    };
    (0..SIZE).map(member).collect()
}

#[test]
fn java_clients_continue_when_the_leader_is_killed_during_sends() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let brokers = members("broker-r", directory.path());
    let mut namesrv = Server::java_namesrv(java, &create_subdir(directory.path(), "names"));
    // The Java test program waits for as many masters as `namesrv.brokers` has entries. A DLedger group has one master,
    // so add only one member.
    namesrv.brokers.push(brokers[0].clone());
    let namesrv = namesrv;
    let start_broker = |number: usize, start_count: u32| {
        let dir = create_subdir(directory.path(), &format!("member-{number}-{start_count}"));
        Server::single_broker(java, Implementation::Native, &dir, &brokers[number], &namesrv)
    };
    // Start all members concurrently, because none becomes ready until a leader is elected.
    let mut servers: Vec<Option<Server>> = std::thread::scope(|scope| {
        let starting: Vec<_> = (0..SIZE)
            .map(|number| {
                scope.spawn({
                    let start_broker = &start_broker;
                    move || start_broker(number, 1)
                })
            })
            .collect();
        starting.into_iter().map(|starting| starting.join().ok()).collect()
    });
    let addresses: Vec<String> = brokers.iter().map(Broker::address).collect();
    let arguments: Vec<&str> = std::iter::once("broker-r").chain(addresses.iter().map(String::as_str)).collect();
    let mut clients = ClientProgram::java(java, &namesrv, "Elected", &arguments);
    // The Java program `Elected` prints each step when it is ready for it, with the number of the member to kill or
    // restart. It continues once the test has confirmed the step.
    for step in ["the leader is killed", "it is back"] {
        let all: Vec<&Server> = servers.iter().flatten().chain([&namesrv]).collect();
        let number: usize = clients.await_indexed_step(step, SIZE, &all);
        match servers[number].take() {
            Some(mut server) => server.kill(),
            None => servers[number] = Some(start_broker(number, 2)),
        }
        clients.confirm_step();
    }
    let all: Vec<&Server> = servers.iter().flatten().chain([&namesrv]).collect();
    clients.expect_pass(&all);
}

#[test]
fn slow_mqadmin_adds_queries_and_removes_members() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let server = Server::start(java, implementation_under_test());
    let mut variables = vec![format!("CONTAINER={}", server.container.as_ref().unwrap())];
    for (number, member) in members("broker-r", server.directory()).iter().enumerate() {
        let conf = server.directory().join(format!("member-{number}.conf"));
        fs::write(&conf, member.properties(&server.namesrv)).unwrap();
        variables.push(format!("CONF_{number}={}", conf.display()));
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interop/java/dledger.script").display().to_string();
    let arguments: Vec<&str> = std::iter::once(script.as_str()).chain(variables.iter().map(String::as_str)).collect();
    run::java(java, &server, "MqAdmin", &arguments);
}

fn create_subdir(directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    fs::create_dir_all(&path).unwrap();
    path
}
