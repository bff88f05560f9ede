//! Tests of what the table keeps through elections and restarts. Replica `n` has the address `h<n>` and connection `n`.

use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::ids::{Millis, millis};
use mqcontainer_protocol::json;
use proptest::prelude::*;

use super::elections::FORMER_MASTER_TIME_MAX;
use super::missing::MISSING_TIME_MAX;
use super::saved::{MISSING_WAIT, PERIODIC_REGISTRATION_WAIT, REGISTERED_WAIT};
use super::*;

const START: Duration = Duration::ZERO;
const MEMBER_TOPIC: &str = "rmq_sys_SYNC_BROKER_MEMBER_a";
const CLIENT: RouteView = RouteView { network: None, keeps_former_masters: true };

fn replica(id: i64, number: u64) -> Registration {
    let topics = ["T", MEMBER_TOPIC].map(|topic| (topic.to_owned(), TopicConfig { perm: 6, ..TopicConfig::default() }));
    Registration {
        cluster: "c".into(),
        name: "a".into(),
        id: BrokerId(id),
        address: format!("h{number}"),
        network_addresses: NetworkAddresses::from_header(&format!("outside=o{number}:1")).unwrap(),
        acting_master: Some(false),
        topics: topics.into(),
        uses_elections: true,
        ..Registration::default()
    }
}

fn register(table: &mut Table, registration: Registration) {
    let connection = ConnectionId(registration.address[1..].parse().unwrap());
    table.register(registration, connection, START, &Rules::default()).unwrap();
    table.track_elections(START);
}

fn table_of(registrations: impl IntoIterator<Item = Registration>) -> Table {
    let mut table = Table::default();
    registrations.into_iter().for_each(|registration| register(&mut table, registration));
    table
}

fn kill(table: &mut Table, number: u64) {
    table.on_connection_closed(ConnectionId(number), &Rules::default());
    table.track_elections(START);
}

/// Returns the address to which a producer would send.
fn send_target(table: &Table, topic: &str, view: &RouteView) -> Option<String> {
    let mut route = table.route(topic, None, &Rules { support_acting_master: true, ..Rules::default() }, view)?;
    route.broker_datas[0].broker_addrs.remove(&0).filter(|_| perm::is_writable(route.queue_datas[0].perm))
}

fn clocks_after(downtime: Duration) -> Clocks {
    Clocks { monotonic: START, wall: Millis(millis(downtime)) }
}

fn file_of(table: &Table) -> Vec<u8> {
    json::to_java(&table.saved_brokers(0, clocks_after(Duration::ZERO)))
}

fn restart_in(table: &Table, embedding: &Embedding, downtime: Duration) -> Table {
    let mut restarted = Table::default();
    restarted.restore(json::from_java(&file_of(table)).unwrap(), embedding, clocks_after(downtime));
    restarted
}

fn restart(table: &Table) -> Table {
    restart_in(table, &Embedding::default(), Duration::ZERO)
}

fn awaited(table: &Table, now: Duration) -> String {
    Vec::from_iter(table.awaited(now).map(|replica| replica.address)).join(" ")
}

#[test]
fn only_the_topic_routes_of_clients_keep_a_former_master() {
    let mut table = table_of([replica(0, 1), replica(2, 2)]);
    kill(&mut table, 1);
    assert_eq!(send_target(&table, "T", &CLIENT).unwrap(), "h1");
    assert_eq!(send_target(&table, "T", &RouteView { network: Some("outside".into()), ..CLIENT }).unwrap(), "o1:1");
    assert_eq!(send_target(&table, "T", &RouteView::default()), None);
    assert_eq!(send_target(&table, MEMBER_TOPIC, &CLIENT), None);
    assert_eq!(table.clusters().0["a"].broker_addrs, [(2, "h2".into())].into());
    assert_eq!(table.conflicting_master(&replica(0, 3), ConnectionId(3)), None);
    register(&mut table, replica(0, 2));
    assert_eq!(send_target(&table, "T", &CLIENT).unwrap(), "h2");
}

#[test]
fn a_demoted_master_stays_in_routes_for_a_limited_time() {
    let mut table = table_of([replica(0, 1), replica(1, 1)]);
    table.track_elections(FORMER_MASTER_TIME_MAX / 2);
    assert_eq!(send_target(&table, "T", &CLIENT).unwrap(), "h1");
    let revision = table.revision();
    table.track_elections(FORMER_MASTER_TIME_MAX);
    assert_eq!(send_target(&table, "T", &CLIENT), None);
    assert!(table.revision() > revision, "cached routes must expire");
}

#[test]
fn a_master_leaves_at_once_without_elections_or_survivors() {
    let mut table = table_of([Registration { uses_elections: false, ..replica(0, 1) }, replica(2, 2)]);
    kill(&mut table, 1);
    assert_eq!(send_target(&table, "T", &CLIENT), None);
    let mut table = table_of([replica(0, 1)]);
    kill(&mut table, 1);
    register(&mut table, replica(2, 2));
    assert_eq!(send_target(&table, "T", &CLIENT), None);
}

