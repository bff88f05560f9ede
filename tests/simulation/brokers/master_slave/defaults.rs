//! Runs a master and its slave on the product's defaults (`brokers/defaults/`).

use super::*;
use crate::brokers::damage::Roles;
use crate::brokers::defaults::{run_seeds, with_defaults};
use crate::brokers::verdict;

fn new_world(seed: u64) -> World {
    let mut world = World::from_seed(seed, None, |scenario| {
        // The invariants take these as what they may expect.
        (scenario.is_sync_flush, scenario.in_sync_replicas) = (vec![true; 2], 2);
        (scenario.shares_host, scenario.uses_pre_online) = (false, false);
    });
    let victim = usize::from(seed % 3 == 2);
    world.reference = Some(Reference::new(Roles { victim, keeper: 1 - victim }));
    (world.mode.corruption.is_enabled, world.mode.disk_replacement.is_enabled) = (false, false);
    world
}

fn topology(_: &World, member: usize) -> String {
    let role = if member == LEADER { "" } else { "brokerRole = 'SLAVE'" };
    format!("brokerName = 'a'\nbrokerId = {member}\ntotalReplicas = 2\n{role}")
}

#[test]
fn default_seeds_of_a_master_and_its_slave() {
    run_seeds(new_world, topology);
}

#[test]
fn verdict_seeds_of_a_master_and_its_slave() {
    verdict::run_seeds(|seed| with_defaults(new_world(seed), topology));
}

crate::brokers::routed::tests!(routed, |seed| with_defaults(new_world(seed), topology));

/// Only such brokers send heartbeats to the NameServers, and ask them for the members of their group.
fn acting_master_topology(world: &World, member: usize) -> String {
    format!("{}\nenableSlaveActingMaster = true", topology(world, member))
}

crate::brokers::routed::tests!(routed_with_acting_master, |seed| with_defaults(
    new_world(seed),
    acting_master_topology
));
