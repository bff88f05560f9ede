//! Three brokers and three Controllers, each a process on a host of its own, configured by files that Java takes too.

use std::path::Path;
use std::time::{Duration, Instant};

use mqcontainer::protocol::body::controller::BrokerReplicasInfo;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::controller::ControllerMetadata;
use mqcontainer::protocol::json;
use tempfile::TempDir;

use crate::cluster::dledger::clients::{Lookout, paced};
use crate::cluster::member::{self, Member, Place};
use crate::cluster::network::{Host, Network};
use crate::support::{DEADLINE, Outcome, Peer};

/// The brokers come first.
const BROKERS: usize = 3;
pub const PROCESSES: usize = 6;

/// Every host is a network namespace of this test, with ports of its own.
const PORT: u16 = 20_911;

/// Java's slaves come back into the set sooner for the next fault, and its idle timer wheel does not take half a core. A new master waits for neither.
const FOR_JAVA: &str = "registerNameServerPeriod=10000\nhaSendHeartbeatInterval=1000\nhaHousekeepingInterval=4000\ntimerWheelEnable=false\n";

/// Within this time a Java slave has registered and connected once more.
const SLAVE_PATIENCE: Duration = Duration::from_secs(16);

pub struct Group {
    pub members: Vec<Member>,
    names: Member,
    /// The class path, when they are Java's.
    java: Option<String>,
    _folder: TempDir,
}

impl Group {
    pub fn host(process: usize) -> Host {
        Host(process + 1)
    }

    pub fn start(network: &Network) -> Outcome<Group> {
        let folder = tempfile::tempdir()?;
        let (path, here) = (folder.path(), network.place(Host::TEST));
        let text = format!("listenPort={PORT}\nkvConfigPath={}/kvConfig.json\n", path.display());
        let mut names = Member::of_conf(path, "namesrv", &text, (here, PORT))?;
        names.start()?;
        let places: Vec<Place> = (0..PROCESSES).map(|process| network.place(Group::host(process))).collect();
        let controllers: Vec<String> = places[BROKERS..].iter().map(|place| format!("{}:{PORT}", place.ip)).collect();
        let java = std::env::var("FAULTS_JAVA").ok();
        let more = if java.is_some() { FOR_JAVA } else { "" };
        let mut members = Vec::new();
        for (number, place) in places.into_iter().enumerate() {
            let name = format!("n{number}");
            let text = match number.checked_sub(BROKERS) {
                None => broker(&path.join(&name), place, &names.address[0], &controllers) + more,
                Some(number) => controller(&path.join(&name), number, &controllers),
            };
            members.push(Member::of_conf(path, &name, &text, (place, PORT))?);
        }
        let mut group = Group { members, names, java, _folder: folder };
        (0..PROCESSES).rev().try_for_each(|process| group.run(process))?;
        Ok(group)
    }

    /// Starts one of them.
    pub fn run(&mut self, process: usize) -> Outcome<()> {
        let class = if process < BROKERS { "broker.BrokerStartup" } else { "controller.ControllerStartup" };
        match &self.java {
            Some(class_path) => self.members[process].start_java(class_path, class),
            None => self.members[process].start(),
        }
    }

    pub fn is_java(&self) -> bool {
        self.java.is_some()
    }

    pub fn addresses(&self) -> Vec<String> {
        self.members[..BROKERS].iter().map(|member| member.address[0].clone()).collect()
    }

    /// Waits until all Controllers know their leader and all brokers are in sync. Says who is master, and who that leader.
    pub async fn is_whole(&self, lookout: &Lookout) -> (usize, usize) {
        let began = Instant::now();
        loop {
            if let Ok(Some(roles)) = tokio::time::timeout(Duration::from_secs(1), self.roles(lookout)).await {
                return roles;
            }
            assert!(began.elapsed() < paced(DEADLINE), "the group is still not whole");
            tokio::time::sleep(paced(Duration::from_millis(30))).await;
        }
    }

    /// A Java slave may be given the address of the old master first. It waits for that one for good, and copies from it when it is back, outside of
    /// the set. So it is restarted unless it comes to the new master by itself.
    pub async fn move_slave(&mut self, lookout: &Lookout, old: usize) -> Outcome<()> {
        let (peer, master, began) = (Peer::new(), lookout.leader().await, Instant::now());
        while began.elapsed() < SLAVE_PATIENCE {
            if peer
                .ha_status(&lookout.addresses[master])
                .await
                .is_ok_and(|status| !status.ha_connection_info.is_empty())
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        let slave = (0..BROKERS).find(|slave| ![old, master].contains(slave)).ok_or("no slave")?;
        self.members[slave].kill()?;
        tokio::task::block_in_place(|| self.run(slave))
    }

    async fn roles(&self, lookout: &Lookout) -> Option<(usize, usize)> {
        let ask = async |address: &str, code| {
            let peer = Peer::new();
            let answer =
                peer.call(address, Command { code, body: br#"["g"]"#.to_vec().into(), ..Command::default() }).await;
            peer.hang_up(address);
            answer.ok()
        };
        let process_at = |address: &str| self.members.iter().position(|member| member.address[0] == address);
        lookout.hears_all().then_some(())?;
        let mut leaders = Vec::new();
        for controller in &self.members[BROKERS..] {
            let answer = ask(&controller.address[0], request::CONTROLLER_GET_METADATA_INFO).await?;
            leaders.push(process_at(ControllerMetadata::decode(&answer.ext).ok()?.leader_address?)?);
        }
        leaders.dedup();
        let [leader] = leaders[..] else { return None };
        let answer = ask(&self.members[leader].address[0], request::CONTROLLER_GET_SYNC_STATE_DATA).await?;
        let group =
            json::from_java::<BrokerReplicasInfo>(&answer.body.to_bytes()).ok()?.replicas_info_table.remove("g")?;
        let master = process_at(&group.master_address?)?;
        let in_sync = group.in_sync_replicas.iter().filter(|replica| replica.alive).count();
        (in_sync == BROKERS && lookout.leader().await == master).then_some((master, leader))
    }

    /// Our logs become equal, and everything stops in order. Java leaves what it has cut away in its files.
    pub async fn end(mut self) -> Outcome<()> {
        if self.java.is_none() {
            for other in &self.members[1..BROKERS] {
                member::logs_become_equal(&self.members[0], other).await;
            }
            self.members.iter_mut().try_for_each(Member::stop)?;
        }
        self.names.stop()
    }
}

fn broker(store: &Path, Place { ip, .. }: Place, namesrv: &str, controllers: &[String]) -> String {
    format!(
        "brokerName=g\nbrokerId=-1\nbrokerRole=SLAVE\nlistenPort={PORT}\nbrokerIP1={ip}\nbrokerIP2={ip}\nnamesrvAddr={namesrv}\n\
         storePathRootDir={}\nmappedFileSizeCommitLog=2097152\nenableControllerMode=true\ncontrollerAddr={}\n\
         allAckInSyncStateSet=true\ncontrollerHeartBeatTimeoutMills=2000\n{}",
        store.display(),
        controllers.join(";"),
        member::KEPT,
    )
}

fn controller(store: &Path, number: usize, controllers: &[String]) -> String {
    let peers: Vec<String> = controllers.iter().enumerate().map(|(number, at)| format!("n{number}-{at}")).collect();
    format!(
        "controllerDLegerGroup=controllers\ncontrollerDLegerPeers={}\ncontrollerDLegerSelfId=n{number}\ncontrollerStorePath={}\n",
        peers.join(";"),
        store.display(),
    )
}
