//! Tests of the topic table after a failed append and after an outage of the master.

use mqcontainer_protocol::json;

use super::*;
use crate::tables::metadata::table::Table as _;

#[test]
fn a_deletion_without_its_tombstone_fails_and_can_be_repeated() {
    let mut broker = broker_with_topic("");
    send(&mut broker, "t", "a", &[("DELAY", "2")]);
    // A store that follows a master refuses the broker's own appends.
    broker.machine.store.follow_master();
    let failure = broker.call(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "");
    assert_eq!(failure.code, response::SYSTEM_ERROR);
    assert!(failure.remark.as_deref().unwrap().contains("delete it again"), "{failure:?}");

    assert!(broker.machine.store.try_promote());
    recreate_topic(&mut broker);
    send(&mut broker, "t", "b", &[("DELAY", "2")]);
    advance_seconds(&mut broker, 6);
    assert_eq!(bodies(&broker, "t"), "b");
}

#[test]
fn a_returning_master_keeps_a_change_that_is_later_than_the_slaves() {
    let mut master = TestBroker::new();
    master.advance_millis(1_000);
    update_topic(&mut master, "t", &[("readQueueNums", "4")]);
    let mut master = master.crash_and_reopen();
    // The other table has an earlier change of `t`, but a higher version.
    let mut other = broker_with_topic("");
    other.advance_millis(2_000);
    for topic in ["v", "w", "x", "y", "z"] {
        other.create_topic(topic);
    }
    let topics = &mut master.machine.core.metadata.topics;
    topics.restore_from_slave(json::from_java(&other.machine.core.metadata.topics.to_json()).unwrap());
    assert_eq!(["t", "z"].map(|name| topics.get(name).map(|(_, topic)| topic.read_queue_nums)), [Some(4), Some(2)]);
}
