//! What a seed decides once.

use crate::disk::SimRng;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The process of a member dies.
    KillProcess,
    /// Its machine loses its power.
    PowerLoss,
    /// It is stopped and goes on later.
    Suspend,
    /// One way between two machines is cut, for envelopes and links.
    PartitionOneWay,
    /// All ways of one machine are cut.
    Isolate,
    /// Envelopes of a member are lost, its links stand.
    DropRaftMessages,
    /// A link carries slowly.
    SlowLink,
    /// A link breaks.
    BreakLink,
    /// The next write or sync of its disk fails.
    FailDiskOnce,
    /// Its disk takes no writes until somebody replaces it.
    BreakDisk,
    /// Its disk is full for a while.
    FillDisk,
    /// All ways are open again.
    HealPartitions,
    /// A bit of its log turns while it is down.
    FlipBit,
    /// Somebody deletes its queues, its index or its checkpoint.
    DeleteDerivedFiles,
    /// The oldest files of its log expire, or of all logs.
    RunRetention,
    /// It is started in the folder of another member.
    SwapStoreDir,
    /// Its wall clock is set.
    StepWallClock,
}

const FAULTS: [Fault; 20] = [
    Fault::KillProcess,
    Fault::KillProcess,
    Fault::PowerLoss,
    Fault::Suspend,
    Fault::PartitionOneWay,
    Fault::Isolate,
    Fault::DropRaftMessages,
    Fault::SlowLink,
    Fault::BreakLink,
    Fault::FailDiskOnce,
    Fault::BreakDisk,
    Fault::FillDisk,
    Fault::HealPartitions,
    Fault::HealPartitions,
    Fault::FlipBit,
    Fault::DeleteDerivedFiles,
    Fault::RunRetention,
    Fault::RunRetention,
    Fault::SwapStoreDir,
    Fault::StepWallClock,
];

/// The world that a seed makes.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Machines that vote at first.
    pub voters: usize,
    /// Those, and machines that may join later.
    pub machines: usize,
    /// SYNC_FLUSH; with ASYNC_FLUSH a loss of power takes acknowledged bytes, of a minority at a time.
    pub is_sync_flush: bool,
    /// Followers give messages out.
    pub slave_read: bool,
    /// In a hundred envelopes, while faults happen.
    pub lost_percent: u64,
    pub duplicated_percent: u64,
    pub late_percent: u64,
    /// In a hundred looks of a follower's task: how soon it notices that its link leads to nobody any more.
    pub stale_link_detection_percent: u64,
    /// In a hundred writes of promises: not done, or done and not told.
    pub save_failure_percent: u64,
    /// The longest a write of a file takes.
    pub write_millis: u64,
    /// In a hundred votes: those whose voter dies at once.
    pub voter_kill_percent: u64,
    pub fault_pause: u64,
    /// In a hundred faults: those that look for the leader.
    pub leader_fault_percent: u64,
    pub faults: Vec<Fault>,
    /// None: nobody changes members or leaders.
    pub reconfiguration_pause: Option<u64>,
    /// An operator replaces one disk after the other.
    pub replaces_disks: bool,
    /// How long what a member hears may wait for its turn, at the most: so much comes together.
    pub turn_pause: u64,
}

impl Scenario {
    pub fn new(rng: &mut SimRng) -> Scenario {
        let voters = [3, 3, 3, 3, 3, 3, 5, 4, 2, 1][usize::try_from(rng.below(10)).unwrap()];
        let spare = usize::from(rng.percent(50));
        let is_sync_flush = rng.percent(60);
        // A few kinds at a time: of all at once each is rare.
        let kept_percent = [30, 60, 100][usize::try_from(rng.below(3)).unwrap()];
        let mut faults: Vec<Fault> = FAULTS.into_iter().filter(|_| rng.percent(kept_percent)).collect();
        faults.extend([Fault::KillProcess, Fault::HealPartitions]);
        // Who replaces disks or has a damaged one does not change the members meanwhile.
        let replaces_disks = voters >= 3 && rng.percent(15);
        let has_fixed_membership = replaces_disks || faults.contains(&Fault::FlipBit);
        let machines = if has_fixed_membership { voters } else { (voters + spare).min(5) };
        Scenario {
            voters,
            machines,
            is_sync_flush,
            slave_read: rng.percent(50),
            lost_percent: [0, 3, 8, 20][usize::try_from(rng.below(4)).unwrap()],
            duplicated_percent: rng.below(8),
            late_percent: rng.below(6),
            stale_link_detection_percent: [2, 10, 70, 100][usize::try_from(rng.below(4)).unwrap()],
            save_failure_percent: [0, 0, 4, 15][usize::try_from(rng.below(4)).unwrap()],
            write_millis: [4, 15, 60][usize::try_from(rng.below(3)).unwrap()],
            voter_kill_percent: [0, 0, 20, 60][usize::try_from(rng.below(4)).unwrap()],
            fault_pause: [300, 800, 2_000][usize::try_from(rng.below(3)).unwrap()],
            leader_fault_percent: [20, 50, 80][usize::try_from(rng.below(3)).unwrap()],
            faults,
            reconfiguration_pause: (!has_fixed_membership && rng.percent(75)).then(|| 300 + rng.below(2_000)),
            replaces_disks,
            turn_pause: [1, 2, 8, 25][usize::try_from(rng.below(4)).unwrap()],
        }
    }
}
