use super::*;
use crate::broker::event::Event;
use crate::broker::group::Members;
use crate::config::Role;
use crate::protocol::ids::BrokerId;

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
