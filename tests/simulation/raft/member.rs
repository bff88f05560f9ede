//! Simulated machine with a disk and a clock, and the process that runs on it.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_raft::{HardState, MemberId, Options, Raft, SuspectedLogLoss};

use crate::raft::log::Log;
use crate::raft::network::StreamId;

/// The role that the Raft core has assigned to the code that drives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignedRole {
    Lead { term: i32 },
    Follow { term: i32, leader: Option<usize> },
}

/// The follower's side of a replication link.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub stream: StreamId,
    pub term: i32,
    /// Whether the follower's log is known to be a prefix of the leader's log.
    pub logs_match: bool,
}

/// One incarnation of a member's process: its run from a start to the next crash.
#[derive(Debug)]
pub struct Process {
    pub incarnation: u64,
    pub raft: Raft,
    pub role: AssignedRole,
    pub link: Option<Link>,
    /// The leader's side of its replication links, each with the next offset to send. The offset is `None` until the
    /// follower has reported it.
    pub sessions: BTreeMap<StreamId, Option<i64>>,
    /// The hard state (term, vote and membership) that is being written to disk.
    pub pending_save: Option<HardState>,
    /// Whether an fsync of the log is in progress.
    pub is_syncing: bool,
    /// Whether a `CheckLink` event is already scheduled.
    pub link_check_scheduled: bool,
    pub disk_failed: bool,
    /// The time until which the process is paused, as by SIGSTOP.
    pub paused_until_micros: i64,
    /// The simulated time at which the Raft core's next timer is due.
    pub wake_at: Option<i64>,
    /// The offset up to which this incarnation has committed.
    pub committed: i64,
    /// The newest link on which each follower has reported to this leader.
    pub newest_streams: BTreeMap<usize, StreamId>,
}

/// The host of a member, with the state that outlives its process. It is unrelated to a broker's `Machine`.
#[derive(Debug)]
pub struct Machine {
    /// The hard state on disk.
    pub hard_state: HardState,
    /// The hard state that was on disk when the group was created.
    pub initial_hard_state: HardState,
    pub log: Log,
    pub process: Option<Process>,
    /// The speed of the local clock, in local milliseconds per simulated second.
    pub clock_rate: i64,
    /// The local time at the start of the simulation.
    pub clock_offset: i64,
    /// The number of times that a process has been started.
    pub incarnations: u64,
    /// The log as it was before the member lost acknowledged data, and the leaders to which the member has reported
    /// since.
    pub lost_log: Option<(Log, BTreeSet<usize>)>,
}

impl Machine {
    /// Returns the local clock's reading, in milliseconds, at the simulated microsecond `now`.
    pub fn local_time(&self, now: i64) -> Moment {
        Moment(self.clock_offset + now * self.clock_rate / 1_000_000)
    }

    /// Returns the first simulated microsecond at which the local clock shows `local`.
    pub fn simulation_time(&self, local: Moment) -> i64 {
        ((local.0 - self.clock_offset) * 1_000_000 + self.clock_rate - 1) / self.clock_rate
    }

    /// Returns the log that `leader` may assume this member has. After a data loss, this is the log from before the
    /// loss, until the member has reported its offset to that leader again.
    pub fn log_reported_to(&self, leader: usize) -> &Log {
        let before = self
            .lost_log
            .as_ref()
            .filter(|(log, informed_leaders)| !informed_leaders.contains(&leader) && log.end() > self.log.end());
        before.map_or(&self.log, |(log, _)| log)
    }

    /// Calls `lose` to remove acknowledged data from the log, and marks the loss in the hard state, so that the next
    /// process suspects it at startup.
    pub fn lose_acknowledged_data(&mut self, suspected_loss: SuspectedLogLoss, lose: impl FnOnce(&mut Log)) {
        let before = self.log.clone();
        lose(&mut self.log);
        if self.lost_log.as_ref().is_none_or(|(_, informed_leaders)| !informed_leaders.is_empty()) {
            self.lost_log = Some((before, BTreeSet::new()));
        }
        if self.hard_state.suspected_log_loss != Some(SuspectedLogLoss::AnyData) {
            self.hard_state.suspected_log_loss = Some(suspected_loss);
        }
    }

    pub fn start(&mut self, me: usize, options: Options, now: i64, seed: u64) {
        assert!(self.process.is_none(), "a machine runs one process at a time");
        self.incarnations += 1;
        let (hard_state, local) = (self.hard_state.clone(), self.local_time(now));
        let raft = Raft::new(options, id(me), hard_state, PhysicalOffset(0), local, seed);
        self.process = Some(Process {
            incarnation: self.incarnations,
            raft,
            role: AssignedRole::Follow { term: 0, leader: None },
            link: None,
            sessions: BTreeMap::new(),
            pending_save: None,
            is_syncing: false,
            link_check_scheduled: false,
            disk_failed: false,
            paused_until_micros: 0,
            wake_at: None,
            committed: 0,
            newest_streams: BTreeMap::new(),
        });
    }
}

/// Converts an index in the list of machines to a member id. `index` does the reverse.
pub fn id(member: usize) -> MemberId {
    MemberId(u32::try_from(member).unwrap())
}

pub fn index(member: MemberId) -> usize {
    usize::try_from(member.0).unwrap()
}
