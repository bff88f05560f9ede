//! Tests of `enabledAppendPropCRC` on every path by which a broker appends.

use std::collections::BTreeSet;

use bytes::BytesMut;
use mqcontainer_protocol::batch::{self, BatchMessage};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::{self, BodyCrc, RecordView};
use mqcontainer_store::ReadMode;
use mqcontainer_store::record::checksum::{self, Checksum};

use crate::features::transactions::tests::{COMMIT, end_transaction, send_half_message};
use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, messages, property, send};
use crate::testing::{TestBroker, command, send_fields};

/// Checksums need no key.
const ENABLED: &str = "";

fn checksum_count(record: &RecordView<'_>) -> usize {
    properties::pairs(record.properties).filter(|(name, _)| *name == key::CRC32.as_bytes()).count()
}

/// Asserts that each record from `start` on has one valid checksum, or else none at all. Returns their topics.
fn assert_checksums(broker: &TestBroker, start: PhysicalOffset, is_expected: bool) -> BTreeSet<String> {
    let store = &broker.machine.store;
    let mut topics = BTreeSet::new();
    let walked = store.view().walk(start..store.written(), i64::MAX, ReadMode::Blocking, &mut |record| {
        assert_eq!(checksum::verify(record.bytes) == Checksum::Valid, is_expected, "{}", record.topic);
        assert_eq!(checksum_count(record), usize::from(is_expected), "{}", record.topic);
        topics.insert(record.topic.to_owned());
    });
    walked.unwrap();
    topics
}

#[test]
fn the_brokers_checksum_replaces_that_of_a_client() {
    let mut broker = broker_with_topic(ENABLED);
    let mut elements = BytesMut::new();
    for properties in ["", "a\u{1}b", "__CRC32#\u{1}1\u{2}a\u{1}b", "a\u{1}b\u{2}__CRC32#\u{1}0000000001\u{2}"] {
        assert_eq!(broker.produce("t", 0, "s", properties).code, 0);
        batch::encode(&BatchMessage { flag: 0, body: b"b", properties: properties.as_bytes() }, &mut elements).unwrap();
    }
    let fields = [&send_fields("t", "0", "")[..], &[("m", "true")]].concat();
    broker.send(command(request::SEND_BATCH_MESSAGE, &fields, elements));
    assert_eq!(bodies(&broker, "t"), "ssssbbbb");
    assert_eq!(messages(&broker, "t").iter().filter(|message| property(message, "a") == Some("b")).count(), 6);
    assert_checksums(&broker, PhysicalOffset(0), true);
}

#[test]
fn a_copy_does_not_keep_the_checksum_of_its_original() {
    for config in [ENABLED, "enabledAppendPropCRC = false"] {
        let mut broker = broker_with_topic(ENABLED);
        send(&mut broker, "t", "a", &[]);
        let half = send_half_message(&mut broker, "b", &[]);
        send(&mut broker, "t", "c", &[(key::DELAY_TIME_LEVEL, "1")]);
        send(&mut broker, "t", "d", &[(key::TIMER_DELAY_SEC, "3")]);
        assert_checksums(&broker, PhysicalOffset(0), true);
        let start = broker.machine.store.written();

        let mut broker = broker.restart_with_config(config);
        broker.create_topic("t");
        assert_eq!(end_transaction(&mut broker, &half, COMMIT), 0);
        for level in ["1", "-1"] {
            let fields = [("offset", "0"), ("group", "g"), ("delayLevel", level)];
            assert_eq!(broker.call(request::CONSUMER_SEND_MSG_BACK, &fields, "").code, 0);
        }
        let pop =
            [("consumerGroup", "p"), ("topic", "t"), ("queueId", "-1"), ("maxMsgNums", "9"), ("invisibleTime", "5000")];
        assert_eq!(broker.call(request::POP_MESSAGE, &pop, "").code, 0);
        advance_seconds(&mut broker, 30);
        let popped = broker.call(request::POP_MESSAGE, &pop, "").body.to_bytes();
        let records = record::records(&popped, BodyCrc::Check).map(Result::unwrap);
        let redelivered = records.filter(|record| record.reconsume_times > 0);
        assert_eq!(redelivered.map(|record| checksum_count(&record)).collect::<Vec<_>>(), [0, 0]);

        assert_eq!(bodies(&broker, "t"), "abcd");
        let topics = assert_checksums(&broker, start, config == ENABLED);
        for topic in ["%RETRY%g", "%DLQ%g", "RMQ_SYS_TRANS_OP_HALF_TOPIC", "rmq_sys_REVIVE_LOG_c"] {
            assert!(topics.contains(topic), "{topic} is not among {topics:?}");
        }
    }
}
