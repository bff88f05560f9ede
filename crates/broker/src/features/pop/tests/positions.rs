//! Tests of where a group continues, and of the commit log that a replica keeps for it.

use mqcontainer_protocol::ids::PhysicalOffset;

use super::*;
use crate::features::pop::replica_pin;

#[test]
fn an_offset_beyond_the_end_of_the_queue_skips_no_later_message() {
    let test_broker = &mut broker("", &["a"]);
    // A crash has lost the messages 1 and 2, which the group had consumed.
    test_broker.commit_offset("t", "g", 3);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
    assert_eq!(consumer_offset(test_broker), Some(1));
    test_broker.produce("t", 0, "b", "");
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "b");
}

#[test]
fn a_replica_keeps_the_log_from_the_oldest_unacknowledged_message() {
    let pinned_from = |broker: &mut TestBroker| {
        advance_in_steps(broker, 500);
        let core = &broker.machine.core;
        replica_pin::search(&core.context, &core.consumer_state.offsets).map(|search| search())
    };
    let test_broker = &mut broker("", &["a"]);
    let start_of_b = test_broker.machine.store.written();
    test_broker.produce("t", 0, "b", "");
    let popped = pop(test_broker, &[]);
    assert_eq!(pinned_from(test_broker), Some(PhysicalOffset(0)));
    assert_eq!(change_invisible_time(test_broker, &popped[1], INVISIBLE_MILLIS, &[]), 0);
    assert_eq!(pinned_from(test_broker), Some(PhysicalOffset(0)));
    ack(test_broker, &popped[0]);
    assert_eq!(pinned_from(test_broker), Some(start_of_b), "a longer invisible time is not an ack");
}
