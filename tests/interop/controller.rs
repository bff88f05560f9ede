//! Controller-mode tests with every mix of Java and mqcontainer Controllers and brokers, all started from Java-style
//! configuration files.
//!
//! In names, "native" means mqcontainer.

use std::fs;
use std::path::{Path, PathBuf};

use mqcontainer_protocol::codes::request::{
    CONTROLLER_ELECT_MASTER, CONTROLLER_GET_NEXT_BROKER_ID, CONTROLLER_GET_REPLICA_INFO,
    CONTROLLER_GET_SYNC_STATE_DATA, EXCHANGE_BROKER_HA_INFO,
};
use mqcontainer_protocol::codes::response::{CONTROLLER_MASTER_STILL_EXIST, SUCCESS};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::json::from_java;
use serde_json::Value;

use crate::run::{self, ClientProgram};
use crate::server::{Broker, Implementation, Server, free_ports};
use crate::support::{self, TestResult, until};
use crate::toolchain::{self, Java};

#[test]
fn slow_java_brokers_under_native_controllers() {
    fail_over_and_back(Implementation::Native, [Implementation::Java, Implementation::Java]);
}

#[test]
fn slow_native_brokers_under_a_java_controller() {
    fail_over_and_back(Implementation::Java, [Implementation::Native, Implementation::Native]);
}

#[test]
fn slow_a_java_master_and_a_native_slave_under_native_controllers() {
    fail_over_and_back(Implementation::Native, [Implementation::Java, Implementation::Native]);
}

#[test]
fn slow_a_native_master_and_a_java_slave_under_a_java_controller() {
    fail_over_and_back(Implementation::Java, [Implementation::Native, Implementation::Java]);
}

#[test]
fn slow_mqadmin_queries_and_manages_native_controllers() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (namesrv, addresses) = start_controllers(java, Implementation::Native, 3, directory.path());
    let [first, second] = replicas(&addresses, directory.path()).map(|replica| Broker { name: "broker-a", ..replica });
    let masters = vec![first, Broker::new("broker-b", directory.path())];
    let server = Server::native(&create_subdir(directory.path(), "first"), masters, Some(&namesrv.namesrv));
    let _slave = Server::single_broker(
        java,
        Implementation::Native,
        &create_subdir(directory.path(), "second"),
        &second,
        &namesrv,
    );
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/java/controller.script");
    let (controller, second) = (format!("CONTROLLER={}", addresses[0]), format!("SECOND={}", second.address()));
    run::java(java, &server, "MqAdmin", &[script, &controller, &second]);
}

/// Starts the first replica as master, kills it, restarts it, and makes it master again.
fn fail_over_and_back(controllers: Implementation, broker_implementations: [Implementation; 2]) {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let controller_count = if controllers == Implementation::Native { 3 } else { 1 };
    let (mut namesrv, addresses) = start_controllers(java, controllers, controller_count, directory.path());
    let brokers = replicas(&addresses, directory.path());
    namesrv.brokers.push(brokers[0].clone());
    let start_broker = |number: usize, dir_name: &str| {
        Server::single_broker(
            java,
            broker_implementations[number],
            &create_subdir(directory.path(), dir_name),
            &brokers[number],
            &namesrv,
        )
    };
    // The first replica becomes master again through `electMaster` if the second is an mqcontainer broker. If the
    // second is a Java broker, it is killed instead, because a live Java master that is deposed may acknowledge
    // messages that no other replica has.
    let failback_method = if broker_implementations[1] == Implementation::Native { "electMaster" } else { "kill" };

    let mut first = start_broker(0, "first");
    let arguments = [&addresses[0], "broker-c", &brokers[0].address(), &brokers[1].address(), failback_method];
    let mut clients = ClientProgram::java(java, &namesrv, "Switched", &arguments);
    clients.await_step("the second starts", &[&namesrv, &first]);
    let mut second = start_broker(1, "second");
    clients.confirm_step();
    clients.await_step("the first is killed", &[&namesrv, &first, &second]);
    first.kill();
    clients.confirm_step();
    clients.await_step("the first is back", &[&namesrv, &first, &second]);
    let first = start_broker(0, "first-again");
    clients.confirm_step();
    clients.await_step("the second is killed", &[&namesrv, &first, &second]);
    second.kill();
    clients.confirm_step();
    clients.expect_pass(&[&namesrv, &first, &second]);
}

