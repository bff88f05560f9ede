//! Faults of a DLedger group under load: no SEND_OK is lost, what one producer sends stays in its order, and how long nobody takes messages.
//!
//! ```text
//! NameServer, producers, consumer        n0                n1                n2
//!        Host::TEST -------------------- Host(1) --------- Host(2) --------- Host(3)
//!
//! load -> fault, until messages are taken again -> undone -> the group is whole -> next fault ...
//!   -> history --Verdict--> lost, doubled, disordered, invented        history --Pauses--> the table of docs/benchmarks/features.md
//! ```
//!
//! `FAULTS=50` makes so many of each kind instead of one, `FAULTS_ONLY=leader-kill,loss` only those, `FAULTS_HISTORY=folder` keeps the histories
//! there, `FAULTS_LOG=info` shows what the processes say; `CRASH_SEED` repeats a run's draws.

pub mod clients;
mod group;
pub mod history;
mod pauses;
mod verdict;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::FallocateFlags;
use tokio::task::block_in_place;

use crate::cluster::network::{Host, Network, Way};
use crate::disk;
use crate::draws::Draws;
use crate::support::{DEADLINE, Outcome};
use crate::world;
use clients::{Clients, Lookout};
use group::{Group, MEMBERS};
use history::{History, Line};
use pauses::Pauses;
use verdict::Verdict;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    LeaderKilled,
    FollowerKilled,
    /// SIGSTOP, and SIGCONT.
    LeaderStopped,
    /// From the other members; clients and NameServer still reach it.
    LeaderParted,
    /// From everybody, as if its host were gone.
    LeaderIsolated,
    /// Nothing it sends reaches the other members.
    LeaderUnheard,
    /// Nothing the other members send reaches it.
    LeaderDeaf,
    /// Between all members.
    Loss,
    /// Between all members.
    Delay,
    /// Somebody else fills the leader's.
    DiskFull,
}

const PROCESSES_AND_NETWORK: [Fault; 9] = [
    Fault::LeaderKilled,
    Fault::FollowerKilled,
    Fault::LeaderStopped,
    Fault::LeaderParted,
    Fault::LeaderIsolated,
    Fault::LeaderUnheard,
    Fault::LeaderDeaf,
    Fault::Loss,
    Fault::Delay,
];

impl Fault {
    /// In histories. Where OpenChaos has this fault the name is its own.
    fn name(self) -> &'static str {
        match self {
            Fault::LeaderKilled => "leader-kill",
            Fault::FollowerKilled => "follower-kill",
            Fault::LeaderStopped => "leader-suspend",
            Fault::LeaderParted => "leader-partition",
            Fault::LeaderIsolated => "leader-isolation",
            Fault::LeaderUnheard => "leader-unheard",
            Fault::LeaderDeaf => "leader-deaf",
            Fault::Loss => "loss",
            Fault::Delay => "delay",
            Fault::DiskFull => "leader-disk-full",
        }
    }

    /// Whether another one must lead.
    fn unseats(self) -> bool {
        !matches!(self, Fault::FollowerKilled | Fault::Loss | Fault::Delay)
    }
}

#[test]
fn processes_and_network() -> Outcome<()> {
    world::of_its_own("faults::cluster::dledger::processes_and_network", || {
        faults_under_load(&PROCESSES_AND_NETWORK, |_| Ok(()))
    })
}

#[test]
fn full_disks() -> Outcome<()> {
    world::of_its_own("faults::cluster::dledger::full_disks", || {
        faults_under_load(&[Fault::DiskFull], |folder| disk::mount(folder, "512m"))
    })
}

fn faults_under_load(kinds: &[Fault], prepare: impl Fn(&Path) -> Outcome<()>) -> Outcome<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut draws = Draws::from_environment();
        let plan = plan(kinds, Fault::name, 1, &mut draws)?;
        let network = Network::create(draws.next(), MEMBERS)?;
        let group = block_in_place(|| Group::start(&network, prepare))?;
        let folder = tempfile::tempdir()?;
        let kept = std::env::var_os("FAULTS_HISTORY").map(PathBuf::from);
        let history = Arc::new(History::create(kept.as_deref().unwrap_or(folder.path()), "mqcontainer")?);
        let lookout = Lookout::start(group.addresses());
        let clients = Clients::start(&lookout, &history, &mut draws);
        let mut scene = Scene { network, group, lookout, history, draws };
        for fault in plan {
            scene.suffer(fault).await?;
        }
        scene.end(clients).await
    })
}

/// As many of each kind as the environment wants, in an order of their own.
pub fn plan<F: Copy>(kinds: &[F], name_of: fn(F) -> &'static str, usual: usize, draws: &mut Draws) -> Outcome<Vec<F>> {
    let count = std::env::var("FAULTS").map_or(Ok(usual), |count| count.parse())?;
    let only = std::env::var("FAULTS_ONLY").unwrap_or_default();
    let is_wanted = |fault: &&F| only.is_empty() || only.split(',').any(|name| name == name_of(**fault));
    let mut plan: Vec<F> = kinds.iter().filter(is_wanted).flat_map(|fault| vec![*fault; count]).collect();
    for last in (1..plan.len()).rev() {
        plan.swap(last, draws.between(0, last));
    }
    Ok(plan)
}

struct Scene {
    network: Network,
    group: Group,
    lookout: Lookout,
    history: Arc<History>,
    draws: Draws,
}

