//! The slave side of replication: decides which appends and truncations from the leader (the master or DLedger leader)
//! are allowed, and applies them. Used by the broker's actor and by the simulators.
//!
//! An append at the end of the log is allowed if the data's epoch is saved in the local epoch file. An append to an
//! empty log at a nonzero offset (the leader has deleted its older data) is refused until the max offsets of the
//! leader's queues are known, and in DLedger mode until the leader's topics and groups are saved too.
//!
//! No truncation removes a record without quarantining it, that is, copying it to a separate directory first. A replica
//! learns the confirmed offset later than its leader and saves it later still, so it can never prove that a record was
//! not acknowledged. The mode decides whether the log is truncated at all:
//! - In DLedger mode, the log is truncated, unless this member knows that the data is committed. It has then diverged.
//! - In Controller mode, the log is truncated. But if the truncation would remove the whole log, and its store times
//!   span more than a minute, the log is kept: this replica has diverged from its leader.
//! - In master-slave mode, the data is quarantined and truncated only if the master can have lost it in a power
//!   failure. If the data spans more than a minute or is the whole log, it is kept: this replica has diverged from its
//!   leader. This rule also applies in Controller mode if the local log has a later epoch than the master's. If the
//!   master announces that it was restored from a copy, the link requests no truncation, and the replica has diverged.
//!
//! A slave cannot tell whether its leader has lost its disk, was restored on purpose or was started with the wrong
//! directory. A diverged slave therefore serves the data that it has, accepts neither log data nor metadata from that
//! leader, and waits for an operator to decide which data to keep.
//!
//! `Core` is the state of the whole broker. An epoch is the part of the log that one leader wrote.

use bytes::Bytes;
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::ids::{Now, PhysicalOffset};
use mqcontainer_replication::LinkEvent;
use mqcontainer_store::{AppendError, QuarantineKind, ReadMode, Store};

use crate::engine::core::Core;
use crate::handlers::ha::acting_master::may_truncate;
use crate::handlers::ha::replication::slave::{LocalLog, POWER_FAILURE_LOSS_MILLIS_MAX, TOO_MUCH_LOST};
use crate::messages::action::Action;
use crate::messages::event::Event;

/// A change of the local log that the replication link requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationRequest {
    /// Append data from the leader.
    Append {
        /// The epoch in which the data was written, or 0 if the leader sends no epochs.
        epoch: i32,
        /// The commit log offset at which the data starts.
        at: PhysicalOffset,
    },
    /// Truncate the log.
    Truncate {
        /// The new end of the log.
        to: PhysicalOffset,
    },
}

/// The decision on a `ReplicationRequest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationDecision {
    /// The data may be appended.
    Append,
    /// The log may be truncated, which removes no record.
    Truncate,
    /// The log may be truncated after the removed part has been copied to the quarantine directory.
    Quarantine(QuarantineKind),
    /// The log has diverged from the leader's and stays unchanged.
    Diverge,
    /// The request is refused for now, for the given reason.
    Refuse(&'static str),
}

/// The failure of an append or truncation. The replication link must be re-established.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationError;

impl Core {
    /// Tells the store how far its first copy of the leader's log must go, or that the copy is complete.
    pub(crate) fn update_first_copy(&self, store: &mut Store) {
        let Some(target) = self.ha.catch_up.copy_target() else { return };
        if self.ha.catch_up.has_caught_up() || store.written() >= target {
            store.end_first_copy();
        } else {
            store.set_first_copy_target(target);
        }
    }

