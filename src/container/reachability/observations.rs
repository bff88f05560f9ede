//! Chooses the servers to probe, and turns the outcomes into a verdict. This module does no I/O.
//!
//! Time is counted in rounds instead of by a clock, so that a pause of this process makes no other host look silent.
//! A host is identified by its address in the cluster file, or else by the host part of its servers' addresses.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::body::reachability::ReachabilityReport;
use mqcontainer_protocol::body::route::ExtendedClusterInfo;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_remoting::lookup::Answer;

use super::verdict::{Evidence, Standing, Verdict, standing};

/// A server is unreachable once it has not responded for this many whole rounds.
pub(super) const UNREACHABLE_ROUNDS: u32 = 3;

/// After a cut, this many rounds suffice for a probe that is in flight to time out, and for the next to succeed.
const RECOVERY_ROUNDS: u32 = UNREACHABLE_ROUNDS + 2;

/// Maximum number of masters that are probed. Further ones count as reachable unless their host is not.
const PROBED_MASTERS_MAX: usize = 1_024;

/// While their hosts respond, the masters take turns, so that about this many are woken in a round.
pub(super) const MASTER_PROBES_PER_ROUND: usize = 16;

/// What this process runs and is configured with.
#[derive(Clone, Default)]
pub(super) struct ThisHost {
    /// The name in the cluster file.
    pub(super) name: Option<String>,
    pub(super) listing: Listing,
    /// The advertised addresses of its brokers.
    pub(super) brokers: BTreeSet<String>,
    pub(super) name_servers: Vec<String>,
    /// The port of its own NameServer.
    pub(super) name_server_port: Option<u16>,
    pub(super) has_proxy: bool,
    /// Whether a probe may go to an address that only a NameServer has named.
    pub(super) trusts_routes: bool,
    /// Whether one of its brokers serves as master, or will act as one.
    pub(super) has_working_master: bool,
    /// Whether it has a slave without elections that consumers can read from.
    pub(super) has_readable_slave: bool,
    /// Whether it has a replica of any kind that serves reads without a master.
    pub(super) has_readable_replica: bool,
    /// Whether it has only replicas with elections, and none of them will run until an operator acts.
    pub(super) awaits_operator: bool,
}

/// The hosts of the cluster file, without its standbys. It is empty for other files.
#[derive(Clone, Default)]
pub(super) struct Listing {
    names_by_host: BTreeMap<String, String>,
    /// The host of each replica's advertised address.
    hosts_by_replica: BTreeMap<String, String>,
}

impl Listing {
    pub(super) fn new(hosts: Vec<ListedHost>) -> Listing {
        let mut listing = Listing::default();
        for ListedHost { address, name, replicas, .. } in hosts.into_iter().filter(|host| !host.is_standby) {
            listing.hosts_by_replica.extend(replicas.into_values().map(|replica| (replica, address.clone())));
            listing.names_by_host.insert(address, name);
        }
        listing
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerKind {
    NameServer,
    Broker,
}

/// The result of one probe.
pub(super) enum Outcome {
    /// The server has responded. A NameServer's response has its brokers, unless it is an error or a denial.
    Responded(Option<ExtendedClusterInfo>),
    /// The attempt has failed without waiting, as it does at a closed port.
    Refused,
    TimedOut,
}

/// How a server or host responds. A host has the highest value among its servers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Contact {
    /// It has not been probed for long enough.
    Unknown,
    Silent,
    Refusing,
    Reached,
}

impl Contact {
    fn is_unreachable(self) -> bool {
        matches!(self, Contact::Silent | Contact::Refusing)
    }
}

/// A server that is being probed.
#[derive(Default)]
struct Target {
    /// The number of rounds that have begun since its last response.
    missed_rounds: u32,
    has_responded: bool,
    was_refused: bool,
    is_probe_in_flight: bool,
    view: Option<ExtendedClusterInfo>,
}

impl Target {
    fn contact(&self) -> Contact {
        match self.missed_rounds > UNREACHABLE_ROUNDS {
            true if self.was_refused => Contact::Refusing,
            true => Contact::Silent,
            false if self.has_responded => Contact::Reached,
            false => Contact::Unknown,
        }
    }

