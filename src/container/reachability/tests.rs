//! Tests of the pure rules, from the view of the host `a`. Each of `a`, `b` and `c` has a NameServer at port 9 and a
//! replica of each of the brokers `1`, `2` and `3`, whose name is also its port.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::body::route::{BrokerData, ExtendedClusterInfo};
use mqcontainer_protocol::codes::{language, response};
use mqcontainer_protocol::command::{Command, FLAG_FROM_PROXY};
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::topic_name::SYNC_BROKER_MEMBER_PREFIX;

use super::monitor::outcome_of;
use super::name_server::is_stock_route_query;
use super::observations::{
    Listing, MASTER_PROBES_PER_ROUND, Observations, Outcome, ServerKind, ThisHost, UNREACHABLE_ROUNDS,
};
use super::verdict::{Standing, Verdict};

/// Enough rounds for any change to show.
const SETTLE_ROUNDS: u32 = UNREACHABLE_ROUNDS + 3;

const ONE_MASTER_EACH: &[&str] = &["a:1", "b:2", "c:3"];

struct Scene {
    observations: Observations,
    this_host: ThisHost,
    /// The masters that each host's NameServer lists.
    masters: BTreeMap<&'static str, &'static [&'static str]>,
    /// Servers whose address starts with one of these do not respond.
    failing: &'static [&'static str],
    failure: fn() -> Outcome,
    probed: Vec<String>,
}

fn listing(names: &[&str]) -> Listing {
    let host = |name: &&str| ListedHost {
        is_standby: false,
        address: (*name).to_owned(),
        name: name.to_uppercase(),
        replicas: (1..=3).map(|port| (port.to_string(), format!("{name}:{port}"))).collect(),
        admin_address: None,
    };
    Listing::new(names.iter().map(host).collect())
}

fn view(masters: &[&str]) -> ExtendedClusterInfo {
    let broker = |address: &&str| {
        let broker_name = address.split_once(':').unwrap().1.to_owned();
        let broker_addrs = [(0, (*address).to_owned())].into();
        (broker_name.clone(), BrokerData { broker_name, broker_addrs, ..BrokerData::default() })
    };
    ExtendedClusterInfo { broker_addr_table: masters.iter().map(broker).collect(), ..ExtendedClusterInfo::default() }
}

fn set(items: &[&str]) -> BTreeSet<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

impl Scene {
    fn new(masters: &'static [&'static str]) -> Scene {
        Scene {
            observations: Observations::default(),
            this_host: ThisHost {
                name: Some("A".to_owned()),
                listing: listing(&["a", "b", "c"]),
                brokers: set(&["a:1", "a:2", "a:3"]),
                name_servers: Vec::from_iter(set(&["a:9", "b:9", "c:9"])),
                name_server_port: Some(9),
                has_proxy: true,
                trusts_routes: true,
                ..ThisHost::default()
            },
            masters: [("a", masters), ("b", masters), ("c", masters)].into(),
            failing: &[],
            failure: || Outcome::TimedOut,
            probed: Vec::new(),
        }
    }

    /// Returns the verdict at the start of the last round.
    fn run(&mut self, rounds: u32) -> Verdict {
        let mut verdict = Verdict::default();
        for _ in 0..rounds {
            let probes = self.observations.begin_round(self.this_host.clone());
            verdict = self.observations.verdict();
            for (address, kind) in probes {
                let outcome = match self.failing.iter().any(|prefix| address.starts_with(*prefix)) {
                    true => (self.failure)(),
                    false => {
                        Outcome::Responded((kind == ServerKind::NameServer).then(|| view(self.masters[&address[..1]])))
                    }
                };
                self.observations.record(&address, outcome);
                self.probed.push(address);
            }
        }
        verdict
    }

    /// Lets all servers respond for a while, and then makes some fail.
    fn lose(&mut self, failing: &'static [&'static str]) -> Verdict {
        assert_eq!(self.run(SETTLE_ROUNDS).standing, Standing::Serving);
        self.failing = failing;
        self.run(SETTLE_ROUNDS)
    }
}

