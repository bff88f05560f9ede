//! Controllers and brokers of both implementations in every mix, all started with Java's files.

use std::fs;
use std::path::{Path, PathBuf};

use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueOffset;
use mqcontainer::protocol::json::from_java;
use serde_json::Value;

use crate::run::{self, Running};
use crate::server::{Broker, Peer, Server, free_ports};
use crate::support::{self, Outcome, until};
use crate::toolchain::{self, Java};

#[test]
fn java_brokers_under_our_controllers() {
    switch_twice(Peer::Ours, [Peer::Java, Peer::Java]);
}

#[test]
fn our_brokers_under_javas_controller() {
    switch_twice(Peer::Java, [Peer::Ours, Peer::Ours]);
}

#[test]
fn a_java_master_and_our_slave_under_our_controllers() {
    switch_twice(Peer::Ours, [Peer::Java, Peer::Ours]);
}

#[test]
fn our_master_and_a_java_slave_under_javas_controller() {
    switch_twice(Peer::Java, [Peer::Ours, Peer::Java]);
}

#[test]
fn mqadmin_asks_and_steers_our_controllers() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (names, addresses) = start_controllers(java, Peer::Ours, 3, directory.path());
    let [first, second] = replicas(&addresses, directory.path()).map(|replica| Broker { name: "broker-a", ..replica });
    let masters = vec![first, Broker::new("broker-b", directory.path())];
    let server = Server::ours(&folder(directory.path(), "first"), masters, Some(&names.namesrv));
    let _slave = Server::member(java, Peer::Ours, &folder(directory.path(), "second"), &second, &names);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/java/controller.script");
    let (controller, second) = (format!("CONTROLLER={}", addresses[0]), format!("SECOND={}", second.address()));
    run::java(java, &server, "MqAdmin", &[script, &controller, &second]);
}

/// The first replica is master, is killed, comes back, and becomes master again.
fn switch_twice(controllers: Peer, peers: [Peer; 2]) {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let size = if controllers == Peer::Ours { 3 } else { 1 };
    let (mut names, addresses) = start_controllers(java, controllers, size, directory.path());
    let brokers = replicas(&addresses, directory.path());
    names.brokers.push(brokers[0].clone());
    let begin = |number: usize, life: &str| {
        Server::member(java, peers[number], &folder(directory.path(), life), &brokers[number], &names)
    };
    // A Java master that is deposed while it lives may acknowledge what no other replica has.
    let way_back = if peers[1] == Peer::Ours { "electMaster" } else { "kill" };

    let mut first = begin(0, "first");
    let arguments = [&addresses[0], "broker-c", &brokers[0].address(), &brokers[1].address(), way_back];
    let mut clients = Running::java(java, &names, "Switched", &arguments);
    clients.wants("the second starts", &[&names, &first]);
    let mut second = begin(1, "second");
    clients.done();
    clients.wants("the first is killed", &[&names, &first, &second]);
    first.kill();
    clients.done();
    clients.wants("the first is back", &[&names, &first, &second]);
    let first = begin(0, "first-again");
    clients.done();
    clients.wants("the second is killed", &[&names, &first, &second]);
    second.kill();
    clients.done();
    clients.ends(&[&names, &first, &second]);
}

