//! Three secured containers are restarted in turn with `mqcontainer maintenance`. No client may see an error, a lost
//! message or a duplicate. Each client has a topic, a group and a user of its own name.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use crate::access::closed_cluster::password;
use crate::grpc::client::ClientProcess;
use crate::grpc::language::Language;
use crate::run::{ClientProgram, jvm};
use crate::server::{Server, skip_with_java_peer};
use crate::support::cluster::{Cluster, Mode};
use crate::toolchain;

const BROKER_NAMES: &[&str] = &["a", "b", "c"];

/// Clients fetch routes every 30 s from their start, so this pause between their starts makes their routes differ.
const START_INTERVAL: Duration = Duration::from_secs(6);

const SEND_INTERVAL: Duration = Duration::from_millis(150);

#[test]
fn slow_no_client_notices_in_controller_mode() {
    restart_under_load(Mode::Controller);
}

#[test]
fn slow_no_client_notices_in_dledger_mode() {
    restart_under_load(Mode::Dledger);
}

fn restart_under_load(mode: Mode) {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let (Some(go), Some(grpc)) = (toolchain::go(), Language::Java.command()) else { return };
    let dir = tempfile::tempdir().unwrap();
    // Go's client has no TLS.
    let allow_plaintext = "tls.server.mode = 'permissive'";
    let mut cluster =
        Cluster::builder(mode).brokers(BROKER_NAMES).proxies().secured().settings(allow_plaintext).start();
    let clients = Server::for_clients_of(&cluster);
    let secrets = cluster.secrets();
    let mut go = Command::new(go);
    go.arg("steady").env("HOME", dir.path());
    let commands = [
        ("java4", java_client(&java.client_4_9_8, dir.path(), &secrets)),
        ("java5", java_client(&java.client_5_5_0, dir.path(), &secrets)),
        ("go", go),
    ];
    let mut programs = commands.map(|(name, mut command)| {
        create_application(&cluster, name);
        command.args([&clients.namesrv, name, &password(name)]);
        let mut program = ClientProgram::start(command, &clients);
        program.await_step("restarts", &[]);
        thread::sleep(START_INTERVAL);
        program
    });

    create_application(&cluster, "grpc");
    let proxies = Vec::from_iter(cluster.hosts.iter().map(|host| host.address("proxy.grpcServerPort")));
    let grpc = ClientProcess::start_in(dir.path(), Language::Java, grpc, proxies.join(";")).with_defaults(&[
        ("user", "grpc"),
        ("secret", &password("grpc")),
        ("timeout", "default"),
    ]);
    let consumer = grpc.client("push", "grpc", &[("group", "grpc")]);
    let producer = grpc.client("producer", "grpc", &[]);
    producer.send("first", &[]);
    consumer.await_callbacks(1);
    let mut sent = BTreeSet::new();
    thread::scope(|scope| {
        let restarts = scope.spawn(|| restart_in_turn(&mut cluster));
        while !restarts.is_finished() {
            let body = sent.len().to_string();
            producer.send(&body, &[]);
            sent.insert(body);
            thread::sleep(SEND_INTERVAL);
        }
    });

    programs.iter_mut().for_each(ClientProgram::confirm_step);
    for program in programs {
        program.expect_pass(&[]);
    }
    for message in consumer.await_callbacks(sent.len()) {
        assert!(sent.remove(&message["body"]), "the gRPC consumer received a duplicate: {message:?}");
    }
    producer.send("last", &[]);
    assert_eq!(&consumer.await_callbacks(1)[0]["body"], "last", "the gRPC consumer received a duplicate");
}

fn restart_in_turn(cluster: &mut Cluster) {
    for number in 0..cluster.hosts.len() {
        let host = &mut cluster.hosts[number];
        host.run("maintenance on --yes").ok();
        host.stop();
        host.start();
        host.await_ready();
        host.run("maintenance off --yes").ok();
        cluster.await_health(cluster.hosts.len() * BROKER_NAMES.len());
    }
}

pub(super) fn create_application(cluster: &Cluster, name: &str) {
    let password_file = cluster.dir().join("password");
    fs::write(&password_file, password(name)).unwrap();
    cluster.shell().ok(&format!("topic create {name} --queues 2"));
    cluster.shell().ok(&format!("group create {name}"));
    cluster.shell().ok(&format!("user create {name} --password-file {}", password_file.display()));
    cluster.shell().ok(&format!("acl create {name} Topic:{name} Pub,Sub"));
    cluster.shell().ok(&format!("acl create {name} Group:{name} Sub"));
}

pub(super) fn java_client(class_path: &str, home: &Path, secrets: &Path) -> Command {
    let mut command = jvm(class_path);
    command
        .arg(format!("-Duser.home={}", home.display()))
        .args(["-Dtls.enable=true", "-Dtls.test.mode.enable=false", "-Dtls.client.authServer=true"])
        .arg(format!("-Dtls.client.trustCertPath={}", secrets.join("ca.crt").display()))
        .arg("Steady");
    command
}
