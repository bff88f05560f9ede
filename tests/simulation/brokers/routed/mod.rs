//! A group on the product's defaults with two NameServers, and clients that find it through them. Every kind of link is
//! cut in each direction, by a script (`stories.rs`) and at random. The invariants are:
//!
//! - Every replica serves each acknowledged message, and both consumer groups receive it.
//! - No broker tells a group to continue behind a message that it has not received.
//! - After a cut, sends resume, and every NameServer lists every replica under its current id.
//! - The verdict of `status` agrees with a send and a read from the same host.

mod clients;
pub mod stories;

use std::collections::BTreeMap;

use mqcontainer_protocol::codes::language;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_remoting::ConnectionId;

use super::cluster::{Cluster, Conditions, Link, Mode, Role};
use super::defaults::check_served;
use super::load::TOPIC;
use super::verdict::{self, AVAILABLE, Caller, registered_master};
use crate::disk::Crash;
use crate::runner::run_panicking_seeds;
use clients::{Clients, brokers_in};

const SEEDS: u64 = 20;
const ROUNDS: usize = 6;
const NAME_SERVERS: usize = 2;
/// It covers a registration that times out after 24 s, and the next periodic one 30 s later.
const RECOVERY_MILLIS: i64 = 60_000;
const POLL_MILLIS: i64 = 500;
/// How often the verdict may change while it is checked.
const VERDICT_ATTEMPTS: usize = 3;

/// Defines a module with all tests, so that no HA mode lacks one. The closure returns a group that has not started.
macro_rules! tests {
    ($name:ident, $new_cluster:expr) => {
        mod $name {
            use super::*;

            #[test]
            fn clients_miss_nothing_when_their_requests_or_responses_are_lost() {
                $crate::brokers::routed::stories::cut_clients_from_master($new_cluster);
            }

            #[test]
            fn clients_leave_a_name_server_that_they_cannot_use() {
                $crate::brokers::routed::stories::cut_clients_from_name_server($new_cluster);
            }

            #[test]
            fn routes_converge_after_registrations_or_their_responses_were_lost() {
                $crate::brokers::routed::stories::cut_brokers_from_name_server($new_cluster);
            }

            #[test]
            fn every_link_seeds() {
                $crate::brokers::routed::run_seeds($new_cluster);
            }
        }
    };
}
pub(super) use tests;

/// What becomes of the requests and responses that a cut has stopped.
#[derive(Clone, Copy)]
enum Held {
    Lost,
    Late,
}

struct Run<M: Mode> {
    cluster: Cluster<M>,
    clients: Clients,
}

impl<M: Mode> Run<M> {
    fn start(mut cluster: Cluster<M>) -> Run<M> {
        (cluster.conditions, cluster.is_fault_phase, cluster.answers_reads) = (Conditions::CALM, false, true);
        let keys = match cluster.members[0].config.group.acting_master {
            true => "supportActingMaster = true\nnotifyMinBrokerIdChanged = true",
            false => "",
        };
        (0..NAME_SERVERS).for_each(|_| cluster.add_name_server(keys));
        let clients = Clients::start(&mut cluster);
        let mut run = Run { cluster, clients };
        // The read that is compared with the verdict needs a message.
        run.await_success(|run| run.clients.check_no_queue_empty());
        run.await_recovery();
        run
    }

    /// Blocks the messages from some processes to others.
    fn cut(&mut self, senders: &[usize], recipients: &[usize]) {
        for from in senders {
            recipients.iter().for_each(|to| self.cluster.partition_one_way(*from, *to));
        }
    }

    fn heal(&mut self, held: Held) {
        if matches!(held, Held::Lost) {
            self.cluster.network.lose_held_calls();
        }
        self.cluster.trace(|| "the cuts are healed".to_owned());
        self.cluster.heal_network();
    }

    fn await_success(&mut self, check: impl Fn(&mut Self) -> Result<(), String>) {
        let deadline = self.cluster.now + RECOVERY_MILLIS;
        while let Err(problem) = check(self) {
            let now = self.cluster.now;
            assert!(now < deadline, "at {now}: {problem}: {}", M::describe(&self.cluster));
            self.cluster.advance(POLL_MILLIS);
        }
    }

    fn acknowledged(&self) -> usize {
        self.clients.ledger.borrow().len()
    }

    fn await_send(&mut self) {
        // A response that is under way proves nothing.
        self.cluster.advance(POLL_MILLIS);
        let before = self.acknowledged();
        self.await_success(|run| if run.acknowledged() > before { Ok(()) } else { Err("no send succeeds".to_owned()) });
    }

