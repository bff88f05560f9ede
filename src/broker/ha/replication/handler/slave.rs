//! What the link to a leader may do to this broker's log, and the doing of it: for the actor and for simulators.
//!
//! ```text
//! bytes at the end, of an epoch that is on disk ---------> appended
//! bytes for an empty log that is to begin late ----------> refused until the tables (DLedger) and the ends of queues are here
//! "cut your log back":  in a DLedger group --------------> cut: nobody was told that it is safe
//!                       under a Controller --------------> cut; copied to a folder of its own first if consumers could see it
//!                       what a power failure explains ---> copied to a folder of its own, then cut
//!                       more than that, or all of it ----> kept: this copy stands apart from its leader
//! ```
//!
//! A leader without a disk, with an old backup or with another folder than yesterday looks like any other. So a slave that stands apart
//! gives out what it has, takes neither bytes nor tables of that leader, and waits for somebody who knows which copy counts.

use bytes::Bytes;

use crate::protocol::ids::{Millis, Now, PhysicalOffset};
use crate::protocol::raft::Term;
use crate::replication::LinkEvent;
use crate::store::{AppendError, ReadMode, Store};

use crate::broker::engine::action::Action;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::event::Event;
use crate::broker::ha::Leadership;
use crate::broker::ha::acting_master::handler::may_truncate;
use crate::broker::ha::replication::catch_up::{CatchUpStatus, UpstreamStatus};

/// Messages of this time at most are given up for a master that lost power: with ASYNC_FLUSH it syncs every 10 s, and the kernel
/// writes what is 30 s old.
pub const POWER_FAILURE_MILLIS: i64 = 60_000;

/// What a link asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationRequest {
    /// Bytes are to be appended.
    Append {
        /// Who wrote them; 0 when the leader does not say.
        epoch: i32,
        /// Where they belong.
        at: PhysicalOffset,
    },
    /// Everything from here on is to go.
    Truncate {
        /// The new end.
        to: PhysicalOffset,
    },
}

/// The log, as far as the answer depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalLog {
    /// Its oldest byte.
    pub first: PhysicalOffset,
    /// Its end.
    pub end: PhysicalOffset,
    /// Up to where consumers may have seen it.
    pub confirmed: PhysicalOffset,
    /// Store times of the oldest and the newest message that would go.
    pub truncated_times: Option<(Millis, Millis)>,
    /// How far the leader's log had gone when it said where its queues end, if that is on disk.
    pub queue_ends_position: Option<PhysicalOffset>,
}

/// The answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationDecision {
    /// The bytes may be appended.
    Append,
    /// The log may be cut.
    Truncate,
    /// The log may be cut when what goes was copied.
    Quarantine,
    /// The log stays as it is, whatever the leader has.
    Diverge,
    /// Not now.
    Refuse(&'static str),
}

/// The log did not do what the link wanted: the link must be made anew.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicationError {
    /// It may work the next time.
    Retryable,
    /// The broker cannot go on.
    Fatal(String),
}

