use super::*;
use crate::broker::engine::action::Action;
use crate::broker::engine::event::Event;
use crate::broker::ha::member_group::Members;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::Context;
use crate::broker::pop::inflight::GroupQueue;
use crate::config::Role;
use crate::protocol::codes::own;
use crate::protocol::ids::{BrokerId, QueueOffset};

/// Turns the broker into a slave that keeps its commit log. `members` lists the online broker ids; 0 is the master, and
/// without it the slave may act as master. A slave that does not act as master rejects pops with code 14
/// (SERVICE_NOT_AVAILABLE).
///
/// In the expected results of this file, each apostrophe marks one earlier delivery.
fn become_slave(bench: &mut Bench, members: &[i64]) {
    bench.machine.core.turn.set_role(Role::Slave, BrokerId(1));
    bench.event(Event::MembersUpdated(Members(
        members.iter().map(|id| (BrokerId(*id), format!("broker-{id}"))).collect(),
    )));
}

#[test]
fn acting_master_serves_pops_and_the_master_redelivers_only_unacked_ones() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["done", "acked there", "expires", "new", "left"]);
    let popped = pop(bench, &[("maxMsgNums", "3")]);
    ack(bench, &popped[0]);
    become_slave(bench, &[0, 1]);
    assert_eq!(call(bench, request::POP_MESSAGE, &[]).code, 14);

    let log = bench.machine.store.view().log_range();
    become_slave(bench, &[1]);
    ack(bench, &popped[1]);
    wait(bench, INVISIBLE_MILLIS);
    let popped_at_slave = pop(bench, &[]);
    assert_eq!(summary(&popped_at_slave), "expires' new left");
    popped_at_slave[..2].iter().for_each(|popped| ack(bench, popped));
    wait(bench, 500);
    assert_eq!(bench.machine.store.view().log_range(), log);

    restart(bench, true);
    wait(bench, 2 * INVISIBLE_MILLIS);
    assert_eq!(summary(&pop(bench, &[])), "left");
}

/// Steps the acting master down, then starts its master with the slave's offsets and handover records.
fn master_returns(bench: &mut Bench) {
    master_enters_pre_online(bench);
    bench.pass(1);
}

/// Does the same as `master_returns`, but stops before the master begins to serve consumers.
fn master_enters_pre_online(bench: &mut Bench) {
    let handover = bench.ask(own::STEP_DOWN, &[], "").body.to_bytes();
    assert_eq!(call(bench, request::POP_MESSAGE, &[]).code, 14);
    restart_without_turn(bench, true);
    let Core { pop: pops, turn, consumption, .. } = &mut bench.machine.core;
    pops.receive_handover("slave", &handover, turn).unwrap();
    pops.record_slave_offsets("slave", &consumption.offsets);
}

#[test]
fn messages_acked_at_a_slave_are_not_redelivered_by_its_master() {
    let bodies = ["old", "old acked", "old again", "held", "acked", "acked later", "new"];
    let bench = &mut broker("enableSlaveActingMaster = true", &bodies);
    pop(bench, &[("maxMsgNums", "1"), ("invisibleTime", "30000")]);
    let old = pop(bench, &[("maxMsgNums", "2")]);
    become_slave(bench, &[1]);
    ack(bench, &old[0]);
    wait(bench, INVISIBLE_MILLIS + 1_000);
    let popped_at_slave = pop(bench, &[("maxMsgNums", "4")]);
    assert_eq!(summary(&popped_at_slave), "old again' held acked acked later");
    [0, 2].iter().for_each(|index| ack(bench, &popped_at_slave[*index]));
    let waiting = poll(bench, &[("queueId", "1")]);

    master_returns(bench);
    assert_eq!(poll_result(bench, waiting), Some(String::new()));
    ack(bench, &popped_at_slave[3]);
    // By now the master has written all handed-over state to its commit log.
    restart(bench, true);
    let new = pop(bench, &[]);
    assert_eq!(summary(&new), "new");
    ack(bench, &new[0]);
    wait(bench, 3 * INVISIBLE_MILLIS);
    assert_eq!(summary(&pop(bench, &[])), "held' old'");
}

#[test]
fn an_ordered_queue_stays_blocked_at_the_master() {
    let (bench, ordered) = (&mut broker("enableSlaveActingMaster = true", &["a", "b", "c"]), ("order", "true"));
    become_slave(bench, &[1]);
    let popped_at_slave = pop(bench, &[ordered, ("maxMsgNums", "2")]);
    ack(bench, &popped_at_slave[1]);
    master_returns(bench);
    assert_eq!(summary(&pop(bench, &[ordered])), "");
    ack(bench, &popped_at_slave[0]);
    assert_eq!(summary(&pop(bench, &[ordered])), "c");
}

#[test]
fn no_offset_passes_an_ordered_message_that_is_handed_over_behind_a_later_one() {
    let (bench, ordered) = (&mut broker("enableSlaveActingMaster = true", &["a", "b"]), ("order", "true"));
    become_slave(bench, &[1]);
    let popped_at_slave = pop(bench, &[ordered]);
    assert_eq!(change_invisible_time(bench, &popped_at_slave[0], INVISIBLE_MILLIS, &[]), 0);
    master_returns(bench);
    wait(bench, 2 * INVISIBLE_MILLIS);
    assert_eq!(committed(bench), Some(0));
}

#[test]
fn handover_does_not_undo_a_reset_that_the_slave_missed() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["a", "b", "c"]);
    become_slave(bench, &[1]);
    pop(bench, &[])[..2].iter().for_each(|popped| ack(bench, popped));
    master_enters_pre_online(bench);
    bench.machine.core.consumption.offsets.commit(bench.now.wall, "t", "g", QueueId(0), QueueOffset(0));
    bench.pass(1);
    assert_eq!(summary(&pop(bench, &[])), "a b c");
}

#[test]
fn a_slave_resumes_with_its_state_if_the_master_does_not_return() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["held", "acked", "new"]);
    become_slave(bench, &[1]);
    let popped_at_slave = pop(bench, &[("maxMsgNums", "2"), ("invisibleTime", "60000")]);
    ack(bench, &popped_at_slave[1]);
    assert_eq!(bench.ask(own::STEP_DOWN, &[], "").code, 0);
    wait(bench, 9_000);
    assert_eq!(call(bench, request::POP_MESSAGE, &[]).code, 14);
    wait(bench, 1_000);
    assert_eq!(summary(&pop(bench, &[])), "new");
}

#[test]
fn an_acting_slave_starts_an_unlisted_group_at_the_offset_read_from_disk() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["a", "b"]);
    become_slave(bench, &[1]);
    bench.pass(1);
    let queue = GroupQueue { topic_group: TopicGroup { topic: "t".into(), group: "g".into() }, id: QueueId(0) };
    let Core { pop: pops, turn, metadata: catalogue, consumption, stats, .. } = &mut bench.machine.core;
    assert!(catalogue.groups.get("g").is_none());
    let (offsets, filters) = (&mut consumption.offsets, &mut consumption.filters);
    let mut cx = Context { turn, catalogue, offsets, filters, stats, effects: &mut Vec::<Action>::new() };
    pops.service.as_mut().unwrap().start_new_group_at(&queue, QueueOffset(1), &mut cx);
    assert_eq!(summary(&pop(bench, &[])), "b");
}
