//! Scenario tests of the route table: each applies events and checks the results and the final state.
//!
//! Broker names are `a`, `b` and so on, addresses are `h0`, `h1` and so on, and topics are `T`, `U` and so on.
//! `register("a", 0, "h1", 1)` registers broker name `a` with id 0 from address `h1` over connection 1, with the topics
//! `T` and `U`. `.version(2, 1)` gives its `DataVersion` the state version 2 and the counter 1, and `.acting(..)` sets
//! `enableActingMaster`, which brokers before 5.0 omit (`None`). The expected lines are:
//!
//! - First the results of the events, in order. `a:0 gone` means that broker `a` with id 0 was removed, `a:0 outdated`
//!   that its registration was ignored, and `a:1 master h0 h0-ha` that the slave received its master's client and HA
//!   addresses. `tell h1 that ...` is a notification to `h1` of a new lowest id, in which `off` is the address that
//!   went offline and `ha` is the HA address that came online.
//! - Then one line per broker name: `a 0=h0 1=h1` lists each id with its address.
//! - Then one line per topic: `T a=6 b=4` lists each broker name with its permission, where 6 is read-write and 4 is
//!   read-only.

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_protocol::body::route::QueueData;
use mqcontainer_protocol::body::topic::TopicConfig;
use proptest::prelude::*;

use super::*;

/// One event of a scenario.
#[derive(Clone, Debug)]
enum Step {
    /// Registers a broker. `version` is the state version and the counter of its data version, and `acting` is
    /// `enableActingMaster`.
    Register {
        name: &'static str,
        id: i64,
        address: &'static str,
        connection: u64,
        version: (i64, i64),
        acting: Option<bool>,
        topics: &'static [&'static str],
    },
    /// Unregisters the broker with this name and address.
    Unregister(&'static str, &'static str),
    /// Closes the connection with this id.
    Close(u64),
    /// Advances the time by this many seconds without heartbeats, then scans for expired brokers.
    Elapse(u64),
    /// A heartbeat of the broker with this name and address.
    Heartbeat(&'static str, &'static str),
    /// Deletes a topic from the given cluster, or from all clusters.
    DeleteTopic(&'static str, Option<&'static str>),
    /// Wipes or adds the write permission of a broker name. Its result, such as `2 topics of a`, counts the affected
    /// topics.
    SetPermission(&'static str, WritePermission),
    /// Registers a topic on a broker. The fields are the topic and the broker name.
    RegisterTopic(&'static str, &'static str),
    /// Queries the route of a topic.
    Route(&'static str),
}

use Step::{Close, DeleteTopic, Elapse, Heartbeat, Register, RegisterTopic, Route, SetPermission, Unregister};

const CLUSTER: &str = "c";

fn register(name: &'static str, id: i64, address: &'static str, connection: u64) -> Step {
    Register { name, id, address, connection, version: (0, 1), acting: Some(false), topics: &["T", "U"] }
}

impl Step {
    fn version(self, state: i64, counter: i64) -> Step {
        let Register { name, id, address, connection, acting, topics, .. } = self else { panic!("not a registration") };
        Register { name, id, address, connection, version: (state, counter), acting, topics }
    }
    fn acting(self, acting: Option<bool>) -> Step {
        let Register { name, id, address, connection, version, topics, .. } = self else {
            panic!("not a registration")
        };
        Register { name, id, address, connection, version, acting, topics }
    }
    fn topics(self, topics: &'static [&'static str]) -> Step {
        let Register { name, id, address, connection, version, acting, .. } = self else {
            panic!("not a registration")
        };
        Register { name, id, address, connection, version, acting, topics }
    }
}

struct Scenario {
    table: Table,
    rules: Rules,
    now: Duration,
    output: Vec<String>,
}

impl Scenario {
    fn new(rules: Rules, limits: Limits) -> Scenario {
        Scenario { table: Table::new(limits), rules, now: Duration::from_secs(1000), output: Vec::new() }
    }