impl Core {
    /// Whether a link may do this to the log.
    #[must_use]
    pub fn decide_replication(&self, request: ReplicationRequest, local: &LocalLog) -> ReplicationDecision {
        let in_dledger = self.ha.log.member.is_some();
        match request {
            ReplicationRequest::Append { epoch, .. } if !self.ha.knows_epoch(epoch) => {
                ReplicationDecision::Refuse("the leader sends bytes of an epoch it has not named")
            }
            ReplicationRequest::Append { at, .. }
                if at.0 > 0 && local.end.0 == 0 && !self.may_start_log_at_later_offset() =>
            {
                ReplicationDecision::Refuse("the log begins when the leader's topics and groups are here")
            }
            ReplicationRequest::Append { at, .. }
                if at.0 > 0
                    && local.end.0 == 0
                    && !self.ha.queue_ends.has_ends_for(&self.turn, at, local.queue_ends_position, in_dledger) =>
            {
                ReplicationDecision::Refuse("the log begins when it is known where the leader's queues end")
            }
            ReplicationRequest::Append { .. } => ReplicationDecision::Append,
            ReplicationRequest::Truncate { .. } if !may_truncate(&self.turn) => {
                ReplicationDecision::Refuse("a master does not give up what it has")
            }
            ReplicationRequest::Truncate { .. } if self.ha.log.member.is_some() => ReplicationDecision::Truncate,
            // The Controller has not chosen between the master and a log with later epochs than its own.
            ReplicationRequest::Truncate { to }
                if self.ha.replica().is_some_and(|replica| replica.term() >= self.ha.newest_epoch()) =>
            {
                let master_is_java =
                    self.ha.replica().is_some_and(|replica| replica.replication_state().master_is_java);
                match local.truncated_times {
                    // An empty replica was elected before this one came with the group's whole past.
                    Some((oldest, newest)) if to <= local.first && newest.since(oldest) > POWER_FAILURE_MILLIS => {
                        ReplicationDecision::Diverge
                    }
                    _ if master_is_java || to < local.confirmed => ReplicationDecision::Quarantine,
                    _ => ReplicationDecision::Truncate,
                }
            }
            ReplicationRequest::Truncate { to } => match local.truncated_times {
                None => ReplicationDecision::Truncate,
                Some((oldest, newest)) if to > local.first && newest.since(oldest) <= POWER_FAILURE_MILLIS => {
                    ReplicationDecision::Quarantine
                }
                Some(_) => ReplicationDecision::Diverge,
            },
        }
    }
}

impl Leadership {
    /// Why this slave copies nothing of its master, if it has more than that one.
    #[must_use]
    pub fn divergence_reason(&self) -> Option<&str> {
        self.links.divergence_reason.as_deref()
    }

    /// This slave keeps what it has.
    pub fn mark_diverged(&mut self, turn: &Turn, reason: String) {
        if self.links.divergence_reason.as_ref() != Some(&reason) {
            tracing::warn!(broker = %turn.identity, "{reason}");
            self.links.divergence_reason = Some(reason);
        }
    }

    fn describe_divergence(&self, turn: &Turn, to: PhysicalOffset, local: &LocalLog) -> String {
        let marker_path = turn.config.store.resync_marker();
        let remedy = match self.replica() {
            Some(_) => {
                "stop all brokers of this name, run mqadmin cleanBrokerMetadata for it, and start this one first"
            }
            None => "stop the master, touch give-way in its storePathRootDir, and start it",
        };
        format!(
            "stands apart: the master lacks everything from {to} on, and this copy goes on to {end}. That is more than a power failure \
             explains, so it keeps all it has, serves reads and copies nothing. If the master's disk or path is wrong, mend that. If \
             the master's copy counts: touch {marker_path}, and restart this broker. If this copy counts: {remedy}",
            end = local.end,
            marker_path = marker_path.display(),
        )
    }

    /// The broker that this one copies, as far as known.
    pub(crate) fn upstream_status(&self) -> UpstreamStatus {
        self.catch_up.upstream()
    }

    /// The master has answered, or not.
    pub(crate) fn on_upstream_status(&mut self, status: UpstreamStatus) {
        self.catch_up.on_upstream_status(status, self.links.following.is_some());
    }

    /// How far this copy is; none of a broker that copies nobody.
    pub fn catch_up_status(&mut self, turn: &Turn) -> Option<CatchUpStatus> {
        let is_linked = self.links.following.is_some();
        let end = match &self.log.member {
            _ if !turn.is_slave() => return None,
            None => turn.durable_offset(),
            Some(member) => {
                let committed = member.raft().leader_committed();
                // What the group had before its leader was elected is committed with the first record of the leader's term.
                let epoch = self.log.epoch_log.epochs().newest().filter(|epoch| epoch.number == member.term().0);
                let is_commit_known = epoch.is_some_and(|epoch| committed > epoch.start);
                let status = if is_commit_known { UpstreamStatus::EndsAt(committed) } else { UpstreamStatus::Unknown };
                self.catch_up.on_upstream_status(status, is_linked);
                member.raft().committed()
            }
        };
        Some(self.catch_up.update(end, is_linked, turn.config.replication.max_gap_not_in_sync))
    }
}

