//! Tests of sends, send-backs and delays: response codes, remarks, and where messages are stored.
//!
//! Response codes: 0 SUCCESS, 1 SYSTEM_ERROR, 10 FLUSH_DISK_TIMEOUT, 13 MESSAGE_ILLEGAL, 16 NO_PERMISSION, 17
//! TOPIC_NOT_EXIST, 29 INVALID_PARAMETER. In message properties, `\u{1}` ends a name and `\u{2}` ends a value. A
//! permission of 4 means read-only, and 6 read and write. The test broker's cluster is named `c`. Delay levels 1,
//! 2 and 3 wait for 1, 5 and 10 s, and a message with level n waits in queue n - 1 of SCHEDULE_TOPIC_XXXX.

mod batch;
mod checksums;
mod fast_path;
mod light_queue_limit;
mod low_memory;
mod reply;
mod resend;
mod values;

use std::time::Duration;

use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::json;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::ReadMode;

use crate::tables::metrics::stats::windowed_counter::WindowedCounter;
use crate::testing::{START, TestBroker, command, response_parts, send_fields, topic_fields};

/// Sends a message with the header fields in `changes` overridden. They have SEND_MESSAGE_V2's one-letter names: `c`
/// default topic, `e` queue id, `f` sysFlag, `h` flag, `i` properties, `m` batch.
fn send(broker: &mut TestBroker, topic: &str, changes: &[(&str, &str)], body: &str) -> Command {
    let mut fields = send_fields(topic, "0", "");
    fields.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
    fields.extend(changes);
    broker.call(SEND_MESSAGE_V2, &fields, body)
}

fn max_offset(broker: &TestBroker, topic: &str, queue: i32) -> i64 {
    broker.machine.core.context.view.queue_range(topic, QueueId(queue)).max.0
}

/// Returns the property `name` of the last message in a queue.
fn last_message_property(broker: &TestBroker, topic: &str, queue: i32, name: &str) -> Option<String> {
    let last = QueueOffset(max_offset(broker, topic, queue) - 1);
    let entry =
        broker.machine.core.context.view.queue_entry(topic, QueueId(queue), last, ReadMode::Blocking).unwrap().unwrap();
    let record =
        broker.machine.core.context.view.record_at(entry.physical_offset, ReadMode::Blocking).unwrap().unwrap();
    let message = RecordView::parse(&record, BodyCrc::Check).unwrap();
    message.property(name).map(str::to_owned)
}

#[test]
fn sends_are_validated_as_in_java() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    let large = "x".repeat(2049);
    let mut check = |topic: &str, changes: &[(&str, &str)], body: &str, code: i32, remark: &str| {
        let response = send(&mut broker, topic, changes, body);
        assert_eq!(
            (response.code, response.remark.as_deref().unwrap_or_default()),
            (code, remark),
            "{topic} {changes:?}"
        );
    };
    check("t", &[], "x", 0, "");
    check(
        "a b",
        &[],
        "x",
        29,
        "The specified topic: a b, contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$",
    );
    check("SCHEDULE_TOPIC_XXXX", &[], "x", 16, "Sending message to topic[SCHEDULE_TOPIC_XXXX] is forbidden.");
    check(
        "t",
        &[("e", "2")],
        "x",
        29,
        "request queueId[2] is illegal, topic[t] has 2 queues. Producer or consumer: 127.0.0.1:40001",
    );
    check(
        "new",
        &[("c", "nothing")],
        "x",
        17,
        "topic[new] not exist, apply first please! Create it with mqadmin updateTopic, or set \
         autoCreateTopicEnable=true",
    );
    check("t", &[], &large, 13, "the message has 2049 bytes, at most 2048 are allowed (maxMessageSize)");
    check(
        "t",
        &[("i", "TRAN_MSG\u{1}true\u{2}DELAY\u{1}1\u{2}")],
        "x",
        13,
        "the message is illegal: a message of a transaction cannot be delayed",
    );
    check(
        "t",
        &[("i", "TIMER_DELAY_SEC\u{1}nine\u{2}")],
        "x",
        13,
        r#"the message is illegal: the property TIMER_DELAY_SEC is "nine", expected a whole number of seconds"#,
    );
    let malformed =
        r#"SendMessageRequestHeader, SendMessageRequestHeaderV2: the field flag is "x", expected a 32-bit number"#;
    check("t", &[("h", "x")], "x", 1, malformed);
    assert_eq!(max_offset(&broker, "t", 0), 1);
}