#[test]
fn queues_stay_writable_with_an_acting_master_unless_they_are_drained() {
    let acting = |id, number| Registration { acting_master: Some(true), ..replica(id, number) };
    let mut table = table_of([acting(0, 1), acting(3, 3)]);
    kill(&mut table, 1);
    assert_eq!(send_target(&table, "T", &CLIENT).unwrap(), "h1");
    register(&mut table, acting(2, 2));
    assert_eq!(send_target(&table, "T", &CLIENT).unwrap(), "h1");
    table.set_write_permission("a", WritePermission::Wipe);
    assert_eq!(send_target(&table, "T", &CLIENT), None);
}

#[test]
fn a_restart_during_an_election_keeps_the_former_master() {
    let mut table = restart(&table_of([replica(0, 1), replica(2, 2)]));
    register(&mut table, replica(2, 2));
    assert_eq!(send_target(&table, "T", &CLIENT).unwrap(), "h1");
}

#[test]
fn saved_replicas_are_awaited_until_they_register_or_their_time_has_passed() {
    let mut table = table_of([replica(0, 1), replica(2, 2), replica(3, 3)]);
    kill(&mut table, 3);
    let mut table = restart(&restart(&table));
    assert_eq!([START, MISSING_WAIT, REGISTERED_WAIT].map(|now| awaited(&table, now)), ["h3 h2 h1", "h2 h1", ""]);
    register(&mut table, replica(2, 9));
    assert_eq!(awaited(&table, START), "h3 h1");
    table.await_periodic_registration("h1", START);
    assert_eq!([REGISTERED_WAIT, PERIODIC_REGISTRATION_WAIT].map(|now| awaited(&table, now)), ["h1", ""]);
    table.end_waits();
    assert_eq!(awaited(&restart(&table), MISSING_WAIT), "h9");
}

#[test]
fn a_missing_broker_keeps_its_topics_and_its_expiry() {
    let mut table = table_of([replica(0, 1)]);
    kill(&mut table, 1);
    let mut table = restart_in(&table, &Embedding::default(), MISSING_TIME_MAX / 2);
    assert_eq!(["T", "U"].map(|topic| table.missing_brokers(Some(topic), None).len()), [1, 0]);
    table.expire(MISSING_TIME_MAX / 2, &Rules::default());
    assert_eq!(table.missing_brokers(None, None), []);
}

#[test]
fn brokers_of_another_configuration_are_not_restored() {
    let table = table_of([replica(0, 1), replica(2, 2)].map(|it| Registration { origin: Origin::Embedded, ..it }));
    let restored_count = |port, configured_count| {
        let embedding = Embedding { port, broker_names: vec!["a".into(); configured_count] };
        restart_in(&table, &embedding, Duration::ZERO).missing_brokers(None, None).len()
    };
    assert_eq!([0, 1, 2].map(|count| restored_count(0, count)), [0, 1, 2]);
    assert_eq!(restored_count(9877, 2), 0);
}

#[test]
fn a_name_has_held_data_until_that_is_cleared_or_the_name_is_forgotten() {
    assert_eq!(table_of([replica(0, 1)]).broker_record("a").data_holder, None);
    let holders = [replica(2, 2), replica(0, 1), replica(3, 3)].map(|it| Registration { holds_data: true, ..it });
    let table = table_of(holders);
    let holder_after = |event: fn(&mut Table)| {
        let mut table = restart(&table);
        event(&mut table);
        register(&mut table, replica(0, 1));
        restart(&table).broker_record("a").data_holder
    };
    assert_eq!(holder_after(|_| ()).unwrap(), "h1");
    assert_eq!(holder_after(|table| assert!(table.clear_data_holder("a"))), None);
    assert_eq!(holder_after(|table| assert!(table.forget_missing("a"))), None);
    assert_eq!(holder_after(|table| drop(table.expire(MISSING_TIME_MAX, &Rules::default()))), None);
}

proptest! {
    /// An event without an id kills the replica.
    #[test]
    fn every_change_is_saved_and_restored(events in prop::collection::vec((1..5u64, prop::option::of(0..4i64), any::<bool>()), 0..20)) {
        let mut table = Table::default();
        for (number, id, holds_data) in events {
            let (file, revision) = (file_of(&table), table.brokers_revision());
            match id {
                Some(id) => register(&mut table, Registration { holds_data, ..replica(id, number) }),
                None => kill(&mut table, number),
            }
            prop_assert!(file_of(&table) == file || table.brokers_revision() > revision);
        }
        prop_assert_eq!(file_of(&restart(&table)), file_of(&table));
    }
}
