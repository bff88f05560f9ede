//! Runs a master and its slave on the product's defaults (`brokers/defaults.rs`).

use super::*;
use crate::brokers::damage::Roles;
use crate::brokers::defaults::run_seeds;

#[test]
fn default_seeds_of_a_master_and_its_slave() {
    let new_world = |seed| {
        let mut world = World::from_seed(seed, None, |scenario| {
            // The invariants take these as what they may expect.
            (scenario.is_sync_flush, scenario.in_sync_replicas) = (vec![true; 2], 2);
            (scenario.shares_host, scenario.uses_pre_online) = (false, false);
        });
        let victim = usize::from(seed % 3 == 2);
        world.reference = Some(Reference::new(Roles { victim, keeper: 1 - victim }));
        (world.mode.corruption.is_enabled, world.mode.disk_replacement.is_enabled) = (false, false);
        world
    };
    run_seeds(new_world, |_, member| {
        let role = if member == LEADER { "" } else { "brokerRole = 'SLAVE'" };
        format!("brokerName = 'a'\nbrokerId = {member}\ntotalReplicas = 2\n{role}")
    });
}