    fn step(&mut self, step: Step) {
        match step {
            Register { name, id, address, connection, version, acting, topics } => {
                let registration = registration(name, id, address, version, acting, topics);
                let connection = ConnectionId(connection);
                match self.table.register(registration, connection, self.now, &self.rules) {
                    Ok(registered) => {
                        if registered.outdated {
                            self.output.push(format!("{name}:{id} outdated"));
                        }
                        self.output
                            .extend(registered.master.map(|(master, ha)| format!("{name}:{id} master {master} {ha}")));
                        self.output.extend(registered.notification.map(describe_notification));
                    }
                    Err(refused) => self.output.push(format!("{name}:{id} {refused:?}")),
                }
            }
            Unregister(name, address) => {
                let removed = self.table.unregister(CLUSTER, name, address, &self.rules);
                self.record_removal(removed);
            }
            Close(connection) => {
                let removed = self.table.on_connection_closed(ConnectionId(connection), &self.rules);
                self.record_removal(removed);
            }
            Elapse(seconds) => {
                self.now += Duration::from_secs(seconds);
                let removed = self.table.expire(self.now, &self.rules);
                self.record_removal(removed);
            }
            Heartbeat(name, address) => self.table.record_heartbeat(CLUSTER, name, address, self.now),
            DeleteTopic(topic, cluster) => self.table.delete_topic(topic, cluster),
            SetPermission(broker, permission) => {
                let count = self.table.set_write_permission(broker, permission);
                self.output.push(format!("{count} topics of {broker}"));
            }
            RegisterTopic(topic, broker_name) => {
                let queues = QueueData {
                    broker_name: broker_name.into(),
                    perm: 6,
                    read_queue_nums: 1,
                    write_queue_nums: 1,
                    topic_sys_flag: 0,
                };
                if self.table.register_topic(topic, &[queues]).is_err() {
                    self.output.push(format!("{topic} on {broker_name} ignored"));
                }
            }
            Route(topic) => {
                let route = self.table.route(topic, None, &self.rules, &RouteView::default());
                self.output.push(match route {
                    None => format!("no route to {topic}"),
                    Some(route) => {
                        let brokers = route.broker_datas.iter();
                        format!("route {topic}: {:?}", brokers.map(|broker| &broker.broker_addrs).collect::<Vec<_>>())
                    }
                });
            }
        }
        self.table.check_invariants();
    }

    fn record_removal(&mut self, removed: RemovedBrokers) {
        self.output
            .extend(removed.brokers.iter().map(|(identity, _)| format!("{}:{} gone", identity.name, identity.id)));
        self.output.extend(removed.notifications.into_iter().map(describe_notification));
    }

    /// Returns the recorded output, then the brokers, then the topics as `topic broker=perm`.
    fn summary(self) -> Vec<String> {
        let mut lines = self.output;
        for (name, group) in &self.table.groups {
            let members = group.members.iter().map(|(id, member)| format!(" {id}={}", member.address));
            lines.push(format!("{name}{}", members.collect::<String>()));
        }
        for (topic, entry) in &self.table.topics {
            let queues =
                entry.queues.iter().map(|(name, queues)| format!(" {name}={}", self.table.permission(name, queues)));
            lines.push(format!("{topic}{}", queues.collect::<String>()));
        }
        lines
    }
}

fn describe_notification(change: MinBrokerChanged) -> String {
    format!(
        "tell {} that {}:{} at {} is lowest, off {:?}, ha {:?}",
        change.to.join(" "),
        change.name,
        change.min_id,
        change.min_address,
        change.offline_address,
        change.ha_address
    )
}

