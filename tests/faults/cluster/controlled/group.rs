//! A Controller-mode group of three brokers and three Controllers. Each is a process on its own host, with a
//! configuration file that Java RocketMQ accepts too.

use std::path::Path;
use std::time::{Duration, Instant};

use mqcontainer_protocol::body::controller::BrokerReplicasInfo;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::ControllerMetadata;
use mqcontainer_protocol::json;
use tempfile::TempDir;

use crate::cluster::dledger::clients::{LeaderWatcher, scaled_for_java};
use crate::cluster::member::{self, Member};
use crate::support::network::{Host, Network, NetworkHost};
use crate::support::{DEADLINE, TestClient, TestResult};

/// Number of brokers. They have the lowest process indexes, followed by the Controllers.
const BROKERS: usize = 3;
pub const PROCESSES: usize = 6;

/// All processes can use the same port, because every host is a separate network namespace.
const PORT: u16 = 20_911;

/// Extra settings for Java brokers. Slaves rejoin the SyncStateSet sooner, ready for the next fault, and the idle timer
/// wheel does not use half a core. Neither change affects how long a failover takes.
const JAVA_BROKER_SETTINGS: &str = "registerNameServerPeriod=10000\nhaSendHeartbeatInterval=1000\nhaHousekeepingInterval=4000\ntimerWheelEnable=false\n";

/// Time within which a Java slave registers and reconnects at least once.
const SLAVE_RECONNECT_TIMEOUT: Duration = Duration::from_secs(16);

pub struct Group {
    pub members: Vec<Member>,
    name_server: Member,
    /// The Java class path, if the brokers and Controllers are Java RocketMQ processes.
    java_class_path: Option<String>,
    _dir: TempDir,
}

impl Group {
    /// Returns the simulated network host of a process. Host 0 is the test's own.
    pub fn host(process: usize) -> Host {
        Host(process + 1)
    }

    pub fn start(network: &Network) -> TestResult<Group> {
        let dir = tempfile::tempdir()?;
        let (path, test_host) = (dir.path(), network.network_host(Host::TEST));
        let text = format!("listenPort={PORT}\nkvConfigPath={}/kvConfig.json\n", path.display());
        let mut name_server = Member::from_conf(path, "namesrv", &text, (test_host, PORT))?;
        name_server.start()?;
        let hosts: Vec<NetworkHost> =
            (0..PROCESSES).map(|process| network.network_host(Group::host(process))).collect();
        let controllers: Vec<String> = hosts[BROKERS..].iter().map(|host| format!("{}:{PORT}", host.ip)).collect();
        let java_class_path = std::env::var("FAULTS_JAVA").ok();
        let extra_settings = if java_class_path.is_some() { JAVA_BROKER_SETTINGS } else { "" };
        let mut members = Vec::new();
        for (index, host) in hosts.into_iter().enumerate() {
            let name = format!("n{index}");
            let text = match index.checked_sub(BROKERS) {
                None => broker_config(&path.join(&name), host, &name_server.address[0], &controllers) + extra_settings,
                Some(index) => controller_config(&path.join(&name), index, &controllers),
            };
            members.push(Member::from_conf(path, &name, &text, (host, PORT))?);
        }
        let mut group = Group { members, name_server, java_class_path, _dir: dir };
        (0..PROCESSES).rev().try_for_each(|process| group.start_process(process))?;
        Ok(group)
    }

    /// Starts the broker or Controller with the given process index.
    pub fn start_process(&mut self, process: usize) -> TestResult<()> {
        let class = if process < BROKERS { "broker.BrokerStartup" } else { "controller.ControllerStartup" };
        match &self.java_class_path {
            Some(class_path) => self.members[process].start_java(class_path, class),
            None => self.members[process].start(),
        }
    }

    pub fn is_java(&self) -> bool {
        self.java_class_path.is_some()
    }

    /// Returns the addresses of the brokers.
    pub fn addresses(&self) -> Vec<String> {
        self.members[..BROKERS].iter().map(|member| member.address[0].clone()).collect()
    }

    /// Waits until all Controllers agree on a leader and all brokers are in sync. Returns the process indexes of the
    /// master and of the Controller leader. The "leader" that `leader_watcher` reports is the master broker.
    pub async fn wait_until_healthy(&self, leader_watcher: &LeaderWatcher) -> (usize, usize) {
        let started = Instant::now();
        loop {
            if let Ok(Some(roles)) =
                tokio::time::timeout(Duration::from_secs(1), self.current_roles(leader_watcher)).await
            {
                return roles;
            }
            assert!(started.elapsed() < scaled_for_java(DEADLINE), "timed out waiting for the group to become healthy");
            tokio::time::sleep(scaled_for_java(Duration::from_millis(30))).await;
        }
    }

