//! Faults of a group under Controllers, with the clients, the history and the verdict of [`crate::cluster::dledger`].
//!
//! ```text
//! NameServer, producers, consumer        three brokers            three Controllers
//!        Host::TEST -------------------- Host(1) .. Host(3) ----- Host(4) .. Host(6)
//! ```
//!
//! `FAULTS=50` makes so many of each kind instead of three, `FAULTS_ONLY=master-kill` only those. With `FAULTS_JAVA=class path` brokers and
//! Controllers are Java's; what they lose is shown and fails no test.

mod group;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::task::block_in_place;

use crate::cluster::dledger::clients::{Clients, Lookout};
use crate::cluster::dledger::history::History;
use crate::cluster::dledger::{judge, plan, show};
use crate::cluster::network::{Host, Network, Way};
use crate::draws::Draws;
use crate::support::{DEADLINE, Outcome};
use crate::world;
use group::{Group, PROCESSES};

#[derive(Clone, Copy, Debug)]
enum Harm {
    Killed,
    /// SIGTERM.
    Stopped,
    /// SIGSTOP, and SIGCONT.
    Suspended,
    /// From everybody, as if its host were gone.
    Isolated,
    /// Nothing it sends reaches brokers or Controllers; clients still reach it.
    Unheard,
    /// Nothing they send reaches it.
    Deaf,
}

/// Its name, what is done to the master, and whether to the leader of the Controllers too.
type Fault = (&'static str, Harm, bool);

#[test]
fn processes() -> Outcome<()> {
    let faults = [
        ("master-kill", Harm::Killed, false),
        ("master-and-controller-kill", Harm::Killed, true),
        ("master-stop", Harm::Stopped, false),
        ("master-suspend", Harm::Suspended, false),
    ];
    world::of_its_own("faults::cluster::controlled::processes", || faults_under_load(&faults))
}

#[test]
fn network() -> Outcome<()> {
    let faults = [
        ("master-isolation", Harm::Isolated, false),
        ("master-unheard", Harm::Unheard, false),
        ("master-deaf", Harm::Deaf, false),
        ("master-and-controller-isolation", Harm::Isolated, true),
    ];
    world::of_its_own("faults::cluster::controlled::network", || faults_under_load(&faults))
}

fn faults_under_load(kinds: &[Fault]) -> Outcome<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut draws = Draws::from_environment();
        let plan = plan(kinds, |fault| fault.0, 3, &mut draws)?;
        let network = Network::create(draws.next(), PROCESSES)?;
        let mut group = block_in_place(|| Group::start(&network))?;
        let folder = tempfile::tempdir()?;
        let kept = std::env::var_os("FAULTS_HISTORY").map(PathBuf::from);
        let history = Arc::new(History::create(kept.as_deref().unwrap_or(folder.path()), kinds[0].0)?);
        let lookout = Lookout::start(group.addresses());
        let clients = Clients::start(&lookout, &history, &mut draws);
        for (name, harm, hits_controller) in plan {
            history.accepts(draws.between(1, 200)).await;
            let (master, controller) = group.is_whole(&lookout).await;
            let victims = if hits_controller { vec![controller, master] } else { vec![master] };
            let begun = history.fault(name, "start");
            block_in_place(|| victims.iter().try_for_each(|victim| inflict(harm, *victim, &mut group, &network)))?;
            let elected = tokio::time::timeout(DEADLINE, lookout.another_than(master)).await;
            assert!(elected.is_ok(), "{name}: nobody is master but n{master}");
            history.accepts_after(begun).await;
            history.accepts(draws.between(20, 100)).await;
            if group.is_java() {
                group.move_slave(&lookout, master).await?;
            }
            block_in_place(|| victims.iter().try_for_each(|victim| undo(harm, *victim, &mut group, &network)))?;
            println!("{name} of n{master}, for {} ms", history.fault(name, "end") - begun);
        }
        history.accepts(1).await;
        group.is_whole(&lookout).await;
        let read_again = clients.finish().await;
        if group.is_java() {
            println!("read again: {read_again:?}");
            show(&history)?;
        } else {
            read_again?;
            judge(&history)?;
        }
        group.end().await
    })
}

fn inflict(harm: Harm, victim: usize, group: &mut Group, network: &Network) -> Outcome<()> {
    let (first, outwards, inwards) = match harm {
        Harm::Killed => return group.members[victim].kill(),
        Harm::Stopped if group.is_java() => return group.members[victim].stop_java(),
        Harm::Stopped => return group.members[victim].stop(),
        Harm::Suspended => return group.members[victim].pause(),
        Harm::Isolated => (Host::TEST, Way::CUT, Way::CUT),
        Harm::Unheard => (Group::host(0), Way::CUT, Way::default()),
        Harm::Deaf => (Group::host(0), Way::default(), Way::CUT),
    };
    for other in (first.0..=PROCESSES).map(Host) {
        network.set(Group::host(victim), other, outwards);
        network.set(other, Group::host(victim), inwards);
    }
    Ok(())
}

fn undo(harm: Harm, victim: usize, group: &mut Group, network: &Network) -> Outcome<()> {
    match harm {
        Harm::Killed | Harm::Stopped => group.run(victim)?,
        Harm::Suspended => group.members[victim].go_on()?,
        Harm::Isolated | Harm::Unheard | Harm::Deaf => _ = network.heal(),
    }
    Ok(())
}
