//! Tests that a message in a batch is treated like a single message.
//!
//! In property strings, `\u{1}` separates a name from its value. `bodies` concatenates the one-letter bodies in a
//! queue, so `"bd"` means that messages `b` and `d` have been delivered. `%LMQ%$t$l` is lite topic `l` of topic `t`.

use bytes::BytesMut;
use mqcontainer_protocol::batch::{self, BatchMessage};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::properties::key;

use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, messages, property, update_topic};
use crate::testing::{TestBroker, command, send_fields};

/// Sends a batch of (body, properties) to topic `t`, with `header_properties` in the header. `m` is the one-letter name
/// of the header field `batch`. Returns the response code.
pub(super) fn send_batch(broker: &mut TestBroker, header_properties: &str, elements: &[(&str, &str)]) -> i32 {
    let mut bytes = BytesMut::new();
    for (body, properties) in elements {
        let message = BatchMessage { flag: 0, body: body.as_bytes(), properties: properties.as_bytes() };
        batch::encode(&message, &mut bytes).unwrap();
    }
    let fields = [&send_fields("t", "0", header_properties)[..], &[("m", "true")]].concat();
    let id = broker.send(command(request::SEND_BATCH_MESSAGE, &fields, bytes));
    broker.take_response(id).unwrap().code
}

#[test]
fn each_message_of_a_batch_waits_for_its_own_delay() {
    let mut broker = broker_with_topic("");
    let elements = [("a", "DELAY\u{1}2"), ("b", ""), ("c", "TIMER_DELAY_SEC\u{1}2"), ("d", "")];
    assert_eq!(send_batch(&mut broker, "", &elements), 0);
    let delivered = [1, 1, 3].map(|seconds| {
        advance_seconds(&mut broker, seconds);
        bodies(&broker, "t")
    });
    assert_eq!(delivered, ["bd", "bdc", "bdca"]);
    let metrics = broker.metrics_snapshot();
    let incoming_counts = metrics.incoming.iter().filter(|counts| &*counts.topic == "t").map(|counts| counts.messages);
    assert_eq!(incoming_counts.sum::<u64>(), 4);
}

#[test]
fn a_batch_with_an_illegal_message_is_rejected_entirely() {
    let mut broker = broker_with_topic("");
    for (header_properties, second_properties) in
        [("", "TRAN_MSG\u{1}true"), ("", "TIMER_DELAY_SEC\u{1}soon"), ("DELAY\u{1}1", "")]
    {
        assert_eq!(
            send_batch(&mut broker, header_properties, &[("a", ""), ("b", second_properties)]),
            response::MESSAGE_ILLEGAL
        );
    }
    assert_eq!(broker.machine.store.written().0, 0);
}

#[test]
fn batch_messages_reach_lite_topics_and_are_stored_without_the_pop_ck_property() {
    let mut broker = TestBroker::new();
    update_topic(&mut broker, "t", &[("attributes", "+message.type=LITE")]);
    assert_eq!(send_batch(&mut broker, "", &[("a", "POP_CK\u{1}old"), ("b", "__LITE_TOPIC\u{1}l")]), 0);
    assert_eq!(property(&messages(&broker, "t")[0], key::POP_CK), None);
    assert_eq!(broker.machine.store.view().queue_range("%LMQ%$t$l", QueueId(0)).max.0, 1);
}