fn registration(
    name: &str,
    id: i64,
    address: &str,
    (state_version, counter): (i64, i64),
    acting_master: Option<bool>,
    topics: &[&str],
) -> Registration {
    let config = |topic: &&str| {
        let config = TopicConfig {
            topic_name: (*topic).into(),
            perm: 6,
            read_queue_nums: 4,
            write_queue_nums: 4,
            ..TopicConfig::default()
        };
        ((*topic).to_owned(), config)
    };
    Registration {
        cluster: CLUSTER.into(),
        name: name.into(),
        id: BrokerId(id),
        address: address.into(),
        ha_address: format!("{address}-ha"),
        acting_master,
        version: DataVersion { state_version, counter, ..DataVersion::default() },
        topics: topics.iter().map(config).collect(),
        ..Registration::default()
    }
}

fn check_with(rules: Rules, limits: Limits, steps: impl IntoIterator<Item = Step>, expected: &[&str]) {
    let mut scenario = Scenario::new(rules, limits);
    for step in steps {
        scenario.step(step);
    }
    assert_eq!(scenario.summary(), expected);
}

fn check(steps: impl IntoIterator<Item = Step>, expected: &[&str]) {
    check_with(Rules::default(), Limits::default(), steps, expected);
}

const ACTING_MASTER_RULES: Rules = Rules {
    support_acting_master: true,
    notify_min_broker_id_changed: true,
    delete_topic_with_registration: false,
    order_message: false,
    return_order_topics: true,
};

fn check_with_acting_master(steps: impl IntoIterator<Item = Step>, expected: &[&str]) {
    check_with(ACTING_MASTER_RULES, Limits::default(), steps, expected);
}

#[test]
fn topics_are_added_and_removed_with_their_broker() {
    check([register("a", 0, "h1", 1), register("b", 0, "h2", 2)], &["a 0=h1", "b 0=h2", "T a=6 b=6", "U a=6 b=6"]);
    check(
        [register("a", 0, "h1", 1), register("b", 0, "h2", 2).topics(&["T", "V"]), Unregister("a", "h1")],
        &["a:0 gone", "b 0=h2", "T b=6", "V b=6"],
    );
    check([register("a", 0, "h1", 1), Unregister("a", "other"), Unregister("b", "h1")], &["a 0=h1", "T a=6", "U a=6"]);
    check([register("a", 0, "h1", 1), Elapse(120), Elapse(1)], &["a:0 gone"]);
    check([register("a", 0, "h1", 1), Elapse(100), Heartbeat("a", "h1"), Elapse(100)], &["a 0=h1", "T a=6", "U a=6"]);
}

#[test]
fn closing_a_connection_removes_all_brokers_registered_over_it() {
    check(
        [register("a", 0, "h1", 1), register("b", 0, "h2", 1), register("c", 0, "h3", 2), Close(1)],
        &["a:0 gone", "b:0 gone", "c 0=h3", "T c=6", "U c=6"],
    );
    // The broker registers again over a new connection before the old connection closes.
    check([register("a", 0, "h1", 1), register("a", 0, "h1", 2), Close(1)], &["a 0=h1", "T a=6", "U a=6"]);
    check(
        [register("a", 0, "h1", 1), register("b", 0, "h2", 1), Elapse(100), Heartbeat("b", "h2"), Elapse(50)],
        &["a:0 gone", "b 0=h2", "T b=6", "U b=6"],
    );
}

#[test]
fn a_first_registration_with_one_topic_is_refused_and_leaves_the_table_unchanged() {
    // As in Java, a registration with exactly one topic is an incremental update, so the broker must already be known.
    check([register("a", 0, "h1", 1).topics(&["T"])], &["a:0 SingleTopic { name: \"a\", id: BrokerId(0) }"]);
    check(
        [register("a", 0, "h1", 1), register("a", 0, "h1", 1).topics(&["V"]).version(0, 2)],
        &["a 0=h1", "T a=6", "U a=6", "V a=6"],
    );
    check([register("a", 0, "h1", 1).topics(&[])], &["a 0=h1"]);
}

