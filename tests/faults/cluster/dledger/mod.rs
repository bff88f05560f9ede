//! Fault tests of a DLedger group under load. They verify that no message acknowledged with SEND_OK is lost and that
//! each producer's messages stay in order, and they measure how long sends are unavailable.
//!
//! ```text
//! NameServer, producers, consumer        n0                n1                n2
//!        Host::TEST -------------------- Host(1) --------- Host(2) --------- Host(3)
//!
//! load -> fault, until sends are accepted again -> undo the fault -> the group is healthy -> next fault ...
//!   -> history --DeliveryReport--> lost, duplicated, out of order, never sent
//!   -> history --Pauses--> the table in docs/benchmarks/failover.md
//! ```
//! The history is a file that records every send, delivery and fault. `Pauses` are the times without a successful send.
//!
//! - `FAULTS=50` injects 50 faults of each kind instead of one.
//! - `FAULTS_ONLY=leader-kill,loss` injects only the listed kinds.
//! - `FAULTS_HISTORY=<directory>` keeps the history files in that directory.
//! - `FAULTS_LOG=info` sets the log level of the processes.
//! - `CRASH_SEED` repeats the random choices of an earlier run.

pub mod clients;
mod delivery_report;
mod group;
pub mod history;
mod pauses;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::FallocateFlags;
use tokio::task::block_in_place;

use crate::disk;
use crate::support::namespaces;
use crate::support::network::{Host, LinkCondition, Network};
use crate::support::rng::SeededRng;
use crate::support::{DEADLINE, TestResult};
use clients::{Clients, LeaderWatcher};
use delivery_report::DeliveryReport;
use group::{Group, MEMBERS};
use history::{History, HistoryLine};
use pauses::Pauses;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    LeaderKilled,
    FollowerKilled,
    /// The leader is paused with SIGSTOP and later resumed with SIGCONT.
    LeaderSuspended,
    /// The leader is cut off from the other members. Clients and the NameServer can still reach it.
    LeaderPartitioned,
    /// The leader is cut off from all other hosts, as if its host had failed.
    LeaderIsolated,
    /// Packets from the leader to the other members are dropped.
    LeaderOutboundBlocked,
    /// Packets from the other members to the leader are dropped.
    LeaderInboundBlocked,
    /// Packets between all members are dropped at random.
    PacketLoss,
    /// Packets between all members are delayed.
    PacketDelay,
    /// An unrelated file fills the leader's disk.
    DiskFull,
}

const PROCESS_AND_NETWORK_FAULTS: [Fault; 9] = [
    Fault::LeaderKilled,
    Fault::FollowerKilled,
    Fault::LeaderSuspended,
    Fault::LeaderPartitioned,
    Fault::LeaderIsolated,
    Fault::LeaderOutboundBlocked,
    Fault::LeaderInboundBlocked,
    Fault::PacketLoss,
    Fault::PacketDelay,
];

impl Fault {
    /// Returns the fault's name in history files. Faults that the testing framework OpenChaos also has use the
    /// OpenChaos name.
    fn name(self) -> &'static str {
        match self {
            Fault::LeaderKilled => "leader-kill",
            Fault::FollowerKilled => "follower-kill",
            Fault::LeaderSuspended => "leader-suspend",
            Fault::LeaderPartitioned => "leader-partition",
            Fault::LeaderIsolated => "leader-isolation",
            Fault::LeaderOutboundBlocked => "leader-unheard",
            Fault::LeaderInboundBlocked => "leader-deaf",
            Fault::PacketLoss => "loss",
            Fault::PacketDelay => "delay",
            Fault::DiskFull => "leader-disk-full",
        }
    }

    /// Returns whether the fault must cause a change of leader.
    fn forces_election(self) -> bool {
        !matches!(self, Fault::FollowerKilled | Fault::PacketLoss | Fault::PacketDelay)
    }
}

#[test]
fn processes_and_network() -> TestResult<()> {
    namespaces::run_isolated(|| faults_under_load(&PROCESS_AND_NETWORK_FAULTS, |_| Ok(())))
}