/// Regression test: if the first record of the commit log was flagged as rolled back, it was mistaken for corruption
/// and stopped the broker. The `sysFlag` values 4, 8 and 12 mean prepared, committed and rolled back.
#[test]
fn transaction_flags_on_a_forwarded_message_are_ignored() {
    for flags in ["4", "8", "12"] {
        let mut broker = TestBroker::new();
        broker.create_topic("t");
        assert_eq!(send(&mut broker, "t", &[("f", flags), ("i", "CLUSTER\u{1}c")], "one").code, 0);
        assert_eq!(max_offset(&broker, "t", 0), 1, "sysFlag {flags}");
    }
}

#[test]
fn write_permissions_are_enforced() {
    let mut broker = TestBroker::with_config("brokerPermission = 4");
    let fields = crate::testing::topic_fields("ordered");
    let ordered: Vec<_> = fields.into_iter().filter(|(name, _)| *name != "order").chain([("order", "true")]).collect();
    assert_eq!(broker.call(UPDATE_AND_CREATE_TOPIC, &ordered, "").code, 0);
    assert_eq!(send(&mut broker, "ordered", &[], "x").code, 16);
    // As in Java, a read-only broker rejects only sends to ordered topics, so the send to the auto-created, unordered
    // topic "drained" succeeds.
    assert_eq!(send(&mut broker, "drained", &[], "x").code, 0);
    let mut broker = TestBroker::new();
    let fields: Vec<_> = crate::testing::topic_fields("r")
        .into_iter()
        .filter(|(name, _)| *name != "perm")
        .chain([("perm", "4")])
        .collect();
    assert_eq!(broker.call(UPDATE_AND_CREATE_TOPIC, &fields, "").code, 0);
    assert_eq!(send(&mut broker, "r", &[], "x").code, 16);
}

#[test]
fn an_unknown_topic_is_auto_created_from_tbw102() {
    let mut broker = TestBroker::new();
    let response = send(&mut broker, "new", &[], "x");
    assert_eq!((response.code, response.ext.get("queueOffset")), (0, Some("0")));
    let (_, topic) = broker.machine.core.metadata.topics.get("new").unwrap();
    assert_eq!((topic.write_queue_nums, topic.read_queue_nums, topic.perm), (4, 4, 6));
    let mut broker = TestBroker::with_config("autoCreateTopicEnable = false");
    assert_eq!(send(&mut broker, "new", &[], "x").code, 17);
}

#[test]
fn the_broker_adds_system_properties_and_response_fields() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    let response = send(&mut broker, "t", &[("i", "KEYS\u{1}k\u{2}POP_CK\u{1}x\u{2}")], "x");
    // The id encodes the address 127.0.0.1, the port 10911 and the commit log offset 0.
    assert_eq!(response.ext.get("msgId"), Some("7F00000100002A9F0000000000000000"));
    assert_eq!((response.ext.get("MSG_REGION"), response.ext.get("TRACE_ON")), (Some("DefaultRegion"), Some("true")));
    let names = ["KEYS", "MSG_REGION", "TRACE_ON", "CLUSTER", "POP_CK"];
    let values = names.map(|name| last_message_property(&broker, "t", 0, name).unwrap_or_default());
    assert_eq!(values, ["k", "DefaultRegion", "true", "c", ""]);
    assert_eq!(last_message_property(&broker, "t", 0, "UNIQ_KEY").as_deref(), response.ext.get("transactionId"));
}

#[test]
fn by_default_a_send_is_acknowledged_after_the_fsync() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    assert_eq!(send(&mut broker, "t", &[], "x").code, 0);
    // An fsync is a store job, so none completes from here on.
    broker.store_jobs_enabled = false;
    let waiting_send = broker.send(command(SEND_MESSAGE_V2, &send_fields("t", "0", ""), "x"));
    let no_wait_send = broker.send(command(SEND_MESSAGE_V2, &send_fields("t", "0", "WAIT\u{1}false\u{2}"), "x"));
    assert_eq!((broker.take_response(waiting_send), broker.take_response(no_wait_send)), (None, None));
    broker.advance_millis(5_000);
    assert_eq!([waiting_send, no_wait_send].map(|id| broker.take_response(id).unwrap().code), [10; 2]);
}

