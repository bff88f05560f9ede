//! Tests that an accepted message can be retried, delivered and dead-lettered, whatever its size and the broker's
//! state.
//!
//! Response code 0 is SUCCESS. Field `j` of SEND_MESSAGE_V2 is `reconsumeTimes`, and 17 exceeds the default maximum of
//! 16. `bodies` concatenates the message bodies of a topic. "Full properties" are message properties with the maximum
//! length that the broker accepts.

mod refusals;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::properties::{self, key};

use crate::testing::messages::{advance_seconds, bodies, broker_with_topic, messages, property, send, update_topic};
use crate::testing::{TestBroker, send_fields};

/// The `delayLevel` of a send-back that asks for a dead letter.
const DEAD_LETTER_LEVEL: &str = "-1";
/// The `delayLevel` of a send-back that lets the broker choose the delay.
const BROKER_CHOSEN_LEVEL: &str = "0";

/// Sends back the first message of the commit log for group `g`, and returns the response code.
fn send_back(broker: &mut TestBroker, level: &str) -> i32 {
    broker.call(request::CONSUMER_SEND_MSG_BACK, &[("offset", "0"), ("group", "g"), ("delayLevel", level)], "").code
}

/// Sends a message whose property `v` is `spare_bytes` shorter than the longest that the broker accepts, and returns
/// that property's value. To find the limit, it first sends a message whose properties are too long and reads their
/// size from the error remark.
fn send_with_full_properties(
    broker: &mut TestBroker,
    topic: &str,
    spare_bytes: usize,
    extra_properties: &[(&str, &str)],
) -> String {
    let properties_with =
        |value: &str| properties::from_pairs([("v", value)].into_iter().chain(extra_properties.iter().copied()));
    let mut value = "v".repeat(properties::LENGTH_MAX);
    let rejection = broker.produce(topic, 0, "full", &properties_with(&value)).remark.unwrap();
    let size: usize = rejection.split(' ').find_map(|word| word.parse().ok()).unwrap();
    value.truncate(value.len() - (size - properties::LENGTH_MAX) - spare_bytes);
    assert_eq!(broker.produce(topic, 0, "full", &properties_with(&value)).code, 0);
    value
}

#[test]
fn a_read_only_broker_stores_dead_letters_and_refuses_retries() {
    // A permission of 4 means read-only. The sends below still succeed, because a read-only broker rejects a send only
    // if the topic is ordered and is not a retry topic.
    let mut broker = broker_with_topic("brokerPermission = 4");
    send(&mut broker, "t", "a", &[]);
    assert_eq!(
        [BROKER_CHOSEN_LEVEL, DEAD_LETTER_LEVEL].map(|level| send_back(&mut broker, level)),
        [response::NO_PERMISSION, 0]
    );
    // An ordered push consumer sends a message that has used up its retries to its retry topic, and the broker
    // redirects it to the dead letter queue.
    update_topic(&mut broker, "%RETRY%g", &[("order", "true")]);
    let fields = [&send_fields("%RETRY%g", "0", "")[..], &[("j", "17")]].concat();
    assert_eq!(broker.call(request::SEND_MESSAGE_V2, &fields, "b").code, 0);
    assert_eq!(bodies(&broker, "%DLQ%g"), "ab");
}

#[test]
fn a_dead_letter_is_stored_even_if_the_retry_topic_is_unusable() {
    let mut broker = broker_with_topic("");
    send(&mut broker, "t", "a", &[]);
    update_topic(&mut broker, "%RETRY%g", &[("perm", "4")]);
    assert_eq!(send_back(&mut broker, DEAD_LETTER_LEVEL), 0);
    broker.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], r#"{"groupName":"g","retryQueueNums":0}"#);
    assert_eq!(send_back(&mut broker, DEAD_LETTER_LEVEL), 0);
    assert_eq!(bodies(&broker, "%DLQ%g"), "aa");
}

#[test]
fn a_message_with_full_properties_is_retried_and_becomes_a_dead_letter() {
    for (topic, spare_bytes) in [("t", 0), ("t", 40), (&*"t".repeat(127), 0), (&*"t".repeat(127), 100)] {
        let mut broker = TestBroker::new();
        broker.create_topic(topic);
        let value = send_with_full_properties(&mut broker, topic, spare_bytes, &[]);
        assert_eq!([BROKER_CHOSEN_LEVEL, DEAD_LETTER_LEVEL].map(|level| send_back(&mut broker, level)), [0, 0]);
        assert_eq!(
            bodies(&broker, "%RETRY%g").is_empty(),
            spare_bytes == 40,
            "the retry is delayed only with 40 spare bytes; in the other cases, the delay properties do not fit"
        );
        advance_seconds(&mut broker, 10);
        for copy in ["%RETRY%g", "%DLQ%g"].map(|topic| messages(&broker, topic).remove(0)) {
            assert_eq!(property(&copy, "v"), Some(&*value));
            // RETRY_TOPIC may be missing only if the topic name is too long for the spare bytes.
            assert!(topic.len() > spare_bytes + 1 || property(&copy, key::RETRY_TOPIC) == Some(topic));
        }
    }
}

