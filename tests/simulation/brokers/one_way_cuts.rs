//! Cuts that block one direction and last. The random faults heal within seconds, so they cannot show that a group works
//! around one. Here a group on the product's defaults must accept sends during each cut, and lose none of them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use super::cluster::{Cluster, Mode, config_with_small_files};
use super::defaults::{Ledger, check_converged, check_served, send};
use crate::runner::run_panicking_seeds;

/// Longer than every timeout, so that the group has drawn all its conclusions from a cut.
const SETTLE_MILLIS: i64 = 30_000;
/// The time within which a send must succeed.
const RECOVERY_MILLIS: i64 = 25_000;
const SEND_INTERVAL_MILLIS: i64 = 500;
/// The distance between the cuts of consecutive seeds. It is a prime, and spreads a few seeds over the processes.
const STRIDE: usize = 7;

/// Blocks the messages from some processes to one, or those in the other direction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    pub process: usize,
    pub others: Vec<usize>,
    pub is_inbound: bool,
}

/// A group with a producer.
pub struct Run<M: Mode> {
    pub cluster: Cluster<M>,
    ledger: Ledger,
}

impl<M: Mode> Run<M> {
    /// Starts `cluster`, whose members get only the keys that `topology` returns.
    pub fn start(mut cluster: Cluster<M>, topology: impl Fn(usize) -> String) -> Run<M> {
        for member in 0..cluster.members.len() {
            cluster.members[member].config = Arc::new(config_with_small_files(member, &topology(member)));
        }
        cluster.is_fault_phase = false;
        let mut run = Run { cluster, ledger: Ledger::default() };
        run.cluster.advance(5_000);
        run.await_send("at the start");
        run
    }

    pub fn apply(&mut self, cut: &Cut) {
        for &other in &cut.others {
            let (from, to) = if cut.is_inbound { (other, cut.process) } else { (cut.process, other) };
            self.cluster.partition_one_way(from, to);
        }
    }

    /// Sends to every replica that may take itself for the master, and lets some time pass.
    fn produce(&mut self) {
        for member in 0..self.cluster.members.len() {
            if self.cluster.members[member].running.as_ref().is_some_and(|running| running.log.accepts_followers) {
                send(&mut self.cluster, member, Rc::clone(&self.ledger));
            }
        }
        self.cluster.advance(SEND_INTERVAL_MILLIS);
    }

    pub fn settle(&mut self) {
        (0..SETTLE_MILLIS / SEND_INTERVAL_MILLIS).for_each(|_| self.produce());
    }

    pub fn await_send(&mut self, when: &str) {
        let (before, deadline) = (self.ledger.borrow().len(), self.cluster.now + RECOVERY_MILLIS);
        while self.ledger.borrow().len() == before {
            assert!(self.cluster.now < deadline, "no send succeeds {when}: {}", M::describe(&self.cluster));
            self.produce();
        }
    }

    /// Heals the cut, and checks that every replica serves every acknowledged message.
    pub fn finish(mut self) {
        assert!(self.cluster.network.has_partition(), "the cut has not lasted");
        self.cluster.heal_network();
        self.await_send("after the cut");
        self.cluster.wait_until("the logs converge", |cluster| check_converged(cluster).is_ok());
        for member in 0..self.cluster.members.len() {
            let view = self.cluster.store(member).view();
            self.cluster.verify(self.ledger.borrow().iter().try_for_each(|message| check_served(&view, message)));
        }
    }
}

/// Returns both directions of every link, and of all links between one process and the brokers, the servers or both.
fn all_cuts(members: usize, processes: usize) -> BTreeSet<Cut> {
    let mut cuts = BTreeSet::new();
    for process in 0..processes {
        cuts.extend((0..processes).filter(|it| *it != process).map(|it| Cut {
            process,
            others: vec![it],
            is_inbound: true,
        }));
        for range in [0..members, members..processes, 0..processes] {
            let others = Vec::from_iter(range.filter(|it| *it != process));
            if others.len() > 1 {
                cuts.extend([true, false].map(|is_inbound| Cut { process, others: others.clone(), is_inbound }));
            }
        }
    }
    cuts
}

/// Applies each selected cut to a new group, whose processes each have a host. `check` runs once the cut has settled.
pub fn run_seeds<M: Mode>(start: impl Fn() -> Run<M>, check: impl Fn(&mut Run<M>, &Cut)) {
    let Run { cluster, .. } = start();
    let cuts = Vec::from_iter(all_cuts(cluster.members.len(), cluster.processes.len()));
    assert_ne!(cuts.len() % STRIDE, 0);
    run_panicking_seeds(cuts.len() as u64, |seed| {
        let (mut run, cut) = (start(), &cuts[seed as usize % cuts.len() * STRIDE % cuts.len()]);
        println!("seed {seed}: {cut:?}");
        run.apply(cut);
        run.settle();
        check(&mut run, cut);
        run.finish();
    });
}
