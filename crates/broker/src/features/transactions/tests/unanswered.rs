//! Tests of check-backs that reach no producer.

use mqcontainer_protocol::body::waits::Awaited;
use mqcontainer_protocol::codes::own;

use super::*;

fn awaited_groups(broker: &TestBroker) -> Vec<(&str, u64)> {
    broker.machine.core.transactions.awaited_groups().collect()
}

fn give_up(broker: &mut TestBroker, group: &str) -> Vec<u64> {
    let name = &broker.machine.core.context.identity.name;
    let body = serde_json::json!({ "brokerName": name, "producerGroup": group }).to_string();
    let id = broker.send(command(own::GIVE_UP, &[], body));
    let given_up: Awaited = serde_json::from_slice(&broker.take_response(id).unwrap().body.to_bytes()).unwrap();
    given_up.producer_groups.into_values().collect()
}

#[test]
fn only_answered_checks_count_and_the_others_are_repeated_without_a_copy() {
    let mut broker = broker_with_topic("transactionCheckMax = 2");
    send_half_message(&mut broker, "a", &[]);
    // At first no producer is connected, and then one that never gets the checks.
    (0..20).for_each(|_| broker.advance_millis(CHECK_INTERVAL_MILLIS));
    for _ in 0..20 {
        assert_eq!(transaction_ids(&collect_unanswered_checks(&mut broker, CHECK_INTERVAL_MILLIS)), "a");
    }
    assert_eq!((awaited_groups(&broker), bodies(&broker, HALF_TOPIC)), (vec![("p", 1)], "aa".to_owned()));
    assert_eq!([(); 3].map(|()| transaction_ids(&collect_checks(&mut broker, CHECK_INTERVAL_MILLIS))), ["a", "a", ""]);
    assert_eq!((awaited_groups(&broker), bodies(&broker, GIVEN_UP_TOPIC)), (vec![], "a".to_owned()));
}

#[test]
fn restarts_use_up_no_checks() {
    let mut broker = broker_with_topic("transactionCheckMax = 1");
    send_half_message(&mut broker, "a", &[]);
    for _ in 0..5 {
        (0..3).for_each(|_| broker.advance_millis(CHECK_INTERVAL_MILLIS));
        restart(&mut broker, Vec::new(), 0);
    }
    let check = collect_unanswered_checks(&mut broker, CHECK_INTERVAL_MILLIS).remove(0);
    assert_eq!(bodies(&broker, GIVEN_UP_TOPIC), "");
    assert_eq!((end_transaction(&mut broker, &check, COMMIT), bodies(&broker, "t")), (0, "a".to_owned()));
}

#[test]
fn an_operator_gives_up_only_the_waiting_transactions_of_one_group() {
    let mut broker = broker_with_topic("");
    let a = send_half_message(&mut broker, "a", &[]);
    send_half_message(&mut broker, "b", &[(key::PRODUCER_GROUP, "other")]);
    assert!(give_up(&mut broker, "p").is_empty());
    (0..2).for_each(|_| broker.advance_millis(CHECK_INTERVAL_MILLIS));
    send_half_message(&mut broker, "c", &[]);
    assert_eq!(awaited_groups(&broker), [("other", 1), ("p", 1)]);
    assert_eq!(give_up(&mut broker, "p"), [1]);
    broker.advance_millis(0);
    assert_eq!((awaited_groups(&broker), bodies(&broker, GIVEN_UP_TOPIC)), (vec![("other", 1)], "a".to_owned()));
    assert_eq!((end_transaction(&mut broker, &a, COMMIT), bodies(&broker, "t")), (0, "a".to_owned()));
}

#[test]
fn an_unanswered_check_goes_to_the_next_producer() {
    let mut broker = broker_with_topic("");
    send_half_message(&mut broker, "a", &[]);
    let recipients = [(); 4].map(|()| {
        broker.heartbeat(1, "g", &[]);
        broker.advance_millis(CHECK_INTERVAL_MILLIS);
        broker.recorded_actions.drain(..).find_map(|action| match action {
            Action::CheckTransaction { recipient_index, .. } => Some(recipient_index),
            _ => None,
        })
    });
    assert!(recipients.windows(2).all(|pair| pair[1].unwrap() == pair[0].unwrap() + 1), "{recipients:?}");
}
