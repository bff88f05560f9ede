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

/// The broker is a slave with the log that it has; its master is there, or is not.
fn as_slave(bench: &mut Bench, members: &[i64]) {
    bench.machine.core.turn.becomes(Role::Slave, BrokerId(1));
    bench.event(Event::Members(Members(members.iter().map(|id| (BrokerId(*id), format!("broker-{id}"))).collect())));
}

#[test]
fn a_slave_goes_on_for_its_master_which_comes_back_to_what_is_left() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["done", "acked there", "expires", "new", "left"]);
    let got = pop(bench, &[("maxMsgNums", "3")]);
    ack(bench, &got[0]);
    as_slave(bench, &[0, 1]);
    assert_eq!(answer(bench, request::POP_MESSAGE, &[]).code, 14);

    let log = bench.machine.store.view().log_range();
    as_slave(bench, &[1]);
    ack(bench, &got[1]);
    wait(bench, INVISIBLE);
    let there = pop(bench, &[]);
    assert_eq!(shown(&there), "expires' new left");
    there[..2].iter().for_each(|got| ack(bench, got));
    wait(bench, 500);
    assert_eq!(bench.machine.store.view().log_range(), log);

    restart(bench, true);
    wait(bench, 2 * INVISIBLE);
    assert_eq!(shown(&pop(bench, &[])), "left");
}

/// The slave steps back, and its master begins with the slave's offsets and with what that hands over.
fn master_is_back(bench: &mut Bench) {
    master_joins(bench);
    bench.pass(1);
}

/// The same, before it serves.
fn master_joins(bench: &mut Bench) {
    let handed = bench.ask(own::STEP_BACK, &[], "").body.to_bytes();
    assert_eq!(answer(bench, request::POP_MESSAGE, &[]).code, 14);
    forget(bench, true);
    let Core { pops, turn, consumption, .. } = &mut bench.machine.core;
    pops.take_over("slave", &handed, turn).unwrap();
    pops.note_offsets("slave", &consumption.offsets);
}

#[test]
fn nothing_that_was_acknowledged_at_a_slave_comes_again_at_its_master() {
    let bodies = ["old", "old acked", "old again", "held", "acked", "acked later", "new"];
    let bench = &mut broker("enableSlaveActingMaster = true", &bodies);
    pop(bench, &[("maxMsgNums", "1"), ("invisibleTime", "30000")]);
    let old = pop(bench, &[("maxMsgNums", "2")]);
    as_slave(bench, &[1]);
    ack(bench, &old[0]);
    wait(bench, INVISIBLE + 1_000);
    let there = pop(bench, &[("maxMsgNums", "4")]);
    assert_eq!(shown(&there), "old again' held acked acked later");
    [0, 2].iter().for_each(|index| ack(bench, &there[*index]));
    let waiting = poll(bench, &[("queueId", "1")]);

    master_is_back(bench);
    assert_eq!(polled(bench, waiting), Some(String::new()));
    ack(bench, &there[3]);
    // The log has it all by now.
    restart(bench, true);
    let new = pop(bench, &[]);
    assert_eq!(shown(&new), "new");
    ack(bench, &new[0]);
    wait(bench, 3 * INVISIBLE);
    assert_eq!(shown(&pop(bench, &[])), "held' old'");
}

#[test]
fn an_ordered_queue_stays_blocked_at_the_master() {
    let (bench, ordered) = (&mut broker("enableSlaveActingMaster = true", &["a", "b", "c"]), ("order", "true"));
    as_slave(bench, &[1]);
    let there = pop(bench, &[ordered, ("maxMsgNums", "2")]);
    ack(bench, &there[1]);
    master_is_back(bench);
    assert_eq!(shown(&pop(bench, &[ordered])), "");
    ack(bench, &there[0]);
    assert_eq!(shown(&pop(bench, &[ordered])), "c");
}

#[test]
fn no_offset_passes_an_ordered_message_that_is_handed_over_behind_a_later_one() {
    let (bench, ordered) = (&mut broker("enableSlaveActingMaster = true", &["a", "b"]), ("order", "true"));
    as_slave(bench, &[1]);
    let there = pop(bench, &[ordered]);
    assert_eq!(hide(bench, &there[0], INVISIBLE, &[]), 0);
    master_is_back(bench);
    wait(bench, 2 * INVISIBLE);
    assert_eq!(committed(bench), Some(0));
}

#[test]
fn a_reset_that_the_slave_has_missed_holds() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["a", "b", "c"]);
    as_slave(bench, &[1]);
    pop(bench, &[])[..2].iter().for_each(|got| ack(bench, got));
    master_joins(bench);
    bench.machine.core.consumption.offsets.commit(bench.now.wall, "t", "g", QueueId(0), QueueOffset(0));
    bench.pass(1);
    assert_eq!(shown(&pop(bench, &[])), "a b c");
}

#[test]
fn a_slave_goes_on_with_what_it_knew_when_its_master_does_not_come_after_all() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["held", "acked", "new"]);
    as_slave(bench, &[1]);
    let there = pop(bench, &[("maxMsgNums", "2"), ("invisibleTime", "60000")]);
    ack(bench, &there[1]);
    assert_eq!(bench.ask(own::STEP_BACK, &[], "").code, 0);
    wait(bench, 9_000);
    assert_eq!(answer(bench, request::POP_MESSAGE, &[]).code, 14);
    wait(bench, 1_000);
    assert_eq!(shown(&pop(bench, &[])), "new");
}

#[test]
fn an_acting_slave_starts_an_unlisted_group_at_the_offset_read_from_disk() {
    let bench = &mut broker("enableSlaveActingMaster = true", &["a", "b"]);
    as_slave(bench, &[1]);
    bench.pass(1);
    let queue = GroupQueue { pair: TopicGroup { topic: "t".into(), group: "g".into() }, id: QueueId(0) };
    let Core { pops, turn, catalogue, consumption, stats, .. } = &mut bench.machine.core;
    assert!(catalogue.groups.get("g").is_none());
    let (offsets, filters) = (&mut consumption.offsets, &mut consumption.filters);
    let mut cx = Context { turn, catalogue, offsets, filters, stats, effects: &mut Vec::<Action>::new() };
    pops.tenure.as_mut().unwrap().start_at(&queue, QueueOffset(1), &mut cx);
    assert_eq!(shown(&pop(bench, &[])), "b");
}
