//! Runs three replicas and three Controllers on the product's defaults (`brokers/defaults/`).

use super::{Controller, Scenario, World, controllers};
use crate::brokers::defaults::{run_seeds, with_defaults};
use crate::brokers::verdict;
use crate::support::rng::SeededRng;

const HOSTS: usize = 3;

fn new_world(seed: u64) -> World {
    // The invariants take `is_sync_flush` and `all_ack` as what they may expect.
    let scenario =
        Scenario { controllers: HOSTS, shares_hosts: true, has_spare_broker: false, ..Scenario::calm(&[HOSTS]) };
    let mut world = World::with_scenario(SeededRng::new(seed), scenario, None);
    world.mode.controllers = Controller::group(HOSTS, "");
    world
}

fn topology(_: &World, _: usize) -> String {
    let addresses = Vec::from_iter((0..HOSTS).map(controllers::address));
    format!("brokerName = 'g0'\nenableControllerMode = true\ncontrollerAddr = {addresses:?}")
}

#[test]
fn default_seeds_under_controllers() {
    run_seeds(new_world, topology);
}

#[test]
fn verdict_seeds_under_controllers() {
    verdict::run_seeds(|seed| with_defaults(new_world(seed), topology));
}

crate::brokers::routed::tests!(routed, |seed| with_defaults(new_world(seed), topology));
