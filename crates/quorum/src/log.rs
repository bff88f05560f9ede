//! Metadata of a replicated log: its epochs, follower progress and Raft member. The methods do no I/O. Instead, they
//! push the actions that the caller must carry out onto `effects`.

use mqcontainer_config::{Dledger, Peer};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{LogEnd, Term};
use mqcontainer_raft::Event;
use mqcontainer_replication::progress::Progress;

use super::epoch_log::EpochLog;
use super::member::{Effect, Member};

/// The end offsets of the stored log, which the caller passes in with each call.
#[derive(Clone, Copy, Debug)]
pub struct LogExtent {
    /// End offset of the written bytes.
    pub end: PhysicalOffset,
    /// End offset of the durable bytes. On a broker, durable means written (`ASYNC_FLUSH`) or fsynced (`SYNC_FLUSH`).
    pub durable: PhysicalOffset,
    /// End offset of the bytes that survive a power failure.
    pub fsynced: PhysicalOffset,
}

/// The replication state of one replica of a log.
#[derive(Debug, Default)]
pub struct ReplicatedLog {
    /// The epochs, which record which leader wrote each part of the log.
    pub epoch_log: EpochLog,
    /// Replication progress of the followers.
    pub progress: Progress,
    /// This replica's Raft member. `None` if the leader is not chosen by Raft.
    pub raft_member: Option<Member>,
}

impl ReplicatedLog {
    /// Creates the state with the given epochs and no Raft member.
    #[must_use]
    pub fn new(epoch_log: EpochLog) -> ReplicatedLog {
        ReplicatedLog { epoch_log, ..ReplicatedLog::default() }
    }

    /// Sets the current time for the calls that follow.
    pub fn set_time(&mut self, now: Moment) {
        if let Some(member) = &mut self.raft_member {
            member.set_time(now);
        }
    }

    /// Passes an event to the Raft member, if there is one.
    pub fn handle_event(&mut self, extent: LogExtent, event: Event, effects: &mut Vec<Effect>) {
        let end = self.log_end(extent.end);
        if let Some(member) = &mut self.raft_member {
            member.handle_event(end, event, effects);
        }
    }

    /// Handles Raft's election and heartbeat timeouts. On a newly elected member, also takes the next step towards
    /// becoming leader.
    pub fn tick(&mut self, extent: LogExtent, effects: &mut Vec<Effect>) {
        let end = self.log_end(extent.end);
        let are_epochs_saved = self.epoch_log.is_saved();
        if let Some(member) = &mut self.raft_member {
            member.tick(end, extent, are_epochs_saved, effects);
        }
    }

    /// On a leader, brings the Raft group in line with `config`: adds or removes members, and transfers leadership to
    /// a preferred leader. Also transfers leadership if the disk is full or the log has missing messages.
    pub fn reconcile(&mut self, extent: LogExtent, config: &Dledger, dropped: &[Peer], effects: &mut Vec<Effect>) {
        let end = self.log_end(extent.end);
        if let Some(member) = &mut self.raft_member {
            member.reconcile(end, config, dropped, effects);
        }
    }

    /// Starts the new term's epoch at `end`. Called on a newly elected member, once its log is ready for local appends.
    pub fn on_promoted(&mut self, end: PhysicalOffset) {
        if let Some(epoch) = self.raft_member.as_mut().and_then(|member| member.on_promoted(end)) {
            self.epoch_log.begin(epoch);
        }
    }

    /// Reports the result of appending the term's marker (its first entry): the marker's end offset, or an error.
    /// Without the marker this leader can never commit anything, because Raft commits older entries only together with
    /// an entry of the current term.
    pub fn on_marker_appended(
        &mut self,
        extent: LogExtent,
        term: Term,
        result: Result<PhysicalOffset, String>,
        effects: &mut Vec<Effect>,
    ) {
        let end = self.log_end(extent.end);
        if let Some(member) = &mut self.raft_member {
            member.on_marker_appended(end, extent, (term, result), effects);
        }
    }

    /// Returns `end` with the epoch of the log's last byte. Raft elections use this pair to compare the members' logs.
    pub fn log_end(&self, end: PhysicalOffset) -> LogEnd {
        let last_byte = PhysicalOffset(end.0 - 1);
        let epoch = if end.0 > 0 { self.epoch_log.epochs().number_at(last_byte).unwrap_or(0) } else { 0 };
        LogEnd { epoch: Term(epoch), end }
    }
}
