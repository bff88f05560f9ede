//! Mistakes that code which drives the Raft core (the pure state machine) could make. The simulator injects them on
//! purpose, and the tests must catch each one.

/// A bug that the simulator can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The core is told that its vote is on disk before the write has finished.
    VoteBeforeSave,
    /// A member forgets its vote in a crash.
    ForgetVote,
    /// A crash restores the group's initial membership.
    ForgetMembership,
    /// A leader commits data of older terms by counting replicas.
    CommitOldTerm,
    /// A learner's acknowledgement is credited to a voter.
    CountLearner,
    /// An acknowledgement from an older term is counted in the current term.
    CountOldAck,
    /// Votes are granted without comparing the logs.
    VoteWithoutLogCheck,
    /// Votes are granted to candidates with an outdated membership.
    VoteForOldMembership,
    /// A leader accepts writes even after its lease has expired.
    IgnoreLease,
    /// A membership change begins before a majority has persisted the previous one.
    ChangeMembershipEarly,
    /// A follower acknowledges data before it is fsynced.
    ReportBeforeFlush,
    /// A member that has lost acknowledged data votes as if its log were complete.
    ForgetLogLoss,
    /// A member that has lost acknowledged data counts as recovered as soon as it connects to a leader.
    RecoverOnConnect,
    /// A member's acknowledgements still count after it has lost the data.
    CountLostAck,
    /// A follower does not truncate the diverged part of its log.
    KeepDivergedLog,
    /// A follower keeps replicating from its old leader after voting in a later term.
    KeepLink,
    /// A follower accepts data in a term that it has not yet persisted.
    FollowBeforeSave,
    /// An unresponsive process is reported as having exited.
    ReportFalseExit,
}

impl Bug {
    /// Returns whether a search should catch the bug. Only a full one runs the thousands of seeds that some bugs need.
    /// The scripts of `scenarios.rs` test the rules that the rare bugs break.
    pub fn is_found_by_search(self, is_full: bool) -> bool {
        use Bug::*;
        match self {
            VoteForOldMembership | ForgetVote | ChangeMembershipEarly => is_full,
            CountOldAck | CountLostAck | FollowBeforeSave | KeepLink | RecoverOnConnect => false,
            _ => true,
        }
    }

    pub const ALL: [Bug; 18] = [
        Bug::ForgetLogLoss,
        Bug::RecoverOnConnect,
        Bug::CountLostAck,
        Bug::VoteBeforeSave,
        Bug::ForgetVote,
        Bug::ForgetMembership,
        Bug::CommitOldTerm,
        Bug::CountLearner,
        Bug::CountOldAck,
        Bug::VoteWithoutLogCheck,
        Bug::VoteForOldMembership,
        Bug::IgnoreLease,
        Bug::ChangeMembershipEarly,
        Bug::ReportBeforeFlush,
        Bug::KeepDivergedLog,
        Bug::KeepLink,
        Bug::FollowBeforeSave,
        Bug::ReportFalseExit,
    ];
}