/// Does to the log what a link brings: [`LinkEvent::Received`] or [`LinkEvent::Truncate`]. Blocks as long as the disk does.
///
/// # Errors
/// [`ReplicationError`]; the log is as it was.
pub fn apply_replication(
    (core, store): (&mut Core, &mut Store),
    now: Now,
    incoming: LinkEvent,
    actions: &mut Vec<Action>,
) -> Result<(), ReplicationError> {
    match incoming {
        LinkEvent::Received { term, .. } | LinkEvent::Truncate { term, .. } if !core.ha.is_following_in(term) => {
            tracing::debug!(broker = %core.turn.identity, ?term, "a link of a term that is over brings more");
            Ok(())
        }
        LinkEvent::Received { epoch, at, ref bytes, .. } => {
            let local = LocalLog {
                first: PhysicalOffset(0),
                end: store.written(),
                confirmed: store.confirmed(),
                truncated_times: None,
                queue_ends_position: store.reported_ends_position(),
            };
            if at.0 > 0 && local.end.0 == 0 {
                let in_dledger = core.ha.log.member.is_some();
                core.ha.queue_ends.require_ends(&core.turn, now.steady, at, local.queue_ends_position, in_dledger);
            }
            if let ReplicationDecision::Refuse(reason) =
                core.decide_replication(ReplicationRequest::Append { epoch, at }, &local)
            {
                tracing::info!(broker = %core.turn.identity, %at, epoch, reason, "the leader's bytes were not taken");
                return Err(ReplicationError::Retryable);
            }
            let Some((at, bytes)) = strip_overlap(store, at, bytes) else {
                core.ha.mark_diverged(&core.turn, core.ha.describe_divergence(&core.turn, at, &local));
                return Err(ReplicationError::Retryable);
            };
            if let Err(error) = store.append_raw(at, bytes, now.wall) {
                tracing::warn!(broker = %core.turn.identity, %at, %error, "the leader's bytes were not taken");
                return Err(ReplicationError::Retryable);
            }
            core.handle(now, Event::Replication(incoming), actions);
            Ok(())
        }
        LinkEvent::Truncate { to, term } => truncate(core, store, now, (to, term)),
        other => {
            core.handle(now, Event::Replication(other), actions);
            Ok(())
        }
    }
}

/// What is new of a leader's bytes: a Java leader repeats the newest that are here. None when it has others.
fn strip_overlap(store: &Store, at: PhysicalOffset, bytes: &Bytes) -> Option<(PhysicalOffset, Bytes)> {
    let overlap = usize::try_from(store.written() - at).unwrap_or(0).min(bytes.len());
    // Part of a record may be here that does not count as written yet: then the link goes on where it was.
    if overlap == 0 || at >= store.written() || store.received() == at {
        return Some((at, bytes.clone()));
    }
    let local_bytes = store.view().log_bytes(at, overlap, ReadMode::Blocking).ok().flatten()?;
    let is_same = local_bytes.len() == overlap && local_bytes == bytes.slice(..overlap);
    is_same.then(|| (at + i64::try_from(overlap).unwrap_or(0), bytes.slice(overlap..)))
}

