//! Tests of POP on slaves and acting masters, and of the handover to the master.
//!
//! An acting master cannot write to the commit log, so it has to hand its checkpoints and acks over to the returning
//! master. The master asks for them with STEP_DOWN, a request that only mqcontainer has. One test broker plays both
//! roles in turn. Expected results list message bodies, and each apostrophe marks one earlier delivery.

use mqcontainer_config::Role;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::ids::{BrokerId, QueueOffset};

use super::*;
use crate::features::ha::member_group::Members;
use crate::messages::event::Event;

/// Turns the broker into a slave that keeps its commit log. `members` lists the online broker ids; 0 is the master, and
/// without it the slave may act as master. A slave that does not act as master rejects pops with code 14
/// (SERVICE_NOT_AVAILABLE).
fn become_slave(broker: &mut TestBroker, members: &[i64]) {
    broker.machine.core.context.set_role(Role::Slave, BrokerId(1));
    broker.handle_event(Event::MembersUpdated(Members(
        members.iter().map(|id| (BrokerId(*id), format!("broker-{id}"))).collect(),
    )));
}

#[test]
fn acting_master_serves_pops_and_the_master_redelivers_only_unacked_ones() {
    let test_broker = &mut broker("enableSlaveActingMaster = true", &["done", "acked there", "expires", "new", "left"]);
    let popped = pop(test_broker, &[("maxMsgNums", "3")]);
    ack(test_broker, &popped[0]);
    become_slave(test_broker, &[0, 1]);
    assert_eq!(call(test_broker, request::POP_MESSAGE, &[]).code, 14);

    let log_range_before = test_broker.machine.store.view().log_range();
    become_slave(test_broker, &[1]);
    ack(test_broker, &popped[1]);
    advance_in_steps(test_broker, INVISIBLE_MILLIS);
    let popped_at_slave = pop(test_broker, &[]);
    assert_eq!(bodies_with_retry_marks(&popped_at_slave), "expires' new left");
    popped_at_slave[..2].iter().for_each(|popped| ack(test_broker, popped));
    advance_in_steps(test_broker, 500);
    assert_eq!(test_broker.machine.store.view().log_range(), log_range_before);

    restart(test_broker, Offsets::Kept);
    advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "left");
}

/// Makes the acting master step down, then restarts the broker as the master with the slave's offsets and handover
/// records.
fn master_returns(broker: &mut TestBroker) {
    master_returns_without_serving(broker);
    broker.advance_millis(1);
}

/// Does the same as `master_returns`, but stops before the master begins to serve consumers.
fn master_returns_without_serving(broker: &mut TestBroker) {
    let handover = broker.call(own::STEP_DOWN, &[], "").body.to_bytes();
    assert_eq!(call(broker, request::POP_MESSAGE, &[]).code, 14);
    restart_before_first_turn(broker, Offsets::Kept);
    let Core { pop: pop_state, context, consumer_state, .. } = &mut broker.machine.core;
    pop_state.receive_handover("slave", &handover, context).unwrap();
    pop_state.record_slave_offsets("slave", &consumer_state.offsets);
}

#[test]
fn messages_acked_at_a_slave_are_not_redelivered_by_its_master() {
    let bodies = ["old", "old acked", "old again", "held", "acked", "acked later", "new"];
    let test_broker = &mut broker("enableSlaveActingMaster = true", &bodies);
    pop(test_broker, &[("maxMsgNums", "1"), ("invisibleTime", "30000")]);
    let popped_at_master = pop(test_broker, &[("maxMsgNums", "2")]);
    become_slave(test_broker, &[1]);
    ack(test_broker, &popped_at_master[0]);
    advance_in_steps(test_broker, INVISIBLE_MILLIS + 1_000);
    let popped_at_slave = pop(test_broker, &[("maxMsgNums", "4")]);
    assert_eq!(bodies_with_retry_marks(&popped_at_slave), "old again' held acked acked later");
    [0, 2].iter().for_each(|index| ack(test_broker, &popped_at_slave[*index]));
    let long_poll = start_long_poll(test_broker, &[("queueId", "1")]);

    master_returns(test_broker);
    // Stepping down has ended the long poll without messages.
    assert_eq!(poll_result(test_broker, long_poll), Some(String::new()));
    ack(test_broker, &popped_at_slave[3]);
    // By now the master has written all handed-over state to its commit log.
    restart(test_broker, Offsets::Kept);
    let new = pop(test_broker, &[]);
    assert_eq!(bodies_with_retry_marks(&new), "new");
    ack(test_broker, &new[0]);
    advance_in_steps(test_broker, 3 * INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "held' old'");
}

#[test]
fn an_unacked_ordered_message_still_blocks_its_queue_after_the_handover() {
    let (test_broker, ordered) = (&mut broker("enableSlaveActingMaster = true", &["a", "b", "c"]), ("order", "true"));
    become_slave(test_broker, &[1]);
    let popped_at_slave = pop(test_broker, &[ordered, ("maxMsgNums", "2")]);
    ack(test_broker, &popped_at_slave[1]);
    master_returns(test_broker);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[ordered])), "");
    ack(test_broker, &popped_at_slave[0]);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[ordered])), "c");
}

#[test]
fn an_unacked_ordered_message_holds_back_the_offset_after_an_out_of_order_handover() {
    let (test_broker, ordered) = (&mut broker("enableSlaveActingMaster = true", &["a", "b"]), ("order", "true"));
    become_slave(test_broker, &[1]);
    let popped_at_slave = pop(test_broker, &[ordered]);
    // This gives "a" a newer checkpoint, so it is handed over after "b".
    assert_eq!(change_invisible_time(test_broker, &popped_at_slave[0], INVISIBLE_MILLIS, &[]), 0);
    master_returns(test_broker);
    advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
    assert_eq!(consumer_offset(test_broker), Some(0));
}

#[test]
fn handover_does_not_undo_a_reset_that_the_slave_missed() {
    let test_broker = &mut broker("enableSlaveActingMaster = true", &["a", "b", "c"]);
    become_slave(test_broker, &[1]);
    pop(test_broker, &[])[..2].iter().for_each(|popped| ack(test_broker, popped));
    master_returns_without_serving(test_broker);
    // At the master, the group was reset to offset 0.
    test_broker.machine.core.consumer_state.offsets.commit(test_broker.now.wall, "t", "g", QueueId(0), QueueOffset(0));
    test_broker.advance_millis(1);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "a b c");
}

#[test]
fn a_stepped_down_slave_resumes_with_its_pop_state_if_the_master_does_not_return() {
    let test_broker = &mut broker("enableSlaveActingMaster = true", &["held", "acked", "new"]);
    become_slave(test_broker, &[1]);
    let popped_at_slave = pop(test_broker, &[("maxMsgNums", "2"), ("invisibleTime", "60000")]);
    ack(test_broker, &popped_at_slave[1]);
    assert_eq!(test_broker.call(own::STEP_DOWN, &[], "").code, 0);
    // The slave waits 10 s for its master to register.
    advance_in_steps(test_broker, 9_000);
    assert_eq!(call(test_broker, request::POP_MESSAGE, &[]).code, 14);
    advance_in_steps(test_broker, 1_000);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "new");
}

#[test]
fn an_acting_master_sets_the_start_offset_of_a_group_missing_from_its_group_table() {
    let test_broker = &mut broker("enableSlaveActingMaster = true", &["a", "b"]);
    become_slave(test_broker, &[1]);
    test_broker.advance_millis(1);
    assert!(test_broker.machine.core.metadata.groups.get("g").is_none());
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[("initMode", "1")])), "a b");
}