    /// Returns whether to send a probe.
    fn begin_round(&mut self) -> bool {
        self.missed_rounds = self.missed_rounds.saturating_add(1);
        if self.contact().is_unreachable() {
            self.view = None;
        }
        !std::mem::replace(&mut self.is_probe_in_flight, true)
    }
}

#[derive(Default)]
pub(super) struct Observations {
    this_host: ThisHost,
    targets: BTreeMap<String, Target>,
    /// The merged views of the NameServers. Like the Proxy's routes, it is kept while none responds.
    cluster: ExtendedClusterInfo,
    /// For each broker name, the number of rounds in which this host's NameServer has lacked its master.
    unlisted_rounds: BTreeMap<String, u32>,
    has_reached_other_host: bool,
    /// Whether a broker has been registered whose host is probed only while the routes list it.
    has_seen_unnamed_host: bool,
    /// The number of rounds for which the results about the masters may still date from a cut.
    recovery_rounds: u32,
    round: usize,
}

impl Observations {
    /// Returns the servers to probe now. Each probe's outcome must be passed to `record`.
    pub(super) fn begin_round(&mut self, this_host: ThisHost) -> Vec<(String, ServerKind)> {
        self.this_host = this_host;
        let views = self.this_host.name_servers.iter().filter_map(|address| self.targets.get(address)?.view.clone());
        if let Some(cluster) = ExtendedClusterInfo::merge(views.collect()) {
            self.cluster = cluster;
        }
        self.has_seen_unnamed_host = self.has_seen_unnamed_host || self.lists_unnamed_host();
        self.unlisted_rounds = self.count_unlisted_rounds();
        self.recovery_rounds = self.recovery_rounds.saturating_sub(1);
        self.round = self.round.wrapping_add(1);
        let mut chosen = self.choose_host_targets();
        let mut masters = self.choose_masters();
        masters.retain(|address| !chosen.contains_key(address));
        self.targets.retain(|address, _| chosen.contains_key(address) || masters.contains(address));
        let due_masters = self.due_masters(masters, &chosen);
        chosen.extend(due_masters.into_iter().map(|address| (address, ServerKind::Broker)));
        let mut probes = Vec::from_iter(chosen);
        probes.retain(|(address, _)| self.targets.entry(address.clone()).or_default().begin_round());
        probes
    }

    /// Returns whether the verdict should not wait for the next round, because an unreachable server has returned or the
    /// first other host has responded.
    pub(super) fn record(&mut self, address: &str, outcome: Outcome) -> bool {
        let was_unreachable = self.targets.get(address).is_some_and(|target| target.contact().is_unreachable());
        let has_returned = was_unreachable && matches!(outcome, Outcome::Responded(_));
        if has_returned && self.verdict().report.is_cut_off {
            self.recovery_rounds = RECOVERY_ROUNDS;
        }
        let Some(target) = self.targets.get_mut(address) else { return false };
        match outcome {
            Outcome::Responded(view) => *target = Target { view, has_responded: true, ..Target::default() },
            failure => {
                target.is_probe_in_flight = false;
                target.was_refused = matches!(failure, Outcome::Refused);
                return false;
            }
        }
        if !self.has_reached_other_host {
            self.has_reached_other_host = !self.this_host.own_hosts().contains(self.this_host.host_of(address));
            return was_unreachable || self.has_reached_other_host;
        }
        was_unreachable
    }

    pub(super) fn verdict(&self) -> Verdict {
        let this_host = &self.this_host;
        let hosts = self.other_hosts();
        let contact = |address: &str| self.contact(address, &hosts);
        let mut masters = masters(&self.cluster).filter(|(_, address)| !this_host.brokers.contains(*address));
        let unreachable_hosts = hosts.iter().filter(|(_, contact)| contact.is_unreachable());
        let mut report = ReachabilityReport {
            host: this_host.label().to_owned(),
            unreachable_hosts: unreachable_hosts.clone().map(|(host, _)| this_host.label_of(host).to_owned()).collect(),
            ..ReachabilityReport::default()
        };
        let has_master = this_host.has_working_master || masters.any(|(_, address)| !contact(address).is_unreachable());
        let standing = standing(Evidence {
            other_hosts: hosts.len(),
            unreachable_hosts: unreachable_hosts.count(),
            has_reached_other_host: self.has_reached_other_host,
            has_master,
        });
        match standing {
            Standing::Serving if self.recovery_rounds > 0 => {}
            Standing::Serving => self.add_masters(&mut report, &hosts),
            Standing::Waiting | Standing::CutOff => report.is_cut_off = true,
        }
        let silent_hosts = hosts.iter().filter(|(_, contact)| **contact == Contact::Silent);
        let silent_replicas = self.replicas().filter(|address| contact(address) == Contact::Silent).cloned();
        let (silent_brokers, slow_brokers) = silent_replicas
            .partition(|address| hosts.get(this_host.host_of(address)).is_some_and(|host| host.is_unreachable()));
        let has_view = self.targets.values().any(|target| target.view.is_some());
        let turns_route_clients_away = standing != Standing::Serving && !this_host.has_readable_slave;
        Verdict {
            standing,
            is_undecided: standing == Standing::Serving
                && !hosts.is_empty()
                && !self.has_reached_other_host
                && !has_master,
            has_nothing_to_serve: this_host.awaits_operator && has_view && self.master_names().is_empty(),
            report,
            turns_route_clients_away,
            closes_name_server: turns_route_clients_away
                && !self.may_name_server_be_needed()
                && self.may_clients_reach_other_name_server(&hosts),
            silent_brokers,
            slow_brokers,
            silent_hosts: silent_hosts.map(|(host, _)| (*host).to_owned()).collect(),
            names_with_master: has_view.then(|| self.master_names()),
        }
    }

