//! Planned moves of a master in Controller mode, under the clients of `brokers/moves.rs`. The slaves fetch tables only
//! during a handover, so that no earlier fetch can hide a gap.

use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::protocol::codes::request::{
    GET_ALL_CONSUMER_OFFSET, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_ALL_TOPIC_CONFIG,
};
use mqcontainer::protocol::command::Command;

use super::pop_admin::parse_table;
use super::{Callback, Scenario, World};
use crate::brokers::moves::{self, MEMBERS, MovingGroup};
use crate::brokers::older_tables::ResponseSlot;
use crate::runner::{is_replay, run_panicking_seeds};
use crate::support::rng::SeededRng;

/// Number of seeds that run by default.
const SEEDS: u64 = 4;

impl World {
    /// Makes a slave fetch the tables with these request codes in turn, and then runs `then`.
    pub(super) fn fetch_tables(&mut self, slave: usize, master: String, codes: &'static [i32], then: Callback) {
        let Some((&code, remaining)) = codes.split_first() else { return then(self) };
        self.call(slave, (&master.clone(), Command { code, ..Command::default() }, 1_000), move |world, response| {
            let table = parse_table(code, &response.unwrap().body.to_bytes());
            world.push_broker_input(slave, Input::Event(Event::MetadataFetched(table)));
            world.fetch_tables(slave, master, remaining, then);
        });
    }
}

impl MovingGroup for World {
    fn time(&self) -> i64 {
        self.now
    }

    fn advance(&mut self, millis: i64) {
        self.run_until(self.now + millis);
    }

    fn current_master(&self) -> Option<usize> {
        self.masters(0).pop()
    }

    fn request_move(&mut self, master: usize, successor: usize) {
        if let Some(id) = self.brokers[successor].running.as_ref().and_then(|running| running.replica().status().id) {
            self.designate_master(master, id, |_, _| {});
        }
    }

    fn submit(&mut self, member: usize, command: Command, slot: ResponseSlot) {
        self.request_broker(member, command, Box::new(move |_, response| drop(slot.replace(Some(response)))));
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
        let mut world = World::with_scenario(rng, scenario, None, is_replay());
        world.may_crash_in_disk_jobs = false;
        world.tables_fetched_at_handover =
            &[GET_ALL_TOPIC_CONFIG, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_ALL_CONSUMER_OFFSET];
        world.heal();
        moves::run(world, seed);
    });
}
