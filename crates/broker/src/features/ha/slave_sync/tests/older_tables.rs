//! Tests of a master that returns with older tables, and of what a deletion removes.

use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::headers::slave::WITH_RECORDS_FIELD;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_store::NewMessage;

use super::*;
use crate::basics::internal_messages::system_message;
use crate::engine::core::LoadedMetadata;
use crate::messages::action::Action;
use crate::tables::metadata::request_modes::RequestModes;
use crate::tables::metadata::table::Table as _;
use crate::testing::messages::update_topic;

impl Master {
    /// Returns a backup of the metadata files.
    fn files(&self) -> LoadedMetadata {
        let core = &self.0.machine.core;
        LoadedMetadata {
            topics: Some(core.metadata.topics.to_json()),
            groups: Some(core.metadata.groups.to_json()),
            consumer_offsets: Some(core.consumer_state.offsets.to_json()),
            ..LoadedMetadata::default()
        }
    }

    /// Returns the metadata files as Java or mqcontainer 0.1.0 would rewrite them.
    fn files_without_records(&self) -> LoadedMetadata {
        let mut files = self.files();
        for file in [&mut files.topics, &mut files.groups].into_iter().flatten() {
            let mut table: serde_json::Value = serde_json::from_slice(file).unwrap();
            table.as_object_mut().unwrap().remove("changeRecords").unwrap();
            *file = table.to_string().into_bytes();
        }
        files
    }

    /// Gives the topic and the group of this name `count` queues.
    fn set_queues(&mut self, name: &str, count: i32) {
        update_topic(&mut self.0, name, &[("writeQueueNums", &count.to_string())]);
        let group = format!(r#"{{"groupName":"{name}","retryQueueNums":{count}}}"#);
        assert_eq!(self.request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group).code, 0);
    }

    fn restart_with(mut self, files: &LoadedMetadata) -> Master {
        self.0.advance_millis(10);
        Master(self.0.reopen_with(files))
    }

    /// Creates a topic and a group of this name.
    fn create(&mut self, name: &str) {
        self.0.create_topic(name);
        self.0.create_group(name);
    }