impl Scene {
    async fn suffer(&mut self, fault: Fault) -> Outcome<()> {
        let leader = self.group.is_whole(&self.lookout).await;
        let follower = (leader + self.draws.between(1, MEMBERS - 1)) % MEMBERS;
        self.history.accepts(self.draws.between(1, 100)).await;
        let begun = self.history.fault(fault.name(), "start");
        self.inflict(fault, leader, follower)?;
        if fault.unseats() {
            let elected = tokio::time::timeout(DEADLINE, self.lookout.another_than(leader)).await;
            assert!(elected.is_ok(), "{fault:?}: nobody leads but n{leader}");
        }
        self.history.accepts_after(begun).await;
        // So many that a way that loses one packet of twenty has lost some.
        self.history.accepts(self.draws.between(100, 600)).await;
        self.undo(fault, leader, follower)?;
        let ended = self.history.fault(fault.name(), "end");
        println!("{fault:?} of n{leader}, for {} ms", ended - begun);
        Ok(())
    }

    fn inflict(&mut self, fault: Fault, leader: usize, follower: usize) -> Outcome<()> {
        let whole = Way::default();
        match fault {
            Fault::LeaderKilled => self.group.members[leader].kill()?,
            Fault::FollowerKilled => self.group.members[follower].kill()?,
            Fault::LeaderStopped => self.group.members[leader].pause()?,
            Fault::LeaderParted => self.part(leader, Way::CUT, Way::CUT),
            Fault::LeaderIsolated => {
                self.part(leader, Way::CUT, Way::CUT);
                self.network.set(Host::TEST, Group::host(leader), Way::CUT);
                self.network.set(Group::host(leader), Host::TEST, Way::CUT);
            }
            Fault::LeaderUnheard => self.part(leader, Way::CUT, whole),
            Fault::LeaderDeaf => self.part(leader, whole, Way::CUT),
            Fault::Loss => {
                let way = Way { loss: self.draws.between(5, 20), ..whole };
                (0..MEMBERS).for_each(|member| self.part(member, way, way));
            }
            Fault::Delay => {
                let way = Way { delay: (10, self.draws.between(20, 80)), ..whole };
                (0..MEMBERS).for_each(|member| self.part(member, way, way));
            }
            Fault::DiskFull => fill(self.group.folder(leader))?,
        }
        Ok(())
    }

    /// Changes the ways from a member to the others, and back.
    fn part(&self, member: usize, to_others: Way, from_others: Way) {
        for other in (0..MEMBERS).filter(|other| *other != member) {
            self.network.set(Group::host(member), Group::host(other), to_others);
            self.network.set(Group::host(other), Group::host(member), from_others);
        }
    }

    fn undo(&mut self, fault: Fault, leader: usize, follower: usize) -> Outcome<()> {
        match fault {
            Fault::LeaderKilled => block_in_place(|| self.group.members[leader].start())?,
            Fault::FollowerKilled => block_in_place(|| self.group.members[follower].start())?,
            Fault::LeaderStopped => self.group.members[leader].go_on()?,
            Fault::DiskFull => std::fs::remove_file(self.group.folder(leader).join(FILLER))?,
            _ => assert!(self.network.heal() > 0, "{fault:?} harmed no packet"),
        }
        Ok(())
    }

    async fn end(self, clients: Clients) -> Outcome<()> {
        self.group.is_whole(&self.lookout).await;
        clients.finish().await?;
        self.group.logs_become_equal().await;
        judge(&self.history)?;
        self.group.stop()
    }
}

/// Shows the pauses of a history that has ended, in which every promise must have been kept.
pub fn judge(history: &History) -> Outcome<()> {
    show(history)?.must_be_clean();
    Ok(())
}

/// The same whatever was lost.
pub fn show(history: &History) -> Outcome<Verdict> {
    let path = history.finish()?;
    let lines = BufReader::new(File::open(path)?).lines().collect::<Result<Vec<String>, _>>()?;
    let lines = || lines.iter().filter_map(|line| Line::parse(line));
    let verdict = Verdict::of(lines());
    println!("{}\n{verdict:?}\n\n{}\n\n{}", path.display(), circumstances(), Pauses::of(lines()));
    assert!(verdict.accepted > 0, "nothing was accepted");
    Ok(verdict)
}

/// What a table of times must be read with.
fn circumstances() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let processors = read("/proc/cpuinfo");
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or_default();
    let (count, load) = (processors.matches("model name").count(), read("/proc/loadavg"));
    let revision = std::process::Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
    let revision = revision.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    format!(
        "{}, revision {revision}, {} build, {count} cores of {}, load of the last 1, 5 and 15 minutes {}, milliseconds:",
        chrono::Local::now().format("%Y-%m-%d"),
        if cfg!(debug_assertions) { "debug" } else { "release" },
        model.trim_start_matches([' ', '\t', ':']),
        load.split(' ').take(3).collect::<Vec<_>>().join(", "),
    )
}

/// A file that takes what is left of a disk.
const FILLER: &str = "filler";

fn fill(folder: &Path) -> Outcome<()> {
    let filler = File::create(folder.join(FILLER))?;
    let mut end = 0;
    for step in [1 << 20, 4 << 10] {
        while rustix::fs::fallocate(&filler, FallocateFlags::empty(), end, step).is_ok() {
            end += step;
        }
    }
    Ok(())
}
