//! Tests of retention per topic and of purges, with a broker core on a real store. Each letter is one message.

use crate::broker::testing::messages::{advance_seconds, bodies, broker_with_topic, send, update_topic};
use crate::broker::testing::{TestBroker, command, topic_fields};
use crate::protocol::codes::own::{PREVIEW_PURGE, PURGE_TOPIC};
use crate::protocol::codes::request::*;
use crate::protocol::ids::QueueId;
use crate::protocol::topic_name::TOPIC_FLOORS;

const HOUR: i64 = 3_600_000;
const EVERYTHING: [(&str, &str); 2] = [("topic", "t"), ("bytesToKeep", "0")];

fn send_each(broker: &mut TestBroker, letters: &str) {
    letters.chars().for_each(|letter| drop(send(broker, "t", &letter.to_string(), &[("KEYS", "k")])));
}

fn set_attributes(broker: &mut TestBroker, changes: &str) {
    update_topic(broker, "t", &[("attributes", changes)]);
}

fn field(broker: &mut TestBroker, code: i32, fields: &[(&str, &str)], name: &str) -> i64 {
    let response = broker.call(code, fields, "");
    response.ext.get(name).unwrap_or_else(|| panic!("{response:?}")).parse().unwrap()
}

#[test]
fn expired_messages_stay_away_after_the_limit_is_removed_and_the_broker_restarts() {
    let mut broker = broker_with_topic("");
    set_attributes(&mut broker, "+retention.ms=60000");
    send(&mut broker, "other", "x", &[]);
    send_each(&mut broker, "ab");
    advance_seconds(&mut broker, 30);
    send_each(&mut broker, "c");
    advance_seconds(&mut broker, 30);
    assert_eq!(bodies(&broker, "t"), "abc");
    advance_seconds(&mut broker, 10);
    assert_eq!(bodies(&broker, "t"), "c");
    set_attributes(&mut broker, "-retention.ms");
    let mut broker = broker.crash_and_reopen();
    advance_seconds(&mut broker, 60);
    assert_eq!([bodies(&broker, "t"), bodies(&broker, "other")], ["c", "x"]);
    let records = broker.machine.store.view().queue_range(TOPIC_FLOORS, QueueId(0)).max.0;
    assert_eq!(records, 1, "a sweep that finds nothing appends nothing");
}