/// Java keeps an epoch in which nothing was written and drops the next one, so as master it disowns bytes that it has.
#[test]
fn what_a_java_master_disowns_is_copied_again_and_stores_change_hands() -> Outcome<()> {
    let Some(java) = toolchain::java() else { return Ok(()) };
    let directory = tempfile::tempdir()?;
    let (names, addresses) = start_controllers(java, Peer::Ours, 1, directory.path());
    let brokers = replicas(&addresses, directory.path());
    let begin = |number: usize, peer, life| {
        Server::member(java, peer, &folder(directory.path(), life), &brokers[number], &names)
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let group = Operator {
        peer: runtime.block_on(async { support::Peer::new() }),
        controller: &addresses[0],
        brokers: &brokers,
    };

    let mut javas = begin(0, Peer::Java, "java");
    runtime.block_on(until("Java's is master", || async {
        let answer = group.peer.call(group.controller, command(1004, "brokerName=broker-c", "")).await;
        answer.is_ok_and(|answer| answer.ext.get("masterBrokerId").is_some())
    }));
    let ours = begin(1, Peer::Ours, "ours");
    runtime.block_on(async {
        // The first time the epoch that Java keeps is its only one.
        for (master, message) in
            [(1, Some("a")), (0, Some("b")), (1, Some("c")), (0, None), (1, Some("d")), (0, Some("e"))]
        {
            group.make_master(master).await;
            if let Some(body) = message {
                group.send(master, body).await;
            }
        }
    });
    assert!(ours.logs().contains("what only this copy has is set aside"), "{}", ours.logs());
    let epochs = |broker: &Broker| fs::read_to_string(broker.store.join("epochFileCheckpoint"));
    let before = epochs(&brokers[0])?;
    assert_eq!(epochs(&brokers[1])?, before);

    runtime.block_on(group.make_master(1));
    javas.kill();
    ours.stop();
    let _swapped = (begin(1, Peer::Java, "java-again"), begin(0, Peer::Ours, "ours-again"));
    for master in [1, 0] {
        runtime.block_on(group.make_master(master));
        runtime.block_on(group.send(master, "f"));
        assert_eq!(runtime.block_on(group.read(master)), ["a", "b", "c", "d", "e", "f"]);
        let now = epochs(&brokers[master])?;
        assert!(before.lines().skip(2).all(|epoch| now.lines().any(|line| line == epoch)), "{before}{now}");
    }
    Ok(())
}

/// Somebody who moves the master between two replicas.
struct Operator<'a> {
    peer: support::Peer,
    controller: &'a str,
    brokers: &'a [Broker; 2],
}

impl Operator<'_> {
    /// Returns when the other one follows it and is in sync.
    async fn make_master(&self, number: usize) {
        let (master, slave) = (self.brokers[number].address(), self.brokers[1 - number].address());
        let elect = command(1002, &format!("brokerName=broker-c brokerId={} designateElect=true", number + 1), "");
        let is_in_sync = || async {
            let answer =
                self.peer.ask(self.controller, elect.clone()).await.ok().filter(|answer| answer.code == 2011)?;
            let set = from_java::<Value>(&answer.body.to_bytes()).ok()?["syncStateSet"].as_array()?.len();
            // A Java slave would hear it from its NameServer, ten seconds later.
            let source = self.peer.call(&master, command(906, "", "")).await.ok()?;
            source.ext.get("masterHaAddress").filter(|address| !address.is_empty())?;
            let follows = self.peer.ha_status(&master).await.ok()?.ha_connection_info.iter().any(|link| link.diff == 0);
            if !follows {
                self.peer.call(&slave, Command { code: 906, ext: source.ext, ..Command::default() }).await.ok()?;
            }
            Some(set == 2 && follows)
        };
        until(&format!("replica {} is master of two", number + 1), || async { is_in_sync().await == Some(true) }).await;
    }

    async fn send(&self, master: usize, body: &str) {
        until("it is stored", || async {
            self.peer.send(&self.brokers[master].address(), "orders", body).await.is_ok()
        })
        .await;
    }

    /// One whose answer came late may be there twice.
    async fn read(&self, master: usize) -> Vec<String> {
        let pull = || async {
            self.peer.pull(&self.brokers[master].address(), "orders", QueueOffset(0)).await.unwrap_or_default()
        };
        until("the last one is shown", || async { pull().await.last().is_some_and(|last| last == "f") }).await;
        let mut bodies = pull().await;
        bodies.dedup();
        bodies
    }
}

