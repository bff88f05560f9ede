//! Runs three replicas and three Controllers on the product's defaults (`brokers/defaults.rs`).

use super::{Controller, Scenario, World, controllers};
use crate::brokers::defaults::run_seeds;
use crate::support::rng::SeededRng;

const HOSTS: usize = 3;

#[test]
fn default_seeds_under_controllers() {
    let new_world = |seed| {
        // The invariants take `is_sync_flush` and `all_ack` as what they may expect.
        let scenario =
            Scenario { controllers: HOSTS, shares_hosts: true, has_spare_broker: false, ..Scenario::calm(&[HOSTS]) };
        let mut world = World::with_scenario(SeededRng::new(seed), scenario, None);
        world.mode.controllers = Controller::group(HOSTS, "");
        world
    };
    let addresses = Vec::from_iter((0..HOSTS).map(controllers::address));
    run_seeds(new_world, |_, _| {
        format!("brokerName = 'g0'\nenableControllerMode = true\ncontrollerAddr = {addresses:?}")
    });
}