/// The store does it in a job; its event ends it.
fn truncate(
    core: &mut Core,
    store: &mut Store,
    now: Now,
    (to, term): (PhysicalOffset, Option<Term>),
) -> Result<(), ReplicationError> {
    let (first, end) = store.view().log_range();
    let truncated_times =
        if term.is_none() || core.ha.replica().is_some() { store.store_time_range_from(to) } else { None };
    let local = LocalLog { first, end, confirmed: store.confirmed(), truncated_times, queue_ends_position: None };
    let result = match core.decide_replication(ReplicationRequest::Truncate { to }, &local) {
        ReplicationDecision::Truncate | ReplicationDecision::Append => store.truncate(to),
        ReplicationDecision::Quarantine => store.quarantine_and_truncate(to, now.wall).map(|dir| {
            let dir = dir.display();
            tracing::warn!(broker = %core.turn.identity, %to, %end, %dir,
                "the master has other bytes: what only this copy has is set aside, and it copies on");
        }),
        ReplicationDecision::Diverge => {
            let reason = core.ha.describe_divergence(&core.turn, to, &local);
            core.ha.mark_diverged(&core.turn, reason);
            return Err(ReplicationError::Retryable);
        }
        ReplicationDecision::Refuse(reason) => {
            tracing::warn!(broker = %core.turn.identity, %to, reason, "the log was not cut back");
            return Err(ReplicationError::Retryable);
        }
    };
    result.map_err(|error| {
        tracing::warn!(broker = %core.turn.identity, %to, %error, "the log was not cut back");
        match error {
            AppendError::TruncateBelowCommitted { .. } => ReplicationError::Fatal(error.to_string()),
            _ => ReplicationError::Retryable,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::testing::Bench;

    const TRUNCATE: ReplicationRequest = ReplicationRequest::Truncate { to: PhysicalOffset(500) };

    fn local(first: i64, truncated_times: Option<(i64, i64)>) -> LocalLog {
        let truncated_times = truncated_times.map(|(oldest, newest)| (Millis(oldest), Millis(newest)));
        LocalLog {
            first: PhysicalOffset(first),
            end: PhysicalOffset(900),
            confirmed: PhysicalOffset(900),
            truncated_times,
            queue_ends_position: None,
        }
    }

    #[test]
    fn a_slave_truncates_no_more_than_a_power_failure_explains() {
        let slave = Bench::with("brokerRole = \"SLAVE\"\nbrokerId = 1");
        let check = |request, local, expected| {
            assert_eq!(slave.machine.core.decide_replication(request, &local), expected, "{request:?} {local:?}")
        };
        check(TRUNCATE, local(0, None), ReplicationDecision::Truncate);
        check(TRUNCATE, local(0, Some((1_000, 61_000))), ReplicationDecision::Quarantine);
        check(TRUNCATE, local(0, Some((1_000, 61_001))), ReplicationDecision::Diverge);
        check(TRUNCATE, local(500, Some((1_000, 1_000))), ReplicationDecision::Diverge);
        check(
            ReplicationRequest::Append { epoch: 0, at: PhysicalOffset(900) },
            local(0, None),
            ReplicationDecision::Append,
        );
        let unknown = ReplicationRequest::Append { epoch: 7, at: PhysicalOffset(900) };
        assert!(matches!(
            slave.machine.core.decide_replication(unknown, &local(0, None)),
            ReplicationDecision::Refuse(_)
        ));
    }

    #[test]
    fn a_log_starts_at_a_nonzero_offset_only_when_queue_ends_are_known() {
        let slave = Bench::with("brokerRole = \"SLAVE\"\nbrokerId = 1");
        let may_start_at = |at: i64, ends: Option<i64>| {
            let empty =
                LocalLog { end: PhysicalOffset(0), queue_ends_position: ends.map(PhysicalOffset), ..local(0, None) };
            slave
                .machine
                .core
                .decide_replication(ReplicationRequest::Append { epoch: 0, at: PhysicalOffset(at) }, &empty)
                == ReplicationDecision::Append
        };
        assert_eq!([may_start_at(0, None), may_start_at(500, None)], [true, false]);
        assert_eq!([may_start_at(500, Some(499)), may_start_at(500, Some(500))], [false, true]);
    }

    #[test]
    fn a_master_never_truncates() {
        let master = Bench::new();
        assert!(matches!(
            master.machine.core.decide_replication(TRUNCATE, &local(0, None)),
            ReplicationDecision::Refuse(_)
        ));
    }
}