/// Code, fields and body of a request, and the code of its answer. Nobody listens at the replicas' addresses.
const REQUESTS: &[(i32, &str, &str, i32)] = &[
    (1004, "", "", 2008),
    (1003, "brokerId=1 brokerAddress=ONE", "", 2010),
    (1002, "brokerId=1 designateElect=false", "", 2010),
    (1001, "masterBrokerId=1 masterEpoch=1", r#"{"syncStateSet":[1],"syncStateSetEpoch":1}"#, 2013),
    (1011, "", "", 2009),
    (1012, "", "", 0),
    (1013, "appliedBrokerId=2 registerCheckCode=ONE;1", "", 2014),
    (1013, "appliedBrokerId=1 registerCheckCode=ONE;1", "", 0),
    (1013, "appliedBrokerId=1 registerCheckCode=ONE;1", "", 0),
    (1013, "appliedBrokerId=1 registerCheckCode=TWO;2", "", 2014),
    (1012, "", "", 0),
    (1013, "appliedBrokerId=2 registerCheckCode=ONE;2", "", 0),
    (1013, "appliedBrokerId=3 registerCheckCode=ONE;3", "", 0),
    (1003, "brokerId=1 brokerAddress=ONE", "", 0),
    (904, "brokerAddr=ONE", "", 2005),
    (904, "brokerId=1 brokerAddr=ONE heartbeatTimeoutMills=600000", "", 0),
    (1002, "brokerId=1 designateElect=false", "", 0),
    (1003, "brokerId=2 brokerAddress=TWO", "", 0),
    (904, "brokerId=2 brokerAddr=TWO heartbeatTimeoutMills=600000", "", 0),
    (1002, "brokerId=2 designateElect=false", "", 2011),
    (1002, "brokerId=2 designateElect=true", "", 2012),
    (1001, "masterBrokerId=1 masterEpoch=1", r#"{"syncStateSet":[1],"syncStateSetEpoch":1}"#, 2013),
    (1001, "masterBrokerId=2 masterEpoch=1", r#"{"syncStateSet":[1,2],"syncStateSetEpoch":1}"#, 2002),
    (1001, "masterBrokerId=1 masterEpoch=0", r#"{"syncStateSet":[1,2],"syncStateSetEpoch":1}"#, 2000),
    (1001, "masterBrokerId=1 masterEpoch=1", r#"{"syncStateSet":[1,2],"syncStateSetEpoch":0}"#, 2001),
    (1001, "masterBrokerId=1 masterEpoch=1", r#"{"syncStateSet":[1,9],"syncStateSetEpoch":1}"#, 2003),
    (1001, "masterBrokerId=1 masterEpoch=1", r#"{"syncStateSet":[1,3],"syncStateSetEpoch":1}"#, 2006),
    (1001, "masterBrokerId=1 masterEpoch=1", r#"{"syncStateSet":[2],"syncStateSetEpoch":1}"#, 2013),
    (1001, "masterBrokerId=1 masterEpoch=1", r#"{"syncStateSet":[1,2],"syncStateSetEpoch":1}"#, 0),
    (1006, "", r#"["b","nobody"]"#, 0),
    (1002, "brokerId=2 designateElect=true", "", 0),
    (1004, "", "", 0),
    (1011, "", "", 2009),
    (1011, "brokerControllerIdsToClean=1", "", 2009),
    (1011, "brokerControllerIdsToClean=x", "", 2009),
    (1011, "brokerControllerIdsToClean=3", "", 0),
    (1012, "", "", 0),
    (1006, "", r#"["b"]"#, 0),
    (1013, "brokerName=gone appliedBrokerId=1 registerCheckCode=ONE;1", "", 0),
    (1011, "brokerName=gone", "", 0),
    (1004, "brokerName=gone", "", 2008),
    (1009, "", "configStorePath=x", 16),
];

#[test]
fn our_controller_answers_as_javas_does_and_goes_on_with_its_log() -> Outcome<()> {
    let Some(java) = toolchain::java() else { return Ok(()) };
    let directory = tempfile::tempdir()?;
    let (mut server, javas) = start_controllers(java, Peer::Java, 1, &folder(directory.path(), "java"));
    let (_ours, ours) = start_controllers(java, Peer::Ours, 1, &folder(directory.path(), "ours"));
    let (one, two) = (address(), address());
    tokio::runtime::Runtime::new()?.block_on(async {
        let peer = support::Peer::new();
        for (code, fields, body, expected) in REQUESTS {
            let request = command(*code, &fields.replace("ONE", &one).replace("TWO", &two), body);
            let (wanted, found) = (peer.ask(&javas[0], request.clone()).await?, peer.ask(&ours[0], request).await?);
            let what = format!("{code} {fields} {body}: {wanted:?} {found:?}");
            assert_eq!((wanted.code, found.code), (*expected, *expected), "{what}");
            if matches!(expected, 0 | 2011) {
                let json = |answer: &Command| from_java::<Value>(&answer.body.to_bytes()).ok();
                assert!(wanted.ext.iter().all(|(name, value)| found.ext.get(name) == Some(value)), "{what}");
                assert_eq!(json(&wanted), json(&found), "{what}");
            }
        }
        let knows = || async {
            let peer = support::Peer::new();
            let groups = peer.call(&javas[0], command(1006, "", r#"["b","gone"]"#)).await.ok()?;
            let groups = from_java::<Value>(&groups.body.to_bytes()).ok()?.to_string().replace("true", "false");
            Some((groups, peer.call(&javas[0], command(1012, "", "")).await.ok()?.ext.get("nextBrokerId")?.to_owned()))
        };
        let before = knows().await.ok_or("Java does not answer")?;
        server.kill();
        server.add_process(java, Peer::Ours, "", &server.directory().join("n0.conf"));
        until("ours leads", || async { knows().await.is_some() }).await;
        assert_eq!(knows().await, Some(before), "all but who is alive");
        Ok(())
    })
}

/// Two replicas with what Java's `conf/controller` has.
fn replicas(addresses: &[String], directory: &Path) -> [Broker; 2] {
    // No master is taken for dead because the machine is busy. A Java slave asks for its first byte with its first heartbeat.
    let more = format!(
        "enableControllerMode=true\ncontrollerAddr={}\nallAckInSyncStateSet=true\nbrokerRole=SLAVE\nbrokerId=-1\n\
         controllerHeartBeatTimeoutMills=120000\nhaMaxTimeSlaveNotCatchup=120000\nhaSendHeartbeatInterval=200\nregisterNameServerPeriod=10000",
        addresses.join(";")
    );
    [1, 2].map(|id| Broker::replica("broker-c", id, &more, directory))
}

/// A NameServer with the first Controller inside, and a process for each further one; with their addresses, once one of them leads.
fn start_controllers(java: &Java, peer: Peer, size: usize, directory: &Path) -> (Server, Vec<String>) {
    let directory = folder(directory, "controllers");
    let (port, home) = (free_ports(&[0]), directory.display());
    let addresses: Vec<String> = (0..size).map(|_| address()).collect();
    let peers: Vec<String> =
        addresses.iter().enumerate().map(|(number, address)| format!("n{number}-{address}")).collect();
    let mut server = Server::empty(&directory, format!("127.0.0.1:{port}"), Vec::new());
    for number in 0..size {
        let mut text = format!(
            "controllerDLegerGroup = group1\ncontrollerDLegerPeers = {}\ncontrollerDLegerSelfId = n{number}\ncontrollerStorePath = {home}\n\
             mappedFileSize = 1048576\ncontrollerHeartBeatTimeoutMills = 600000\n",
            peers.join(";")
        );
        let mut class = "org.apache.rocketmq.controller.ControllerStartup";
        if number == 0 {
            text += &format!("enableControllerInNamesrv = true\nlistenPort = {port}\nkvConfigPath = {home}/kv.json\n");
            class = "org.apache.rocketmq.namesrv.NamesrvStartup";
        }
        let conf = directory.join(format!("n{number}.conf"));
        fs::write(&conf, text).unwrap();
        server.add_process(java, peer, class, &conf);
    }
    tokio::runtime::Runtime::new().unwrap().block_on(until("a Controller leads", || async {
        for address in &addresses {
            if support::Peer::new().call(address, command(1012, "", "")).await.is_ok() {
                return true;
            }
        }
        false
    }));
    (server, addresses)
}

fn command(code: i32, fields: &str, body: &str) -> Command {
    let mut command = Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() };
    for field in format!("clusterName=c brokerName=b {fields}").split_whitespace() {
        let (name, value) = field.split_once('=').unwrap();
        command.ext.set(name, value);
    }
    command
}

fn address() -> String {
    format!("127.0.0.1:{}", free_ports(&[0]))
}

fn folder(directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    fs::create_dir_all(&path).unwrap();
    path
}