    /// Returns whether a closed port could prolong an outage, in case the silent hosts are powered off.
    ///
    /// Remote Proxies and commands need routes to a readable replica. The return of a broker on an unnamed host shows only
    /// by its registration. After a start, such brokers are unknown, and this host's own may have yet to connect, which a
    /// closed port prevents behind a NAT.
    fn may_name_server_be_needed(&self) -> bool {
        self.this_host.has_readable_replica || self.has_seen_unnamed_host || !self.has_reached_other_host
    }

    /// Returns whether the routes have a broker on a host for which the file names neither a replica nor a NameServer.
    fn lists_unnamed_host(&self) -> bool {
        let this_host = &self.this_host;
        let mut named = this_host.own_hosts();
        let servers = this_host.listing.hosts_by_replica.keys().chain(&this_host.name_servers);
        named.extend(servers.map(|address| this_host.host_of(address)));
        self.replicas().any(|address| !named.contains(this_host.host_of(address)))
    }

    /// Returns whether another host has a NameServer, and all `hosts` are silent. One that refuses connections is down or
    /// has closed its own NameServer, and two closed hosts might never find each other again.
    fn may_clients_reach_other_name_server(&self, hosts: &BTreeMap<&str, Contact>) -> bool {
        let this_host = &self.this_host;
        hosts.values().all(|contact| *contact == Contact::Silent)
            && this_host.name_servers.iter().any(|address| hosts.contains_key(this_host.host_of(address)))
    }

    /// Adds the masters that the clients of this host's Proxy or NameServer cannot use.
    fn add_masters(&self, report: &mut ReachabilityReport, hosts: &BTreeMap<&str, Contact>) {
        for (name, address) in masters(&self.cluster) {
            if self.this_host.has_proxy && self.contact(address, hosts).is_unreachable() {
                report.unreachable_masters.insert(name.clone(), address.clone());
            }
            if self.unlisted_rounds.get(name).is_some_and(|rounds| *rounds > UNREACHABLE_ROUNDS) {
                report.unlisted_masters.insert(name.clone(), address.clone());
            }
        }
    }