    fn delete(&mut self, name: &str) {
        assert_eq!(self.request(request::DELETE_TOPIC_IN_BROKER, &[("topic", name)], "").code, 0);
        assert_eq!(self.request(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", name)], "").code, 0);
    }

    /// Gives a group the request mode POP for a topic, and forbids it to read the topic.
    fn configure(&mut self, group: &str, topic: &str) {
        let mode = format!(r#"{{"consumerGroup":"{group}","topic":"{topic}","mode":"POP"}}"#);
        assert_eq!(self.request(request::SET_MESSAGE_REQUEST_MODE, &[], &mode).code, 0);
        let fields = [("group", group), ("topic", topic), ("readable", "false")];
        assert_eq!(self.request(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &fields, "").code, 0);
    }
}

/// Returns whether the broker has a topic, and whether it has a group, of this name.
fn has(broker: &TestBroker, name: &str) -> [bool; 2] {
    let metadata = &broker.machine.core.metadata;
    [metadata.topics.get(name).is_some(), metadata.groups.get(name).is_some()]
}

/// Returns whether the group has a request mode for the topic, and whether it is forbidden to read it.
fn settings(broker: &TestBroker, group: &str, topic: &str) -> [bool; 2] {
    let groups = &broker.machine.core.metadata.groups;
    [groups.request_modes().get(group, topic).is_some(), groups.is_reading_forbidden(group, topic)]
}

/// Returns the number of queues of the topic and of the group of this name.
fn queues(broker: &TestBroker, name: &str) -> [i32; 2] {
    let metadata = &broker.machine.core.metadata;
    [metadata.topics.get(name).unwrap().1.write_queue_nums, metadata.groups.get(name).unwrap().1.retry_queue_nums]
}

fn linked_slave() -> TestBroker {
    let mut slave = new_slave();
    slave.machine.core.ha.links.leader_address = Some("master".to_owned());
    slave
}

/// Passes the slave's pending offers to the master, and syncs the tables again.
fn deliver_offers(master: &mut Master, slave: &mut TestBroker) {
    for action in std::mem::take(&mut slave.recorded_actions) {
        if let Action::CallUpstream { command, .. } = action {
            assert_eq!(master.respond(command).code, 0);
        }
    }
    sync_tables(master, slave);
}

/// Syncs the tables as from a master that runs Java or mqcontainer 0.1.0.
fn sync_without_records(master: &mut Master, slave: &mut TestBroker) {
    let old_master = |mut request: Command| {
        request.ext.remove(WITH_RECORDS_FIELD);
        Ok(master.respond(request))
    };
    for fetched in fetch_due(&mut SyncPlan::new(BrokerId(1), Duration::ZERO), 0, old_master) {
        slave.handle_event(Event::MetadataFetched(fetched));
    }
}

fn replicate_message(slave: &mut TestBroker, topic: &str) {
    let host = slave.machine.core.context.store_host();
    let message: NewMessage = system_message("t", slave.now.wall, host, String::new(), "x".into());
    slave.append_as_replicated(NewMessage { topic: topic.into(), ..message });
}

fn message_count(broker: &TestBroker, topic: &str) -> i64 {
    broker.machine.store.view().queue_range(topic, QueueId(0)).max.0
}

#[test]
fn a_slave_keeps_what_its_master_has_lost_and_returns_it() {
    let (mut master, mut slave) = (Master::new(), linked_slave());
    master.create("old");
    // This deletion is in the backup, but precedes the creation.
    master.delete("lost");
    let backup = master.files();
    master.create("lost");
    master.configure("old", "lost");
    master.0.commit_offset("lost", "lost", 1);
    sync_tables(&mut master, &mut slave);
    replicate_message(&mut slave, "lost");

    let mut master = master.restart_with(&backup);
    master.0.commit_offset("old", "old", 0);
    // The master's versions overtake the slave's.
    for name in ["w", "x", "y", "z"] {
        master.create(name);
        sync_tables(&mut master, &mut slave);
    }
    assert_eq!((has(&slave, "lost"), settings(&slave, "old", "lost")), ([true; 2], [true; 2]));
    assert_eq!(message_count(&slave, "lost"), 1);
    assert_eq!(slave.machine.core.consumer_state.offsets.get("lost", "lost", QueueId(0)), Some(QueueOffset(1)));

    deliver_offers(&mut master, &mut slave);
    assert_eq!((has(&master.0, "lost"), settings(&master.0, "old", "lost")), ([true; 2], [true; 2]));
    assert_eq!(table_responses(&mut slave)[..2], table_responses(&mut master.0)[..2]);
    slave.recorded_actions.clear();
    slave.advance_millis(5_000);
    assert!(!slave.recorded_actions.iter().any(|action| matches!(action, Action::CallUpstream { .. })));
}

#[test]
fn an_automatic_creation_does_not_replace_lost_settings() {
    let (mut master, mut slave) = (Master::new(), linked_slave());
    let backup = master.files();
    let group = r#"{"groupName":"g","retryMaxTimes":3}"#;
    assert_eq!(master.request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group).code, 0);
    master.0.create_topic("t");
    sync_tables(&mut master, &mut slave);

    let mut master = master.restart_with(&backup);
    master.0.heartbeat(1, "g", &[]);
    assert_eq!(master.0.produce("t", 3, "x", "").code, 0);
    sync_tables(&mut master, &mut slave);
    deliver_offers(&mut master, &mut slave);
    for broker in [&master.0, &slave] {
        let metadata = &broker.machine.core.metadata;
        assert_eq!(metadata.groups.get("g").unwrap().1.retry_max_times, 3);
        let topic = metadata.topics.get("t").unwrap().1;
        assert_eq!((topic.write_queue_nums, topic.read_queue_nums), (2, 4), "queue 3 stays readable");
    }
}

#[test]
fn the_deletion_of_a_lost_entry_replicates_even_if_the_clock_has_gone_back() {
    let (mut master, mut slave) = (Master::new(), linked_slave());
    let backup = master.files();
    master.create("lost");
    sync_tables(&mut master, &mut slave);
    master.0.now.wall = Millis(master.0.now.wall.0 - 60_000);
    let mut master = master.restart_with(&backup);
    master.delete("lost");
    sync_tables(&mut master, &mut slave);
    deliver_offers(&mut master, &mut slave);
    assert_eq!((has(&master.0, "lost"), has(&slave, "lost")), ([false; 2], [false; 2]));
}

#[test]
fn a_slave_that_was_down_applies_deletions_from_before_the_masters_restart_or_upgrade() {
    for is_upgrade in [false, true] {
        let (mut master, mut slave) = (Master::new(), linked_slave());
        // These topics fill more than one page.
        master.create_topics(0..2_500);
        master.create("gone");
        sync_tables(&mut master, &mut slave);
        master.delete("gone");
        let files = if is_upgrade { master.files_without_records() } else { master.files() };
        sync_tables(&mut master.restart_with(&files), &mut slave);
        assert_eq!(has(&slave, "gone"), [false; 2]);
    }
}

#[test]
fn a_slave_that_was_down_takes_the_settings_from_before_the_masters_upgrade() {
    let mut master = Master::new();
    let mut slave = linked_slave();
    master.set_queues("a", 1);
    sync_tables(&mut master, &mut slave);
    master.set_queues("a", 2);
    let files = master.files_without_records();

    let mut master = master.restart_with(&files);
    sync_tables(&mut master, &mut slave);
    deliver_offers(&mut master, &mut slave);
    assert_eq!([queues(&master.0, "a"), queues(&slave, "a")], [[2; 2]; 2]);
}

#[test]
fn a_slave_returns_the_settings_that_a_backup_without_records_lacks() {
    let mut master = Master::new();
    let mut slave = linked_slave();
    master.set_queues("a", 1);
    let backup = master.files_without_records();
    master.set_queues("a", 2);
    sync_tables(&mut master, &mut slave);

    let mut master = master.restart_with(&backup);
    sync_tables(&mut master, &mut slave);
    deliver_offers(&mut master, &mut slave);
    assert_eq!([queues(&master.0, "a"), queues(&slave, "a")], [[2; 2]; 2]);
}

#[test]
fn a_returning_master_takes_the_settings_from_before_the_acting_masters_upgrade() {
    let mut acting = Master::new();
    acting.set_queues("a", 1);
    let mut returning = Master::new().restart_with(&acting.files());
    acting.set_queues("a", 2);
    let files = acting.files_without_records();

    let upgraded = acting.restart_with(&files).files();
    let metadata = &mut returning.0.machine.core.metadata;
    metadata.topics.restore_from_slave(json::from_java(&upgraded.topics.unwrap()).unwrap());
    metadata.groups.restore_from_slave(json::from_java(&upgraded.groups.unwrap()).unwrap());
    assert_eq!(queues(&returning.0, "a"), [2; 2]);
}

#[test]
fn a_master_without_records_deletes_only_what_it_had() {
    let (mut master, mut slave) = (Master::new(), linked_slave());
    master.create("gone");
    let backup = master.files();
    master.create("lost");
    sync_without_records(&mut master, &mut slave);
    ["gone", "lost"].into_iter().for_each(|topic| replicate_message(&mut slave, topic));

    let mut master = master.restart_with(&backup);
    sync_without_records(&mut master, &mut slave);
    master.create("unrelated");
    master.delete("gone");
    sync_without_records(&mut master, &mut slave);
    assert_eq!((has(&slave, "lost"), message_count(&slave, "lost")), ([true; 2], 1));
    assert_eq!((has(&slave, "gone"), message_count(&slave, "gone")), ([false; 2], 0));
}

#[test]
fn a_deletion_leaves_no_request_mode_or_forbidden_flag() {
    let (mut master, mut slave) = (Master::new(), linked_slave());
    ["kept", "gone"].into_iter().for_each(|name| master.create(name));
    let pairs = [("kept", "kept"), ("kept", "gone"), ("gone", "kept")];
    pairs.into_iter().for_each(|(group, topic)| master.configure(group, topic));
    sync_tables(&mut master, &mut slave);
    assert_eq!(pairs.map(|(group, topic)| settings(&slave, group, topic)), [[true; 2]; 3]);
    // The slave does not notice that the entries were gone for a while.
    master.delete("gone");
    master.create("gone");
    let files = master.files();
    let mut master = master.restart_with(&files);
    sync_tables(&mut master, &mut slave);
    for broker in [&mut master.0, &mut slave] {
        assert_eq!(pairs.map(|(group, topic)| settings(broker, group, topic)), [[true; 2], [false; 2], [false; 2]]);
        assert!(!response_parts(&broker.call(request::GET_ALL_MESSAGE_REQUEST_MODE, &[], "")).2.contains("gone"));
    }
}

#[test]
fn request_modes_in_javas_format_are_loaded_and_adopted() {
    let mode = r#"{"consumerGroup":"g","mode":"POP","popShareQueueNum":2,"topic":"t"}"#;
    let table = format!(r#"{{"messageRequestModeMap":{{"t":{{"g":{mode}}}}}}}"#);
    let files = LoadedMetadata { request_modes: Some(table.clone().into_bytes()), ..LoadedMetadata::default() };
    let master = Master::new().restart_with(&files);
    let mut slave = new_slave();
    for content in [table.as_str(), "{}"] {
        let modes = RequestModes::from_java_table(content.as_bytes()).unwrap();
        slave.handle_event(Event::MetadataFetched(FetchedTable::RequestModes(modes)));
    }
    for broker in [master, Master(slave)] {
        let files = broker.files();
        let response = broker.restart_with(&files).request(request::GET_ALL_MESSAGE_REQUEST_MODE, &[], "");
        assert_eq!(response_parts(&response).2, table);
    }
}

#[test]
fn an_offer_cannot_create_what_an_operator_could_not() {
    let mut master = Master::new();
    let before = table_responses(&mut master.0);
    let topic = |name: &str, queues: i32| {
        format!(r#"{{"stamp":[0,1],"config":{{"topicName":"{name}","readQueueNums":{queues}}}}}"#)
    };
    let topics = [topic("../x", 1), topic("TBW102", 1), topic("t", -1)].join(",");
    assert_eq!(master.request(own::RESTORE_ENTRIES, &[], &format!(r#"{{"topics":[{topics}]}}"#)).code, 0);
    assert_ne!(master.request(own::RESTORE_ENTRIES, &[], "[").code, 0);
    assert_eq!(table_responses(&mut master.0), before);
}
