//! Tests of a slave that has lost a table, or refuses a fetched one.

use mqcontainer_protocol::codes::response;

use super::*;
use crate::features::ha::slave_sync::Refusals;
use crate::tables::metadata::persistence::MetadataFile;

fn slave_without(file: MetadataFile) -> TestBroker {
    let mut slave = TestBroker::with_config("brokerRole = 'SLAVE'\nbrokerId = 1\nslaveReadEnable = true");
    slave.machine.core.ha.condition.lost_tables.insert(file);
    slave.machine.core.record_lost_tables();
    slave
}

#[test]
fn the_store_remembers_a_lost_table_until_the_fetched_one_is_saved() {
    for file in [MetadataFile::Topics, MetadataFile::Groups, MetadataFile::ConsumerOffsets, MetadataFile::DelayOffsets]
    {
        let mut slave = slave_without(file);
        slave.metadata_writes_succeed = false;
        sync_tables(&mut Master::new(), &mut slave);
        assert_eq!(slave.machine.store.view().lost_tables(), [file.file_name()]);

        slave.metadata_writes_succeed = true;
        slave.advance_millis(1_000);
        assert!(slave.machine.store.view().lost_tables().is_empty(), "{file:?}");
    }
}

#[test]
fn a_slave_without_its_offsets_tells_no_consumer_where_to_start() {
    let (mut master, mut slave) = (Master::new(), slave_without(MetadataFile::ConsumerOffsets));
    master.0.create_topic("t");
    master.0.create_group("g");
    master.0.commit_offset("t", "g", 7);
    let fields = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "0")];
    assert_eq!(slave.call(request::QUERY_CONSUMER_OFFSET, &fields, "").code, response::SYSTEM_BUSY);

    sync_tables(&mut master, &mut slave);
    assert_eq!(slave.call(request::QUERY_CONSUMER_OFFSET, &fields, "").ext.get("offset"), Some("7"));
}

#[test]
fn a_refused_table_is_fetched_again_at_once_and_then_polled() {
    let (mut plan, mut master) = (SyncPlan::new(BrokerId(1), Duration::ZERO), Master::new());
    plan.on_watch_response(Duration::ZERO, Some(master.respond(plan.due_watch_request(Duration::ZERO).unwrap())));
    let mut fetch =
        |plan: &mut SyncPlan, now| table_sizes(&fetch_due(plan, now, |request| Ok(master.respond(request))));
    fetch(&mut plan, 0);
    let (mut refusals, topics) = (Refusals::default(), [(Table::Topics, SYSTEM_TOPIC_COUNT)]);

    refusals.add(Table::Topics);
    plan.on_refusals(Duration::ZERO, refusals);
    assert_eq!(fetch(&mut plan, 0), topics);

    refusals.add(Table::Topics);
    plan.on_refusals(Duration::ZERO, refusals);
    assert_eq!(fetch(&mut plan, 0), []);
    assert_eq!(fetch(&mut plan, 1), topics);

    plan.on_refusals(Duration::from_secs(1), refusals);
    assert_eq!(fetch(&mut plan, 30), []);
}