#[test]
fn slow_full_disks() -> TestResult<()> {
    namespaces::run_isolated(|| faults_under_load(&[Fault::DiskFull], |dir| disk::mount(dir, "512m")))
}

fn faults_under_load(kinds: &[Fault], prepare_store_dir: impl Fn(&Path) -> TestResult<()>) -> TestResult<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut rng = SeededRng::from_environment();
        let plan = plan(kinds, Fault::name, 1, &mut rng)?;
        let network = Network::create(rng.next(), MEMBERS)?;
        let group = block_in_place(|| Group::start(&network, prepare_store_dir))?;
        let dir = tempfile::tempdir()?;
        let history_dir = std::env::var_os("FAULTS_HISTORY").map(PathBuf::from);
        let history = Arc::new(History::create(history_dir.as_deref().unwrap_or(dir.path()), "mqcontainer")?);
        let leader_watcher = LeaderWatcher::start(group.addresses());
        let clients = Clients::start(&leader_watcher, &history, &mut rng);
        let mut scenario = Scenario { network, group, leader_watcher, history, rng };
        for fault in plan {
            scenario.run_fault(fault).await?;
        }
        scenario.finish(clients).await
    })
}

/// Returns the faults to inject, in random order. `FAULTS` sets the count per kind and `FAULTS_ONLY` selects the kinds.
pub fn plan<F: Copy>(
    kinds: &[F],
    name_of: fn(F) -> &'static str,
    default_count: usize,
    rng: &mut SeededRng,
) -> TestResult<Vec<F>> {
    let count = std::env::var("FAULTS").map_or(Ok(default_count), |count| count.parse())?;
    let only = std::env::var("FAULTS_ONLY").unwrap_or_default();
    let is_wanted = |fault: &&F| only.is_empty() || only.split(',').any(|name| name == name_of(**fault));
    let mut plan: Vec<F> = kinds.iter().filter(is_wanted).flat_map(|fault| vec![*fault; count]).collect();
    for last in (1..plan.len()).rev() {
        plan.swap(last, rng.within(0..=last));
    }
    Ok(plan)
}

struct Scenario {
    network: Network,
    group: Group,
    leader_watcher: LeaderWatcher,
    history: Arc<History>,
    rng: SeededRng,
}

impl Scenario {
    async fn run_fault(&mut self, fault: Fault) -> TestResult<()> {
        let leader = self.group.wait_until_healthy(&self.leader_watcher).await;
        let follower = (leader + self.rng.within(1..=MEMBERS - 1)) % MEMBERS;
        self.history.wait_for_accepted(self.rng.within(1..=100)).await;
        let started_at = self.history.record_fault(fault.name(), "start");
        self.inject(fault, leader, follower)?;
        if fault.forces_election() {
            let elected = tokio::time::timeout(DEADLINE, self.leader_watcher.wait_for_leader_change(leader)).await;
            assert!(elected.is_ok(), "{fault:?}: no new leader was elected to replace n{leader}");
        }
        self.history.wait_for_accepted_after(started_at).await;
        // Wait for enough sends that even a link with only 5% packet loss has dropped some packets.
        self.history.wait_for_accepted(self.rng.within(100..=600)).await;
        self.undo(fault, leader, follower)?;
        let ended_at = self.history.record_fault(fault.name(), "end");
        println!("{fault:?} of n{leader}, for {} ms", ended_at - started_at);
        Ok(())
    }

