//! Test helpers that send messages and read them back from the store.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::properties;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::{NewMessage, ReadMode, ScanLimit};

use crate::testing::{TestBroker, topic_fields};

/// Creates a broker that has a topic `t` with two queues. `config_lines` are added to its `[[broker]]` table.
pub(crate) fn broker_with_topic(config_lines: &str) -> TestBroker {
    let mut broker = TestBroker::with_config(config_lines);
    broker.create_topic("t");
    broker
}

/// Creates or updates a topic, with `changes` overriding the default header fields of the request.
pub(crate) fn update_topic(broker: &mut TestBroker, topic: &str, changes: &[(&str, &str)]) {
    let fields = [&topic_fields(topic), changes].concat();
    assert_eq!(broker.call(request::UPDATE_AND_CREATE_TOPIC, &fields, "").code, 0);
}

/// Sends a message with these properties to queue 0, asserts that it succeeds (response code 0), and returns the
/// response.
pub(crate) fn send(broker: &mut TestBroker, topic: &str, body: &str, property_pairs: &[(&str, &str)]) -> Command {
    let response = broker.produce(topic, 0, body, &properties::from_pairs(property_pairs.iter().copied()));
    assert_eq!(response.code, 0, "{:?}", response.remark);
    response
}

/// Returns the messages in queue 0 of a topic.
pub(crate) fn messages(broker: &TestBroker, topic: &str) -> Vec<NewMessage> {
    let limit = ScanLimit { messages: 1_000, bytes: usize::MAX };
    let scanned =
        broker.machine.store.view().scan_queue(topic, QueueId(0), QueueOffset(0), limit, ReadMode::Blocking).unwrap();
    let records = scanned.entries.into_iter().filter_map(|entry| entry.record);
    records.map(|bytes| NewMessage::from_record(&RecordView::parse(&bytes, BodyCrc::Check).unwrap(), &bytes)).collect()
}

/// Returns the concatenated bodies of the messages in queue 0.
pub(crate) fn bodies(broker: &TestBroker, topic: &str) -> String {
    messages(broker, topic).iter().map(|message| String::from_utf8_lossy(&message.body)).collect()
}

pub(crate) fn property<'m>(message: &'m NewMessage, name: &str) -> Option<&'m str> {
    properties::get_stored(&message.properties, name)
}

/// Advances the simulated time in steps of half a second.
pub(crate) fn advance_seconds(broker: &mut TestBroker, seconds: i64) {
    (0..2 * seconds).for_each(|_| broker.advance_millis(500));
}

/// Makes retention delete the first commit log file. The broker first copies the file's pending records, such as
/// undelivered delayed messages, to the end of the log. Advances the simulated time by 90 s.
#[expect(clippy::disallowed_methods, reason = "the test makes a file old")]
pub(crate) fn expire_first_file(broker: &mut TestBroker) {
    // Write past the end of the first file, because retention never deletes the newest one.
    while broker.machine.store.written().0 < 1_100_000 {
        broker.produce("filler", 0, &"x".repeat(2_000), "");
    }
    let file = broker.machine.core.context.config.store.commit_log.join("00000000000000000000");
    std::fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    for _ in 0..90 {
        broker.call(request::DELETE_EXPIRED_COMMITLOG, &[], "");
        broker.advance_millis(1_000);
    }
    assert!(!file.exists());
}
