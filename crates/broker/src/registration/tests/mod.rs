//! Scenario tests of the registration plan: each feeds in events and checks the resulting calls.
//!
//! Brokers have names such as `a`, and NameServers have names such as `n` and `m`. An event with two names takes the
//! NameServer first and the broker second. A call is written as its kind, broker and NameServer: `Register a at n`. A
//! `Query` call asks whether the NameServer has the broker's data version, and a `Members` call asks for the brokers of
//! its group.

mod slaves;

use std::time::Duration;

use mqcontainer_protocol::body::register::RegisterBrokerBody;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, Millis};

use super::plan::{Call, CallKind, Outcome, RegistrationPlan, Timestamps, next_round};
use super::{ActingMasterOptions, NameServerStatus, Registration};
use crate::{MasterAddresses, Members};

enum Event {
    /// Advances the time by this many seconds.
    Wait(u64),
    /// Adds a broker, or reports that its topics have changed.
    Update(&'static str),
    /// Like `Update`, with `forceRegister` off. Such a broker first asks whether the NameServer has its current data
    /// version, and skips the periodic registration if so.
    UpdateWithoutForceRegister(&'static str),
    /// Updates a broker that has `enableSlaveActingMaster`, with a heartbeat every 2 s and a member query every 3 s.
    /// The flag marks it as pre-online (still catching up, and not to be registered).
    UpdateWithActingMasterEnabled(&'static str, bool),
    /// Requests an immediate member query, as after a notification that the broker's group has changed.
    QueryMembers(&'static str),
    /// Removes a broker, which is then unregistered.
    Remove(&'static str),
    /// Gives up the pending unregistration of a removed broker.
    AbandonUnregister(&'static str),
    /// Replaces the list of NameServers.
    NameServers(&'static [&'static str]),
    /// A registration, data version query or unregistration has ended.
    Completed(&'static str, &'static str, Outcome),
    /// A heartbeat was sent.
    HeartbeatSent(&'static str, &'static str),
    /// The result of a member query: the members' ids, or `None` for a failure.
    MembersResponse(&'static str, &'static str, Option<&'static [i64]>),
    /// The connection to this NameServer was lost.
    ConnectionLost(&'static str),
}

use Event::{
    AbandonUnregister, Completed, ConnectionLost, HeartbeatSent, MembersResponse, NameServers, QueryMembers, Remove,
    Update, UpdateWithActingMasterEnabled, UpdateWithoutForceRegister, Wait,
};

/// Returns the event of a registration or unregistration that succeeded.
fn succeeded(server: &'static str, broker: &'static str) -> Event {
    Completed(server, broker, Outcome::Done)
}

/// Returns the event of a registration or unregistration that did not reach the NameServer.
fn failed(server: &'static str, broker: &'static str) -> Event {
    Completed(server, broker, Outcome::Unreachable("refused".into()))
}

fn identity(name: &str) -> BrokerIdentity {
    BrokerIdentity { cluster: "c".into(), name: name.into(), id: BrokerId(0) }
}

fn registration(name: &str) -> Registration {
    Registration {
        identity: identity(name),
        id: BrokerId(0),
        address: format!("{name}:1"),
        ha_address: format!("{name}:2"),
        network_addresses: Default::default(),
        zone: None,
        acting_master: None,
        uses_elections: false,
        holds_data: false,
        generation: Default::default(),
        period: Duration::from_secs(30),
        timeout: Duration::from_secs(24),
        force_register: true,
        credentials: None,
        body: RegisterBrokerBody::default(),
    }
}

fn describe_call(call: &Call) -> String {
    format!("{:?} {} at {}", call.kind, call.payload.registration.identity.name, call.server)
}

/// A plan, the current time, and the calls in flight.
struct Scenario {
    plan: RegistrationPlan,
    seconds: u64,
    in_flight: Vec<Call>,
}

impl Scenario {
    fn new() -> Scenario {
        Scenario { plan: RegistrationPlan::default(), seconds: 100, in_flight: Vec::new() }
    }

    fn now(&self) -> Timestamps {
        Timestamps { monotonic: Duration::from_secs(self.seconds), wall: Millis(0) }
    }

    fn complete(&mut self, server: &str, broker: &str, kinds: &[CallKind], outcome: Outcome) {
        let is_match = |call: &Call| {
            let name = &call.payload.registration.identity.name;
            (call.server.as_str(), name.as_str()) == (server, broker) && kinds.contains(&call.kind)
        };
        let index = self.in_flight.iter().position(is_match).expect("only a call in flight can complete");
        let kind = self.in_flight.remove(index).kind;
        self.plan.complete(server, &identity(broker), kind, outcome, self.now());
    }

    /// Applies an event and returns the calls sent as a result.
    fn apply(&mut self, event: Event) -> Vec<String> {
        let (now, previous_status) = (self.now(), self.plan.status());
        let mut previous_members = self.plan.members().clone();
        let mut update = |registration| {
            self.plan.update(registration, now);
        };
        match event {
            Wait(wait) => self.seconds += wait,
            Update(name) => update(registration(name)),
            UpdateWithoutForceRegister(name) => update(Registration { force_register: false, ..registration(name) }),
            UpdateWithActingMasterEnabled(name, is_pre_online) => {
                update(Registration { acting_master: Some(acting_master_options(is_pre_online)), ..registration(name) })
            }
            QueryMembers(name) => self.plan.schedule_member_query(&identity(name), now),
            Remove(name) => self.plan.remove(&identity(name)),
            AbandonUnregister(name) => self.plan.abandon_unregister(&identity(name)),
            NameServers(list) => {
                self.plan.set_name_servers(&list.iter().map(ToString::to_string).collect::<Vec<_>>(), now);
            }
            Completed(server, broker, outcome) => {
                self.complete(server, broker, &[CallKind::Register, CallKind::Query, CallKind::Unregister], outcome);
            }
            HeartbeatSent(server, broker) => self.complete(server, broker, &[CallKind::Heartbeat], Outcome::Done),
            MembersResponse(server, broker, ids) => {
                let unreachable = || Outcome::Unreachable("refused".into());
                self.complete(
                    server,
                    broker,
                    &[CallKind::Members],
                    ids.map(members).map_or_else(unreachable, Outcome::Members),
                );
            }
            ConnectionLost(server) => self.plan.connection_lost(server, now),
        }
        let calls = self.plan.take_due_calls(self.now());
        let next = self.plan.next_due();
        assert!(next.is_none_or(|due| due > self.now().monotonic), "the plan must send every call that is due");
        let changed = self.plan.take_changed();
        assert_eq!(self.plan.status_from(previous_status, &changed), self.plan.status());
        let mut members = self.plan.members().clone();
        for table in [&mut members, &mut previous_members] {
            table.retain(|broker, _| !changed.contains(broker));
        }
        assert_eq!(members, previous_members, "the registrar publishes only the brokers that are marked as changed");
        let sent = calls.iter().map(describe_call).collect();
        self.in_flight.extend(calls);
        sent
    }
}

fn acting_master_options(is_pre_online: bool) -> ActingMasterOptions {
    ActingMasterOptions {
        is_pre_online,
        heartbeat_interval: Duration::from_secs(2),
        not_active_timeout: Duration::from_secs(10),
        member_query_interval: Duration::from_secs(3),
        uses_legacy_requests: false,
    }
}

fn members(ids: &[i64]) -> Members {
    Members(ids.iter().map(|id| (BrokerId(*id), format!("h{id}:1"))).collect())
}

/// Applies the events in order. `expected` has one list per event, with the calls sent after that event. `registered`
/// lists the registrations that exist at the end, such as `a at n`.
fn check(events: impl IntoIterator<Item = Event>, expected: &[&[&str]], registered: &[&str]) {
    let mut scenario = Scenario::new();
    let sent: Vec<_> = events.into_iter().map(|event| scenario.apply(event)).collect();
    assert_eq!(sent, expected);
    let registrations = scenario.plan.status().into_iter().flat_map(|status| {
        status.registered.into_iter().map(move |identity| format!("{} at {}", identity.name, status.address))
    });
    assert_eq!(registrations.collect::<Vec<_>>(), registered);
}

#[test]
fn a_slow_name_server_does_not_delay_registration_with_the_others() {
    check(
        [
            NameServers(&["n1", "n2"]),
            Update("a"),
            succeeded("n2", "a"),
            Wait(31),
            succeeded("n2", "a"),
            succeeded("n1", "a"),
        ],
        &[&[], &["Register a at n1", "Register a at n2"], &[], &["Register a at n2"], &[], &[]],
        &["a at n1", "a at n2"],
    );
}

#[test]
fn updates_during_a_call_are_coalesced_into_the_next_call() {
    check(
        [NameServers(&["n"]), Update("a"), Update("a"), Update("a"), succeeded("n", "a"), succeeded("n", "a")],
        &[&[], &["Register a at n"], &[], &[], &["Register a at n"], &[]],
        &["a at n"],
    );
}

#[test]
fn only_a_refusing_name_server_is_retried_with_backoff() {
    let check = |outcome: Outcome, delays_millis: [u64; 4]| {
        let mut scenario = Scenario::new();
        scenario.apply(NameServers(&["n"]));
        scenario.apply(Update("a"));
        for delay in delays_millis {
            scenario.apply(Completed("n", "a", outcome.clone()));
            assert!(scenario.apply(Update("a")).is_empty(), "an update must not shorten the delay");
            assert_eq!(scenario.plan.next_due(), Some(scenario.now().monotonic + Duration::from_millis(delay)));
            assert_eq!(scenario.apply(Wait(delay.div_ceil(1000))), ["Register a at n"]);
        }
        scenario.apply(succeeded("n", "a"));
        assert_eq!(scenario.plan.status()[0].registered, [identity("a")]);
    };
    check(Outcome::Failed("code 1".into()), [1000, 2000, 4000, 5000]);
    check(Outcome::Unreachable("refused".into()), [500; 4]);
}

#[test]
fn lost_connection_triggers_immediate_registration() {
    check(
        [NameServers(&["n", "m"]), Update("a"), succeeded("n", "a"), succeeded("m", "a"), ConnectionLost("n")],
        &[&[], &["Register a at m", "Register a at n"], &[], &[], &["Register a at n"]],
        &["a at m"],
    );
}

#[test]
fn without_force_register_a_broker_registers_only_when_its_data_version_differs() {
    let start = || [NameServers(&["n"]), UpdateWithoutForceRegister("a"), succeeded("n", "a"), Wait(30)];
    check(
        start().into_iter().chain([Completed("n", "a", Outcome::VersionCompared { differs: false }), Wait(30)]),
        &[&[], &["Register a at n"], &[], &["Query a at n"], &[], &["Query a at n"]],
        &["a at n"],
    );
    check(
        start()
            .into_iter()
            .chain([Completed("n", "a", Outcome::VersionCompared { differs: true }), succeeded("n", "a")]),
        &[&[], &["Register a at n"], &[], &["Query a at n"], &["Register a at n"], &[]],
        &["a at n"],
    );
    check(
        start()
            .into_iter()
            .chain([UpdateWithoutForceRegister("a"), Completed("n", "a", Outcome::VersionCompared { differs: false })]),
        &[&[], &["Register a at n"], &[], &["Query a at n"], &[], &["Register a at n"]],
        &["a at n"],
    );
}

#[test]
fn heartbeats_go_only_to_name_servers_that_know_the_broker() {
    let timed_out = || Completed("n", "a", Outcome::Unreachable("too slow".into()));
    check(
        [
            NameServers(&["n", "m"]),
            UpdateWithActingMasterEnabled("a", false),
            succeeded("n", "a"),
            Wait(2),
            HeartbeatSent("n", "a"),
            // Heartbeats continue when a registration hangs and fails, but stop when the connection is lost.
            Wait(28),
            HeartbeatSent("n", "a"),
            Wait(2),
            timed_out(),
            HeartbeatSent("n", "a"),
            Wait(1),
            Wait(1),
            ConnectionLost("n"),
            Wait(4),
        ],
        &[
            &[],
            &["Register a at m", "Members a at m", "Register a at n", "Members a at n"],
            &[],
            &["Heartbeat a at n"],
            &[],
            &["Register a at n", "Heartbeat a at n"],
            &[],
            &["Heartbeat a at n"],
            &[],
            &[],
            &["Register a at n"],
            &["Heartbeat a at n"],
            &[],
            &[],
        ],
        &[],
    );
}

#[test]
fn pre_online_broker_only_queries_members() {
    check(
        [
            NameServers(&["n"]),
            UpdateWithActingMasterEnabled("a", true),
            MembersResponse("n", "a", Some(&[])),
            Wait(3),
            // A topic change of a pre-online broker is not registered.
            UpdateWithActingMasterEnabled("a", true),
            UpdateWithActingMasterEnabled("a", false),
            succeeded("n", "a"),
            Remove("a"),
            // After a restart the broker is first unregistered and then queries the members again.
            UpdateWithActingMasterEnabled("a", true),
            succeeded("n", "a"),
        ],
        &[
            &[],
            &["Members a at n"],
            &[],
            &["Members a at n"],
            &[],
            &["Register a at n"],
            &[],
            &["Unregister a at n"],
            &[],
            &["Members a at n"],
        ],
        &[],
    );
    // The broker is removed while its registration is in flight.
    check(
        [
            NameServers(&["n"]),
            UpdateWithActingMasterEnabled("a", false),
            Remove("a"),
            UpdateWithActingMasterEnabled("a", true),
            succeeded("n", "a"),
            succeeded("n", "a"),
        ],
        &[&[], &["Register a at n", "Members a at n"], &[], &[], &["Unregister a at n"], &["Members a at n"]],
        &[],
    );
}

#[test]
fn group_change_triggers_an_immediate_member_query() {
    check(
        [
            NameServers(&["n"]),
            UpdateWithActingMasterEnabled("a", true),
            // The group changes while a query is in flight. Its response may predate the change, so a second query must
            // follow.
            QueryMembers("a"),
            MembersResponse("n", "a", Some(&[1])),
            MembersResponse("n", "a", Some(&[0, 1])),
            QueryMembers("a"),
            QueryMembers("unknown"),
        ],
        &[&[], &["Members a at n"], &[], &["Members a at n"], &[], &["Members a at n"], &[]],
        &[],
    );
}

#[test]
fn member_is_removed_when_every_reachable_name_server_has_dropped_it() {
    // Asserts the member ids that the plan knows after `events`; `None` if it knows no members yet.
    let check = |events: Vec<Event>, expected: Option<&[i64]>| {
        let mut scenario = Scenario::new();
        for event in [NameServers(&["n", "m"]), UpdateWithActingMasterEnabled("a", true)].into_iter().chain(events) {
            scenario.apply(event);
        }
        assert_eq!(scenario.plan.members().get(&identity("a")), expected.map(members).as_ref());
    };
    let both_respond =
        || vec![MembersResponse("n", "a", Some(&[0, 1])), MembersResponse("m", "a", Some(&[1, 2])), Wait(3)];
    let after_both = |more: Vec<Event>| both_respond().into_iter().chain(more).collect::<Vec<_>>();
    check(vec![], None);
    check(vec![MembersResponse("n", "a", None)], None);
    // An empty list may only mean that this NameServer has just started, so the plan waits for the other one.
    check(vec![MembersResponse("n", "a", Some(&[]))], None);
    check(vec![MembersResponse("n", "a", Some(&[])), MembersResponse("m", "a", Some(&[1]))], Some(&[1]));
    check(vec![MembersResponse("n", "a", Some(&[])), MembersResponse("m", "a", None)], Some(&[]));
    check(both_respond(), Some(&[0, 1, 2]));
    check(after_both(vec![MembersResponse("n", "a", Some(&[1]))]), Some(&[1, 2]));
    // A failing NameServer's earlier response is discarded, but the last known members are kept if all NameServers
    // fail.
    check(after_both(vec![MembersResponse("n", "a", None)]), Some(&[1, 2]));
    check(after_both(vec![MembersResponse("n", "a", None), MembersResponse("m", "a", None)]), Some(&[1, 2]));
    check(
        after_both(vec![
            MembersResponse("n", "a", None),
            MembersResponse("m", "a", None),
            Wait(3),
            MembersResponse("m", "a", Some(&[])),
        ]),
        Some(&[]),
    );
    check(after_both(vec![NameServers(&["n"])]), Some(&[0, 1]));
    check(after_both(vec![Remove("a")]), None);
}

#[test]
fn a_removed_broker_is_unregistered_from_each_name_server_that_may_know_it() {
    check(
        [
            NameServers(&["n", "m", "o"]),
            Update("a"),
            succeeded("n", "a"),
            failed("o", "a"),
            Remove("a"),
            succeeded("m", "a"),
            succeeded("n", "a"),
            failed("m", "a"),
            Wait(100),
        ],
        &[
            &[],
            &["Register a at m", "Register a at n", "Register a at o"],
            &[],
            &[],
            &["Unregister a at n"],
            &["Unregister a at m"],
            &[],
            &[],
            &[],
        ],
        &[],
    );
    // A broker that returns during its unregistration registers again afterwards.
    check(
        [
            NameServers(&["n"]),
            Update("a"),
            succeeded("n", "a"),
            Remove("a"),
            Update("a"),
            succeeded("n", "a"),
            succeeded("n", "a"),
        ],
        &[&[], &["Register a at n"], &[], &["Unregister a at n"], &[], &["Register a at n"], &[]],
        &["a at n"],
    );
    check(
        [NameServers(&["n"]), Update("a"), Remove("a"), AbandonUnregister("a"), succeeded("n", "a"), Wait(100)],
        &[&[], &["Register a at n"], &[], &[], &[], &[]],
        &[],
    );
}

#[test]
fn the_list_of_name_servers_may_change() {
    check(
        [
            NameServers(&["n", "m"]),
            Update("a"),
            succeeded("m", "a"),
            NameServers(&["m", "o"]),
            succeeded("n", "a"),
            succeeded("o", "a"),
        ],
        &[&[], &["Register a at m", "Register a at n"], &[], &["Register a at o"], &[], &[]],
        &["a at m", "a at o"],
    );
    check([Update("a"), NameServers(&["n"]), NameServers(&[])], &[&[], &["Register a at n"], &[]], &[]);
}

#[test]
fn an_update_is_complete_when_every_name_server_has_it_or_is_known_to_fail() {
    let now = Timestamps { monotonic: Duration::from_secs(1), wall: Millis(0) };
    let mut plan = RegistrationPlan::default();
    plan.set_name_servers(&["n".into(), "m".into()], now);
    let revision = plan.update(registration("a"), now);
    assert_eq!(
        plan.take_due_calls(now).iter().map(|call| call.kind).collect::<Vec<_>>(),
        [CallKind::Register, CallKind::Register]
    );
    assert!(!plan.is_update_complete(&identity("a"), revision));
    plan.complete("n", &identity("a"), CallKind::Register, Outcome::Done, now);
    assert!(!plan.is_update_complete(&identity("a"), revision));
    plan.complete("m", &identity("a"), CallKind::Register, Outcome::Unreachable("refused".into()), now);
    assert!(plan.is_update_complete(&identity("a"), revision));
    let next = plan.update(registration("a"), now);
    assert!(!plan.is_update_complete(&identity("a"), next));
}

#[test]
fn a_process_counts_as_refused_if_every_responding_name_server_refuses_it_now() {
    let refusing = NameServerStatus {
        address: "a:1".into(),
        reachable: Some(true),
        last_success: Some(Millis(1)),
        last_error: Some((Millis(2), "wrong password".into())),
        registered: Vec::new(),
    };
    let down = NameServerStatus { reachable: Some(false), ..refusing.clone() };
    let recovered = NameServerStatus { last_success: Some(Millis(3)), ..refusing.clone() };
    let is_refused = |servers: &[_]| NameServerStatus::refusal_by_all(servers).is_some();
    assert!(is_refused(&[down.clone(), refusing.clone()]));
    assert!(!is_refused(&[down]));
    assert!(!is_refused(&[refusing, recovered]));
}

#[test]
fn a_broker_added_again_as_pre_online_keeps_querying_members() {
    for (event, expected) in [
        (ConnectionLost("n"), vec!["Members a at n"]),
        (AbandonUnregister("a"), vec!["Unregister a at n", "Members a at n"]),
    ] {
        let mut scenario = Scenario::new();
        for setup in [NameServers(&["n"]), Update("a"), succeeded("n", "a")] {
            scenario.apply(setup);
        }
        // Change the plan directly, so that the unregistration is not sent before the event.
        let pre_online = Registration { acting_master: Some(acting_master_options(true)), ..registration("a") };
        scenario.plan.remove(&identity("a"));
        scenario.plan.update(pre_online, scenario.now());
        assert_eq!(scenario.apply(event), expected);
    }
}

#[test]
fn a_former_master_lets_its_successor_register_first() {
    let mut scenario = Scenario::new();
    scenario.apply(NameServers(&["n"]));
    for next in [Wait(1), Update("a")] {
        scenario.apply(Update("a"));
        scenario.apply(succeeded("n", "a"));
        // The periodic registration that becomes due must not claim the role again.
        scenario.apply(Wait(29));
        scenario.plan.update(Registration { id: BrokerId(1), ..registration("a") }, scenario.now());
        assert!(scenario.apply(Wait(1)).is_empty());
        assert_eq!(scenario.apply(next), ["Register a at n"]);
        scenario.apply(succeeded("n", "a"));
    }
}

#[test]
fn a_master_says_once_that_it_was_a_slave_if_it_never_registered_as_one() {
    let mut scenario = Scenario::new();
    scenario.apply(NameServers(&["n"]));
    let demote = |scenario: &mut Scenario| {
        scenario.plan.update(Registration { id: BrokerId(1), ..registration("a") }, scenario.now());
    };
    let says_so = |scenario: &mut Scenario, event| {
        assert_eq!(scenario.apply(event), ["Register a at n"]);
        let was_slave = scenario.in_flight[0].was_slave;
        scenario.apply(succeeded("n", "a"));
        was_slave
    };
    assert!(!says_so(&mut scenario, Update("a")));
    demote(&mut scenario);
    assert!(says_so(&mut scenario, Update("a")));
    assert!(!says_so(&mut scenario, Wait(30)));
    demote(&mut scenario);
    assert!(!says_so(&mut scenario, Wait(2)));
    assert!(!says_so(&mut scenario, Update("a")));
}

#[test]
fn periodic_requests_share_a_tick_and_are_never_late() {
    let due = |now, period| next_round(Duration::from_millis(now), Duration::from_millis(period)).as_millis();
    assert_eq!([2_000, 2_001, 2_999].map(|now| due(now, 30_000)), [32_000; 3]);
    assert_eq!([2_000, 2_001, 2_199].map(|now| due(now, 200)), [2_200; 3]);
}
