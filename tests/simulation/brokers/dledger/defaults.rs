//! Runs three members on the product's defaults (`brokers/defaults/`).

use super::member::peers;
use super::scenario::Scenario;
use super::{World, adjusted_world};
use crate::brokers::defaults::{run_seeds, with_defaults};
use crate::brokers::verdict;

fn new_world(seed: u64) -> World {
    // The invariants take `is_sync_flush` as what they may expect.
    let mut world = adjusted_world(seed, None, |scenario| *scenario = Scenario::calm());
    world.mode.metadata.is_disabled = true;
    world
}

fn topology(world: &World, member: usize) -> String {
    let peers = peers(0..world.members.len());
    format!("brokerName = 'g'\nenableDLegerCommitLog = true\ndLegerSelfId = 'n{member}'\ndLegerPeers = '{peers}'")
}

#[test]
fn default_seeds_of_a_dledger_group() {
    run_seeds(new_world, topology);
}

#[test]
fn verdict_seeds_of_a_dledger_group() {
    verdict::run_seeds(|seed| with_defaults(new_world(seed), topology));
}

crate::brokers::routed::tests!(routed, |seed| with_defaults(new_world(seed), topology));