/// If nothing is written in an epoch, the next epoch starts at the same offset. A Java broker then keeps the empty
/// epoch and does not record the next one (`EpochFileCache.appendEntry`). When it later becomes master, the epochs that
/// it reports therefore omit one whose data it has.
#[test]
fn slow_data_outside_a_java_masters_epochs_is_resynced_and_stores_can_be_swapped() -> TestResult<()> {
    let Some(java) = toolchain::java() else { return Ok(()) };
    let directory = tempfile::tempdir()?;
    let (namesrv, addresses) = start_controllers(java, Implementation::Native, 1, directory.path());
    let brokers = replicas(&addresses, directory.path());
    let start_broker = |number: usize, implementation, dir_name| {
        Server::single_broker(
            java,
            implementation,
            &create_subdir(directory.path(), dir_name),
            &brokers[number],
            &namesrv,
        )
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let operator = Operator {
        peer: runtime.block_on(async { support::TestClient::new() }),
        controller: &addresses[0],
        brokers: &brokers,
    };

    let mut java_node = start_broker(0, Implementation::Java, "java");
    runtime.block_on(until("the Java broker is master", || async {
        let response = operator
            .peer
            .call(operator.controller, command(CONTROLLER_GET_REPLICA_INFO, "brokerName=broker-c", ""))
            .await;
        response.is_ok_and(|response| response.ext.get("masterBrokerId").is_some())
    }));
    let native_node = start_broker(1, Implementation::Native, "ours");
    runtime.block_on(async {
        // Each step elects a master (0 is Java, 1 is mqcontainer) and may send it a message. The Java broker omits an
        // epoch twice: that of "a", when its only earlier epoch is the empty first one, and that of "d", which follows
        // the step without a message.
        for (master, message) in
            [(1, Some("a")), (0, Some("b")), (1, Some("c")), (0, None), (1, Some("d")), (0, Some("e"))]
        {
            operator.make_master(master).await;
            if let Some(body) = message {
                operator.send(master, body).await;
            }
        }
    });
    assert!(native_node.logs().contains("quarantined the part that only this replica has"), "{}", native_node.logs());
    let epochs = |broker: &Broker| fs::read_to_string(broker.store.join("epochFileCheckpoint"));
    let before = epochs(&brokers[0])?;
    assert_eq!(epochs(&brokers[1])?, before);

    runtime.block_on(operator.make_master(1));
    java_node.kill();
    native_node.stop();
    let _swapped =
        (start_broker(1, Implementation::Java, "java-again"), start_broker(0, Implementation::Native, "ours-again"));
    for master in [1, 0] {
        runtime.block_on(operator.make_master(master));
        runtime.block_on(operator.send(master, "f"));
        assert_eq!(runtime.block_on(operator.read(master)), ["a", "b", "c", "d", "e", "f"]);
        let current_epochs = epochs(&brokers[master])?;
        assert!(
            before.lines().skip(2).all(|epoch| current_epochs.lines().any(|line| line == epoch)),
            "{before}{current_epochs}"
        );
    }
    Ok(())
}

/// An admin client that moves the master role between two replicas.
struct Operator<'a> {
    peer: support::TestClient,
    controller: &'a str,
    brokers: &'a [Broker; 2],
}