#[test]
fn delayed_messages_are_delivered_when_due() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    assert_eq!(send(&mut broker, "t", &[("i", "DELAY\u{1}2\u{2}")], "x").code, 0);
    assert_eq!((max_offset(&broker, "t", 0), max_offset(&broker, "SCHEDULE_TOPIC_XXXX", 1)), (0, 1));
    broker.advance_millis(4_999);
    assert_eq!(max_offset(&broker, "t", 0), 0);
    broker.advance_millis(1);
    assert_eq!(max_offset(&broker, "t", 0), 1);
    assert_eq!(last_message_property(&broker, "t", 0, "REAL_TOPIC").as_deref(), Some("t"));
}

/// Returns the total of one of the Java-compatible broker stats.
fn stat_total(broker: &mut TestBroker, name: &str, key: &str) -> u64 {
    broker.machine.core.stats.find(name, key).map_or(0, WindowedCounter::total)
}

#[test]
fn a_delayed_message_is_counted_in_the_stats_of_its_real_topic_on_delivery() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    assert_eq!(send(&mut broker, "t", &[("i", "DELAY\u{1}2\u{2}")], "x").code, 0);
    let names = ["TOPIC_PUT_NUMS", "TOPIC_PUT_SIZE"];
    let put_totals = |broker: &mut TestBroker, topic: &str| names.map(|name| stat_total(broker, name, topic));
    let [_, scheduled_bytes] = put_totals(&mut broker, "SCHEDULE_TOPIC_XXXX");
    assert_eq!(
        scheduled_bytes,
        broker.machine.core.context.view.usage().log_bytes.unsigned_abs(),
        "TOPIC_PUT_SIZE counts the whole record, not only the body"
    );
    assert_eq!((put_totals(&mut broker, "t"), stat_total(&mut broker, "BROKER_PUT_NUMS", "c")), ([0, 0], 1));
    broker.advance_millis(5_000);
    let delivered_bytes = broker.machine.core.context.view.usage().log_bytes.unsigned_abs() - scheduled_bytes;
    assert_eq!(
        (put_totals(&mut broker, "t"), stat_total(&mut broker, "BROKER_PUT_NUMS", "c")),
        ([1, delivered_bytes], 2)
    );
    let schedule_consumer_totals = ["GROUP_GET_NUMS", "GROUP_GET_SIZE"]
        .map(|name| stat_total(&mut broker, name, "SCHEDULE_TOPIC_XXXX@SCHEDULE_CONSUMER"));
    assert_eq!(schedule_consumer_totals, [1, delivered_bytes]);
    let snapshot = broker.metrics_snapshot();
    let incoming: Vec<_> = snapshot
        .incoming
        .iter()
        .filter(|counts| counts.messages > 0)
        .map(|counts| (&*counts.topic, counts.kind.as_str(), counts.is_system, counts.messages, counts.sizes.sum))
        .collect();
    assert_eq!(
        incoming,
        [("SCHEDULE_TOPIC_XXXX", "delay", true, 1, scheduled_bytes), ("t", "delay", false, 1, delivered_bytes)]
    );
}

