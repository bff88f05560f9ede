//! Mistakes that the invariants must notice, planted where the world drives the product.

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A member takes everything that is in its log for committed.
    CommitAll,
    /// A follower keeps what its leader has not.
    SkipTruncation,
    /// A vote is given out before it is on disk.
    VoteBeforeSave,
    /// A member has forgotten its vote when it starts again.
    ForgetVote,
    /// A follower reports what is not on its disk.
    ReportBeforeFlush,
    /// A member whose log cannot be written goes on as if nothing were.
    IgnoreDiskFailure,
    /// Whoever changes a topic or group is answered when its record is in the leader's log.
    RespondBeforeCommit,
    /// A new leader does not look at the changes of topics and groups that it has not dispatched.
    IgnoreUndispatchedChanges,
    /// A copy of a table is taken over, however old it is.
    AdoptStaleMetadata,
    /// A log begins late before it is known where the queues end.
    SkipQueueEndsQuery,
    /// Where they end is not believed: quiet queues count from 0.
    CountFromZero,
    /// A member that has lost bytes votes as if it had them.
    VoteDespiteLogLoss,
    /// A copy is ready as soon as it runs.
    ReadyAtOnce,
    /// Intervals are measured by the wall clock.
    TrustWallClock,
    /// A message is decided on when it comes, and written after what else its turn hears first.
    AcceptSendBeforeTurn,
}

impl Bug {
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
        Bug::CountFromZero,
        Bug::VoteDespiteLogLoss,
        Bug::ReadyAtOnce,
        Bug::TrustWallClock,
        Bug::AcceptSendBeforeTurn,
    ];
}
