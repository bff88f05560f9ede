//! A machine with a disk and a clock, and the process that lives on it for a while.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer::protocol::ids::{Moment, PhysicalOffset};
use mqcontainer::raft::{HardState, MemberId, Options, Raft, SuspectedLogLoss};

use crate::raft::log::Log;
use crate::raft::network::StreamId;

/// Whom a member's shell has been told to obey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignedRole {
    Lead { term: i32 },
    Follow { term: i32, leader: Option<usize> },
}

/// A follower's end of its link.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub stream: StreamId,
    pub term: i32,
    /// The logs agree up to the end of its own.
    pub logs_match: bool,
}

/// A process.
#[derive(Debug)]
pub struct Process {
    pub incarnation: u64,
    pub raft: Raft,
    pub role: AssignedRole,
    pub link: Option<Link>,
    /// A leader's ends of links: where each goes on, as soon as its follower has said so.
    pub sessions: BTreeMap<StreamId, Option<i64>>,
    pub pending_save: Option<HardState>,
    pub is_syncing: bool,
    /// It will look at its link before long.
    pub link_check_scheduled: bool,
    pub disk_failed: bool,
    /// SIGSTOP until then.
    pub stopped_until: i64,
    pub wake_at: Option<i64>,
    /// Bytes below were committed by this life.
    pub committed: i64,
    /// The newest link of each follower that has said something to this leader.
    pub newest_streams: BTreeMap<usize, StreamId>,
}

/// A machine.
#[derive(Debug)]
pub struct Machine {
    /// What is on disk.
    pub hard_state: HardState,
    /// What was there when the group began.
    pub initial_hard_state: HardState,
    pub log: Log,
    pub process: Option<Process>,
    /// Milliseconds that its clock counts in a million microseconds.
    pub clock_rate: i64,
    /// What its clock shows at the beginning.
    pub clock_offset: i64,
    pub incarnations: u64,
    /// What it had before it lost bytes that it had acknowledged, and the leaders that have heard from it since.
    pub lost_log: Option<(Log, BTreeSet<usize>)>,
}

impl Machine {
    pub fn local_time(&self, now: i64) -> Moment {
        Moment(self.clock_offset + now * self.clock_rate / 1_000_000)
    }

    /// The first microsecond at which the local clock shows it.
    pub fn simulation_time(&self, local: Moment) -> i64 {
        ((local.0 - self.clock_offset) * 1_000_000 + self.clock_rate - 1) / self.clock_rate
    }

    /// What a leader may believe that it has: what it said before it came back, until it has said something else.
    pub fn log_reported_to(&self, leader: usize) -> &Log {
        let before = self
            .lost_log
            .as_ref()
            .filter(|(log, informed_leaders)| !informed_leaders.contains(&leader) && log.end() > self.log.end());
        before.map_or(&self.log, |(log, _)| log)
    }

    /// It loses some of what it has acknowledged, and knows it when it starts.
    pub fn lose_acknowledged(&mut self, suspected_loss: SuspectedLogLoss, lose: impl FnOnce(&mut Log)) {
        let before = self.log.clone();
        lose(&mut self.log);
        if self.lost_log.as_ref().is_none_or(|(_, informed_leaders)| !informed_leaders.is_empty()) {
            self.lost_log = Some((before, BTreeSet::new()));
        }
        if self.hard_state.suspected_log_loss != Some(SuspectedLogLoss::Unknown) {
            self.hard_state.suspected_log_loss = Some(suspected_loss);
        }
    }

    pub fn start(&mut self, me: usize, options: Options, now: i64, seed: u64) {
        assert!(self.process.is_none(), "one life at a time");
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
            stopped_until: 0,
            wake_at: None,
            committed: 0,
            newest_streams: BTreeMap::new(),
        });
    }
}

pub fn id(member: usize) -> MemberId {
    MemberId(u32::try_from(member).unwrap())
}

pub fn index(member: MemberId) -> usize {
    usize::try_from(member.0).unwrap()
}
