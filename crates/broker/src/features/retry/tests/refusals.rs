//! Tests of the send-backs for which the broker stores no retry.

use super::*;

#[test]
fn a_group_without_retry_queues_gets_no_retry() {
    let mut broker = broker_with_topic("");
    send(&mut broker, "t", "a", &[]);
    broker.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], r#"{"groupName":"g","retryQueueNums":0}"#);
    let log_end = broker.machine.store.written();
    assert_eq!(send_back(&mut broker, BROKER_CHOSEN_LEVEL), response::SUCCESS);
    assert_eq!(broker.machine.store.written(), log_end);
}

#[test]
fn a_read_only_retry_topic_refuses_the_retry_so_that_the_consumer_keeps_the_message() {
    let mut broker = broker_with_topic("");
    send(&mut broker, "t", "a", &[]);
    update_topic(&mut broker, "%RETRY%g", &[("perm", "4")]);
    let log_end = broker.machine.store.written();
    assert_eq!(send_back(&mut broker, BROKER_CHOSEN_LEVEL), response::NO_PERMISSION);
    assert_eq!(broker.machine.store.written(), log_end);
}