#[test]
fn put_latency_includes_the_batch_write() {
    let measure_put_latency = |config_lines: &str| {
        let mut broker = TestBroker::with_config(config_lines);
        broker.create_topic("t");
        broker.append_duration = Duration::from_millis(60);
        broker.store_jobs_enabled = false;
        let fields = send_fields("t", "0", "DELAY\u{1}1\u{2}");
        broker.send(command(SEND_MESSAGE_V2, &fields, "x"));
        broker.store_jobs_enabled = true;
        broker.advance_millis(7);
        broker.advance_millis(1_000);
        let response = broker.call(GET_BROKER_RUNTIME_INFO, &[], "");
        let table = json::from_java::<KvTable>(&response.body.to_bytes()).unwrap().table;
        // The first 52 characters of the histogram cover the buckets up to 100 ms.
        (table["putMessageDistributeTime"][..52].to_owned(), table["putMessageEntireTimeMax"].clone())
    };
    // Two appends are measured: the message and its delayed delivery. With ASYNC_FLUSH, both latencies equal the
    // simulated write time of 60 ms (`append_duration`). With SYNC_FLUSH, the first is the time on the test clock until
    // the fsync. That is only 7 ms, because a simulated write does not advance the clock.
    let asynchronous = measure_put_latency("flushDiskType = \"ASYNC_FLUSH\"");
    assert_eq!(asynchronous, ("[<=0ms]:0 [0~10ms]:0 [10~50ms]:0 [50~100ms]:2 [100~2".to_owned(), "60".to_owned()));
    let synchronous = measure_put_latency("");
    assert_eq!(synchronous, ("[<=0ms]:0 [0~10ms]:1 [10~50ms]:0 [50~100ms]:1 [100~2".to_owned(), "60".to_owned()));
}

/// Sends CONSUMER_SEND_MSG_BACK for the message at commit log offset `offset`. A `delay_level` of 0 lets the broker
/// choose, and -1 requests a dead letter.
fn send_back(broker: &mut TestBroker, offset: &str, delay_level: &str, max_reconsume_times: &str) -> Command {
    let fields = [
        ("offset", offset),
        ("group", "g"),
        ("delayLevel", delay_level),
        ("originTopic", "t"),
        ("maxReconsumeTimes", max_reconsume_times),
    ];
    broker.call(CONSUMER_SEND_MSG_BACK, &fields, "")
}

#[test]
fn a_sent_back_message_is_retried_or_dead_lettered() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    broker.create_group("g");
    send(&mut broker, "t", &[], "x");
    assert_eq!(send_back(&mut broker, "0", "0", "16").code, 0);
    assert_eq!(max_offset(&broker, "SCHEDULE_TOPIC_XXXX", 2), 1, "level 3 for the first retry");
    broker.advance_millis(10_000);
    assert_eq!(max_offset(&broker, "%RETRY%g", 0), 1);
    let topics = ["RETRY_TOPIC", "REAL_TOPIC"]
        .map(|name| last_message_property(&broker, "%RETRY%g", 0, name).unwrap_or_default());
    assert_eq!(topics, ["t", "%RETRY%g"]);
    assert_eq!(send_back(&mut broker, "0", "-1", "16").code, 0);
    assert_eq!(send_back(&mut broker, "0", "0", "0").code, 0);
    assert_eq!(max_offset(&broker, "%DLQ%g", 0), 2);
    // No record starts at commit log offset 7.
    assert_eq!(response_parts(&send_back(&mut broker, "7", "0", "16")).0, 1);
    let stats = broker.call(VIEW_BROKER_STATS_DATA, &[("statsName", "SNDBCK_PUT_NUMS"), ("statsKey", "t@g")], "");
    assert_eq!(stats.code, 0);
    let snapshot = broker.metrics_snapshot();
    let group_counts: Vec<_> = snapshot
        .outgoing
        .iter()
        .map(|counts| (&*counts.topic, counts.totals.sent_back, counts.totals.dead_lettered))
        .collect();
    assert_eq!(group_counts, [("%RETRY%g", 0, 0), ("SCHEDULE_TOPIC_XXXX", 0, 0), ("t", 3, 2)]);
    let stored = snapshot.incoming.iter().filter(|counts| counts.messages > 0);
    let kinds: Vec<_> = stored.map(|counts| (&*counts.topic, counts.kind.as_str())).collect();
    assert_eq!(
        kinds,
        [("%RETRY%g", "delay"), ("t", "normal")],
        "deliveries to the retry topic are counted, as in Java"
    );
}

#[test]
fn a_send_back_is_acknowledged_after_the_fsync() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    broker.create_group("g");
    send(&mut broker, "t", &[], "x");
    broker.store_jobs_enabled = false;
    let [retry, dead_letter] = ["0", "-1"].map(|level| {
        let fields = [("offset", "0"), ("group", "g"), ("delayLevel", level)];
        broker.send(command(CONSUMER_SEND_MSG_BACK, &fields, ""))
    });
    assert_eq!(broker.replies, []);
    broker.store_jobs_enabled = true;
    broker.advance_millis(1);
    assert_eq!([retry, dead_letter].map(|id| broker.take_response(id).unwrap().code), [0; 2]);
}