#[test]
fn a_host_is_cut_off_after_the_named_time_and_returns_with_the_first_response() {
    let mut scene = Scene::new(ONE_MASTER_EACH);
    scene.run(SETTLE_ROUNDS);
    scene.failing = &["b", "c"];
    assert_eq!(scene.run(UNREACHABLE_ROUNDS).standing, Standing::Serving);
    let verdict = scene.run(1);
    assert_eq!(verdict.standing, Standing::CutOff);
    assert!(verdict.report.is_cut_off && verdict.turns_route_clients_away);
    assert_eq!((verdict.report.host.as_str(), &verdict.report.unreachable_hosts), ("A", &set(&["B", "C"])));
    assert!(verdict.report.unreachable_masters.is_empty());
    assert!(scene.observations.record("c:9", Outcome::Responded(None)));
    assert_eq!(scene.observations.verdict().standing, Standing::Serving);
}

#[test]
fn a_starting_host_invites_no_clients_before_it_reaches_another_and_turns_none_away() {
    let mut scene = Scene { failing: &["b", "c"], ..Scene::new(&[]) };
    for _ in 0..UNREACHABLE_ROUNDS {
        let verdict = scene.run(1);
        assert!(verdict.is_undecided && verdict.standing == Standing::Serving && !verdict.turns_route_clients_away);
    }
    assert!(scene.observations.record("c:9", Outcome::Responded(None)));
    assert!(!scene.observations.verdict().is_undecided);
}

#[test]
fn masters_are_reported_after_a_cut_only_once_they_have_been_probed_again() {
    let mut scene = Scene::new(ONE_MASTER_EACH);
    assert_eq!(scene.lose(&["b", "c"]).standing, Standing::CutOff);
    scene.observations.record("c:9", Outcome::Responded(None));
    assert!(scene.observations.verdict().report.unreachable_masters.is_empty());
    scene.failing = &["b"];
    assert_eq!(Vec::from_iter(scene.run(SETTLE_ROUNDS).report.unreachable_masters.into_keys()), ["2"]);
}

#[test]
fn a_lack_of_masters_cuts_no_host_off() {
    let verdict = Scene::new(&[]).lose(&["b"]);
    assert_eq!(verdict.standing, Standing::Serving);
    assert!(verdict.lacks_master("1"));
    assert!(!Scene::new(ONE_MASTER_EACH).lose(&["b"]).lacks_master("1"));
    // Without a NameServer, nothing is known about the masters.
    assert!(!Scene::new(&[]).lose(&["a:9", "b:9", "c:9"]).lacks_master("1"));
}

#[test]
fn a_host_has_nothing_to_serve_only_without_replicas_and_masters() {
    for (awaits_operator, masters, expected) in [(true, &[][..], true), (true, &["b:2"], false), (false, &[], false)] {
        let mut scene = Scene::new(masters);
        scene.this_host.awaits_operator = awaits_operator;
        assert!(!scene.run(1).has_nothing_to_serve, "no NameServer has responded yet");
        assert_eq!(scene.run(SETTLE_ROUNDS).has_nothing_to_serve, expected);
    }
}

#[test]
fn a_host_with_a_working_master_is_not_cut_off() {
    let mut scene = Scene::new(ONE_MASTER_EACH);
    scene.this_host.has_working_master = true;
    let verdict = scene.lose(&["b", "c"]);
    assert_eq!((verdict.standing, verdict.report.unreachable_masters.len()), (Standing::Serving, 2));
    // The master is another process on this machine, or runs outside the cluster file.
    for masters in [&["a:7"], &["x:7"]] {
        assert_eq!(Scene::new(masters).lose(&["b", "c"]).standing, Standing::Serving);
    }
}