    /// Restarts the Java slave unless it connects to the new master by itself.
    ///
    /// A Java slave may be given the old master's address first. It then waits for that broker indefinitely and, once
    /// the broker is back, replicates from it outside the SyncStateSet.
    pub async fn reattach_java_slave(&mut self, leader_watcher: &LeaderWatcher, old_master: usize) -> TestResult<()> {
        let (peer, master, started) = (TestClient::new(), leader_watcher.leader().await, Instant::now());
        while started.elapsed() < SLAVE_RECONNECT_TIMEOUT {
            if peer
                .ha_status(&leader_watcher.addresses[master])
                .await
                .is_ok_and(|status| !status.ha_connection_info.is_empty())
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        let slave = (0..BROKERS).find(|slave| ![old_master, master].contains(slave)).ok_or("no slave")?;
        self.members[slave].kill()?;
        tokio::task::block_in_place(|| self.start_process(slave))
    }

    /// Returns the process indexes of the master and of the Controller leader, or `None` if the group is not healthy.
    async fn current_roles(&self, leader_watcher: &LeaderWatcher) -> Option<(usize, usize)> {
        let query = async |address: &str, code| {
            let peer = TestClient::new();
            let response =
                peer.call(address, Command { code, body: br#"["g"]"#.to_vec().into(), ..Command::default() }).await;
            peer.disconnect(address);
            response.ok()
        };
        let process_at = |address: &str| self.members.iter().position(|member| member.address[0] == address);
        leader_watcher.all_reachable_with_one_leader().then_some(())?;
        let mut leaders = Vec::new();
        for controller in &self.members[BROKERS..] {
            let response = query(&controller.address[0], request::CONTROLLER_GET_METADATA_INFO).await?;
            leaders.push(process_at(ControllerMetadata::decode(&response.ext).ok()?.leader_address?)?);
        }
        leaders.dedup();
        let [leader] = leaders[..] else { return None };
        let response = query(&self.members[leader].address[0], request::CONTROLLER_GET_SYNC_STATE_DATA).await?;
        let group =
            json::from_java::<BrokerReplicasInfo>(&response.body.to_bytes()).ok()?.replicas_info_table.remove("g")?;
        let master = process_at(&group.master_address?)?;
        let in_sync = group.in_sync_replicas.iter().filter(|replica| replica.alive).count();
        (in_sync == BROKERS && leader_watcher.leader().await == master).then_some((master, leader))
    }

    /// Waits until the commit logs are equal and shuts all processes down gracefully. For a Java group, only stops the
    /// NameServer: Java leaves truncated data in its files, so the logs cannot be compared.
    pub async fn finish(mut self) -> TestResult<()> {
        if self.java_class_path.is_none() {
            for other in &self.members[1..BROKERS] {
                member::wait_for_equal_logs(&self.members[0], other).await;
            }
            self.members.iter_mut().try_for_each(Member::stop)?;
        }
        self.name_server.stop()
    }
}

fn broker_config(store: &Path, NetworkHost { ip, .. }: NetworkHost, namesrv: &str, controllers: &[String]) -> String {
    format!(
        "brokerName=g\nbrokerId=-1\nbrokerRole=SLAVE\nlistenPort={PORT}\nbrokerIP1={ip}\nbrokerIP2={ip}\nnamesrvAddr={namesrv}\n\
         storePathRootDir={}\nmappedFileSizeCommitLog=2097152\nenableControllerMode=true\ncontrollerAddr={}\n\
         allAckInSyncStateSet=true\ncontrollerHeartBeatTimeoutMills=2000\n{}",
        store.display(),
        controllers.join(";"),
        member::NO_FORCED_CLEANUP,
    )
}

fn controller_config(store: &Path, index: usize, controllers: &[String]) -> String {
    let peers: Vec<String> =
        controllers.iter().enumerate().map(|(index, address)| format!("n{index}-{address}")).collect();
    format!(
        "controllerDLegerGroup=controllers\ncontrollerDLegerPeers={}\ncontrollerDLegerSelfId=n{index}\ncontrollerStorePath={}\n",
        peers.join(";"),
        store.display(),
    )
}