/// Returns the message count of each read queue of a topic, and the total in its other queues.
fn message_counts(broker: &TestBroker, topic: &str) -> (Vec<i64>, i64) {
    let readable = broker.machine.core.metadata.topics.get(topic).unwrap().1.read_queue_nums;
    // No topic in these tests has ever had more than 16 queues.
    let in_unreadable_queues = (readable..16).map(|queue| max_offset(broker, topic, queue)).sum();
    ((0..readable).map(|queue| max_offset(broker, topic, queue)).collect(), in_unreadable_queues)
}

#[test]
fn delayed_and_retried_messages_go_to_readable_queues() {
    let mut broker = TestBroker::new();
    // The count applies to both the read and the write queues of topic "t".
    let set_queue_count = |broker: &mut TestBroker, queues: &str| {
        let mut fields = topic_fields("t");
        fields.retain(|(name, _)| !name.ends_with("QueueNums"));
        fields.extend([("readQueueNums", queues), ("writeQueueNums", queues)]);
        assert_eq!(broker.call(UPDATE_AND_CREATE_TOPIC, &fields, "").code, 0);
    };
    set_queue_count(&mut broker, "8");
    send(&mut broker, "t", &[], "x");
    for queue in ["1", "6", "7"] {
        send(&mut broker, "t", &[("e", queue), ("i", "DELAY\u{1}2\u{2}")], "x");
    }
    set_queue_count(&mut broker, "4");
    // The retry topic already exists with one queue when the group is configured for four.
    let (queue_count, is_ordered, sys_flag) = (1, false, 0);
    broker.machine.core.metadata.topics.get_or_create(START, "%RETRY%g", queue_count, is_ordered, sys_flag);
    let group = r#"{"groupName":"g","retryQueueNums":4}"#;
    assert_eq!(broker.call(UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group).code, 0);
    for _ in 0..8 {
        assert_eq!(send_back(&mut broker, "0", "1", "16").code, 0);
    }
    broker.advance_millis(5_000);
    assert_eq!(message_counts(&broker, "t"), (vec![1, 1, 1, 1], 0));
    assert_eq!(message_counts(&broker, "%RETRY%g"), (vec![8], 0));
}

#[test]
fn batches_are_split_into_messages() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    let mut body = Vec::new();
    for text in ["one", "two"] {
        // A batch element is: total size, magic code, body CRC, flag, body length, body, and length of the properties.
        let size = i32::try_from(4 * 4 + 4 + text.len() + 2).unwrap();
        for number in [size, 0, 0, 0, i32::try_from(text.len()).unwrap()] {
            body.extend_from_slice(&number.to_be_bytes());
        }
        body.extend_from_slice(text.as_bytes());
        body.extend_from_slice(&0_i16.to_be_bytes());
    }
    let mut fields = send_fields("t", "1", "");
    fields.retain(|(name, _)| *name != "m");
    fields.push(("m", "true"));
    let id = broker.send(command(SEND_BATCH_MESSAGE, &fields, body));
    let response = broker.take_response(id).unwrap();
    assert_eq!((response.code, response.ext.get("queueOffset")), (0, Some("0")));
    assert_eq!(response.ext.get("msgId").map(|ids| ids.split(',').count()), Some(2));
    assert_eq!(max_offset(&broker, "t", 1), 2);
    let id = broker.send(command(SEND_BATCH_MESSAGE, &fields, "nonsense"));
    assert_eq!(broker.take_response(id).unwrap().code, 13);
    let snapshot = broker.metrics_snapshot();
    let counts: Vec<_> = snapshot
        .incoming
        .iter()
        .filter(|counts| counts.messages > 0)
        .map(|counts| (&*counts.topic, counts.kind.as_str(), counts.messages, counts.sizes.count()))
        .collect();
    // The batch counts as two messages, but as one sample in the size histogram.
    assert_eq!(counts, [("t", "normal", 2, 1)]);
}
