//! Scenario parameters of the DLedger simulation, which are derived from the seed once per run.

use crate::brokers::cluster::{Conditions, Latency};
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
    /// Both directions between two machines are blocked.
    CutLink,
    /// A machine is partitioned from all others.
    Isolate,
    /// A member's Raft messages are dropped while its replication links stay open.
    DropRaftMessages,
    /// A replication link gets additional latency.
    SlowLink,
    /// Replication links of a member break.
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
const FAULTS: [Fault; 21] = [
    Fault::KillProcess,
    Fault::KillProcess,
    Fault::PowerLoss,
    Fault::Suspend,
    Fault::PartitionOneWay,
    Fault::CutLink,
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

/// Faults that only the runs without a further workload add.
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
    /// Returns three voters with fast disks, for a run without a fault phase.
    pub fn calm() -> Scenario {
        Scenario {
            voters: 3,
            machines: 3,
            is_sync_flush: true,
            max_write_millis: 4,
            max_turn_delay_millis: 1,
            reconfiguration_pause: None,
            replaces_disks: false,
            ..Scenario::new(&mut SeededRng::new(0))
        }
    }

    pub fn conditions(&self) -> Conditions {
        Conditions {
            turn: Latency::up_to(self.max_turn_delay_millis),
            message: Latency::up_to(6),
            job: Latency::up_to(12),
            file_write: Latency::up_to(self.max_write_millis),
            read: Latency { usual_max: 3, slow_percent: 2, slow_max: 1_500 },
            stale_leader_percent: 100 - self.stale_link_detection_percent,
            silent_power_loss_percent: 25,
            start_crash_percent: 5,
            truncation_crash_percent: 5,
            ..Conditions::CALM
        }
    }

    pub fn new(rng: &mut SeededRng) -> Scenario {
        let voters = [3, 3, 3, 3, 3, 3, 5, 4, 2, 1][rng.index(10)];
        let spare_machines = usize::from(rng.percent(50));
        let is_sync_flush = rng.percent(60);
        // Enable only some kinds of faults per run. With all kinds enabled, each one would be rare.
        let enabled_percent = [30, 60, 100][rng.index(3)];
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
            lost_percent: [0, 3, 8, 20][rng.index(4)],
            duplicated_percent: rng.below(8),
            late_percent: rng.below(6),
            stale_link_detection_percent: [2, 10, 70, 100][rng.index(4)],
            save_failure_percent: [0, 0, 4, 15][rng.index(4)],
            max_write_millis: [4, 15, 60][rng.index(3)],
            voter_kill_percent: [0, 0, 20, 60][rng.index(4)],
            max_fault_interval_millis: [300, 800, 2_000][rng.index(3)],
            leader_fault_percent: [20, 50, 80][rng.index(3)],
            faults,
            reconfiguration_pause: (!has_fixed_membership && rng.percent(75)).then(|| 300 + rng.below(2_000)),
            replaces_disks,
            max_turn_delay_millis: [1, 2, 8, 25][rng.index(4)],
        }
    }
}
