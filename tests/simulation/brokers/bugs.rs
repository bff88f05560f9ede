//! Injected bugs for the master-slave simulation. The simulator plants each one in the code that drives the brokers,
//! and an invariant must catch it.
//!
//! Here the leader is the master and a follower is a slave. A master is pre-online while it catches up with its group
//! after a start.

/// A bug that the simulator can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A producer gets its response before its message is flushed to disk.
    RespondBeforeFlush,
    /// A follower reports a log offset that it has not flushed yet.
    ReportBeforeFlush,
    /// Two replication links of one follower count as two replicas.
    CountLinksAsReplicas,
    /// A follower does not truncate its log where it diverges from the leader's.
    SkipTruncation,
    /// The leader trusts a reported offset that is beyond what it has sent.
    TrustInflatedReports,
    /// The disk reports a successful fsync but loses the data.
    LyingDisk,
    /// A restarted leader reuses the epoch number of its previous run.
    ReuseEpoch,
    /// A bit of a replication frame is flipped in transit.
    FlipBit,
    /// The leader stops sending new log data to its followers.
    SendNothingNew,
    /// A response is sent twice.
    RespondTwice,
    /// Recovery stops before the last record, so that record's queue offset is assigned again.
    StopRecoveryEarly,
    /// Retention deletes commit log files while the data derived from them is only in memory.
    DeleteBeforeCheckpoint,
    /// A pre-online master starts to lead without comparing its log with those of the other members.
    SkipPreOnlineComparison,
    /// A pre-online master accepts followers before it leads, so they truncate their logs to match its log.
    AcceptFollowersEarly,
    /// A follower truncates its log without first quarantining (keeping a copy of) the removed data.
    SkipQuarantine,
    /// A follower rejects records that have a CRC property which does not match the record.
    RejectUnusualProperties,
    /// Recovery mistakes a corrupt record for the end of the log.
    TruncateAtCorruption,
    /// A delayed message becomes due by the wall clock alone, ignoring the monotonic clock.
    TrustWallClock,
    /// A replica whose log starts above offset 0 does not ask the leader for the max offsets of idle queues.
    SkipQueueEndsQuery,
    /// A broker opens a store directory without checking which broker owns it.
    OpenForeignStore,
    /// Every broker reports that it is ready immediately, without catching up.
    ReadyAtOnce,
    /// A queue whose messages have all expired restarts at queue offset 0.
    RestartQueueAtZero,
}

impl Bug {
    /// Returns whether the bug applies only to groups whose master goes through the pre-online phase.
    pub fn needs_pre_online(self) -> bool {
        matches!(self, Bug::SkipPreOnlineComparison | Bug::AcceptFollowersEarly)
    }

    pub const ALL: [Bug; 22] = [
        Bug::RespondBeforeFlush,
        Bug::ReportBeforeFlush,
        Bug::CountLinksAsReplicas,
        Bug::SkipTruncation,
        Bug::TrustInflatedReports,
        Bug::LyingDisk,
        Bug::ReuseEpoch,
        Bug::FlipBit,
        Bug::SendNothingNew,
        Bug::RespondTwice,
        Bug::StopRecoveryEarly,
        Bug::DeleteBeforeCheckpoint,
        Bug::SkipPreOnlineComparison,
        Bug::AcceptFollowersEarly,
        Bug::SkipQuarantine,
        Bug::RejectUnusualProperties,
        Bug::TruncateAtCorruption,
        Bug::TrustWallClock,
        Bug::SkipQueueEndsQuery,
        Bug::OpenForeignStore,
        Bug::ReadyAtOnce,
        Bug::RestartQueueAtZero,
    ];
}
