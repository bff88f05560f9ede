//! Scenario parameters of the DLedger simulation, which are derived from the seed once per run. A member is one broker
//! of the group.

use crate::support::rng::SeededRng;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A member's process crashes.
    KillProcess,
    /// A member's machine loses power.
    PowerLoss,
    /// A member's process is suspended and resumes later.
    Suspend,
    /// One direction between two machines is blocked, for both Raft messages and replication.
    PartitionOneWay,
    /// A machine is partitioned from all others.
    Isolate,
    /// A member's Raft messages are dropped while its replication links stay open.
    DropRaftMessages,
    /// A replication link gets additional latency.
    SlowLink,
    /// A replication link breaks.
    BreakLink,
    /// The next write or fsync on a member's disk fails.
    FailDiskOnce,
    /// A member's disk fails persistently until it is repaired.
    BreakDisk,
    /// A member's disk is full for a while.
    FillDisk,
    /// All partitions heal.
    HealPartitions,
    /// A bit flips in a member's commit log while the member is down.
    FlipBit,
    /// A member's consume queues, index or checkpoint are deleted.
    DeleteDerivedFiles,
    /// The oldest commit log files expire on one member or on all members.
    RunRetention,
    /// A member is started with the store directory of another member.
    SwapStoreDir,
    /// A member's wall clock jumps.
    StepWallClock,
    /// A member's store is copied now, and restored from that copy later.
    RestoreFromCopy,
    /// A second process is started from a copy of a member's store.
    StartCopy,
    /// A member can connect to the others, but they cannot connect to it.
    HideAddress,
}

/// The faults from which a run chooses. A fault that is listed twice occurs twice as often.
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

/// Faults that only the open-ended search adds. They are not in `FAULTS`, because drawing them would change the
/// scenario of every seed that is known to expose a bug.
pub const COPY_AND_ADDRESS_FAULTS: [Fault; 3] = [Fault::RestoreFromCopy, Fault::StartCopy, Fault::HideAddress];

/// Parameters of one run.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Number of initial voters.
    pub voters: usize,
    /// Number of machines, including spares that may join later.
    pub machines: usize,
    /// Whether SYNC_FLUSH is used. With ASYNC_FLUSH, a member can lose acknowledged data in a power failure, so the
    /// simulation lets that happen to only a minority of the voters at a time.
    pub is_sync_flush: bool,
    /// `enabledAppendPropCRC`.
    pub has_record_checksums: bool,
    /// Whether followers serve pulls (`slaveReadEnable`).
    pub slave_read: bool,
    /// Percentage of Raft messages that are lost during the fault phase. The next two fields give the percentages that
    /// are duplicated and delayed.
    pub lost_percent: u64,
    pub duplicated_percent: u64,
    pub late_percent: u64,
    /// Probability in percent that a follower's replication task, each time it runs, notices that its link leads to a
    /// former leader.
    pub stale_link_detection_percent: u64,
    /// Percentage of writes of the Raft hard state (term, vote and membership) that report a failure. The data may have
    /// been written nevertheless.
    pub save_failure_percent: u64,
    /// Maximum duration of a file write, in milliseconds.
    pub max_write_millis: u64,
    /// Percentage of votes after which the voter is killed immediately.
    pub voter_kill_percent: u64,
    /// Approximate maximum interval between two faults, in milliseconds.
    pub max_fault_interval_millis: u64,
    /// Percentage of faults that target the leader.
    pub leader_fault_percent: u64,
    /// The kinds of faults that this run injects.
    pub faults: Vec<Fault>,
    /// Typical interval in milliseconds between membership or leader changes by an operator, or `None` if there are
    /// none.
    pub reconfiguration_pause: Option<u64>,
    /// Whether an operator replaces the voters' disks one after another.
    pub replaces_disks: bool,
    /// Maximum time in milliseconds that an input waits until its broker handles it. With a longer wait, the broker
    /// handles more inputs in one batch (a turn).
    pub max_turn_delay_millis: u64,
}

impl Scenario {
    pub fn new(rng: &mut SeededRng) -> Scenario {
        let voters = [3, 3, 3, 3, 3, 3, 5, 4, 2, 1][usize::try_from(rng.below(10)).unwrap()];
        let spare_machines = usize::from(rng.percent(50));
        let is_sync_flush = rng.percent(60);
        // Enable only some kinds of faults per run. With all kinds enabled, each one would be rare.
        let enabled_percent = [30, 60, 100][usize::try_from(rng.below(3)).unwrap()];
        let mut faults: Vec<Fault> = FAULTS.into_iter().filter(|_| rng.percent(enabled_percent)).collect();
        faults.extend([Fault::KillProcess, Fault::HealPartitions]);
        // The membership stays fixed in runs that replace or corrupt disks.
        let replaces_disks = voters >= 3 && rng.percent(15);
        let has_fixed_membership = replaces_disks || faults.contains(&Fault::FlipBit);
        let machines = if has_fixed_membership { voters } else { (voters + spare_machines).min(5) };
        Scenario {
            voters,
            machines,
            is_sync_flush,
            has_record_checksums: false,
            slave_read: rng.percent(50),
            lost_percent: [0, 3, 8, 20][usize::try_from(rng.below(4)).unwrap()],
            duplicated_percent: rng.below(8),
            late_percent: rng.below(6),
            stale_link_detection_percent: [2, 10, 70, 100][usize::try_from(rng.below(4)).unwrap()],
            save_failure_percent: [0, 0, 4, 15][usize::try_from(rng.below(4)).unwrap()],
            max_write_millis: [4, 15, 60][usize::try_from(rng.below(3)).unwrap()],
            voter_kill_percent: [0, 0, 20, 60][usize::try_from(rng.below(4)).unwrap()],
            max_fault_interval_millis: [300, 800, 2_000][usize::try_from(rng.below(3)).unwrap()],
            leader_fault_percent: [20, 50, 80][usize::try_from(rng.below(3)).unwrap()],
            faults,
            reconfiguration_pause: (!has_fixed_membership && rng.percent(75)).then(|| 300 + rng.below(2_000)),
            replaces_disks,
            max_turn_delay_millis: [1, 2, 8, 25][usize::try_from(rng.below(4)).unwrap()],
        }
    }
}
