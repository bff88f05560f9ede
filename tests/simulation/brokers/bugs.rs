//! Mistakes a program like this one could make, planted where the world drives it: each must be caught.

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A producer is answered before its message is on disk.
    RespondBeforeFlush,
    /// A follower reports what is not on its disk.
    ReportBeforeFlush,
    /// Two links of one follower count as two replicas.
    CountLinks,
    /// A follower does not cut its log back.
    SkipTruncation,
    /// A report above what was sent is believed.
    TrustInflatedReports,
    /// A disk says it has synced and has not.
    LyingDisk,
    /// A leader begins a life with the number of the one before.
    ReuseEpoch,
    /// A bit of a frame is turned on its way.
    FlipBit,
    /// The leader stops sending.
    SendNothingNew,
    /// An answer goes out twice.
    RespondTwice,
    /// Recovery stops before the last record, and its number is given again.
    StopRecoveryEarly,
    /// Retention deletes files of the log while what was made of them is only in memory.
    DeleteBeforeCheckpoint,
    /// A master that joins its group leads without asking the others.
    SkipPreOnlineComparison,
    /// Followers are let in before such a master leads, and cut back to what it has.
    AcceptFollowersEarly,
    /// What a follower gives up is not set aside.
    SkipQuarantine,
    /// A follower refuses records with a CRC among their properties that is not theirs.
    RejectUnusualProperties,
    /// Recovery takes damage for the end of the log.
    TruncateAtCorruption,
    /// A delayed message waits for the wall clock alone.
    TrustWallClock,
    /// A copy whose log begins late does not ask where quiet queues end.
    SkipQueueEndsQuery,
    /// Nobody looks whose folder it is.
    OpenForeignStore,
    /// Every broker says at once that it is ready.
    ReadyAtOnce,
    /// A queue of which all messages have expired counts from 0.
    CountFromZero,
}

impl Bug {
    /// Whether it is one of groups whose master joins them.
    pub fn needs_pre_online(self) -> bool {
        matches!(self, Bug::SkipPreOnlineComparison | Bug::AcceptFollowersEarly)
    }

    pub const ALL: [Bug; 22] = [
        Bug::RespondBeforeFlush,
        Bug::ReportBeforeFlush,
        Bug::CountLinks,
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
        Bug::CountFromZero,
    ];
}
