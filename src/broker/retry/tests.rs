//! Tests that an accepted message can be retried, delivered and dead-lettered, whatever its size and the broker's
//! state.
//!
//! Response code 0 is SUCCESS. Field `j` of SEND_MESSAGE_V2 is `reconsumeTimes`, and 17 exceeds the default maximum
//! of 16. `bodies` concatenates the message bodies of a topic, and `wait` takes seconds.

use crate::broker::testing::messages::{bench, bodies, messages, property, send, update_topic, wait};
use crate::broker::testing::{Bench, send_fields};
use crate::protocol::codes::{request, response};
use crate::protocol::ids::QueueId;
use crate::protocol::properties::{self, key};

const DEAD_LETTER_LEVEL: &str = "-1";
const NEXT_LEVEL: &str = "0";

/// Sends back the first message of the commit log for group `g`, and returns the response code.
fn send_back(bench: &mut Bench, level: &str) -> i32 {
    bench.ask(request::CONSUMER_SEND_MSG_BACK, &[("offset", "0"), ("group", "g"), ("delayLevel", level)], "").code
}

/// Sends the longest property `v` that the broker accepts, less `spare` bytes, and returns it.
fn send_with_full_properties(
    bench: &mut Bench,
    topic: &str,
    spare: usize,
    extra_properties: &[(&str, &str)],
) -> String {
    let properties_with =
        |value: &str| properties::from_pairs([("v", value)].into_iter().chain(extra_properties.iter().copied()));
    let mut value = "v".repeat(properties::LENGTH_MAX);
    let refusal = bench.produce(topic, 0, "full", &properties_with(&value)).remark.unwrap();
    let size: usize = refusal.split(' ').find_map(|word| word.parse().ok()).unwrap();
    value.truncate(value.len() - (size - properties::LENGTH_MAX) - spare);
    assert_eq!(bench.produce(topic, 0, "full", &properties_with(&value)).code, 0);
    value
}

#[test]
fn a_drained_broker_stores_dead_letters_and_refuses_retries() {
    let mut bench = bench("brokerPermission = 4");
    send(&mut bench, "t", "a", &[]);
    assert_eq!([NEXT_LEVEL, DEAD_LETTER_LEVEL].map(|level| send_back(&mut bench, level)), [response::NO_PERMISSION, 0]);
    // An ordered push consumer sends its dead letter to its retry topic.
    update_topic(&mut bench, "%RETRY%g", &[("order", "true")]);
    let fields = [&send_fields("%RETRY%g", "0", "")[..], &[("j", "17")]].concat();
    assert_eq!(bench.ask(request::SEND_MESSAGE_V2, &fields, "b").code, 0);
    assert_eq!(bodies(&bench, "%DLQ%g"), "ab");
}

#[test]
fn a_dead_letter_needs_no_retry_topic() {
    let mut bench = bench("");
    send(&mut bench, "t", "a", &[]);
    update_topic(&mut bench, "%RETRY%g", &[("perm", "4")]);
    assert_eq!(send_back(&mut bench, DEAD_LETTER_LEVEL), 0);
    bench.ask(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], r#"{"groupName":"g","retryQueueNums":0}"#);
    assert_eq!(send_back(&mut bench, DEAD_LETTER_LEVEL), 0);
    assert_eq!(bodies(&bench, "%DLQ%g"), "aa");
}

#[test]
fn a_message_with_full_properties_is_retried_and_becomes_a_dead_letter() {
    for (topic, spare) in [("t", 0), ("t", 40), (&*"t".repeat(127), 0), (&*"t".repeat(127), 100)] {
        let mut bench = Bench::new();
        bench.create_topic(topic);
        let value = send_with_full_properties(&mut bench, topic, spare, &[]);
        assert_eq!([NEXT_LEVEL, DEAD_LETTER_LEVEL].map(|level| send_back(&mut bench, level)), [0, 0]);
        assert_eq!(
            bodies(&bench, "%RETRY%g").is_empty(),
            spare == 40,
            "only the message with 40 spare bytes has space for the delay properties"
        );
        wait(&mut bench, 10);
        for copy in ["%RETRY%g", "%DLQ%g"].map(|topic| messages(&bench, topic).remove(0)) {
            assert_eq!(property(&copy, "v"), Some(&*value));
            assert!(topic.len() > spare + 1 || property(&copy, key::RETRY_TOPIC) == Some(topic));
        }
    }
}

#[test]
fn a_consumer_can_send_a_message_with_full_properties_to_its_retry_topic() {
    let mut bench = bench("");
    send_with_full_properties(&mut bench, "t", 0, &[]);
    let mut properties_text = String::from_utf8(messages(&bench, "t")[0].properties.to_vec()).unwrap();
    let added = [(key::RETRY_TOPIC, "t"), (key::MAX_OFFSET, "1"), (key::ORIGIN_MESSAGE_ID, "id"), ("DELAY", "1")];
    added.into_iter().for_each(|(name, value)| properties::set(&mut properties_text, name, value));
    for attempts in ["1", "17"] {
        let fields = [&send_fields("%RETRY%g", "0", &properties_text)[..], &[("j", attempts)]].concat();
        assert_eq!(bench.ask(request::SEND_MESSAGE_V2, &fields, attempts).code, 0);
    }
    wait(&mut bench, 1);
    assert_eq!(["%RETRY%g", "%DLQ%g"].map(|topic| bodies(&bench, topic)), ["1", "17"]);
}

#[test]
fn a_delayed_message_with_full_properties_reaches_its_lite_topic() {
    for delay_property in [("DELAY", "1"), (key::TIMER_DELAY_SEC, "1")] {
        let mut bench = Bench::new();
        update_topic(&mut bench, "t", &[("attributes", "+message.type=LITE")]);
        let value = send_with_full_properties(&mut bench, "t", 0, &[delay_property, (key::LITE_TOPIC, "l")]);
        wait(&mut bench, 2);
        assert_eq!(bench.machine.store.view().queue_range("%LMQ%$t$l", QueueId(0)).max.0, 1, "{delay_property:?}");
        assert_eq!(property(&messages(&bench, "t")[0], "v"), Some(&*value));
    }
}

#[test]
fn a_lower_max_message_size_applies_to_new_messages_only() {
    let mut bench = bench("");
    let body = "x".repeat(2_000);
    for extra_property in [("a", "b"), ("DELAY", "1"), (key::TIMER_DELAY_SEC, "1")] {
        send(&mut bench, "t", &body, &[extra_property]);
    }
    let mut lowered = bench.machine.core.turn.config.store.clone();
    lowered.max_message_bytes = 1_024;
    bench.machine.store.reconfigure(&lowered);
    assert_eq!(bench.produce("t", 0, &body, "").code, response::MESSAGE_ILLEGAL);
    assert_eq!(send_back(&mut bench, DEAD_LETTER_LEVEL), 0);
    wait(&mut bench, 2);
    assert_eq!(["t", "%DLQ%g"].map(|topic| messages(&bench, topic).len()), [3, 1]);
}
