//! A message that an ordered consumer cannot process harms no other message.

use std::collections::BTreeSet;
use std::time::Instant;

use super::*;
use crate::support::DEADLINE;

/// What a simple consumer does with the rest of a response after a bad message.
#[derive(Clone, Copy, PartialEq)]
enum Rest {
    Abandoned,
    Acknowledged,
}

async fn check_only_bad_messages_become_dead_letters(kind: Kind, rest: Rest, max_retries: usize) {
    let fixture = Fixture::start(kind, max_retries).await;
    let Fixture { client, shell, .. } = &fixture;
    fixture.subscribe(KEYS).await;
    for body in ["bad-1", "bad-2"] {
        assert_eq!(fixture.send(0, body).await, Code::Ok);
    }
    assert_eq!(fixture.send_to_all_keys().await, KEYS);
    shell.await_messages(TOPIC, KEYS + 2);
    let mut processed = BTreeSet::new();
    let mut attempts = Vec::new();
    let started_at = Instant::now();
    loop {
        assert!(started_at.elapsed() < DEADLINE, "only {processed:?} were processed");
        let batch = fixture.receive(simple_poll(HOUR)).await;
        if batch.is_empty() && !attempts.is_empty() && shell.json(&format!("group show {GROUP}"))["lag"] == 0 {
            break;
        }
        let mut has_stopped = false;
        for message in &batch {
            let system = system_properties(message);
            attempts.extend((message.body == "bad-1").then(|| system.delivery_attempt()));
            if has_stopped || message.body.starts_with(b"bad") {
                has_stopped = rest == Rest::Abandoned;
                // Ending the invisible time has the same effect as waiting for it.
                let mut expiry = change_invisible_request(system.receipt_handle(), 0);
                expiry.lite_topic.clone_from(&system.lite_topic);
                assert_eq!(client.call_for_code("ChangeInvisibleDuration", &expiry).await, Code::Ok);
            } else {
                assert_eq!(client.ack(message).await, Code::Ok);
                processed.insert(system.message_id.clone());
            }
        }
    }
    assert_eq!(processed.len(), KEYS);
    let dead_letter_topic = format!("%DLQ%{GROUP}");
    shell.json_when(&format!("topic show {dead_letter_topic}"), |topic| topic["messages"].as_i64() >= Some(2));
    assert_eq!(shell.ok(&format!("read {dead_letter_topic}")), "bad-1\nbad-2\n");
    assert_eq!(attempts, Vec::from_iter((1..).take(max_retries + 1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_behind_a_bad_one_keep_their_attempts() {
    check_only_bad_messages_become_dead_letters(Kind::Fifo, Rest::Abandoned, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lite_messages_behind_a_bad_one_keep_their_attempts() {
    check_only_bad_messages_become_dead_letters(Kind::Lite, Rest::Abandoned, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_message_never_becomes_a_dead_letter() {
    for kind in [Kind::Fifo, Kind::Lite] {
        check_only_bad_messages_become_dead_letters(kind, Rest::Acknowledged, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_retries_gives_every_message_its_turn() {
    for kind in [Kind::Fifo, Kind::Lite] {
        check_only_bad_messages_become_dead_letters(kind, Rest::Abandoned, 0).await;
    }
}

async fn check_a_stuck_push_consumer_holds_one_queue(kind: Kind) {
    let fixture = Fixture::start(kind, 2).await;
    fixture.subscribe(KEYS).await;
    assert_eq!(fixture.send_to_all_keys().await, KEYS);
    fixture.shell.await_messages(TOPIC, KEYS);
    let full_batch = |poll| ReceiveMessageRequest { batch_size: 32, ..poll };
    let (_, stuck) = fixture.client.receive(&full_batch(push_poll())).await;
    let queues: BTreeSet<_> = stuck.iter().map(system_properties).map(|it| (it.queue_id, &it.lite_topic)).collect();
    assert_eq!(queues.len(), 1, "{queues:?}");
    let (_, others) = fixture.client.receive(&full_batch(simple_poll(HOUR))).await;
    assert_eq!(stuck.len() + others.len(), KEYS, "a simple consumer gets all other queues in one response");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_push_consumer_holds_one_queue() {
    check_a_stuck_push_consumer_holds_one_queue(Kind::Fifo).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_push_consumer_holds_one_lite_topic() {
    check_a_stuck_push_consumer_holds_one_queue(Kind::Lite).await;
}