    /// Decides whether the replication link may make this change to the local log.
    #[must_use]
    pub(crate) fn decide_replication(&self, request: ReplicationRequest, local: &LocalLog) -> ReplicationDecision {
        let in_dledger = self.ha.log.raft_member.is_some();
        match request {
            ReplicationRequest::Append { epoch, .. } if !self.ha.knows_epoch(epoch) => {
                ReplicationDecision::Refuse("the leader sent data of an epoch that it has not announced")
            }
            ReplicationRequest::Append { at, .. }
                if at.0 > 0 && local.end.0 == 0 && !self.has_tables_for_nonzero_start() =>
            {
                ReplicationDecision::Refuse("replication starts once the leader's topics and groups have been fetched")
            }
            ReplicationRequest::Append { at, .. }
                if at.0 > 0
                    && local.end.0 == 0
                    && !self.ha.queue_ends_fetcher.may_start_log_at(
                        &self.context,
                        at,
                        local.leader_end_at_queue_report,
                        in_dledger,
                    ) =>
            {
                ReplicationDecision::Refuse("replication starts once the max offsets of the leader's queues are known")
            }
            ReplicationRequest::Append { .. } => ReplicationDecision::Append,
            ReplicationRequest::Truncate { .. } if !may_truncate(&self.context) => {
                ReplicationDecision::Refuse("a master never truncates its commit log")
            }
            ReplicationRequest::Truncate { .. } if local.truncated_time_range.is_none() => {
                ReplicationDecision::Truncate
            }
            ReplicationRequest::Truncate { to } if in_dledger => {
                ReplicationDecision::Quarantine(local.kind_of_data_at(to))
            }
            // In Controller mode, the elected master's log wins. This applies only if the local log has no epoch later
            // than the master's, which is `replica.term()`. Otherwise the Controller did not consider this log when it
            // elected the master.
            ReplicationRequest::Truncate { to }
                if self.ha.controller_replica().is_some_and(|replica| replica.term() >= self.ha.newest_epoch()) =>
            {
                let may_be_acknowledged = self.ha.controller_replica().is_some_and(|replica| {
                    replica.replication_state().master_is_java
                        || replica.has_unverified_election_after(self.ha.newest_epoch())
                });
                // Without `allAckInSyncStateSet`, the elected replica need not be one that acknowledged a message.
                let acknowledges_unconfirmed =
                    self.context.config.controller_mode.as_ref().is_some_and(|mode| !mode.all_ack);
                match local.truncated_time_range {
                    // The truncation would remove the whole log, which spans more time than a power failure can lose.
                    // This happens if an empty replica was elected while this one, which has the group's history, was
                    // down.
                    Some((oldest, newest))
                        if to <= local.first && newest.since(oldest) > POWER_FAILURE_LOSS_MILLIS_MAX =>
                    {
                        ReplicationDecision::Diverge
                    }
                    _ if may_be_acknowledged => ReplicationDecision::Quarantine(QuarantineKind::Confirmed),
                    _ if acknowledges_unconfirmed && to >= local.confirmed => {
                        ReplicationDecision::Quarantine(QuarantineKind::AcknowledgedTail)
                    }
                    _ => ReplicationDecision::Quarantine(local.kind_of_data_at(to)),
                }
            }
            // Master-slave mode, or Controller mode with a local epoch that is later than the master's.
            ReplicationRequest::Truncate { to } => match local.truncated_time_range {
                Some((oldest, newest)) if to > local.first && newest.since(oldest) <= POWER_FAILURE_LOSS_MILLIS_MAX => {
                    ReplicationDecision::Quarantine(QuarantineKind::Confirmed)
                }
                _ => ReplicationDecision::Diverge,
            },
        }
    }
}