    fn inject(&mut self, fault: Fault, leader: usize, follower: usize) -> TestResult<()> {
        let healthy = LinkCondition::default();
        match fault {
            Fault::LeaderKilled => self.group.members[leader].kill()?,
            Fault::FollowerKilled => self.group.members[follower].kill()?,
            Fault::LeaderSuspended => self.group.members[leader].pause()?,
            Fault::LeaderPartitioned => self.set_links(leader, LinkCondition::BLOCKED, LinkCondition::BLOCKED),
            Fault::LeaderIsolated => {
                self.set_links(leader, LinkCondition::BLOCKED, LinkCondition::BLOCKED);
                self.network.set_link(Host::TEST, Group::host(leader), LinkCondition::BLOCKED);
                self.network.set_link(Group::host(leader), Host::TEST, LinkCondition::BLOCKED);
            }
            Fault::LeaderOutboundBlocked => self.set_links(leader, LinkCondition::BLOCKED, healthy),
            Fault::LeaderInboundBlocked => self.set_links(leader, healthy, LinkCondition::BLOCKED),
            Fault::PacketLoss => {
                let condition = LinkCondition { loss_percent: self.rng.within(5..=20), ..healthy };
                (0..MEMBERS).for_each(|member| self.set_links(member, condition, condition));
            }
            Fault::PacketDelay => {
                let condition = LinkCondition { delay_millis: (10, self.rng.within(20..=80)), ..healthy };
                (0..MEMBERS).for_each(|member| self.set_links(member, condition, condition));
            }
            Fault::DiskFull => fill_disk(self.group.dir(leader))?,
        }
        Ok(())
    }

    /// Sets the condition of the links from `member` to the other members and of the links back.
    fn set_links(&self, member: usize, to_others: LinkCondition, from_others: LinkCondition) {
        for other in (0..MEMBERS).filter(|other| *other != member) {
            self.network.set_link(Group::host(member), Group::host(other), to_others);
            self.network.set_link(Group::host(other), Group::host(member), from_others);
        }
    }

    fn undo(&mut self, fault: Fault, leader: usize, follower: usize) -> TestResult<()> {
        match fault {
            Fault::LeaderKilled => block_in_place(|| self.group.members[leader].start())?,
            Fault::FollowerKilled => block_in_place(|| self.group.members[follower].start())?,
            Fault::LeaderSuspended => self.group.members[leader].resume()?,
            Fault::DiskFull => std::fs::remove_file(self.group.dir(leader).join(FILLER_FILE))?,
            _ => assert!(self.network.heal() > 0, "{fault:?} did not drop or delay any packet"),
        }
        Ok(())
    }

    async fn finish(self, clients: Clients) -> TestResult<()> {
        self.group.wait_until_healthy(&self.leader_watcher).await;
        clients.finish().await?;
        self.group.wait_for_equal_logs().await;
        assert_history_clean(&self.history)?;
        self.group.stop()
    }
}

/// Prints the report of a finished history and asserts that no delivery guarantee was violated.
pub fn assert_history_clean(history: &History) -> TestResult<()> {
    report_history(history)?.assert_clean();
    Ok(())
}

/// Prints and returns the report of a finished history, without failing on violations.
pub fn report_history(history: &History) -> TestResult<DeliveryReport> {
    let path = history.finish()?;
    let lines = BufReader::new(File::open(path)?).lines().collect::<Result<Vec<String>, _>>()?;
    let lines = || lines.iter().filter_map(|line| HistoryLine::parse(line));
    let report = DeliveryReport::from_history(lines());
    println!("{}\n{report:?}\n\n{}\n\n{}", path.display(), describe_environment(), Pauses::from_history(lines()));
    assert!(report.accepted > 0, "nothing was accepted");
    Ok(report)
}

/// Describes the date, revision, build, CPU and load, which a reader needs to interpret the measured times.
fn describe_environment() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let processors = read("/proc/cpuinfo");
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or_default();
    let (count, load) = (processors.matches("model name").count(), read("/proc/loadavg"));
    let revision = std::process::Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
    let revision = revision.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    format!(
        "{}, revision {revision}, {} build, {count} cores of {}, load of the last 1, 5 and 15 minutes {}, \
         milliseconds:",
        chrono::Local::now().format("%Y-%m-%d"),
        if cfg!(debug_assertions) { "debug" } else { "release" },
        model.trim_start_matches([' ', '\t', ':']),
        load.split(' ').take(3).collect::<Vec<_>>().join(", "),
    )
}

/// Name of the file that takes up the remaining disk space.
const FILLER_FILE: &str = "filler";

fn fill_disk(dir: &Path) -> TestResult<()> {
    let filler = File::create(dir.join(FILLER_FILE))?;
    let mut end = 0;
    for step in [1 << 20, 4 << 10] {
        while rustix::fs::fallocate(&filler, FallocateFlags::empty(), end, step).is_ok() {
            end += step;
        }
    }
    Ok(())
}
