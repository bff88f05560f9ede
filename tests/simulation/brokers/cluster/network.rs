//! The network between hosts. Like TCP, it delivers in order, and a partition holds messages back until it heals.
//! Requests and responses may also be lost or overtaken, as when a connection breaks and is reopened.
//!
//! Every message between two processes passes `carries`, which records its kind of link. `routed/` cuts what is recorded,
//! so a new kind needs no new fault.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;

use super::{Callback, Cluster, Kind, Mode, ProcessRef, Reply, Role};

/// The maximum delay of a request or response that is overtaken.
const LATE_MILLIS_MAX: u64 = 2_500;

/// A kind of link in one direction: the roles of the sender and of the recipient.
pub type Link = (Role, Role);

/// One direction of a connection between two processes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Channel {
    pub from: usize,
    pub to: usize,
    /// The id of a replication link, or `None` for the connection that carries requests.
    pub link: Option<u64>,
}

/// A message that a partition holds back, and what happens when it arrives.
type HeldMessage<M> = (Channel, Callback<M>);

pub struct Network<M: Mode> {
    /// The blocked directions, by source and destination host.
    partitions: BTreeMap<(usize, usize), Vec<HeldMessage<M>>>,
    /// Until when one process cannot open a connection to another, as with a stale DNS cache. Open connections work.
    pub undialable: BTreeMap<(usize, usize), i64>,
    /// The additional latency of the replication links from one process to another.
    pub extra_latency: BTreeMap<(usize, usize), i64>,
    /// The replication links that have lost their messages in flight.
    pub(super) severed_links: BTreeSet<Option<u64>>,
    last_arrival: BTreeMap<Channel, i64>,
    /// The kinds of links that have been used, and whether a cut has stopped a message on each.
    pub links: BTreeMap<Link, bool>,
    /// The codes of the requests that have succeeded, but whose response a cut has stopped.
    pub unanswered_successes: BTreeSet<i32>,
}

impl<M: Mode> Default for Network<M> {
    fn default() -> Network<M> {
        let (partitions, undialable, extra_latency, severed_links, last_arrival) = Default::default();
        let (links, unanswered_successes) = Default::default();
        Network { partitions, undialable, extra_latency, severed_links, last_arrival, links, unanswered_successes }
    }
}

impl<M: Mode> Network<M> {
    pub fn has_partition(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// Drops the requests and responses that the partitions hold back, as when their connections are given up.
    pub fn lose_held_calls(&mut self) {
        self.partitions.values_mut().for_each(|held| held.retain(|(channel, _)| channel.link.is_some()));
    }
}

impl<M: Mode> Cluster<M> {
    fn hosts(&self, from: usize, to: usize) -> (usize, usize) {
        (self.processes[from].host, self.processes[to].host)
    }

    /// Blocks the messages from the host of one process to the host of another.
    pub fn block(&mut self, from: usize, to: usize) {
        let hosts = self.hosts(from, to);
        if hosts.0 != hosts.1 {
            self.trace(|| format!("the way from host {} to host {} is blocked", hosts.0, hosts.1));
            self.network.partitions.entry(hosts).or_default();
        }
    }

    /// Blocks one direction between two hosts, and leaves all others open.
    pub fn partition_one_way(&mut self, from: usize, to: usize) {
        self.block(from, to);
        if self.is_blocked(from, to) {
            self.coverage.record("one-way partitions");
        }
    }

    /// Blocks both directions between two hosts, which still reach all others.
    pub fn cut_link(&mut self, one: usize, other: usize) {
        self.block(one, other);
        self.block(other, one);
        if self.is_blocked(one, other) {
            self.coverage.record("single links cut");
        }
    }

    pub fn isolate(&mut self, process: usize) {
        for other in 0..self.processes.len() {
            self.block(process, other);
            self.block(other, process);
        }
    }

    /// Keeps all processes from connecting to this one until the given time.
    pub fn hide_until(&mut self, process: usize, until: i64) {
        self.network.undialable.extend((0..self.processes.len()).map(|from| ((from, process), until)));
    }

    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.network.partitions.contains_key(&self.hosts(from, to))
    }

    /// Records that one process sends a message to another, and returns whether it gets through now.
    pub fn carries(&mut self, from: usize, to: usize) -> bool {
        let is_blocked = self.is_blocked(from, to);
        *self.network.links.entry((self.processes[from].role, self.processes[to].role)).or_default() |= is_blocked;
        !is_blocked
    }

    /// Returns whether `from` can open a connection to the host of `to`.
    pub fn can_connect(&self, from: usize, to: usize) -> bool {
        self.can_dial(from, to) && !self.is_blocked(from, to) && !self.is_blocked(to, from)
    }