/// Applies a [`LinkEvent::Received`], [`LinkEvent::Truncate`] or [`LinkEvent::LogGap`] to the log, unless it comes from
/// the link of a past term. Any other event is passed to the core. Blocks on disk I/O.
///
/// # Errors
/// Returns a [`ReplicationError`] if the change was refused or failed. The log is then unchanged.
pub fn apply_replication(
    (core, store): (&mut Core, &mut Store),
    now: Now,
    link_event: LinkEvent,
    actions: &mut Vec<Action>,
) -> Result<(), ReplicationError> {
    match link_event {
        LinkEvent::Received { term, .. } | LinkEvent::Truncate { term, .. } if !core.ha.is_following_in(term) => {
            tracing::debug!(broker = %core.context.label, ?term, "ignoring data from a replication link of a past term");
            Ok(())
        }
        LinkEvent::Received { epoch, at, ref bytes, starts_log, .. } => {
            let local = LocalLog {
                first: PhysicalOffset(0),
                // The store writes only whole records. For the rest of the first one, the log must not count as empty.
                end: if at == store.received() { at } else { store.written() },
                confirmed: store.confirmed(),
                truncated_time_range: None,
                leader_end_at_queue_report: store.reported_ends_position(),
            };
            if at.0 > 0 && local.end.0 == 0 {
                let in_dledger = core.ha.log.raft_member.is_some();
                core.ha.queue_ends_fetcher.schedule_fetch_if_needed(
                    &core.context,
                    now.steady,
                    at,
                    local.leader_end_at_queue_report,
                    in_dledger,
                );
            }
            if let ReplicationDecision::Refuse(reason) =
                core.decide_replication(ReplicationRequest::Append { epoch, at }, &local)
            {
                tracing::info!(broker = %core.context.label, %at, epoch, reason, "refused data from the leader; replication will be retried");
                return Err(ReplicationError);
            }
            // A link passes frames on until it learns that one was refused. An empty store would accept any of them that
            // begins a file, and the log would lack the leader's older files.
            if !starts_log && at > store.received() {
                return Err(ReplicationError);
            }
            let Some((at, bytes)) = strip_overlap(store, at, bytes) else {
                core.ha.on_master_lacks(&core.context, at..local.end, TOO_MUCH_LOST);
                return Err(ReplicationError);
            };
            core.update_first_copy(store);
            if let Err(error) = store.append_replicated(at, bytes, now.wall) {
                tracing::warn!(broker = %core.context.label, %at, %error, "cannot append data from the leader; replication will be retried");
                return Err(ReplicationError);
            }
            core.handle(now, Event::Replication(link_event), actions);
            Ok(())
        }
        LinkEvent::Truncate { to, .. } => truncate(core, store, now, to),
        // A DLedger member discards its log after a gap. The data before the start of the leader's log has expired,
        // but any later data has not, so it is quarantined first. The next link then reports the gap again.
        LinkEvent::LogGap { term, leader_start }
            if core.ha.dledger_member().is_some_and(|member| member.is_following_in(term))
                && (store.view().log_range().0..store.written()).contains(&leader_start) =>
        {
            truncate(core, store, now, leader_start)
        }
        other => {
            core.handle(now, Event::Replication(other), actions);
            Ok(())
        }
    }
}

/// Removes the prefix of `bytes` that the local log already has, because a Java master resends the newest data. Returns
/// the offset and the bytes that remain, or `None` if the overlapping bytes differ or cannot be read.
fn strip_overlap(store: &Store, at: PhysicalOffset, bytes: &Bytes) -> Option<(PhysicalOffset, Bytes)> {
    let overlap = usize::try_from(store.written() - at).unwrap_or(0).min(bytes.len());
    // `store.received()` is the offset at which the store expects the next byte, including a partial record that it has
    // not written yet. Data that starts there is new, so there is nothing to strip.
    if overlap == 0 || at >= store.written() || store.received() == at {
        return Some((at, bytes.clone()));
    }
    let local_bytes = store.view().read_log_bytes(at, overlap, ReadMode::Blocking).ok().flatten()?;
    let is_same = local_bytes.len() == overlap && local_bytes == bytes.slice(..overlap);
    is_same.then(|| (at + i64::try_from(overlap).unwrap_or(0), bytes.slice(overlap..)))
}