#[test]
fn an_address_has_one_id_and_an_id_one_address() {
    // A slave registers again as master from the same address, which removes its slave id.
    check([register("a", 1, "h1", 1), register("a", 0, "h1", 1)], &["a 0=h1", "T a=6", "U a=6"]);
    // Another address takes over the id. If the newcomer has an older state version, its registration is ignored, and
    // it also loses any id that it had before.
    check([register("a", 0, "h1", 1), register("a", 0, "h2", 2)], &["a 0=h2", "T a=6", "U a=6"]);
    check(
        [register("a", 0, "h1", 1).version(2, 1), register("a", 0, "h2", 2).version(1, 1)],
        &["a:0 outdated", "a 0=h1", "T a=6", "U a=6"],
    );
    check(
        [
            register("a", 0, "h1", 1).version(2, 1),
            register("a", 1, "h2", 2).version(1, 1),
            register("a", 0, "h2", 2).version(1, 2),
        ],
        &["a:1 master h1 h1-ha", "a:0 outdated", "a 0=h1", "T a=6", "U a=6"],
    );
}

#[test]
fn topics_come_from_the_master_or_the_acting_master() {
    // The topics of slaves before 5.0 are ignored. Those of a newer slave are stored if it has the lowest id, and are
    // read-only if it has `enableActingMaster`.
    check([register("a", 1, "h1", 1).acting(None)], &["a 1=h1"]);
    check([register("a", 1, "h1", 1)], &["a 1=h1", "T a=6", "U a=6"]);
    check([register("a", 1, "h1", 1).acting(Some(true))], &["a 1=h1", "T a=4", "U a=4"]);
    check(
        [register("a", 0, "h0", 1), register("a", 1, "h1", 2).topics(&["V", "W"])],
        &["a:1 master h0 h0-ha", "a 0=h0 1=h1", "T a=6", "U a=6"],
    );
}

#[test]
fn wiped_write_permission_survives_registrations() {
    let wiped = [register("a", 0, "h1", 1), SetPermission("a", WritePermission::Wipe)];
    let permission_result = "2 topics of a";
    check([&wiped[..], &[register("a", 0, "h1", 1)]].concat(), &[permission_result, "a 0=h1", "T a=4", "U a=4"]);
    check(
        [&wiped[..], &[register("a", 0, "h1", 1).version(0, 2)]].concat(),
        &[permission_result, "a 0=h1", "T a=4", "U a=4"],
    );
    let with_third_topic = register("a", 0, "h1", 1).version(0, 2).topics(&["T", "U", "V"]);
    let reconnect_then_add = [
        Close(1),
        with_third_topic.clone(),
        SetPermission("a", WritePermission::Add),
        register("a", 0, "h1", 1).version(0, 3),
    ];
    check([&wiped[..], &[with_third_topic]].concat(), &[permission_result, "a 0=h1", "T a=4", "U a=4", "V a=4"]);
    check(
        [&wiped[..], &reconnect_then_add[..2]].concat(),
        &[permission_result, "a:0 gone", "a 0=h1", "T a=4", "U a=4", "V a=4"],
    );
    check(
        [&wiped[..], &reconnect_then_add].concat(),
        &[permission_result, "a:0 gone", "3 topics of a", "a 0=h1", "T a=6", "U a=6", "V a=6"],
    );
    check(
        [&wiped[..], &[SetPermission("a", WritePermission::Add)]].concat(),
        &[permission_result, permission_result, "a 0=h1", "T a=6", "U a=6"],
    );
    let deleted = [&wiped[..], &[DeleteTopic("T", None), register("a", 0, "h1", 1)]].concat();
    check(deleted, &[permission_result, "a 0=h1", "T a=4", "U a=4"]);
    check([SetPermission("nobody", WritePermission::Wipe)], &["0 topics of nobody"]);
}