impl Operator<'_> {
    /// Elects replica `number` as master and waits until the other replica is in sync with it.
    async fn make_master(&self, number: usize) {
        let (master, slave) = (self.brokers[number].address(), self.brokers[1 - number].address());
        let elect = command(
            CONTROLLER_ELECT_MASTER,
            &format!("brokerName=broker-c brokerId={} designateElect=true", number + 1),
            "",
        );
        let is_in_sync = || async {
            let response = self
                .peer
                .call_any_code(self.controller, elect.clone())
                .await
                .ok()
                .filter(|response| response.code == CONTROLLER_MASTER_STILL_EXIST)?;
            let sync_state_set_size =
                from_java::<Value>(&response.body.to_bytes()).ok()?["syncStateSet"].as_array()?.len();
            // Pass the master's HA address to the slave directly. A Java slave would get it from the NameServer only
            // ten seconds later.
            let ha_info = self.peer.call(&master, command(EXCHANGE_BROKER_HA_INFO, "", "")).await.ok()?;
            ha_info.ext.get("masterHaAddress").filter(|address| !address.is_empty())?;
            let is_caught_up =
                self.peer.ha_status(&master).await.ok()?.ha_connection_info.iter().any(|link| link.diff == 0);
            if !is_caught_up {
                self.peer
                    .call(&slave, Command { code: EXCHANGE_BROKER_HA_INFO, ext: ha_info.ext, ..Command::default() })
                    .await
                    .ok()?;
            }
            Some(sync_state_set_size == 2 && is_caught_up)
        };
        until(&format!("replica {} is master with an in-sync slave", number + 1), || async {
            is_in_sync().await == Some(true)
        })
        .await;
    }

    async fn send(&self, master: usize, body: &str) {
        until("the message is stored", || async {
            self.peer.send(&self.brokers[master].address(), "orders", body).await.is_ok()
        })
        .await;
    }

    /// Waits until the last message, `f`, is readable. Returns all bodies without adjacent duplicates, which occur when
    /// a send is retried after a late response.
    async fn read(&self, master: usize) -> Vec<String> {
        let pull = || async {
            self.peer.pull(&self.brokers[master].address(), "orders", QueueOffset(0)).await.unwrap_or_default()
        };
        until("the last message is readable", || async { pull().await.last().is_some_and(|last| last == "f") }).await;
        let mut bodies = pull().await;
        bodies.dedup();
        bodies
    }
}

