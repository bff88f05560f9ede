//! Bugs that the DLedger simulation injects on purpose, to prove that its invariant checks detect them. The simulator
//! injects them by altering the inputs and outputs of the production code. A member is one broker of the group.

use super::scenario::{Fault, Scenario};

/// A bug to inject into a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A member treats its entire log as committed.
    CommitAll,
    /// A follower does not truncate data that its leader does not have.
    SkipTruncation,
    /// A vote is sent before it is saved to disk.
    VoteBeforeSave,
    /// A member forgets its vote when it restarts.
    ForgetVote,
    /// A follower acknowledges data that it has not flushed.
    ReportBeforeFlush,
    /// A member keeps running although its log cannot be written.
    IgnoreDiskFailure,
    /// A topic or group change is acknowledged as soon as its record is in the leader's log, before it is committed.
    RespondBeforeCommit,
    /// A new leader ignores the topic and group changes that are in its log but not yet applied (dispatched).
    IgnoreUndispatchedChanges,
    /// A member adopts a fetched metadata table even if it is stale.
    AdoptStaleMetadata,
    /// An empty member starts its log at a nonzero offset without first fetching the queue end offsets from the leader.
    SkipQueueEndsQuery,
    /// A member ignores the leader's queue end offsets, so idle queues restart at offset 0.
    RestartQueueAtZero,
    /// A member that has lost log data votes as if it still had the data.
    VoteDespiteLogLoss,
    /// A member with a replaced disk counts as ready as soon as it is running, before it has caught up with the leader.
    ReadyAtOnce,
    /// Intervals are measured by the wall clock.
    TrustWallClock,
    /// A send is accepted on arrival, but written only after the other inputs of the same batch (turn), which may have
    /// ended the leadership.
    AcceptSendBeforeTurn,
}

impl Bug {
    /// Concentrates a scenario on the faults that expose this bug.
    pub fn favor(self, scenario: &mut Scenario) {
        match self {
            // A deposed leader must find sends and the news of its successor in one turn.
            Bug::AcceptSendBeforeTurn => {
                scenario.faults =
                    vec![Fault::Suspend, Fault::PartitionOneWay, Fault::DropRaftMessages, Fault::HealPartitions];
                scenario.voter_kill_percent = 0;
                scenario.max_turn_delay_millis = 60;
            }
            // The leader must fail while a member with a new disk and a lagging member form a majority.
            Bug::VoteDespiteLogLoss => {
                scenario.faults = vec![Fault::KillProcess, Fault::SlowLink, Fault::BreakLink];
                scenario.leader_fault_percent = 50;
            }
            _ => {}
        }
    }

    pub const ALL: [Bug; 15] = [
        Bug::CommitAll,
        Bug::SkipTruncation,
        Bug::VoteBeforeSave,
        Bug::ForgetVote,
        Bug::ReportBeforeFlush,
        Bug::IgnoreDiskFailure,
        Bug::RespondBeforeCommit,
        Bug::IgnoreUndispatchedChanges,
        Bug::AdoptStaleMetadata,
        Bug::SkipQueueEndsQuery,
        Bug::RestartQueueAtZero,
        Bug::VoteDespiteLogLoss,
        Bug::ReadyAtOnce,
        Bug::TrustWallClock,
        Bug::AcceptSendBeforeTurn,
    ];
}
