//! The attributes that hold a limit: their validation, and the ways in which they reach a broker.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::delivery_limit::DeliveryLimit;
use mqcontainer_protocol::json;

use super::{Mode, Simulation, change_attributes, try_change_attributes};
use crate::engine::core::LoadedMetadata;
use crate::tables::metadata::groups::{Groups, GroupsFile};
use crate::tables::metadata::request_modes::RequestModes;
use crate::tables::metadata::table::Table as _;
use crate::testing::{START, TestBroker};

const LIMIT: DeliveryLimit = DeliveryLimit { paused: true, max_rate: Some(7) };

fn limited_broker() -> TestBroker {
    let mut broker = TestBroker::new();
    change_attributes(&mut broker, r#""+consume.paused":"true","+consume.max.rate":"7""#);
    broker
}

fn limits(groups: &Groups) -> Vec<DeliveryLimit> {
    groups.limits().map(|(_, limit)| limit).collect()
}

#[test]
fn invalid_rates_and_limits_of_system_groups_are_rejected() {
    let mut broker = TestBroker::new();
    for rate in ["0", "-1", "1.5", "10000001", ""] {
        assert_ne!(try_change_attributes(&mut broker, "g", &format!(r#""+consume.max.rate":"{rate}""#)).code, 0);
    }
    for group in ["TOOLS_CONSUMER", "CID_RMQ_SYS_anything"] {
        let response = try_change_attributes(&mut broker, group, r#""+consume.paused":"true""#);
        assert_eq!(response.code, response::INVALID_PARAMETER);
    }
    assert_eq!(limits(&broker.machine.core.metadata.groups), []);
}

/// mqadmin sends no attributes, and the dashboard sends back those that it has read.
#[test]
fn an_update_of_other_settings_keeps_the_limit() {
    let mut broker = limited_broker();
    for attributes in ["", r#""+priority.factor":"5""#, r#""consume.paused":"true","consume.max.rate":"7""#] {
        change_attributes(&mut broker, attributes);
        assert_eq!(limits(&broker.machine.core.metadata.groups), [LIMIT]);
    }
    assert_ne!(try_change_attributes(&mut broker, "g", r#""consume.max.rate":"900""#).code, 0, "an outdated form");
    broker.call(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], "");
    assert_eq!(limits(&broker.machine.core.metadata.groups), []);
}

#[test]
fn a_pause_survives_a_restart() {
    let mut simulation = Simulation::new(Mode::Pull, 1);
    simulation.send(0, 3, "a");
    simulation.pause();
    let metadata = &simulation.broker.machine.core.metadata;
    let loaded = LoadedMetadata {
        topics: Some(metadata.topics.to_json()),
        groups: Some(metadata.groups.to_json()),
        ..LoadedMetadata::default()
    };
    simulation.broker = simulation.broker.reopen_with(&loaded);
    assert!(simulation.run(1_000).is_empty());
    simulation.resume();
    assert_eq!(simulation.run(0).len(), 3);
}

#[test]
fn a_limit_takes_effect_however_a_replica_learns_of_it() {
    let source = limited_broker().machine.core.metadata.groups;
    let file = || json::from_java::<GroupsFile>(&source.to_json()).unwrap();
    let empty = || Groups::load(None, RequestModes::default(), START).unwrap();

    let mut slave = empty();
    let is_version_reliable = true;
    slave.adopt_from_master(&mut file(), None, is_version_reliable);
    assert_eq!(limits(&slave), [LIMIT]);

    let mut returning_master = empty();
    returning_master.restore_from_slave(file());
    assert_eq!(limits(&returning_master), [LIMIT]);

    let mut follower = empty();
    follower.enable_undo_log(mqcontainer_protocol::ids::PhysicalOffset(0));
    follower.apply_uncommitted(START, "g", source.entry("g"));
    assert_eq!(limits(&follower), [LIMIT]);
    follower.undo(START);
    assert_eq!(limits(&follower), []);
}
