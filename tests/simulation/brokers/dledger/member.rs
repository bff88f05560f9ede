//! A member of a DLedger group: its configuration, and what the checks remember about it.

use mqcontainer_config::Broker;
use mqcontainer_env::Disk as _;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::raft::{MembershipId, Term};
use mqcontainer_raft::HardState;
use mqcontainer_replication::resync::raft_state_file;
use mqcontainer_store::QueueRange;

use super::bug_injection::InjectionState;
use super::clients::QUEUES;
use super::scenario::Scenario;
use super::{Member, RunningBroker};
use crate::brokers::cluster::broker_config;
use crate::brokers::invariants::visibility::VisibleEnds;
use crate::disk::SimDisk;

/// `raft.heartbeat_millis`.
pub const HEARTBEAT_MILLIS: i64 = 50;
/// The range from which election timeouts are drawn.
pub const ELECTION_MILLIS: (i64, i64) = (300, 600);

/// What the checks know about a member, even while it is down.
#[derive(Default)]
pub struct MemberState {
    /// The commit offset, and the ends and ranges of the queues, at the previous check of this incarnation.
    pub committed: PhysicalOffset,
    pub visible_ends: VisibleEnds,
    pub ranges: [QueueRange; QUEUES],
    /// The end of the log that counts as durable in this flush mode. For a crashed member, it is the one at the crash.
    pub durable_end: PhysicalOffset,
    /// The Raft hard state on disk, and whether a newer one is being written.
    pub saved_state: HardState,
    pub is_saving: bool,
    /// The offset that the member had acknowledged before it lost data. Its leader may rely on this offset until the
    /// new incarnation contacts it.
    pub acknowledged_before_loss: PhysicalOffset,
    /// The member's count of starts, as the group knew it when the member was last restored from a copy.
    pub starts_before_restore: Option<u64>,
}

/// The state of an incarnation after its previous turn.
#[derive(Default)]
pub struct Incarnation {
    pub was_leader: bool,
    pub is_transferring_leadership: bool,
    /// The membership that it had when it was last seen as leader.
    pub membership_id: MembershipId,
    pub voters: Vec<usize>,
    /// The number of requests that have arrived since, and the term of the latest frame.
    pub requests_waiting: usize,
    pub frame_term: Option<Term>,
    pub injection: InjectionState,
}

/// Formats the `dLegerPeers` value for these members.
pub fn peers(members: impl Iterator<Item = usize>) -> String {
    let peers: Vec<String> = members.map(|member| format!("n{member}-127.0.0.1:{}", 40_000 + member)).collect();
    peers.join(";")
}

/// Builds the configuration of an initial voter, or of a spare, which is a learner until it receives a membership.
pub fn config(me: usize, scenario: &Scenario) -> Broker {
    let is_spare = me >= scenario.voters;
    let peers = peers(0..if is_spare { scenario.machines } else { scenario.voters });
    let flush = if scenario.is_sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
    let (min_timeout, max_timeout) = ELECTION_MILLIS;
    let lines = format!(
        "brokerName = \"g\"\nenableDLegerCommitLog = true\ndLegerSelfId = \"n{me}\"\ndLegerPeers = \"{peers}\"\n\
         storePathRootDir = \"/g-{me}\"\nmessageDelayLevel = \"1s 2s\"\nflushDiskType = \"{flush}\"\n\
         raft.heartbeat_millis = {HEARTBEAT_MILLIS}\nraft.election_timeout_millis = [{min_timeout}, {max_timeout}]\n\
         slaveReadEnable = {}\n{}\n{}\n{}\n{}",
        scenario.slave_read,
        super::transactions::CONFIG_LINES,
        crate::brokers::lite::CONFIG_LINES,
        if is_spare { format!("raft.learners = [\"n{me}\"]") } else { String::new() },
        if scenario.has_record_checksums {
            crate::brokers::damage::CONFIG_LINE
        } else {
            "enabledAppendPropCRC = false"
        },
    );
    let mut config = broker_config(me, &lines);
    config.timers.recall = true;
    config
}

pub fn save_hard_state(config: &Broker, disk: &SimDisk, hard_state: &HardState) -> Result<(), String> {
    disk.replace(&raft_state_file(config), hard_state.to_file().as_bytes(), None).map_err(|error| error.to_string())
}

impl Member {
    /// Reads the Raft hard state from disk, as a restart would.
    pub fn read_hard_state(&self) -> Result<Option<HardState>, String> {
        let Some(content) = self.disk.content(&raft_state_file(&self.config)) else { return Ok(None) };
        HardState::from_file(&String::from_utf8_lossy(&content)).map(Some).map_err(|error| error.to_string())
    }
}

impl RunningBroker {
    /// Returns whether this member is the leader, which assigns offsets to messages.
    pub fn is_leader(&self) -> bool {
        self.machine.core.ha.dledger_member().is_some_and(|member| member.is_leader())
    }

    /// Returns the readiness that `/readyz` reports, for which an operator waits before the next disk is replaced.
    pub fn is_ready(&self) -> bool {
        self.machine.core.ha.raft_status().is_some_and(|status| status.leader.is_some()) && !self.is_catching_up()
    }
}