/// Test cases as (request code, header fields, body, expected response code). `ONE` and `TWO` stand for replica
/// addresses on which nothing listens.
///
/// Requests: 904 heartbeat, 1001 alter SyncStateSet, 1002 elect master, 1003 register broker, 1004 get replica info,
/// 1006 get sync state data, 1009 update configuration, 1011 clean broker data, 1012 get next broker id, 1013 apply for
/// a broker id.
///
/// Responses: 0 success, 16 no permission, 2000 stale master epoch, 2001 stale SyncStateSet epoch, 2002 invalid master,
/// 2003 invalid replicas, 2005 invalid request, 2006 broker not alive, 2008 no broker metadata, 2009 invalid clean
/// request, 2010 broker not registered, 2011 master still exists, 2012 election failed, 2013 altering the SyncStateSet
/// failed, 2014 invalid broker id.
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
fn slow_a_native_controller_responds_like_java_and_takes_over_its_log() -> TestResult<()> {
    let Some(java) = toolchain::java() else { return Ok(()) };
    let directory = tempfile::tempdir()?;
    let (mut server, java_addresses) =
        start_controllers(java, Implementation::Java, 1, &create_subdir(directory.path(), "java"));
    let (_native_server, native_addresses) =
        start_controllers(java, Implementation::Native, 1, &create_subdir(directory.path(), "ours"));
    let (one, two) = (free_address(), free_address());
    tokio::runtime::Runtime::new()?.block_on(async {
        let peer = support::TestClient::new();
        for (code, fields, body, expected) in REQUESTS {
            let request = command(*code, &fields.replace("ONE", &one).replace("TWO", &two), body);
            let (java_response, native_response) = (
                peer.call_any_code(&java_addresses[0], request.clone()).await?,
                peer.call_any_code(&native_addresses[0], request).await?,
            );
            let context = format!("{code} {fields} {body}: {java_response:?} {native_response:?}");
            assert_eq!((java_response.code, native_response.code), (*expected, *expected), "{context}");
            if matches!(*expected, SUCCESS | CONTROLLER_MASTER_STILL_EXIST) {
                let json = |response: &Command| from_java::<Value>(&response.body.to_bytes()).ok();
                assert!(
                    java_response.ext.iter().all(|(name, value)| native_response.ext.get(name) == Some(value)),
                    "{context}"
                );
                assert_eq!(json(&java_response), json(&native_response), "{context}");
            }
        }
        let controller_state = || async {
            let peer = support::TestClient::new();
            let groups = peer
                .call(&java_addresses[0], command(CONTROLLER_GET_SYNC_STATE_DATA, "", r#"["b","gone"]"#))
                .await
                .ok()?;
            // Set every liveness flag to false, because liveness is not part of the Controller's log.
            let groups = from_java::<Value>(&groups.body.to_bytes()).ok()?.to_string().replace("true", "false");
            Some((
                groups,
                peer.call(&java_addresses[0], command(CONTROLLER_GET_NEXT_BROKER_ID, "", ""))
                    .await
                    .ok()?
                    .ext
                    .get("nextBrokerId")?
                    .to_owned(),
            ))
        };
        let before = controller_state().await.ok_or("the Java Controller does not respond")?;
        server.kill();
        server.add_process(java, Implementation::Native, "", &server.directory().join("n0.conf"));
        until("the mqcontainer Controller is the leader", || async { controller_state().await.is_some() }).await;
        assert_eq!(controller_state().await, Some(before), "all state except broker liveness must be preserved");
        Ok(())
    })
}

/// Returns two replicas that are configured like Java's `conf/controller` example.
fn replicas(addresses: &[String], directory: &Path) -> [Broker; 2] {
    // Long timeouts keep a master from being declared dead on a busy machine. The HA heartbeat interval is short
    // because a Java slave requests data only with its first heartbeat.
    let extra_config = format!(
        "enableControllerMode=true\ncontrollerAddr={}\nallAckInSyncStateSet=true\nbrokerRole=SLAVE\nbrokerId=-1\n\
         controllerHeartBeatTimeoutMills=120000\nhaMaxTimeSlaveNotCatchup=120000\nhaSendHeartbeatInterval=200\nregisterNameServerPeriod=10000",
        addresses.join(";")
    );
    [1, 2].map(|id| Broker::replica("broker-c", id, &extra_config, directory))
}

/// Starts a NameServer with the first Controller embedded, and one process for each further Controller. Waits for a
/// leader and returns the servers and the Controller addresses.
fn start_controllers(
    java: &Java,
    implementation: Implementation,
    controller_count: usize,
    directory: &Path,
) -> (Server, Vec<String>) {
    let directory = create_subdir(directory, "controllers");
    let (port, home) = (free_ports(&[0]), directory.display());
    let addresses: Vec<String> = (0..controller_count).map(|_| free_address()).collect();
    let peers: Vec<String> =
        addresses.iter().enumerate().map(|(number, address)| format!("n{number}-{address}")).collect();
    let mut server = Server::empty(&directory, format!("127.0.0.1:{port}"), Vec::new());
    for number in 0..controller_count {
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
        server.add_process(java, implementation, class, &conf);
    }
    tokio::runtime::Runtime::new().unwrap().block_on(until("a Controller is the leader", || async {
        for address in &addresses {
            if support::TestClient::new().call(address, command(CONTROLLER_GET_NEXT_BROKER_ID, "", "")).await.is_ok() {
                return true;
            }
        }
        false
    }));
    (server, addresses)
}

/// Builds a request from `name=value` pairs separated by spaces. The cluster is `c` and the broker name `b`, unless
/// `fields` overrides them.
fn command(code: i32, fields: &str, body: &str) -> Command {
    let mut command = Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() };
    for field in format!("clusterName=c brokerName=b {fields}").split_whitespace() {
        let (name, value) = field.split_once('=').unwrap();
        command.ext.set(name, value);
    }
    command
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(&[0]))
}

fn create_subdir(directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    fs::create_dir_all(&path).unwrap();
    path
}
