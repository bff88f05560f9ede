//! Runs three replicas and three Controllers on six hosts through `brokers/one_way_cuts.rs`.

use super::{Controlled, Controller, Scenario, World, controllers};
use crate::brokers::one_way_cuts::{Cut, Run, run_seeds};
use crate::support::rng::SeededRng;

const COUNT: usize = 3;

fn start() -> Run<Controlled> {
    let scenario = Scenario { controllers: COUNT, has_spare_broker: false, ..Scenario::calm(&[COUNT]) };
    let mut world = World::with_scenario(SeededRng::new(1), scenario, None);
    world.mode.controllers = Controller::group(COUNT, "");
    let addresses = Vec::from_iter((0..COUNT).map(controllers::address));
    Run::start(world, |_| format!("brokerName = 'g0'\nenableControllerMode = true\ncontrollerAddr = {addresses:?}"))
}

/// Returns the cut between the Controllers' leader and all brokers.
fn cut_at_leader(run: &mut Run<Controlled>, is_inbound: bool) -> Cut {
    let address = run.cluster.running_broker(0).replica().status().controller.unwrap();
    Cut { process: run.cluster.process_at(&address).unwrap(), others: Vec::from_iter(0..COUNT), is_inbound }
}

#[test]
fn one_way_cut_seeds_under_controllers() {
    run_seeds(start, |run, cut| {
        run.await_send("during the cut");
        // While two Controllers reach everybody, the group must also survive the loss of any replica.
        if cut.process >= COUNT || matches!(cut.others[..], [other] if other >= COUNT) {
            for member in 0..COUNT {
                run.cluster.stop([member]);
                run.cluster.advance(100);
                run.await_send(&format!("without broker {member}"));
                run.cluster.release(member);
                run.cluster.wait_until("the group is complete", |world| world.unready_broker().is_none());
                run.cluster.advance(2_000);
            }
        }
    });
}

#[test]
fn a_leader_that_loses_the_brokers_hands_over_before_it_deposes_their_master() {
    for is_inbound in [true, false] {
        let mut run = start();
        let (epoch, cut) = (run.cluster.epoch(), cut_at_leader(&mut run, is_inbound));
        run.apply(&cut);
        run.settle();
        assert_ne!(cut_at_leader(&mut run, is_inbound), cut);
        assert_eq!(run.cluster.epoch(), epoch);
        run.finish();
    }
}

/// They send no heartbeats before the leader has registered them.
#[test]
fn brokers_that_start_get_a_leader_that_they_reach() {
    for is_inbound in [true, false] {
        let mut run = start();
        let cut = cut_at_leader(&mut run, is_inbound);
        run.cluster.stop(0..COUNT);
        run.cluster.advance(15_000);
        run.apply(&cut);
        (0..COUNT).for_each(|member| run.cluster.release(member));
        run.await_send("after the start");
        run.finish();
    }
}

#[test]
fn a_master_whose_heartbeats_arrive_is_replaced_if_it_hears_no_slave_or_nobody() {
    for processes in [COUNT, 2 * COUNT] {
        let mut run = start();
        let master = run.cluster.master();
        let others = Vec::from_iter((0..processes).filter(|other| *other != master));
        run.apply(&Cut { process: master, others, is_inbound: true });
        run.cluster.advance(100);
        run.await_send("during the cut");
        run.finish();
    }
}

#[test]
fn a_master_that_loses_its_slaves_stays_if_it_may_write_alone() {
    let mut world = World::calm(Scenario { heartbeat_timeout: 10_000, ..Scenario::calm(&[COUNT]) });
    let ([master, slaves @ ..], epoch) = (world.roles(), world.epoch());
    slaves.into_iter().for_each(|slave| world.partition_one_way(master, slave));
    world.advance(30_000);
    world.send(1);
    assert_eq!((world.master(), world.epoch()), (master, epoch));
}