    fn master_names(&self) -> BTreeSet<String> {
        masters(&self.cluster).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the addresses of the registered and listed replicas of other processes, with the registered ones first.
    fn replicas(&self) -> impl Iterator<Item = &String> {
        let registered = self.cluster.broker_addr_table.values().flat_map(|broker| broker.broker_addrs.values());
        let listed = self.this_host.listing.hosts_by_replica.keys();
        registered.chain(listed).filter(|address| !self.this_host.brokers.contains(*address))
    }

    fn choose_masters(&self) -> BTreeSet<String> {
        let this_host = &self.this_host;
        let masters = masters(&self.cluster).map(|(_, address)| address);
        let masters = masters.filter(|address| !this_host.brokers.contains(*address) && this_host.may_probe(address));
        masters.take(PROBED_MASTERS_MAX).cloned().collect()
    }

    /// Returns the masters whose turn it is, and those that have missed their last probe or whose host has.
    fn due_masters(&self, masters: BTreeSet<String>, host_targets: &BTreeMap<String, ServerKind>) -> Vec<String> {
        let is_responding =
            |address: &str| self.targets.get(address).is_some_and(|it| it.has_responded && it.missed_rounds == 0);
        let responding = host_targets.keys().filter(|address| is_responding(address));
        let responding_hosts = BTreeSet::from_iter(responding.map(|address| self.this_host.host_of(address)));
        let turns = masters.len().div_ceil(MASTER_PROBES_PER_ROUND);
        let due = masters.into_iter().enumerate().filter(|(index, address)| {
            index % turns == self.round % turns
                || !is_responding(address)
                || !responding_hosts.contains(self.this_host.host_of(address))
        });
        due.map(|(_, address)| address).collect()
    }

    /// Returns the servers that are probed in every round: the NameServers, and a replica on each other host.
    fn choose_host_targets(&self) -> BTreeMap<String, ServerKind> {
        let this_host = &self.this_host;
        let mut targets = BTreeMap::new();
        let mut covered_hosts = this_host.own_hosts();
        for replica in self.replicas().filter(|address| this_host.may_probe(address)) {
            let host = this_host.host_of(replica);
            if covered_hosts.insert(host) {
                // The advertised address of a replica may be meant only for outside clients.
                let port = HostPort::split(replica).port_text.unwrap_or_default();
                targets.insert(format!("{host}:{port}"), ServerKind::Broker);
            }
        }
        targets.extend(this_host.name_servers.iter().map(|address| (address.clone(), ServerKind::NameServer)));
        targets
    }

    fn count_unlisted_rounds(&self) -> BTreeMap<String, u32> {
        let own_view = self.this_host.own_name_server().and_then(|address| self.targets.get(address)?.view.as_ref());
        let Some(own_view) = own_view else { return BTreeMap::new() };
        let own_masters = BTreeMap::from_iter(masters(own_view));
        let unlisted = masters(&self.cluster).filter(|(name, address)| own_masters.get(name) != Some(address));
        let rounds = |name: &String| self.unlisted_rounds.get(name).map_or(1, |rounds| rounds.saturating_add(1));
        unlisted.map(|(name, _)| (name.clone(), rounds(name))).collect()
    }

    fn other_hosts(&self) -> BTreeMap<&str, Contact> {
        let mut hosts = BTreeMap::new();
        for (address, target) in &self.targets {
            let best = hosts.entry(self.this_host.host_of(address)).or_insert(Contact::Unknown);
            *best = target.contact().max(*best);
        }
        let own_hosts = self.this_host.own_hosts();
        hosts.retain(|host, _| !own_hosts.contains(host));
        hosts
    }

    /// Judges a broker by its own probes, or by its host until they have a result. `hosts` are the other hosts.
    fn contact(&self, address: &str, hosts: &BTreeMap<&str, Contact>) -> Contact {
        match self.targets.get(address).map_or(Contact::Unknown, Target::contact) {
            Contact::Unknown if self.this_host.may_probe(address) => {
                hosts.get(self.this_host.host_of(address)).copied().unwrap_or(Contact::Unknown)
            }
            contact => contact,
        }
    }
}

impl ThisHost {
    fn host_of<'a>(&'a self, address: &'a str) -> &'a str {
        self.listing.hosts_by_replica.get(address).map_or(HostPort::split(address).host_text, String::as_str)
    }

    fn may_probe(&self, address: &str) -> bool {
        self.trusts_routes || self.listing.hosts_by_replica.contains_key(address)
    }

    fn own_hosts(&self) -> BTreeSet<&str> {
        let listed = self.listing.names_by_host.iter().filter(|(_, name)| self.name.as_ref() == Some(*name));
        let advertised = self.brokers.iter().map(|address| HostPort::split(address).host_text);
        listed.map(|(host, _)| host.as_str()).chain(advertised).collect()
    }

    fn own_name_server(&self) -> Option<&String> {
        let (own_hosts, port) = (self.own_hosts(), self.name_server_port?);
        self.name_servers.iter().find(|address| {
            let address = HostPort::split(address);
            own_hosts.contains(address.host_text) && address.port() == Some(port)
        })
    }

    fn label(&self) -> &str {
        self.name.as_deref().or_else(|| self.own_hosts().first().copied()).unwrap_or_default()
    }

    fn label_of<'a>(&'a self, host: &'a str) -> &'a str {
        self.listing.names_by_host.get(host).map_or(host, String::as_str)
    }
}

/// Iterates over the name and address of each master.
fn masters(cluster: &ExtendedClusterInfo) -> impl Iterator<Item = (&String, &String)> {
    let brokers = cluster.broker_addr_table.iter();
    brokers.filter_map(|(name, broker)| Some((name, broker.broker_addrs.get(&BrokerId::MASTER.0)?)))
}
