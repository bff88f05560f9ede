//! One simulated broker of a DLedger group: its state machine, and the state that its replication tasks own in
//! production. A link is a replication connection, and a turn is one batch of inputs that the state machine handles.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer::broker::CatchUpStatus;
use mqcontainer::broker::engine::core::Core;
use mqcontainer::broker::engine::machine::{Inputs, Machine};
use mqcontainer::broker::features::ha::dledger::Member;
use mqcontainer::config::{Broker, Config, HostEnv};
use mqcontainer::env::Disk;
use mqcontainer::protocol::ha::LeaderInfo;
use mqcontainer::protocol::ids::{Now, PhysicalOffset};
use mqcontainer::protocol::raft::{MembershipId, Term};
use mqcontainer::raft::{HardState, Options, Raft};
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::Follower;
use mqcontainer::replication::sender::{LogState, Sender};
use mqcontainer::store::{ArchiveAccess, Progress, Store};

use super::Bug;
use super::bug_injection::InjectionState;
use crate::disk::SimDisk;

/// Size of a commit log file. It is small so that a run spans several files.
pub const SEGMENT_BYTES: u64 = 16 * 1024;
/// Value of `raft.heartbeat_millis`.
const HEARTBEAT_MILLIS: i64 = 50;
/// The range from which election timeouts are drawn.
const ELECTION_MILLIS: (i64, i64) = (300, 600);
/// Request port of member 0. Each further member listens ten ports higher.
const FIRST_PORT: usize = 10_911;

/// State of a follower's handshake, which must complete before log data is replicated.
pub struct Handshake {
    /// Offset to which the follower must first truncate its log, if any.
    pub truncate_to: Option<PhysicalOffset>,
    /// The leader's epochs, which the follower saves after the truncation.
    pub epochs: Epochs,
    pub leader_info: Option<LeaderInfo>,
    /// End offset of the leader's log when it accepted this link.
    pub leader_end: PhysicalOffset,
    /// Number of frames that the log had rejected when the handshake began. An increase fails the handshake.
    pub rejected_writes_before: u64,
    pub is_adopting_epochs: bool,
}

/// The term and the index of the leader that a member replicates from.
pub type FollowTarget = (Option<Term>, Option<usize>);

/// One incarnation of a member: the run of its process from a start to the next crash.
pub struct RunningBroker {
    pub incarnation: u64,
    pub config: Arc<Broker>,
    pub machine: Machine,
    /// Inputs queued for the next turn.
    pub inputs: Inputs,
    /// Number of requests among `inputs`.
    pub requests_waiting: usize,
    /// Log state as published to the replication tasks.
    pub log: LogState,
    /// How far the member has caught up with its leader, as reported to the container.
    pub replication_status: Option<CatchUpStatus>,
    last_request_id: u64,
    pub follower: Follower,
    /// ID of the open link to the leader.
    pub link: Option<u64>,
    pub handshake: Option<Handshake>,
    /// The term and leader that the broker currently wants to follow.
    pub target: FollowTarget,
    /// Target of the open link, or of the latest connection attempt.
    pub link_target: FollowTarget,
    /// Whether the state machine has been notified that it follows a leader over the current link.
    pub has_reported_following: bool,
    /// Index of the leader from which this follower fetches metadata and to which it sends its other requests.
    pub source: Option<usize>,
    /// The leader's end of each link, by link ID: the sender, its term, and whether the follower has reported its start
    /// offset.
    pub senders: BTreeMap<u64, (Sender, Option<Term>, bool)>,
    /// Whether the member was leader when its latest turn began. After a disk failure, the coverage counts use it to
    /// tell whether a leader has exited.
    pub was_leader_before_turn: bool,
    /// Whether the member was transferring its leadership at the previous invariant check.
    pub is_transferring_leadership: bool,
    /// The membership that the member had when it was last seen as leader.
    pub membership_id: MembershipId,
    /// Voters at the previous invariant check.
    pub voters: Vec<usize>,
    /// The bug injected into this run, if any.
    pub(super) bug: Option<Bug>,
    /// The state that the injected bug keeps between turns.
    pub(super) injection: InjectionState,
}

/// Formats the `dLegerPeers` value for these members.
pub fn peers(members: impl Iterator<Item = usize>) -> String {
    let peers: Vec<String> = members.map(|member| format!("n{member}-127.0.0.1:{}", 40_000 + member)).collect();
    peers.join(";")
}

/// Returns the index of the member that listens for requests at `address`.
pub fn member_at(address: SocketAddr) -> usize {
    (usize::from(address.port()) - FIRST_PORT) / 10
}

/// Returns the address at which a member listens for requests.
pub fn address(member: usize) -> SocketAddr {
    ([127, 0, 0, 1], u16::try_from(FIRST_PORT + 10 * member).unwrap()).into()
}

