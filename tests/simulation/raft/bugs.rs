//! Mistakes a program around this core could make, planted where the world drives it: each must be caught.

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The core hears that its vote is on disk before it is.
    VoteBeforeSave,
    /// A crash loses for whom a member voted.
    ForgetVote,
    /// A crash brings back the members that the group began with.
    ForgetMembers,
    /// A leader counts the bytes of older terms.
    CommitOldTerm,
    /// What a learner has counts for a voter.
    CountLearner,
    /// An acknowledgement of an older term counts in this one.
    CountOldAck,
    /// Votes are given without a look at the logs.
    VoteUncompared,
    /// Votes are given without a look at the members.
    VoteForOldMembers,
    /// A leader writes as long as it believes to lead.
    IgnoreLease,
    /// A change of members begins before the one before is on disk at a majority.
    ChangeUninstalled,
    /// A follower reports what is not on its disk.
    ReportBeforeFlush,
    /// A member that has lost acknowledged bytes votes as if it had not.
    ForgetDoubt,
    /// A member that has lost acknowledged bytes is whole as soon as it has a link.
    TrustAtOnce,
    /// What a member said before it lost bytes counts on.
    CountLost,
    /// A follower does not cut its log back.
    SkipCut,
    /// A follower goes on with its link after it has voted in a later term.
    KeepLink,
    /// A follower takes bytes in a term that is not on its disk.
    FollowBeforeSave,
    /// Silence is taken for the end of a process.
    BuryTheLiving,
}

impl Bug {
    /// A seed that catches it. Those above 100 need a rare schedule; the test begins there, since tens of thousands of seeds take minutes
    /// in a debug build.
    pub fn first_seed(self) -> Option<u64> {
        match self {
            Bug::VoteBeforeSave | Bug::ReportBeforeFlush => Some(0),
            Bug::CountLearner | Bug::BuryTheLiving => Some(23),
            Bug::ForgetMembers => Some(26),
            Bug::CommitOldTerm => Some(1),
            Bug::VoteUncompared | Bug::ForgetDoubt => Some(4),
            Bug::SkipCut => Some(10),
            Bug::IgnoreLease => Some(47),
            Bug::VoteForOldMembers => Some(379),
            Bug::ForgetVote => Some(1_343),
            Bug::ChangeUninstalled => Some(8_530),
            // Not by chance in 20,000 seeds, but by a schedule with a name: scenarios.rs.
            Bug::CountOldAck | Bug::CountLost | Bug::FollowBeforeSave | Bug::KeepLink | Bug::TrustAtOnce => None,
        }
    }

    pub const ALL: [Bug; 18] = [
        Bug::ForgetDoubt,
        Bug::TrustAtOnce,
        Bug::CountLost,
        Bug::VoteBeforeSave,
        Bug::ForgetVote,
        Bug::ForgetMembers,
        Bug::CommitOldTerm,
        Bug::CountLearner,
        Bug::CountOldAck,
        Bug::VoteUncompared,
        Bug::VoteForOldMembers,
        Bug::IgnoreLease,
        Bug::ChangeUninstalled,
        Bug::ReportBeforeFlush,
        Bug::SkipCut,
        Bug::KeepLink,
        Bug::FollowBeforeSave,
        Bug::BuryTheLiving,
    ];
}