#[test]
fn a_single_host_serves_and_one_that_starts_without_its_peers_waits_and_reports_it() {
    let mut single = Scene::new(&[]);
    single.this_host.listing = listing(&["a"]);
    single.this_host.name_servers.truncate(1);
    assert_eq!(single.lose(&["a"]).standing, Standing::Serving);

    let mut first = Scene { failing: &["b", "c"], ..Scene::new(&[]) };
    let verdict = first.run(SETTLE_ROUNDS);
    assert_eq!((verdict.standing, verdict.report.is_cut_off), (Standing::Waiting, true));
    first.failing = &["c"];
    assert_eq!(first.run(2).standing, Standing::Serving);
}

#[test]
fn a_host_without_a_cluster_file_knows_the_others_by_their_addresses() {
    let mut scene = Scene::new(ONE_MASTER_EACH);
    scene.this_host.name = None;
    scene.this_host.listing = Listing::default();
    let report = scene.lose(&["b", "c"]).report;
    assert_eq!((report.host.as_str(), report.is_cut_off, &report.unreachable_hosts), ("a", true, &set(&["b", "c"])));
}

#[test]
fn the_name_server_keeps_its_clients_for_a_slave_that_serves_reads() {
    let mut scene = Scene::new(&["b:1"]);
    scene.this_host.has_readable_slave = true;
    let verdict = scene.lose(&["b", "c"]);
    assert_eq!((verdict.standing, verdict.turns_route_clients_away), (Standing::CutOff, false));
}

#[test]
fn a_failed_link_or_port_is_reported_and_only_silent_brokers_are_avoided() {
    let of_b = BTreeMap::from([("2".to_owned(), "b:2".to_owned())]);
    let link = Scene::new(ONE_MASTER_EACH).lose(&["b"]);
    assert_eq!((link.standing, &link.report.unreachable_masters), (Standing::Serving, &of_b));
    assert_eq!(link.silent_brokers, set(&["b:1", "b:2", "b:3"]));
    assert!(link.is_silent("b:9878") && !link.is_silent("c:3"));

    let port = Scene::new(ONE_MASTER_EACH).lose(&["b:2"]);
    assert_eq!((&port.report.unreachable_masters, &port.slow_brokers), (&of_b, &set(&["b:2"])));
    assert!(port.silent_brokers.is_empty() && link.slow_brokers.is_empty());
    assert!(port.report.unreachable_hosts.is_empty() && !port.is_silent("b:9"));

    let refused = Scene { failure: || Outcome::Refused, ..Scene::new(ONE_MASTER_EACH) }.lose(&["b"]);
    assert_eq!(refused.report, link.report);
    assert!(refused.silent_brokers.is_empty() && refused.silent_hosts.is_empty());

    let mut without_proxy = Scene::new(ONE_MASTER_EACH);
    without_proxy.this_host.has_proxy = false;
    assert!(without_proxy.lose(&["b"]).report.unreachable_masters.is_empty());
}

#[test]
fn many_masters_take_turns_until_their_host_fails() {
    const TURNS: u32 = 10;
    let count = MASTER_PROBES_PER_ROUND * TURNS as usize;
    let masters: &[&str] = Vec::from_iter((0..count).map(|index| &*format!("b:{}", 100 + index).leak())).leak();
    let mut scene = Scene::new(masters);
    scene.run(SETTLE_ROUNDS);
    scene.probed.clear();
    scene.run(1);
    // The others are three NameServers and a replica on each of two hosts.
    assert!(scene.probed.len() <= MASTER_PROBES_PER_ROUND + 5, "{:?}", scene.probed);

    scene.failing = &["b:150"];
    assert_eq!(scene.run(TURNS + UNREACHABLE_ROUNDS).slow_brokers, set(&["b:150"]));
    scene.failing = &["b", "c"];
    assert_eq!(scene.run(UNREACHABLE_ROUNDS + 2).standing, Standing::CutOff);
}