#[test]
fn topics_are_deleted_everywhere_or_in_one_cluster() {
    let two_brokers = [register("a", 0, "h1", 1), register("b", 0, "h2", 2)];
    check([&two_brokers[..], &[DeleteTopic("T", None)]].concat(), &["a 0=h1", "b 0=h2", "U a=6 b=6"]);
    check([&two_brokers[..], &[DeleteTopic("T", Some(CLUSTER))]].concat(), &["a 0=h1", "b 0=h2", "U a=6 b=6"]);
    check(
        [&two_brokers[..], &[DeleteTopic("T", Some("other")), DeleteTopic("X", None)]].concat(),
        &["a 0=h1", "b 0=h2", "T a=6 b=6", "U a=6 b=6"],
    );
    check(
        [RegisterTopic("T", "a"), register("a", 0, "h1", 1), RegisterTopic("X", "a")],
        &["T on a ignored", "a 0=h1", "T a=6", "U a=6", "X a=6"],
    );
}

#[test]
fn a_registration_can_delete_unlisted_topics() {
    let rules = Rules { delete_topic_with_registration: true, ..Rules::default() };
    let steps = [
        register("a", 0, "h1", 1),
        register("b", 0, "h2", 2),
        register("a", 0, "h1", 1).topics(&["U", "V"]).version(0, 2),
    ];
    check_with(rules, Limits::default(), steps, &["a 0=h1", "b 0=h2", "T b=6", "U a=6 b=6", "V a=6"]);
}

#[test]
fn a_slave_acts_as_master_when_there_is_none() {
    let master_and_slave = [register("a", 0, "h0", 1).acting(Some(true)), register("a", 1, "h1", 2).acting(Some(true))];
    let master_address_line = "a:1 master h0 h0-ha";
    check_with_acting_master(
        [&master_and_slave[..], &[Close(1), Route("T")]].concat(),
        &[
            master_address_line,
            "a:0 gone",
            "tell h1 that a:1 at h1 is lowest, off Some(\"h0\"), ha None",
            "route T: [{0: \"h1\"}]",
            "a 1=h1",
            "T a=4",
            "U a=4",
        ],
    );
    // When the slave leaves, the master is unaffected and no notification is sent.
    check_with_acting_master(
        [&master_and_slave[..], &[Close(2), Route("T")]].concat(),
        &[master_address_line, "a:1 gone", "route T: [{0: \"h0\"}]", "a 0=h0", "T a=6", "U a=6"],
    );
    // When the master returns, the topics are writable again and the slave is notified.
    check_with_acting_master(
        [&master_and_slave[..], &[Close(1), register("a", 0, "h0", 3).acting(Some(true)), Route("T")]].concat(),
        &[
            master_address_line,
            "a:0 gone",
            "tell h1 that a:1 at h1 is lowest, off Some(\"h0\"), ha None",
            "tell h1 that a:0 at h0 is lowest, off None, ha Some(\"h0-ha\")",
            "route T: [{0: \"h0\", 1: \"h1\"}]",
            "a 0=h0 1=h1",
            "T a=6",
            "U a=6",
        ],
    );
    // A slave is shown as master only if it has `enableActingMaster` and the NameServer has `supportActingMaster`.
    check_with_acting_master(
        [register("a", 1, "h1", 1), Route("T")],
        &["route T: [{1: \"h1\"}]", "a 1=h1", "T a=6", "U a=6"],
    );
    check(
        [&master_and_slave[..], &[Close(1), Route("T"), Route("X")]].concat(),
        &[master_address_line, "a:0 gone", "route T: [{1: \"h1\"}]", "no route to X", "a 1=h1", "T a=4", "U a=4"],
    );
}