    fn can_dial(&self, from: usize, to: usize) -> bool {
        self.network.undialable.get(&(from, to)).is_none_or(|until| self.now >= *until)
    }

    pub fn process_at(&self, address: &str) -> Option<usize> {
        self.processes.iter().position(|process| process.address == address)
    }

    /// Returns the process that `address` leads to, unless `from` cannot dial it.
    pub fn resolve(&self, from: usize, address: &str) -> Option<usize> {
        self.process_at(address).filter(|to| self.can_dial(from, *to))
    }

    pub fn heal_partitions(&mut self) {
        for (channel, arrival) in std::mem::take(&mut self.network.partitions).into_values().flatten() {
            self.transmit(channel, arrival);
        }
    }

    pub fn heal_network(&mut self) {
        self.network.undialable.clear();
        self.network.extra_latency.clear();
        self.heal_partitions();
    }

    /// Sends a message, which is `arrival`, after all earlier ones of its channel.
    pub(super) fn transmit(&mut self, channel: Channel, arrival: Callback<M>) {
        let hosts = self.hosts(channel.from, channel.to);
        if !self.carries(channel.from, channel.to) {
            return self.network.partitions.entry(hosts).or_default().push((channel, arrival));
        }
        let extra = channel.link.and(self.network.extra_latency.get(&(channel.from, channel.to)).copied());
        let latency = if hosts.0 == hosts.1 { 0 } else { self.draw(self.conditions.message) };
        let last_arrival = self.network.last_arrival.entry(channel).or_default();
        *last_arrival = (self.now + 1 + latency + extra.unwrap_or(0)).max(*last_arrival);
        let millis = *last_arrival - self.now;
        self.schedule(millis, arrival);
    }

    /// Sends a message to one incarnation, which runs `step` when it arrives.
    pub fn send_in_order(&mut self, from: usize, to: ProcessRef, step: impl FnOnce(&mut Self) + 'static) {
        let channel = Channel { from, to: to.0, link: None };
        self.transmit(channel, Box::new(move |cluster| cluster.run_in(to, Kind::Other, step)));
    }

    fn send_unreliably(&mut self, from: usize, to: ProcessRef, step: impl FnOnce(&mut Self) + 'static) {
        if !self.strikes(self.conditions.lost_or_late_percent) {
            self.send_in_order(from, to, step);
        } else if self.io_rng.percent(50) {
            let delay = self.io_rng.signed_below(LATE_MILLIS_MAX);
            self.schedule(delay, move |cluster| cluster.send_in_order(from, to, step));
        }
    }

    fn send_request_to(&mut self, from: usize, to: usize, command: Command, reply: Reply<M>) {
        let caller = self.process_ref(from);
        self.send_unreliably(from, self.process_ref(to), move |cluster| match cluster.processes[to].role {
            Role::Broker => cluster.request_with_reply(to, command, reply),
            Role::Controller => M::request_server(cluster, caller, to, command, reply),
            Role::NameServer => cluster.request_name_server(caller, to, &command, reply),
            Role::Client => unreachable!("a client has no port"),
        });
    }

    /// Sends a one-way request.
    pub fn notify(&mut self, from: usize, address: &str, command: Command) {
        if let Some(to) = self.resolve(from, address) {
            self.send_request_to(from, to, command, Box::new(|_, _| {}));
        }
    }

    /// Sends a request. `then` receives the response, or `None` after the timeout or a refused or broken connection.
    pub fn call(
        &mut self,
        from: usize,
        (address, command, timeout_millis): (&str, Command, i64),
        then: impl FnOnce(&mut Self, Option<Command>) + 'static,
    ) {
        // The response and the timeout share `then`, and the first of them takes it.
        let (caller, then) = (self.process_ref(from), Rc::new(Cell::new(Some(then))));
        let finish = move |cluster: &mut Self, response| {
            if let Some(then) = then.take() {
                then(cluster, response);
            }
        };
        // A host without power refuses nothing.
        let to =
            self.resolve(from, address).filter(|to| self.processes[*to].is_up || self.processes[*to].is_powered_off);
        let fail = finish.clone();
        let is_refused = to.is_none() && !self.strikes(self.conditions.lost_or_late_percent);
        self.schedule_in(from, if is_refused { 2 } else { timeout_millis }, move |cluster| fail(cluster, None));
        let Some(to) = to else { return };
        let code = command.code;
        let reply = move |cluster: &mut Self, response: Option<Command>| {
            if cluster.is_blocked(to, from) && response.as_ref().is_some_and(|it| it.code == response::SUCCESS) {
                cluster.network.unanswered_successes.insert(code);
            }
            if !cluster.processes[to].is_powered_off {
                cluster.send_unreliably(to, caller, move |cluster| finish(cluster, response));
            }
        };
        self.send_request_to(from, to, command, Box::new(reply));
    }
}
