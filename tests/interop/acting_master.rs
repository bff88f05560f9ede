//! Acting-master tests, mostly with one Java and one mqcontainer broker. While the slave acts as master, consumers must
//! continue and delayed messages must be delivered once. The returning master must take over that progress.
//!
//! ```text
//! broker-a 0  killed or frozen, then restarted     broker-b 0   stores the slave's writes (enableRemoteEscape)
//! broker-a 1  acts as master meanwhile             Java NameServer
//! ```
//!
//! In test names, "native" means mqcontainer. The client program requests each step, such as a kill of the master, and
//! waits until the test confirms it.

use std::fs;
use std::path::{Path, PathBuf};

use crate::run::ClientProgram;
use crate::server::{Broker, Implementation, Server, implementation_under_test};
use crate::toolchain;

/// Settings shared by the master and the slave.
const COMMON_CONFIG: &str = "totalReplicas=2\ninSyncReplicas=2\nminInSyncReplicas=1\nenableAutoInSyncReplicas=true\n\
    enableSlaveActingMaster=true\nslaveReadEnable=true\nslaveTimeout=300000\n\
    brokerHeartbeatInterval=500\nsyncBrokerMemberGroupPeriod=1000\n";

/// Master settings. The heartbeat timeout is so long that only a closed connection reveals a failure during the test.
const MASTER: &str = "brokerRole=SYNC_MASTER\nbrokerNotActiveTimeoutMillis=600000\ncompatibleWithOldNameSrv=false\n";
/// Slave settings. The timeout is so short that only heartbeats keep the slave registered between registrations.
const SLAVE: &str =
    "brokerRole=SLAVE\nbrokerNotActiveTimeoutMillis=15000\ncompatibleWithOldNameSrv=false\nenableRemoteEscape=true\n";

/// Master settings for compatibility with NameServers before 5.0. Only missing heartbeats reveal this master's failure.
const LEGACY_MASTER: &str =
    "brokerRole=SYNC_MASTER\nbrokerNotActiveTimeoutMillis=10000\ncompatibleWithOldNameSrv=true\n";
const LEGACY_SLAVE: &str = "brokerRole=SLAVE\nbrokerNotActiveTimeoutMillis=15000\ncompatibleWithOldNameSrv=true\n";

/// The way in which the master fails.
enum MasterFailure {
    Killed,
    /// The master stops responding, but its connections stay open.
    Frozen,
}

#[test]
fn slow_a_native_slave_acts_for_a_java_master() {
    run_acting_master_scenario(
        [Implementation::Java, implementation_under_test()],
        [MASTER, SLAVE],
        Some(Implementation::Java),
        MasterFailure::Killed,
    );
}

#[test]
fn slow_a_java_slave_acts_for_a_native_master() {
    run_acting_master_scenario(
        [implementation_under_test(), Implementation::Java],
        [MASTER, SLAVE],
        Some(implementation_under_test()),
        MasterFailure::Killed,
    );
}

/// There is no other master to which the slave could forward ("escape") messages, so delayed messages that become due
/// wait for the master to return.
#[test]
fn slow_a_java_slave_acts_for_a_hung_native_master() {
    run_acting_master_scenario(
        [implementation_under_test(), Implementation::Java],
        [LEGACY_MASTER, LEGACY_SLAVE],
        None,
        MasterFailure::Frozen,
    );
}

#[test]
fn pop_continues_on_a_native_slave_and_then_on_the_returning_master() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let namesrv = Server::java_namesrv(java, &create_subdir(directory.path(), "names"));
    let [master, slave] = [(0, MASTER), (1, SLAVE)]
        .map(|(id, role)| Broker::replica("broker-a", id, &[role, COMMON_CONFIG].concat(), directory.path()));
    let start_broker = |broker, name| {
        Server::single_broker(java, Implementation::Native, &create_subdir(directory.path(), name), broker, &namesrv)
    };
    let (master_server, slave_server) = (start_broker(&master, "master-1"), start_broker(&slave, "slave"));
    let mut clients = ClientProgram::java(java, &master_server, "PopActing", &[&master.address(), &slave.address()]);
    clients.await_step("the master is gone", &[&master_server, &slave_server]);
    drop(master_server);
    clients.confirm_step();
    clients.await_step("the master is back", &[&slave_server]);
    let master_server = start_broker(&master, "master-2");
    clients.confirm_step();
    clients.expect_pass(&[&master_server, &slave_server]);
}

/// Runs the clients of `Acting.java` while the master fails and returns. Both arrays list the master first and the
/// slave second. `escape_target` is the implementation of `broker-b`, or `None` to run without that broker.
fn run_acting_master_scenario(
    implementations: [Implementation; 2],
    role_settings: [&str; 2],
    escape_target: Option<Implementation>,
    failure: MasterFailure,
) {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let namesrv = Server::java_namesrv(java, &create_subdir(directory.path(), "names"));
    let members = [0, 1].map(|id| {
        Broker::replica("broker-a", id, &[role_settings[id as usize], COMMON_CONFIG].concat(), directory.path())
    });
    let start_broker = |implementation, broker: &Broker, name: &str| {
        Server::single_broker(java, implementation, &create_subdir(directory.path(), name), broker, &namesrv)
    };
    let mut master_server = start_broker(implementations[0], &members[0], "master-1");
    let escape_server = escape_target
        .map(|implementation| start_broker(implementation, &Broker::new("broker-b", directory.path()), "other"));

    let mut addresses: Vec<String> = members.iter().map(Broker::address).collect();
    addresses.extend(escape_server.iter().map(|server| server.brokers[0].address()));
    let mut arguments: Vec<&str> = addresses.iter().map(String::as_str).collect();
    if implementations[1] == Implementation::Native && escape_server.is_some() {
        // With this argument, the consumers also send messages back for a retry.
        arguments.push("back");
    }
    let mut clients = ClientProgram::java(java, &master_server, "Acting", &arguments);
    clients.await_step("the slave is there", &[&master_server]);
    // Copy the topics, because a Java slave would take a minute to fetch them from its master.
    let [from, to] = [0, 1].map(|id: usize| create_subdir(&members[id].store, "config").join("topics.json"));
    fs::copy(from, to).unwrap();
    let slave_server = start_broker(implementations[1], &members[1], "slave");
    clients.confirm_step();
    clients.await_step("the master is gone", &[&master_server, &slave_server]);
    match failure {
        MasterFailure::Killed => master_server.kill(),
        MasterFailure::Frozen => master_server.freeze(),
    }
    clients.confirm_step();
    clients.await_step("the master is back", &[&master_server, &slave_server]);
    drop(master_server);
    let master_server = start_broker(implementations[0], &members[0], "master-2");
    clients.confirm_step();
    clients.expect_pass(&[&master_server, &slave_server]);
}

fn create_subdir(directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    fs::create_dir_all(&path).unwrap();
    path
}