#[test]
fn registrations_beyond_the_limits_or_with_an_invalid_name_or_id_are_refused() {
    let check =
        |limits, steps: &[Step], expected| check_with(Rules::default(), limits, steps.iter().cloned(), expected);
    let two_brokers = [register("a", 0, "h1", 1), register("b", 0, "h2", 2)];
    check(
        Limits { members: 1, queues: 9 },
        &two_brokers,
        &["b:0 TooManyBrokers { limit: 1 }", "a 0=h1", "T a=6", "U a=6"],
    );
    check(
        Limits { members: 9, queues: 3 },
        &two_brokers,
        &["b:0 TooManyQueues { limit: 3 }", "a 0=h1", "T a=6", "U a=6"],
    );
    // A registered broker may repeat its registration even when the table is full, but a separate topic registration is
    // ignored.
    let steps_on_full_table =
        [register("a", 0, "h1", 1), register("a", 0, "h1", 1).version(0, 2), RegisterTopic("T", "a")];
    check(Limits { members: 1, queues: 2 }, &steps_on_full_table, &["T on a ignored", "a 0=h1", "T a=6", "U a=6"]);
    check(Limits::default(), &[register("", 0, "h1", 1)], &[":0 BadName { what: \"brokerName\", len: 0 }"]);
    check(Limits::default(), &[register("a", -1, "h1", 1)], &["a:-1 BadId { id: BrokerId(-1) }"]);
}

#[test]
fn an_overlong_topic_name_does_not_affect_other_routes() {
    let (mut table, long) = (Table::new(Limits::default()), "x".repeat(NAME_BYTES_MAX + 1));
    let registration = registration("a", 0, "h1", (0, 1), None, &["T", "U", &long]);
    table.register(registration, ConnectionId(1), Duration::ZERO, &Rules::default()).unwrap();
    assert_eq!(
        ["T", &long].map(|topic| table.route(topic, None, &Rules::default(), &RouteView::default()).is_some()),
        [true, false]
    );
}

#[test]
fn the_zone_filter_keeps_brokers_in_the_zone_and_groups_without_a_master() {
    let mut table = Table::new(Limits::default());
    let brokers = [("near", 0, Some("z1")), ("far", 0, Some("z2")), ("nowhere", 0, None), ("orphan", 1, Some("z2"))];
    for (name, id, zone) in brokers {
        let registration = registration(name, id, &format!("{name}-host"), (0, 1), Some(false), &["T", "U"]);
        let registration = Registration { zone: zone.map(str::to_owned), ..registration };
        let registered = table.register(registration, ConnectionId(1), Duration::ZERO, &Rules::default());
        assert!(registered.is_ok(), "{registered:?}");
    }
    let mut route = table.route("T", None, &Rules::default(), &RouteView::default()).expect("topic T has a route");
    filter_by_zone(&mut route, "Z1");
    let brokers: Vec<_> = route.broker_datas.iter().map(|broker| broker.broker_name.as_str()).collect();
    let queues: Vec<_> = route.queue_datas.iter().map(|queues| queues.broker_name.as_str()).collect();
    assert_eq!((brokers, queues), (vec!["near", "orphan"], vec!["near", "orphan"]));
}

#[test]
fn lists_cluster_unit_and_system_topics() {
    let mut table = Table::new(Limits::default());
    // The flag is `topicSysFlag`, from RocketMQ's unit mode: 1 is Java's `FLAG_UNIT`, 2 is `FLAG_UNIT_SUB` (a unit
    // subscribes to the topic), and 3 is both.
    for (cluster, name, flag) in [("c1", "a", 1), ("c2", "b", 3), ("c2", "d", 2)] {
        let topic = format!("T-{name}");
        let mut registration = registration(name, 0, &format!("{name}-host"), (0, 1), None, &["Shared", &topic]);
        registration.cluster = cluster.into();
        registration.topics.get_mut(&topic).expect("the registration lists the topic").topic_sys_flag = flag;
        let registered = table.register(registration, ConnectionId(1), Duration::ZERO, &Rules::default());
        assert!(registered.is_ok(), "{registered:?}");
    }
    let lists = [
        table.topic_names(),
        table.topics_of_cluster("c2"),
        table.topics_of_cluster("c3"),
        table.unit_topics(UnitTopicFilter::Unit),
        table.unit_topics(UnitTopicFilter::Subscribed),
        table.unit_topics(UnitTopicFilter::SubscribedNonUnit),
        table.system_topics(None).0,
    ];
    assert_eq!(
        lists.map(|list| Vec::from_iter(list).join(" ")),
        ["Shared T-a T-b T-d", "Shared T-b T-d", "", "T-a T-b", "T-b T-d", "T-d", "a b c1 c2 d",]
    );
    assert_eq!(table.system_topics(None).1.as_deref(), Some("a-host"));
    let (brokers, clusters) = table.clusters();
    assert_eq!(brokers.into_keys().collect::<Vec<_>>(), ["a", "b", "d"]);
    assert_eq!(
        clusters,
        BTreeMap::from([("c1".into(), ["a".into()].into()), ("c2".into(), ["b".into(), "d".into()].into())])
    );
}

