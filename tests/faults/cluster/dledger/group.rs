//! A DLedger group of three members, each in its own container on its own host. The NameServer runs on the test's host.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::clients::LeaderWatcher;
use crate::cluster::member::{self, Member};
use crate::support::network::{Host, Network, NetworkHost};
use crate::support::{self, TestClient, TestResult, broker_table, free_port, until};

pub const MEMBERS: usize = 3;

/// A follower that lags by less than this counts as caught up and takes part in every commit.
const MAX_LAG_BYTES: i64 = 256 << 10;

/// The host, ports and directory of a member.
struct MemberSpec {
    host: NetworkHost,
    /// The port for clients. Members communicate with each other on the next higher port.
    port: u16,
    /// The HTTP port that serves `/metrics`.
    metrics_port: u16,
    dir: PathBuf,
}

pub struct Group {
    pub members: Vec<Member>,
    specs: Vec<MemberSpec>,
    name_server: Member,
    _dir: TempDir,
}

impl Group {
    /// Returns the host of a member.
    pub fn host(member: usize) -> Host {
        Host(member + 1)
    }

    /// Starts the NameServer and all members. `prepare` is called with each member's store directory before it starts.
    pub fn start(network: &Network, prepare: impl Fn(&Path) -> TestResult<()>) -> TestResult<Group> {
        let dir = tempfile::tempdir()?;
        let path = dir.path();
        let spec = |member: usize| {
            let (host, dir) = (network.network_host(Group::host(member)), path.join(format!("n{member}")));
            MemberSpec { host, port: free_port(), metrics_port: free_port(), dir }
        };
        let specs: Vec<MemberSpec> = (0..MEMBERS).map(spec).collect();
        let (host, port) = (network.network_host(Host::TEST), free_port());
        let namesrv = format!("{}:{port}", host.ip);
        let kv_config = path.join("kvConfig.json");
        let text = format!("[namesrv]\nlistenPort = {port}\nkvConfigPath = \"{}\"\n", kv_config.display());
        let mut name_server = Member::new(path, "names", &(container_config(host, &namesrv) + &text), (host, port))?;
        name_server.start()?;
        let mut members = Vec::new();
        for (index, MemberSpec { host, port, dir, .. }) in specs.iter().enumerate() {
            std::fs::create_dir(dir)?;
            prepare(dir)?;
            let text = container_config(*host, &namesrv) + &broker_config(&specs, index);
            members.push(Member::new(path, &format!("n{index}"), &text, (*host, *port))?);
        }
        start_together(&mut members)?;
        Ok(Group { members, specs, name_server, _dir: dir })
    }

    /// Returns the store directory of a member.
    pub fn dir(&self, member: usize) -> &Path {
        &self.specs[member].dir
    }

    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.address[0].clone()).collect()
    }

    /// Waits until the group has recovered: there is one leader, the followers have caught up, and all containers are
    /// connected to each other. Returns the leader's index.
    pub async fn wait_until_healthy(&self, leader_watcher: &LeaderWatcher) -> usize {
        let peer = TestClient::new();
        until("the group is healthy", || async {
            let is_healthy = async {
                let status = peer.ha_status(&leader_watcher.addresses[leader_watcher.leader().await]).await?;
                let caught_up = status.ha_connection_info.iter().filter(|link| link.diff < MAX_LAG_BYTES).count();
                let mut connected_members = 0;
                for MemberSpec { host, metrics_port, .. } in &self.specs {
                    let (_, metrics) = support::get(SocketAddr::from((host.ip, *metrics_port)), "/metrics").await?;
                    // A fully connected member has a stream to each of the other two.
                    connected_members += usize::from(metrics.contains("mqcontainer_members_streams 2"));
                }
                TestResult::Ok(
                    leader_watcher.all_reachable_with_one_leader()
                        && (caught_up, connected_members) == (MEMBERS - 1, MEMBERS),
                )
            };
            // An attempt has no timeout of its own, because three scrapes can take seconds on a busy machine.
            matches!(is_healthy.await, Ok(true))
        })
        .await;
        leader_watcher.leader().await
    }

    /// Waits until all commit logs are identical, byte for byte.
    pub async fn wait_for_equal_logs(&self) {
        for other in &self.members[1..] {
            member::wait_for_equal_logs(&self.members[0], other).await;
        }
    }

    /// Shuts all processes down gracefully.
    pub fn stop(mut self) -> TestResult<()> {
        for member in &mut self.members {
            member.stop()?;
        }
        self.name_server.stop()
    }
}

fn container_config(host: NetworkHost, namesrv: &str) -> String {
    let (port, ip) = (free_port(), host.ip);
    format!("[container]\nlistenPort = {port}\nbindAddress = \"{ip}\"\nnamesrvAddr = \"{namesrv}\"\n")
}

fn broker_config(specs: &[MemberSpec], member: usize) -> String {
    let peer = |(index, spec): (usize, &MemberSpec)| format!("n{index}-{}:{}", spec.host.ip, spec.port + 1);
    let peers: Vec<String> = specs.iter().enumerate().map(peer).collect();
    let MemberSpec { host, port, metrics_port, dir } = &specs[member];
    format!(
        "[http]\nlisten = \"{ip}:{metrics_port}\"\n{}enableDLegerCommitLog = true\ndLegerPeers = \"{}\"\n\
         dLegerSelfId = \"n{member}\"\nbrokerIP1 = \"{ip}\"\nbrokerIP2 = \"{ip}\"\nstorePathRootDir = \"{}\"\n\
         flushDiskType = \"SYNC_FLUSH\"\nmappedFileSizeCommitLog = \"2MiB\"\n{}",
        broker_table("g", *port),
        peers.join(";"),
        dir.display(),
        member::NO_FORCED_CLEANUP,
        ip = host.ip,
    )
}

/// Starts the members concurrently, because none of them finishes starting until a leader is elected.
fn start_together(members: &mut [Member]) -> TestResult<()> {
    std::thread::scope(|scope| {
        let start = |member: &mut Member| member.start().map_err(|error| error.to_string());
        let starting: Vec<_> = members.iter_mut().map(|member| scope.spawn(move || start(member))).collect();
        starting.into_iter().try_for_each(|started| Ok(started.join().unwrap()?))
    })
}
