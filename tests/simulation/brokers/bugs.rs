//! Bugs that the cluster injects on purpose, to prove that its checks detect them. It alters the inputs, effects and
//! files of a broker, so the product's code stays unchanged. Each HA mode's `seeds.rs` or `stories.rs` catches them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    // In several HA modes.
    /// A follower reports a log offset that it has not flushed yet.
    ReportBeforeFlush,
    /// A follower does not truncate its log where it diverges from the leader's.
    SkipTruncation,
    /// A replica whose log starts above offset 0 does not ask the leader for the max offsets of idle queues.
    SkipQueueEndsQuery,
    /// A queue whose messages have all expired restarts at queue offset 0.
    RestartQueueAtZero,
    /// Every broker reports that it is ready immediately, without catching up.
    ReadyAtOnce,
    /// A follower trusts equal epochs, and does not compare the records of the two logs.
    SkipHistoryComparison,
    /// A member opens its store without asking the others, and Raft messages reach the members of any generation.
    IgnoreGenerations,
    /// A broker ignores that its link has found a log with another history.
    IgnoreUnrelatedLog,
    /// A start rewrites the newest commit log file in place, so a crash at that moment loses it.
    RewriteLogAtStart,
    /// A replica stands in the first election of its group without asking the others what they hold.
    FoundWithoutSurvey,

    // With a master and its slaves.
    /// A producer gets its response before its message is flushed to disk.
    RespondBeforeFlush,
    /// Two replication links of one follower count as two replicas.
    CountLinksAsReplicas,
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
    /// A broker opens a store directory without checking which broker owns it.
    OpenForeignStore,
    /// A master does not tell its slaves that it was restored from a copy.
    HideRestore,

    // In a DLedger group.
    /// A member treats its entire log as committed.
    CommitAll,
    /// A vote is sent before it is saved to disk.
    VoteBeforeSave,
    /// A member forgets its vote when it restarts.
    ForgetVote,
    /// A member keeps running although its log cannot be written.
    IgnoreDiskFailure,
    /// A topic or group change is acknowledged as soon as its record is in the leader's log, before it is committed.
    RespondBeforeCommit,
    /// A new leader ignores the topic and group changes that are in its log but not yet applied (dispatched).
    IgnoreUndispatchedChanges,
    /// A member adopts a fetched metadata table even if it is stale.
    AdoptStaleMetadata,
    /// A member that has lost log data votes as if it still had the data.
    VoteDespiteLogLoss,
    /// Intervals are measured by the wall clock.
    MeasureByWallClock,
    /// A send is accepted on arrival, but written only after the other inputs of the same batch (turn), which may have
    /// ended the leadership.
    AcceptSendBeforeTurn,
    /// A leader counts a heartbeat as answered when it has sent it.
    RenewLeaseOnSend,
    /// A member supports a candidate although it still hears from its leader.
    IgnoreLiveLeader,
    /// A handshake keeps waiting for its broker, although that has lost its leader and ignores the link.
    AwaitBrokerForever,

    // In Controller mode.
    /// After a power failure, a replica does not tell the Controller that it may have lost acknowledged data.
    HideLogLoss,
    /// Heartbeats lack the fields that 0.1.0 does not send: the starts of the store, the pings, the known assignment
    /// and the confirmed offset.
    HideHistory,
    /// A master assumes that its slaves have granted its lease, and so writes without one. A lease is their promise not
    /// to become master for a short time.
    NoLease,
    /// A master shrinks its SyncStateSet to itself before the Controller knows about it.
    ShrinkWithoutController,
    /// A closed connection is treated as a process exit.
    TreatDisconnectAsExit,
    /// A Controller responds without saving its state to disk.
    ControllerSkipsSave,
}
