//! The transfer of *term state*: what a master keeps only in memory, such as queue locks. This file does no I/O.
//!
//! A master that leaves on purpose finishes its running work, stops, and appends a snapshot of that state to the commit
//! log (`records.rs`). The next master, which may be the same broker after a restart, reads the snapshot before it
//! serves consumers. `engine/term_state.rs` takes these steps.
//!
//! Invariants:
//! - The term state does not change between the snapshot and the step-down.
//! - A snapshot is used at most once, and only by the master that directly follows its author.

pub(crate) mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::HaState;
use super::dledger::deferred_queries::DeferredQueries;
use crate::basics::context::BrokerContext;
use crate::basics::request::RequestId;

/// How long a replica must have been without a master before it accepts consumer offsets. A handover takes less.
const MASTERLESS_MILLIS_MIN: i64 = 3_000;

/// How far a master is in receiving or passing on the term state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The broker is not a master, or is still pre-online.
    #[default]
    Inactive,
    /// The log before `log_end` may hold a snapshot that is not dispatched yet.
    AwaitingDispatch { log_end: PhysicalOffset },
    /// The newest snapshot is being read.
    Reading,
    /// The master serves clients.
    Serving,
    /// The master began to leave at `since`, and finishes the requests that it has accepted.
    Draining { since: Moment },
    /// The snapshot is being appended. A DLedger leader also appends the offset changes from before `offsets_mark`.
    Writing { since: Moment, offsets_mark: u64 },
    /// The log has everything that the successor needs.
    Written { since: Moment },
}

/// The progress of the transfer on this broker.
#[derive(Debug, Default)]
pub(crate) struct TermStateTransfer {
    pub(crate) stage: Stage,
    /// The number of reads that were started, so that the result of an earlier term's read can be ignored.
    pub(crate) read_count: u64,
    /// The requests that wait for the term state.
    pub(crate) deferred: DeferredQueries,
    /// The send-backs, recalls and replies that have yet to append. Admission control limits their number.
    pub(crate) pending_writes: BTreeSet<RequestId>,
    /// When this broker last was a master or replicated from one.
    pub(crate) master_seen_at: Option<Moment>,
    /// Whether this replica was the master shortly before its previous incarnation ended.
    pub(crate) was_master_before_start: bool,
    /// When an election last made this broker the master.
    pub(crate) promoted_at: Option<Moment>,
}

impl TermStateTransfer {
    /// Returns whether this master has yet to learn the state of its predecessor.
    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.stage, Stage::AwaitingDispatch { .. } | Stage::Reading)
    }

    /// Returns whether the snapshot has been taken, so that a later change would not reach the successor.
    pub(crate) fn is_frozen(&self) -> bool {
        matches!(self.stage, Stage::Writing { .. } | Stage::Written { .. })
    }

    /// Returns whether this broker may give up its role without losing term state.
    pub(crate) fn is_passed_on(&self) -> bool {
        matches!(self.stage, Stage::Inactive | Stage::Written { .. })
    }
}

impl HaState {
    /// Returns whether this broker is stopping or is handing over its role.
    pub(crate) fn is_leaving(&self) -> bool {
        let master = self.controller_replica.as_ref().and_then(|replica| replica.as_master());
        self.links.shutdown_deadline.is_some()
            || master.is_some_and(|master| master.is_handing_over())
            || self.log.raft_member.as_ref().is_some_and(|member| member.raft().transfer_target().is_some())
    }

    /// Returns whether this master has taken its snapshot and only waits to give up its role.
    pub(crate) fn has_left(&self) -> bool {
        self.term_state.is_frozen() && self.is_leaving()
    }

    /// Returns whether consumers may commit offsets here. A replica that follows an elected master accepts none: the
    /// master would never learn of them, and a promotion could bring them back after a newer commit or reset.
    pub(crate) fn accepts_offset_commits(&self, context: &BrokerContext) -> bool {
        let is_recent = |seen_at| context.time.steady.since(seen_at) < MASTERLESS_MILLIS_MIN;
        let follows_master = context.is_slave() && self.term_state.master_seen_at.is_some_and(is_recent);
        !(context.config.uses_elections() && (follows_master || self.has_left()))
    }

    /// Returns whether this master is about to get term state: its predecessor's, or its own after an abandoned
    /// handover.
    pub(crate) fn awaits_term_state(&self) -> bool {
        self.term_state.is_loading() || self.term_state.is_frozen() && !self.is_leaving()
    }
}