/// Decides on a truncation and starts it. The store truncates in a background job and reports the completion with an
/// event.
fn truncate(core: &mut Core, store: &mut Store, now: Now, to: PhysicalOffset) -> Result<(), ReplicationError> {
    let (first, end) = store.view().log_range();
    let local = LocalLog {
        first,
        end,
        confirmed: store.confirmed(),
        truncated_time_range: store.store_time_range_from(to),
        leader_end_at_queue_report: None,
    };
    let result = match core.decide_replication(ReplicationRequest::Truncate { to }, &local) {
        ReplicationDecision::Truncate | ReplicationDecision::Append => store.truncate(to),
        ReplicationDecision::Quarantine(kind) => store.quarantine_and_truncate(to, kind, now.wall).map(|dir| {
            let dir = dir.display();
            match kind {
                QuarantineKind::Tail => tracing::warn!(broker = %core.context.label, %to, %end, %dir,
                    "the master has different data at the end of the commit log; quarantined the part that only this \
                     replica has, and replication continues"),
                QuarantineKind::AcknowledgedTail => tracing::warn!(broker = %core.context.label, %to, %end, %dir,
                    "the master has different data at the end of the commit log; quarantined the part that only this \
                     replica has, and replication continues. allAckInSyncStateSet is off, so any messages in it may \
                     have been acknowledged; {} shows their number", Advice::status()),
                QuarantineKind::Confirmed => tracing::error!(broker = %core.context.label, %to, %end, %dir,
                    "the master lacks messages that may have been acknowledged; quarantined the part that only this \
                     replica has, and replication continues. Consumers do not receive those messages unless you read \
                     them from this directory and send them again"),
            }
        }),
        ReplicationDecision::Diverge => {
            core.ha.on_master_lacks(&core.context, to..end, TOO_MUCH_LOST);
            return Err(ReplicationError);
        }
        ReplicationDecision::Refuse(reason) => {
            tracing::warn!(broker = %core.context.label, %to, reason, "refused to truncate the commit log");
            return Err(ReplicationError);
        }
    };
    result.map_err(|error| {
        if let AppendError::TruncateBelowCommitted { .. } = error {
            core.ha.on_master_lacks(&core.context, to..end, "The group had committed some of that");
        } else {
            tracing::warn!(broker = %core.context.label, %to, %error, "cannot truncate the commit log");
        }
        ReplicationError
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBroker;
    use mqcontainer_protocol::ids::Millis;
    use mqcontainer_protocol::ids::Moment;

    const TRUNCATE: ReplicationRequest = ReplicationRequest::Truncate { to: PhysicalOffset(500) };

    /// Returns a log from `first` to 900. `truncated_times` holds the oldest and newest store time of the messages that
    /// a truncation would remove.
    fn local_log(first: i64, truncated_times: Option<(i64, i64)>) -> LocalLog {
        let truncated_times = truncated_times.map(|(oldest, newest)| (Millis(oldest), Millis(newest)));
        LocalLog {
            first: PhysicalOffset(first),
            end: PhysicalOffset(900),
            confirmed: PhysicalOffset(900),
            truncated_time_range: truncated_times,
            leader_end_at_queue_report: None,
        }
    }

    #[test]
    fn a_slave_truncates_no_more_than_a_power_failure_explains() {
        let slave = TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 1");
        let check = |request, local, expected| {
            assert_eq!(slave.machine.core.decide_replication(request, &local), expected, "{request:?} {local:?}")
        };
        check(TRUNCATE, local_log(0, None), ReplicationDecision::Truncate);
        check(
            TRUNCATE,
            local_log(0, Some((1_000, 61_000))),
            ReplicationDecision::Quarantine(QuarantineKind::Confirmed),
        );
        check(TRUNCATE, local_log(0, Some((1_000, 61_001))), ReplicationDecision::Diverge);
        check(TRUNCATE, local_log(500, Some((1_000, 1_000))), ReplicationDecision::Diverge);
        check(
            ReplicationRequest::Append { epoch: 0, at: PhysicalOffset(900) },
            local_log(0, None),
            ReplicationDecision::Append,
        );
        let unknown_epoch = ReplicationRequest::Append { epoch: 7, at: PhysicalOffset(900) };
        assert!(matches!(
            slave.machine.core.decide_replication(unknown_epoch, &local_log(0, None)),
            ReplicationDecision::Refuse(_)
        ));
    }

    #[test]
    fn a_log_starts_at_a_nonzero_offset_only_when_queue_ends_are_known() {
        let slave = TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 1");
        let may_start_at = |at: i64, ends_position: Option<i64>| {
            let empty_log = LocalLog {
                end: PhysicalOffset(0),
                leader_end_at_queue_report: ends_position.map(PhysicalOffset),
                ..local_log(0, None)
            };
            slave
                .machine
                .core
                .decide_replication(ReplicationRequest::Append { epoch: 0, at: PhysicalOffset(at) }, &empty_log)
                == ReplicationDecision::Append
        };
        assert_eq!([may_start_at(0, None), may_start_at(500, None)], [true, false]);
        assert_eq!([may_start_at(500, Some(499)), may_start_at(500, Some(500))], [false, true]);
    }

    #[test]
    fn a_dledger_member_quarantines_even_what_it_does_not_know_to_be_confirmed() {
        let mut member = TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 1");
        member.machine.core.ha.log = mqcontainer_quorum::testing::single_voter_leader(Moment(1_000_000)).0;
        let decide = |confirmed| {
            let local = LocalLog { confirmed: PhysicalOffset(confirmed), ..local_log(0, Some((1_000, 1_000))) };
            member.machine.core.decide_replication(TRUNCATE, &local)
        };
        assert_eq!(decide(500), ReplicationDecision::Quarantine(QuarantineKind::Tail));
        assert_eq!(decide(501), ReplicationDecision::Quarantine(QuarantineKind::Confirmed));
    }

    #[test]
    fn a_master_never_truncates() {
        let master = TestBroker::new();
        assert!(matches!(
            master.machine.core.decide_replication(TRUNCATE, &local_log(0, None)),
            ReplicationDecision::Refuse(_)
        ));
    }
}