fn any_step() -> impl Strategy<Value = Step> {
    let name = prop_oneof![Just("a"), Just("b"), Just("c")];
    let address = prop_oneof![Just("h1"), Just("h2"), Just("h3")];
    let topic = prop_oneof![Just("T"), Just("U"), Just("V")];
    let topics = prop_oneof![Just(&["T", "U"][..]), Just(&["U", "V"][..]), Just(&["V"][..]), Just(&[][..])];
    let acting = prop_oneof![Just(None), Just(Some(false)), Just(Some(true))];
    let registration = (name.clone(), 0..3i64, address.clone(), 0..3u64, (0..2i64, 0..3i64), acting, topics).prop_map(
        |(name, id, address, connection, version, acting, topics)| Register {
            name,
            id,
            address,
            connection,
            version,
            acting,
            topics,
        },
    );
    prop_oneof![
        6 => registration,
        1 => (name.clone(), address.clone()).prop_map(|(name, address)| Unregister(name, address)),
        1 => (0..3u64).prop_map(Close),
        1 => (0..130u64).prop_map(Elapse),
        1 => (name.clone(), address).prop_map(|(name, address)| Heartbeat(name, address)),
        1 => (topic.clone(), prop_oneof![Just(None), Just(Some(CLUSTER))]).prop_map(|(topic, cluster)| DeleteTopic(topic, cluster)),
        1 => (name.clone(), prop_oneof![Just(WritePermission::Wipe), Just(WritePermission::Add)])
            .prop_map(|(name, permission)| SetPermission(name, permission)),
        1 => (topic.clone(), name).prop_map(|(topic, name)| RegisterTopic(topic, name)),
        1 => topic.prop_map(Route),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    /// `Scenario::step` checks the invariants after every event. Closing all connections must leave the table empty.
    #[test]
    fn any_order_of_events_keeps_the_table_consistent(
        steps in proptest::collection::vec(any_step(), 1..60),
        rules in prop_oneof![
            Just(Rules::default()),
            Just(ACTING_MASTER_RULES),
            Just(Rules { delete_topic_with_registration: true, ..ACTING_MASTER_RULES }),
        ],
        limits in prop_oneof![Just(Limits::default()), Just(Limits { members: 3, queues: 4 })],
    ) {
        let mut scenario = Scenario::new(rules, limits);
        for step in steps {
            scenario.step(step);
        }
        for connection in 0..3 {
            scenario.step(Close(connection));
        }
        scenario.output.clear();
        prop_assert_eq!(scenario.summary(), Vec::<String>::new());
    }

    /// Callers cache routes until the table's revision counter changes, so every change of a route must change it.
    #[test]
    fn a_changed_route_has_a_new_revision(steps in proptest::collection::vec(any_step(), 1..60)) {
        let mut scenario = Scenario::new(ACTING_MASTER_RULES, Limits::default());
        for step in steps {
            let routes = |table: &Table| ["T", "U", "V"].map(|topic| table.route(topic, None, &ACTING_MASTER_RULES, &RouteView::default()));
            let before = (scenario.table.revision(), routes(&scenario.table));
            scenario.step(step.clone());
            let after = (scenario.table.revision(), routes(&scenario.table));
            prop_assert!(before.1 == after.1 || before.0 != after.0, "{:?} changed a route but not the revision", step);
        }
    }
}
