//! Tests that the send fast path (`handlers/send/fast_path.rs`) and the general path give the same result.

use bytes::{Bytes, BytesMut};
use mqcontainer_protocol::batch::{self, BatchMessage};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{self, BodyCrc};
use mqcontainer_store::{ConsumeQueueEntry, KeyQuery, ReadMode};
use proptest::prelude::*;
use proptest::sample::select;

use crate::features::send::fast_path::FastPathSend;
use crate::testing::{TestBroker, client, command, send_fields};

/// Here and in `RARE_PROPERTIES`, `=` and `;` stand for RocketMQ's separators `\u{1}` and `\u{2}`. The item `open` is
/// deliberately malformed: it has neither separator.
const COMMON_PROPERTIES: [&str; 7] =
    ["UNIQ_KEY=u;", "UNIQ_KEY=ü;", "TAGS=a;", "KEYS=a b  c d;", "WAIT=false;", "x=$\0;", "open"];
const RARE_PROPERTIES: [&str; 10] = [
    "DELAY=2s;",
    "TRAN_MSG=yes;",
    "DELAY=2;",
    "DELAY=-1;",
    "TRAN_MSG=true;",
    "CLUSTER=other;",
    "__SHARDINGKEY=s;",
    "_SYS_MSG_PRIORITY_=1;",
    "TIMER_DELAY_SEC=9;",
    "INNER_MULTI_DISPATCH=%LMQ%$T$l;",
];

fn properties() -> impl Strategy<Value = String> {
    let pairs = prop::collection::vec(
        prop_oneof![10 => select(&COMMON_PROPERTIES[..]), 1 => select(&RARE_PROPERTIES[..])],
        0..5,
    );
    pairs.prop_map(|pairs| pairs.concat().replace('=', "\u{1}").replace(';', "\u{2}"))
}

fn body() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![20 => prop::collection::vec(any::<u8>(), 0..40), 1 => Just(vec![7; 3_000])]
}

/// Generates a single or batch send, some of them invalid.
fn send_request() -> impl Strategy<Value = Command> {
    let topic = prop_oneof![8 => Just("T"), 1 => select(&["New", "%RETRY%g", "no name", "SCHEDULE_TOPIC_XXXX"][..])];
    let queue = select(&["0", "1", "0", "1", "2", "-1"][..]);
    let batch = prop::option::weighted(0.3, prop::collection::vec((any::<i32>(), body(), properties()), 0..4));
    (topic, queue, properties(), body(), batch, 0..64).prop_map(
        |(topic, queue, properties, body, batch, first_field_value)| {
            let mut send = command(request::SEND_MESSAGE_V2, &send_fields(topic, queue, &properties), body);
            // In SEND_MESSAGE_V2, `f` is sysFlag, `g` the born timestamp, `h` the flag and `j` the reconsume times. The
            // field `m` marks a batch.
            ["f", "g", "h", "j"].iter().zip(first_field_value..).for_each(|(name, value)| send.ext.set(name, value));
            if let Some(messages) = batch {
                let mut bytes = BytesMut::new();
                for (flag, body, properties) in &messages {
                    batch::encode(&BatchMessage { flag: *flag, body, properties: properties.as_bytes() }, &mut bytes)
                        .unwrap();
                }
                send.ext.set("m", true);
                send.body = bytes.freeze().into();
            }
            send
        },
    )
}

/// Returns the commit log, the consume queue entries, and the results of index lookups for each record's keys.
fn store_contents(broker: &TestBroker) -> (Bytes, Vec<Option<ConsumeQueueEntry>>, Vec<Vec<Bytes>>) {
    let view = broker.machine.store.view();
    let log = view.read_log_bytes(PhysicalOffset(0), 1 << 20, ReadMode::Blocking).unwrap().unwrap_or_default();
    let (mut queue_entries, mut lookup_results) = (Vec::new(), Vec::new());
    for (topic, queues) in view.topics_with_queues() {
        for queue in queues {
            let entry_at = |offset| view.queue_entry(&topic, queue, QueueOffset(offset), ReadMode::Blocking).unwrap();
            queue_entries.extend((0..view.queue_range(&topic, queue).max.0).map(entry_at));
        }
    }
    for record in record::records(&log, BodyCrc::Check).map(Result::unwrap) {
        // Look up the unique key, the message key `d` and the tag `a`, which occur in `COMMON_PROPERTIES`.
        for (key, is_tag) in [(record.property(key::UNIQ_KEY).unwrap_or("a"), false), ("d", false), ("a", true)] {
            let query = KeyQuery { topic: record.topic, key, is_tag, max: 64, begin: Millis(0), end: Millis(i64::MAX) };
            lookup_results.push(view.query_key(&query).unwrap().records);
        }
    }
    (log, queue_entries, lookup_results)
}

#[test]
fn deleting_a_topic_also_deletes_a_message_sent_in_the_same_turn() {
    for use_fast_path in [true, false] {
        let mut broker = TestBroker::new();
        broker.create_topic("T");
        let send = command(request::SEND_MESSAGE_V2, &send_fields("T", "0", ""), "old");
        broker.send_together(&[send, command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "T")], "")], use_fast_path);
        assert_eq!(broker.replies.iter().map(|(_, response)| response.code).collect::<Vec<_>>(), [0, 0]);
        broker.create_topic("T");
        assert_eq!(broker.machine.store.view().queue_range("T", QueueId(0)).max.0, 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: prop::test_runner::RngSeed::Fixed(7), ..Default::default() })]

    #[test]
    fn fast_and_general_paths_store_and_respond_identically(sends in prop::collection::vec(send_request(), 40), flush in select(&["SYNC", "ASYNC"][..])) {
        prop_assume!(sends.iter().any(|send| FastPathSend::prepare(send, client(1).remote).is_some()));
        let [fast, general] = [true, false].map(|use_fast_path| {
            let mut broker = TestBroker::with_config(&format!("flushDiskType = \"{flush}_FLUSH\""));
            broker.create_topic("T");
            sends.chunks(5).for_each(|turn| broker.send_together(turn, use_fast_path));
            broker
        });
        prop_assert_eq!(fast.replies.len(), sends.len());
        prop_assert_eq!(&fast.replies, &general.replies);
        prop_assert_eq!(store_contents(&fast), store_contents(&general));
    }
}