    /// Returns the addresses by broker id in a NameServer's route, without a former master.
    fn route_at(&mut self, process: usize) -> BTreeMap<i64, String> {
        let query = Command { language: language::RUST, ..route_query(TOPIC) };
        let reply = self.cluster.at_name_server(process, |it, now| it.respond(&query, ConnectionId(0), now));
        brokers_in(&reply).unwrap_or_default()
    }

    fn check_routes(&mut self) -> Result<(), String> {
        let mut replicas = BTreeMap::new();
        for (member, process) in self.cluster.members.iter().zip(&self.cluster.processes) {
            let running = member.running.as_ref().ok_or("a broker is down")?;
            replicas.insert(running.machine.core.registration_info().identity.id.0, process.address.clone());
        }
        for name_server in self.cluster.processes_with(Role::NameServer) {
            let route = self.route_at(name_server);
            if route != replicas || route.len() != self.cluster.members.len() {
                return Err(format!("the route of n{name_server} is {route:?}, but the replicas are {replicas:?}"));
            }
        }
        Ok(())
    }

    /// Returns the verdict on the consumers' host, which has been compared with a send and a read from there.
    fn verdict(&mut self) -> String {
        for _ in 0..VERDICT_ATTEMPTS {
            match verdict::check(&mut self.cluster, Caller::Client(self.clients.consumer)) {
                Ok(Some(summary)) => return summary,
                outcome => self.cluster.verify(outcome.map(drop)),
            }
        }
        panic!("at {}: the verdict does not settle", self.cluster.now);
    }

    /// Checks all invariants. The network must be whole.
    fn await_recovery(&mut self) {
        self.await_send();
        self.await_success(Run::check_routes);
        self.await_send();
        let count = self.acknowledged();
        self.await_success(|run| run.clients.check_received(count));
        self.await_success(|run| {
            let ledger = run.clients.ledger.borrow();
            (0..run.cluster.members.len()).try_for_each(|member| {
                let view = run.cluster.view(member).ok_or("a broker is down")?;
                let outcome = ledger[..count].iter().try_for_each(|message| check_served(&view, message));
                outcome.map_err(|violation| format!("n{member} {violation}"))
            })
        });
        assert_eq!(self.verdict(), AVAILABLE);
    }

    /// Returns one process with this role, which is often the master, or all of them.
    fn choose(&mut self, role: Role) -> Vec<usize> {
        let all = self.cluster.processes_with(role);
        match (self.cluster.fault_rng.below(3), registered_master(&self.cluster)) {
            (0, _) => all,
            (1, Some(master)) if role == Role::Broker => vec![master],
            _ => vec![all[self.cluster.fault_rng.index(all.len())]],
        }
    }

    /// Cuts one or two of the links that have carried a message. Often a broker crashes meanwhile, which changes routes.
    fn run_round(&mut self) {
        let links = Vec::from_iter(self.cluster.network.links.keys().copied());
        for _ in 0..self.cluster.fault_rng.within(1..=2) {
            let (from, to) = links[self.cluster.fault_rng.index(links.len())];
            let (senders, recipients) = (self.choose(from), self.choose(to));
            self.cut(&senders, &recipients);
            let pause = self.cluster.fault_rng.between(0, 3_000);
            self.cluster.advance(pause);
        }
        if self.cluster.fault_rng.percent(50) {
            let crash = if self.cluster.fault_rng.percent(50) { Crash::Power } else { Crash::Process };
            for member in self.choose(Role::Broker) {
                let outage = self.cluster.fault_rng.between(0, 5_000);
                self.cluster.processes[member].down_until = self.cluster.now + outage;
                self.cluster.crash(member, crash);
                self.cluster.start_after(member, outage);
            }
        }
        let duration = self.cluster.fault_rng.between(0, 12_000);
        self.cluster.advance(duration);
        let held = if self.cluster.fault_rng.percent(50) { Held::Lost } else { Held::Late };
        self.heal(held);
    }
}

/// Runs random cuts. The full set of seeds must stop a message on every kind of link that it uses.
pub fn run_seeds<M: Mode>(new_cluster: impl Fn(u64) -> Cluster<M>) {
    let mut links: BTreeMap<Link, bool> = BTreeMap::new();
    let count = run_panicking_seeds(SEEDS, |seed| {
        let mut run = Run::start(new_cluster(seed));
        (0..ROUNDS).for_each(|_| run.run_round());
        run.await_recovery();
        run.cluster.network.links.iter().for_each(|(link, was_cut)| *links.entry(*link).or_default() |= *was_cut);
    });
    println!("{links:?}");
    assert!(count < SEEDS || links.values().all(|was_cut| *was_cut), "some links were never cut: {links:?}");
}
