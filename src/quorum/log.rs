//! The log with all that is known of it besides its bytes.

use crate::config::Dledger;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::protocol::raft::{LogEnd, Term};
use crate::raft::Event;
use crate::replication::progress::Progress;

use super::epoch_log::EpochLog;
use super::member::{Effect, Member};

/// What decisions depend on of the bytes themselves.
#[derive(Clone, Copy, Debug)]
pub struct LogExtent {
    /// Where they end.
    pub end: PhysicalOffset,
    /// Up to where they are as safe as this copy promises.
    pub durable: PhysicalOffset,
    /// Whether the disk takes more.
    pub has_disk_space: bool,
}

/// One copy of a log among others.
#[derive(Debug, Default)]
pub struct ReplicatedLog {
    /// Who wrote which part of it.
    pub epoch_log: EpochLog,
    /// What followers have of it.
    pub progress: Progress,
    /// The member of the group that decides who leads; `None` when something else decides that.
    pub member: Option<Member>,
}

impl ReplicatedLog {
    /// With these epochs, and no group.
    #[must_use]
    pub fn new(epoch_log: EpochLog) -> ReplicatedLog {
        ReplicatedLog { epoch_log, ..ReplicatedLog::default() }
    }

    /// Everything that follows happens then.
    pub fn set_time(&mut self, now: Moment) {
        if let Some(member) = &mut self.member {
            member.set_time(now);
        }
    }

    /// Something has happened to the member.
    pub fn handle_event(&mut self, extent: LogExtent, event: Event, effects: &mut Vec<Effect>) {
        let end = self.log_end(extent.end);
        if let Some(member) = &mut self.member {
            member.handle_event(end, event, effects);
        }
    }

    /// What time has brought, and what became of the way to the lead.
    pub fn tick(&mut self, extent: LogExtent, effects: &mut Vec<Effect>) {
        let end = self.log_end(extent.end);
        let is_saved = self.epoch_log.is_saved();
        if let Some(member) = &mut self.member {
            member.tick(end, extent, is_saved, effects);
        }
    }

    /// What the configuration wants: another leader, other learners. And what the disk wants, if it is full.
    pub fn reconcile(&mut self, extent: LogExtent, config: &Dledger, effects: &mut Vec<Effect>) {
        let end = self.log_end(extent.end);
        if let Some(member) = &mut self.member {
            member.reconcile(end, config, effects);
        }
    }

    /// The log takes entries of this copy from `end` on: the epoch of the term begins.
    pub fn on_promoted(&mut self, end: PhysicalOffset) {
        if let Some(epoch) = self.member.as_mut().and_then(|member| member.on_promoted(end)) {
            self.epoch_log.begin(epoch);
        }
    }

    /// The first entry of a term is in the log and ends there, or the reason why it is not: without it nothing can ever be committed here.
    pub fn on_marker_appended(
        &mut self,
        extent: LogExtent,
        term: Term,
        result: Result<PhysicalOffset, String>,
        effects: &mut Vec<Effect>,
    ) {
        let end = self.log_end(extent.end);
        if let Some(member) = &mut self.member {
            member.on_marker_appended(end, extent, (term, result), effects);
        }
    }

    /// The end of the log as an election compares it.
    fn log_end(&self, end: PhysicalOffset) -> LogEnd {
        let newest = PhysicalOffset(end.0 - 1);
        let epoch = if end.0 > 0 { self.epoch_log.epochs().number_at(newest).unwrap_or(0) } else { 0 };
        LogEnd { epoch: Term(epoch), end }
    }
}