#[test]
fn a_master_that_only_other_name_servers_list_is_reported_once_that_has_lasted() {
    let mut scene = Scene::new(ONE_MASTER_EACH);
    scene.masters.insert("a", &["a:1", "c:3"]);
    assert!(scene.run(UNREACHABLE_ROUNDS + 1).report.unlisted_masters.is_empty());
    assert_eq!(Vec::from_iter(scene.run(1).report.unlisted_masters.into_keys()), ["2"]);
    scene.masters.insert("a", ONE_MASTER_EACH);
    assert!(scene.run(2).report.unlisted_masters.is_empty());
}

#[test]
fn a_signed_probe_never_goes_to_an_address_that_anybody_could_have_registered() {
    let mut scene = Scene::new(&["b:2", "x:7"]);
    scene.this_host.trusts_routes = false;
    assert_eq!(scene.lose(&["b", "c", "x"]).standing, Standing::Serving);
    assert!(scene.probed.contains(&"b:2".to_owned()) && !scene.probed.contains(&"x:7".to_owned()));
}

#[test]
fn a_server_that_denies_a_probe_is_reachable_and_hides_no_later_cut() {
    let denial = || outcome_of(ServerKind::NameServer, Command { code: response::NO_PERMISSION, ..Command::default() });
    let mut scene = Scene { failing: &["b", "c"], failure: denial, ..Scene::new(&[]) };
    assert!(scene.run(SETTLE_ROUNDS).report.unreachable_hosts.is_empty());
    scene.failure = || Outcome::TimedOut;
    assert_eq!(scene.run(SETTLE_ROUNDS).standing, Standing::CutOff);
}

#[test]
fn the_name_server_closes_only_while_clients_may_reach_another_one() {
    let closes = |adjust: fn(&mut Scene)| {
        let mut scene = Scene::new(&["b:2"]);
        adjust(&mut scene);
        assert!(!scene.run(SETTLE_ROUNDS).closes_name_server);
        scene.failing = &["b", "c"];
        scene.run(SETTLE_ROUNDS).closes_name_server
    };
    assert!(closes(|_| {}));
    assert!(!closes(|scene| scene.failure = || Outcome::Refused), "the other hosts are down");
    assert!(!closes(|scene| scene.this_host.name_servers.truncate(1)), "it is the only one");
    assert!(!closes(|scene| scene.this_host.has_readable_slave = true));
    assert!(!closes(|scene| scene.this_host.has_working_master = true));
    assert!(!closes(|scene| scene.this_host.has_readable_replica = true));
}

#[test]
fn the_name_server_stays_open_for_a_broker_that_only_its_registration_would_reveal() {
    let mut scene = Scene::new(&["x:7"]);
    assert_eq!(scene.lose(&["b", "c", "x"]).standing, Standing::CutOff);
    scene.masters.insert("a", &[]);
    let verdict = scene.run(SETTLE_ROUNDS);
    assert_eq!((verdict.standing, verdict.closes_name_server), (Standing::CutOff, false));

    let after_start = Scene { failing: &["b", "c"], ..Scene::new(&[]) }.run(SETTLE_ROUNDS);
    assert!(after_start.turns_route_clients_away && !after_start.closes_name_server);
}

#[test]
fn only_the_route_queries_of_stock_clients_are_turned_away() {
    assert!(is_stock_route_query(&Command { language: language::JAVA, ..route_query("t") }));
    assert!(is_stock_route_query(&Command { language: language::GO, ..route_query("t") }));
    assert!(!is_stock_route_query(&Command { language: language::RUST, ..route_query("t") }));
    assert!(!is_stock_route_query(&Command { flag: FLAG_FROM_PROXY, ..route_query("t") }));
    assert!(!is_stock_route_query(&route_query(&format!("{SYNC_BROKER_MEMBER_PREFIX}a"))));
    assert!(!is_stock_route_query(&Command::default()));
}
