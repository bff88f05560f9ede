//! Planned moves of a master in Controller mode, under the clients of `brokers/moves.rs`. The slaves fetch tables only
//! during a handover, so that no earlier fetch can hide a gap.

use mqcontainer_broker::messages::event::Event;
use mqcontainer_protocol::codes::request::{
    GET_ALL_CONSUMER_OFFSET, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_ALL_TOPIC_CONFIG,
};
use mqcontainer_protocol::command::Command;

use super::pop_admin::parse_table;
use super::{Controlled, Scenario, World};
use crate::brokers::cluster::Callback;
use crate::brokers::moves::{self, MEMBERS, MovingGroup};
use crate::runner::run_panicking_seeds;
use crate::support::rng::SeededRng;

/// Number of seeds that run by default.
const SEEDS: u64 = 4;

impl World {
    /// Makes a slave fetch the tables with these request codes in turn, and then runs `then`.
    pub(super) fn fetch_tables(
        &mut self,
        slave: usize,
        master: String,
        codes: &'static [i32],
        then: Callback<Controlled>,
    ) {
        let Some((&code, remaining)) = codes.split_first() else { return then(self) };
        self.call(slave, (&master.clone(), Command { code, ..Command::default() }, 1_000), move |world, response| {
            let table = parse_table(code, &response.unwrap().body.to_bytes());
            world.push_event(slave, Event::MetadataFetched(table));
            world.fetch_tables(slave, master, remaining, then);
        });
    }
}

impl MovingGroup for World {
    fn current_master(&self) -> Option<usize> {
        self.masters(0).pop()
    }

    fn request_move(&mut self, master: usize, successor: usize) {
        if let Some(id) = self.members[successor].running.as_ref().and_then(|running| running.replica().status().id) {
            self.designate_master(master, id, |_, _| {});
        }
    }
}

#[test]
fn move_seeds_under_controllers() {
    run_panicking_seeds(SEEDS, |seed| {
        let mut rng = SeededRng::new(seed);
        let scenario = Scenario {
            has_spare_broker: false,
            is_sync_flush: seed % 2 == 1,
            all_ack: seed % 4 < 2,
            max_write_millis: 3 + rng.below(15),
            max_turn_delay_millis: 1 + rng.below(8),
            ..Scenario::calm(&[MEMBERS])
        };
        let mut world = World::with_scenario(rng, scenario, None);
        world.mode.tables_fetched_at_handover =
            &[GET_ALL_TOPIC_CONFIG, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_ALL_CONSUMER_OFFSET];
        world.heal_cluster();
        moves::run(world, seed);
    });
}
