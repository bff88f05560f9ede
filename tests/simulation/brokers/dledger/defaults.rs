//! Runs three members on the product's defaults (`brokers/defaults.rs`).

use super::adjusted_world;
use super::member::peers;
use super::scenario::Scenario;
use crate::brokers::defaults::run_seeds;

#[test]
fn default_seeds_of_a_dledger_group() {
    let new_world = |seed| {
        // The invariants take `is_sync_flush` as what they may expect.
        let mut world = adjusted_world(seed, None, |scenario| *scenario = Scenario::calm());
        world.mode.metadata.is_disabled = true;
        world
    };
    run_seeds(new_world, |world, member| {
        let peers = peers(0..world.members.len());
        format!("brokerName = 'g'\nenableDLegerCommitLog = true\ndLegerSelfId = 'n{member}'\ndLegerPeers = '{peers}'")
    });
}