#[test]
fn a_purged_message_is_gone_for_every_kind_of_read() {
    let broker = &mut broker_with_topic("");
    broker.create_group("g");
    broker.commit_offset("t", "g", 0);
    send_each(broker, "ab");
    let queue = [("topic", "t"), ("queueId", "0"), ("timestamp", "0")];
    let by_key =
        [("topic", "t"), ("key", "k"), ("maxNum", "9"), ("beginTimestamp", "0"), ("endTimestamp", "9999999999999")];
    let are_found = |broker: &mut TestBroker| {
        [(QUERY_MESSAGE, &by_key[..]), (VIEW_MESSAGE_BY_ID, &[("offset", "0")])]
            .map(|(code, fields)| broker.call(code, fields, "").code == 0)
    };
    assert_eq!(field(broker, PREVIEW_PURGE, &EVERYTHING, "messages"), 2);
    assert_eq!(are_found(broker), [true; 2]);

    // Reads must not depend on the job that raises the min offsets, and the response must wait for the fsync.
    broker.store_jobs_enabled = false;
    let purge = broker.send(command(PURGE_TOPIC, &EVERYTHING, ""));
    assert_eq!((bodies(broker, "t").as_str(), are_found(broker)), ("", [false; 2]));
    assert!(broker.take_response(purge).is_none());
    broker.store_jobs_enabled = true;
    send_each(broker, "c");
    assert_eq!(broker.take_response(purge).unwrap().ext.get("messages"), Some("2"));

    assert_eq!(bodies(broker, "t"), "c");
    assert_eq!([GET_MIN_OFFSET, SEARCH_OFFSET_BY_TIMESTAMP].map(|code| field(broker, code, &queue, "offset")), [2, 2]);
    let progress = broker.call(GET_CONSUME_STATS, &[("consumerGroup", "g")], "").body.to_bytes();
    assert!(String::from_utf8_lossy(&progress).contains(r#""brokerOffset":3,"consumerOffset":2"#), "{progress:?}");
    let written = broker.machine.store.written();
    assert_eq!(
        broker.call(CONSUMER_SEND_MSG_BACK, &[("group", "g"), ("offset", "0"), ("delayLevel", "0")], "").code,
        0
    );
    assert_eq!(broker.machine.store.written(), written, "a purged message gets no retry");
}

#[test]
fn a_purge_spares_pending_timers_and_a_topic_that_is_created_again() {
    let mut broker = broker_with_topic("");
    send_each(&mut broker, "ab");
    send(&mut broker, "t", "c", &[("TIMER_DELAY_SEC", "2")]);
    assert_eq!(field(&mut broker, PURGE_TOPIC, &EVERYTHING, "messages"), 2);
    advance_seconds(&mut broker, 4);
    assert_eq!(bodies(&broker, "t"), "c");

    let (_, search_result) = broker.send_in_single_turn(command(PURGE_TOPIC, &EVERYTHING, ""));
    assert_eq!(broker.call(DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "").code, 0);
    broker.create_topic("t");
    send_each(&mut broker, "d");
    search_result.into_iter().for_each(|event| broker.handle_event(event));
    assert_eq!(bodies(&broker, "t"), "d");
    assert_eq!(bodies(&broker.crash_and_reopen(), "t"), "d");
}

#[test]
fn raising_the_retention_cancels_a_running_search() {
    let broker = &mut broker_with_topic("");
    set_attributes(broker, "+retention.ms=1000");
    send_each(broker, "a");
    broker.now = broker.now.plus(10_000);
    let search_result = broker.single_turn(Vec::new());
    assert!(broker.machine.core.retention_sweeps.is_searching);
    set_attributes(broker, "+retention.ms=60000");
    search_result.into_iter().for_each(|event| broker.handle_event(event));
    assert_eq!(bodies(broker, "t"), "a");
}

#[test]
fn a_wrong_clock_expires_no_earlier_message() {
    let broker = &mut broker_with_topic("timerWheelEnable = false");
    set_attributes(broker, &format!("+retention.ms={HOUR}"));
    send_each(broker, "a");
    broker.advance_millis(HOUR / 2);
    send_each(broker, "b");
    broker.now.wall = broker.now.wall.plus(-24 * HOUR);
    send_each(broker, "cd");
    broker.now.wall = broker.now.wall.plus(24 * HOUR);
    broker.advance_millis(HOUR / 2 + 1);
    assert_eq!(bodies(broker, "t"), "bcd");
    broker.now.wall = broker.now.wall.plus(24 * HOUR);
    advance_seconds(broker, 20);
    assert_eq!(bodies(broker, "t"), "bcd");
}

#[test]
fn limits_that_cannot_hold_are_refused() {
    let broker = &mut broker_with_topic("");
    for (topic, attribute, reason) in [
        ("t", "+retention.ms=-1", "not in range"),
        ("t", "+retention.ms=72", "not in range"),
        ("t", "+retention.bytes=50", "not in range"),
        ("%RETRY%g", "+retention.ms=60000", "a retry topic"),
    ] {
        let fields = [topic_fields(topic), vec![("attributes", attribute)]].concat();
        let remark = broker.call(UPDATE_AND_CREATE_TOPIC, &fields, "").remark.unwrap();
        assert!(remark.contains(reason), "{remark}");
    }
    for (topic, code) in [("SCHEDULE_TOPIC_XXXX", 29), (TOPIC_FLOORS, 29), ("%RETRY%g", 29), ("unknown", 17)] {
        assert_eq!(broker.call(PURGE_TOPIC, &[("topic", topic), ("bytesToKeep", "0")], "").code, code, "{topic}");
    }
    send_each(broker, "a");
    assert_eq!(field(broker, PURGE_TOPIC, &[("topic", "t")], "messages"), 0);
    assert_ne!(broker.produce(TOPIC_FLOORS, 0, "1 t", "").code, 0);
}