/// Builds the configuration of the member with index `me` in the group named `g`.
pub fn config(me: usize, peers: &str, config_lines: &str) -> Arc<Broker> {
    let (min_timeout, max_timeout) = ELECTION_MILLIS;
    let text = format!(
        "[[broker]]\nbrokerName = \"g\"\nlistenPort = {}\nbrokerIP1 = \"127.0.0.1\"\nenableDLegerCommitLog = true\n\
         dLegerSelfId = \"n{me}\"\ndLegerPeers = \"{peers}\"\n\
         storePathRootDir = \"/g-{me}\"\nmaxMessageSize = 4096\nmessageDelayLevel = \"1s 2s\"\n\
         raft.heartbeat_millis = {HEARTBEAT_MILLIS}\nraft.election_timeout_millis = [{min_timeout}, {max_timeout}]\n{}\n{}\n{}\n{config_lines}\n",
        address(me).port(),
        super::transactions::CONFIG_LINES,
        crate::brokers::lite::CONFIG_LINES,
        crate::light_queues::CONFIG_LINES
    );
    let host_env = HostEnv {
        read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        var: Box::new(|_| None),
        local_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        current_dir: PathBuf::from("/"),
        cores: 2,
    };
    let (config, _warnings) = Config::load(Path::new("container.toml"), text.as_bytes(), &host_env).unwrap();
    let mut broker = config.brokers[0].clone();
    broker.store.commit_log_file_bytes = SEGMENT_BYTES;
    broker.store.consume_queue_file_bytes = 20 * 64;
    broker.store.index.hash_slots = 100;
    broker.store.index.entries = 400;
    (broker.timers.recall, broker.timers.log_file_bytes) = (true, 64 << 10);
    Arc::new(broker)
}

impl RunningBroker {
    /// Opens the store, the metadata tables and the Raft hard state (term, vote and membership).
    pub fn open(
        config: &Arc<Broker>,
        disk: &SimDisk,
        (incarnation, bug): (u64, Option<Bug>),
        now: Now,
        seed: u64,
        archive: Option<ArchiveAccess>,
    ) -> Result<RunningBroker, String> {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let opened = mqcontainer::broker::open_with_archive(config, &shared, now, seed, &Progress::default(), archive);
        let (store, mut core) = opened.map_err(|error| error.to_string())?;
        if bug == Some(Bug::VoteDespiteLogLoss) {
            vote_despite_log_loss(&mut core, &store, now, seed);
        }
        let log = core.ha.log_state(&core.context, &store, 0);
        let options = mqcontainer::broker::link_options(config);
        let id = core.registration_info().identity.id;
        Ok(RunningBroker {
            incarnation,
            config: Arc::clone(config),
            replication_status: core.ha.catch_up_status(&core.context),
            machine: Machine::new(store, core),
            inputs: Inputs::default(),
            requests_waiting: 0,
            log,
            last_request_id: 0,
            follower: Follower::new(options, id, now.steady),
            link: None,
            handshake: None,
            target: (None, None),
            link_target: (None, None),
            has_reported_following: false,
            source: None,
            senders: BTreeMap::new(),
            was_leader_before_turn: false,
            is_transferring_leadership: false,
            membership_id: MembershipId::default(),
            voters: Vec::new(),
            bug,
            injection: InjectionState::default(),
        })
    }

    /// Returns whether this member is the leader, which assigns offsets to messages.
    pub fn is_leader(&self) -> bool {
        self.machine.core.ha.dledger_member().is_some_and(Member::is_leader)
    }

    /// Returns the readiness that `/readyz` reports. An operator who stops members or replaces their disks one by one
    /// waits for it before moving on to the next member.
    pub fn is_ready(&self) -> bool {
        let has_leader = self.machine.core.ha.raft_status().is_some_and(|raft_status| raft_status.leader.is_some());
        has_leader && !self.replication_status.is_some_and(|replication_status| replication_status.is_catching_up())
    }

    /// Allocates a request ID.
    pub fn next_request_id(&mut self) -> u64 {
        self.last_request_id += 1;
        self.last_request_id
    }
}

/// Injects `Bug::VoteDespiteLogLoss`: clears the flag that says that the member may have lost log data, so that the
/// member votes as if it had all its data.
fn vote_despite_log_loss(core: &mut Core, store: &Store, now: Now, seed: u64) {
    let Some(member) = core.ha.dledger_member() else { return };
    if member.raft().suspected_log_loss().is_none() {
        return;
    }
    let hard_state = HardState { suspected_log_loss: None, ..member.raft().saved_hard_state().clone() };
    let (election_min_millis, election_max_millis) = ELECTION_MILLIS;
    let options =
        Options { heartbeat_millis: HEARTBEAT_MILLIS, election_min_millis, election_max_millis, ..Options::default() };
    let (me, group) = (member.me(), member.group().to_string());
    let raft = Raft::new(options, me, hard_state, store.committed(), now.steady, seed);
    core.ha.set_raft_member(Member::new(raft, me, &group, now.steady));
}
