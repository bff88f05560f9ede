//! Fault tests of a Controller-mode group. They reuse the clients, the history (a file that records every send,
//! delivery and fault) and the delivery check of [`crate::cluster::dledger`].
//!
//! ```text
//! NameServer, producers, consumer        three brokers            three Controllers
//!        Host::TEST -------------------- Host(1) .. Host(3) ----- Host(4) .. Host(6)
//! ```
//!
//! `FAULTS=50` injects 50 faults of each kind instead of three, and `FAULTS_ONLY=master-kill` injects only the listed
//! kinds. With `FAULTS_JAVA=<class path>`, the brokers and Controllers are Java RocketMQ processes. Messages that they
//! lose are reported but do not fail the test.

mod group;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::task::block_in_place;

use crate::cluster::dledger::clients::{Clients, LeaderWatcher};
use crate::cluster::dledger::history::History;
use crate::cluster::dledger::{assert_history_clean, plan, report_history};
use crate::support::namespaces;
use crate::support::network::{Host, LinkCondition, Network};
use crate::support::rng::SeededRng;
use crate::support::{DEADLINE, TestResult};
use group::{Group, PROCESSES};

#[derive(Clone, Copy, Debug)]
enum FaultKind {
    Killed,
    /// The process is shut down with SIGTERM.
    Stopped,
    /// The process is paused with SIGSTOP and later resumed with SIGCONT.
    Suspended,
    /// The process is cut off from all other hosts, as if its host had failed.
    Isolated,
    /// Packets from the process to brokers and Controllers are dropped. Clients can still reach it.
    OutboundBlocked,
    /// Packets from brokers and Controllers to the process are dropped.
    InboundBlocked,
}

/// A fault's name, what happens to the master, and whether the same happens to the Controller leader.
type Fault = (&'static str, FaultKind, bool);

/// The master's process is killed, stopped or suspended.
#[test]
fn processes() -> TestResult<()> {
    let faults = [
        ("master-kill", FaultKind::Killed, false),
        ("master-and-controller-kill", FaultKind::Killed, true),
        ("master-stop", FaultKind::Stopped, false),
        ("master-suspend", FaultKind::Suspended, false),
    ];
    namespaces::run_isolated(|| faults_under_load(&faults))
}

/// The master's network links are blocked in one or both directions.
#[test]
fn slow_network() -> TestResult<()> {
    let faults = [
        ("master-isolation", FaultKind::Isolated, false),
        ("master-unheard", FaultKind::OutboundBlocked, false),
        ("master-deaf", FaultKind::InboundBlocked, false),
        ("master-and-controller-isolation", FaultKind::Isolated, true),
    ];
    namespaces::run_isolated(|| faults_under_load(&faults))
}

fn faults_under_load(fault_types: &[Fault]) -> TestResult<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut rng = SeededRng::from_environment();
        let plan = plan(fault_types, |fault| fault.0, 3, &mut rng)?;
        let network = Network::create(rng.next(), PROCESSES)?;
        let mut group = block_in_place(|| Group::start(&network))?;
        let dir = tempfile::tempdir()?;
        let history_dir = std::env::var_os("FAULTS_HISTORY").map(PathBuf::from);
        let history = Arc::new(History::create(history_dir.as_deref().unwrap_or(dir.path()), fault_types[0].0)?);
        let leader_watcher = LeaderWatcher::start(group.addresses());
        let clients = Clients::start(&leader_watcher, &history, &mut rng);
        for (name, kind, hits_controller) in plan {
            history.wait_for_accepted(rng.within(1..=200)).await;
            let (master, controller) = group.wait_until_healthy(&leader_watcher).await;
            let victims = if hits_controller { vec![controller, master] } else { vec![master] };
            let started_at = history.record_fault(name, "start");
            block_in_place(|| victims.iter().try_for_each(|victim| inject(kind, *victim, &mut group, &network)))?;
            let elected = tokio::time::timeout(DEADLINE, leader_watcher.wait_for_leader_change(master)).await;
            assert!(elected.is_ok(), "{name}: no new master was elected to replace n{master}");
            history.wait_for_accepted_after(started_at).await;
            history.wait_for_accepted(rng.within(20..=100)).await;
            if group.is_java() {
                group.reattach_java_slave(&leader_watcher, master).await?;
            }
            block_in_place(|| victims.iter().try_for_each(|victim| undo(kind, *victim, &mut group, &network)))?;
            println!("{name} of n{master}, for {} ms", history.record_fault(name, "end") - started_at);
        }
        history.wait_for_accepted(1).await;
        group.wait_until_healthy(&leader_watcher).await;
        let reread_result = clients.finish().await;
        if group.is_java() {
            println!("result of rereading all messages: {reread_result:?}");
            report_history(&history)?;
        } else {
            reread_result?;
            assert_history_clean(&history)?;
        }
        group.finish().await
    })
}

fn inject(kind: FaultKind, victim: usize, group: &mut Group, network: &Network) -> TestResult<()> {
    // A network fault cuts the links to all hosts from `first_host` on. Only isolation includes the test's own host.
    let (first_host, outbound, inbound) = match kind {
        FaultKind::Killed => return group.members[victim].kill(),
        FaultKind::Stopped if group.is_java() => return group.members[victim].stop_java(),
        FaultKind::Stopped => return group.members[victim].stop(),
        FaultKind::Suspended => return group.members[victim].pause(),
        FaultKind::Isolated => (Host::TEST, LinkCondition::BLOCKED, LinkCondition::BLOCKED),
        FaultKind::OutboundBlocked => (Group::host(0), LinkCondition::BLOCKED, LinkCondition::default()),
        FaultKind::InboundBlocked => (Group::host(0), LinkCondition::default(), LinkCondition::BLOCKED),
    };
    for other in (first_host.0..=PROCESSES).map(Host) {
        network.set_link(Group::host(victim), other, outbound);
        network.set_link(other, Group::host(victim), inbound);
    }
    Ok(())
}

fn undo(kind: FaultKind, victim: usize, group: &mut Group, network: &Network) -> TestResult<()> {
    match kind {
        FaultKind::Killed | FaultKind::Stopped => group.start_process(victim)?,
        FaultKind::Suspended => group.members[victim].resume()?,
        FaultKind::Isolated | FaultKind::OutboundBlocked | FaultKind::InboundBlocked => _ = network.heal(),
    }
    Ok(())
}
