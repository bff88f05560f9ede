//! Planned moves of a DLedger leader, under the clients of `brokers/moves.rs`. The followers fetch no tables, so all
//! state must reach the successor through the log.

use super::scenario::Scenario;
use super::{World, adjusted_world};
use crate::brokers::moves::{self, MEMBERS, MovingGroup};
use crate::runner::run_panicking_seeds;

/// Number of seeds that run by default.
const SEEDS: u64 = 4;
/// One-way latency with which a successor misses the deadline of a transfer.
const SLOW_LINK_MILLIS: i64 = 1_200;

impl MovingGroup for World {
    fn current_master(&self) -> Option<usize> {
        (0..MEMBERS).find(|member| self.may_write(*member))
    }

    fn request_move(&mut self, master: usize, successor: usize) {
        // Some transfers are abandoned after the leader has written its snapshot.
        self.network.extra_latency.clear();
        if self.fault_rng.percent(20) {
            self.network.extra_latency.insert((master, successor), SLOW_LINK_MILLIS);
        }
        self.transfer_leadership(master, successor);
    }
}

#[test]
fn move_seeds_of_a_group() {
    run_panicking_seeds(SEEDS, |seed| {
        let mut world = adjusted_world(seed, None, |scenario| {
            let max_turn_delay_millis = scenario.max_turn_delay_millis.min(8);
            *scenario = Scenario { voters: MEMBERS, machines: MEMBERS, max_turn_delay_millis, ..scenario.clone() };
        });
        (world.mode.metadata.is_disabled, world.is_fault_phase) = (true, false);
        moves::run(world, seed);
    });
}