#[test]
fn a_record_checksum_does_not_prevent_the_retry_of_a_message_with_full_properties() {
    for spare_bytes in [0, 19, 20, 40] {
        let mut broker = broker_with_topic("enabledAppendPropCRC = true");
        let value = send_with_full_properties(&mut broker, "t", spare_bytes, &[]);
        assert_eq!([BROKER_CHOSEN_LEVEL, DEAD_LETTER_LEVEL].map(|level| send_back(&mut broker, level)), [0, 0]);
        advance_seconds(&mut broker, 10);
        for topic in ["%RETRY%g", "%DLQ%g"] {
            assert_eq!(property(&messages(&broker, topic)[0], "v"), Some(&*value));
        }
    }
}

#[test]
fn a_consumer_can_send_a_message_with_full_properties_to_its_retry_topic() {
    let mut broker = broker_with_topic("");
    send_with_full_properties(&mut broker, "t", 0, &[]);
    let mut properties_text = String::from_utf8(messages(&broker, "t")[0].properties.to_vec()).unwrap();
    let added = [(key::RETRY_TOPIC, "t"), (key::MAX_OFFSET, "1"), (key::ORIGIN_MESSAGE_ID, "id"), ("DELAY", "1")];
    added.into_iter().for_each(|(name, value)| properties::set(&mut properties_text, name, value));
    for attempts in ["1", "17"] {
        let fields = [&send_fields("%RETRY%g", "0", &properties_text)[..], &[("j", attempts)]].concat();
        assert_eq!(broker.call(request::SEND_MESSAGE_V2, &fields, attempts).code, 0);
    }
    advance_seconds(&mut broker, 1);
    assert_eq!(["%RETRY%g", "%DLQ%g"].map(|topic| bodies(&broker, topic)), ["1", "17"]);
}

#[test]
fn a_delayed_message_with_full_properties_reaches_its_lite_topic() {
    for delay_property in [("DELAY", "1"), (key::TIMER_DELAY_SEC, "1")] {
        let mut broker = TestBroker::new();
        update_topic(&mut broker, "t", &[("attributes", "+message.type=LITE")]);
        let value = send_with_full_properties(&mut broker, "t", 0, &[delay_property, (key::LITE_TOPIC, "l")]);
        advance_seconds(&mut broker, 2);
        // `%LMQ%$t$l` is lite topic `l` of topic `t`.
        assert_eq!(broker.machine.store.view().queue_range("%LMQ%$t$l", QueueId(0)).max.0, 1, "{delay_property:?}");
        assert_eq!(property(&messages(&broker, "t")[0], "v"), Some(&*value));
    }
}

#[test]
fn a_lower_max_message_size_applies_to_new_messages_only() {
    let mut broker = broker_with_topic("");
    let body = "x".repeat(2_000);
    for extra_property in [("a", "b"), ("DELAY", "1"), (key::TIMER_DELAY_SEC, "1")] {
        send(&mut broker, "t", &body, &[extra_property]);
    }
    let mut store_config = broker.machine.core.context.config.store.clone();
    store_config.max_message_bytes = 1_024;
    broker.machine.store.reconfigure(&store_config);
    assert_eq!(broker.produce("t", 0, &body, "").code, response::MESSAGE_ILLEGAL);
    assert_eq!(send_back(&mut broker, DEAD_LETTER_LEVEL), 0);
    advance_seconds(&mut broker, 2);
    assert_eq!(["t", "%DLQ%g"].map(|topic| messages(&broker, topic).len()), [3, 1]);
}

#[test]
fn the_dead_letter_of_a_waiting_message_names_its_destination() {
    for delay in [key::DELAY_TIME_LEVEL, key::TIMER_DELAY_SEC] {
        let mut broker = broker_with_topic("");
        send(&mut broker, "t", "a", &[(delay, "9")]);
        assert_eq!(send_back(&mut broker, DEAD_LETTER_LEVEL), 0);
        assert_eq!(property(&messages(&broker, "%DLQ%g")[0], key::RETRY_TOPIC), Some("t"), "{delay}");
    }
}
