//! Planned moves of a DLedger leader, under the clients of `brokers/moves.rs`. The followers fetch no tables, so all
//! state must reach the successor through the log.

use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::raft::MemberId;
use mqcontainer::raft;

use super::clients::RequestKind;
use super::scenario::Scenario;
use super::{Node, World, new_world};
use crate::brokers::moves::{self, MEMBERS, MovingGroup};
use crate::brokers::older_tables::ResponseSlot;
use crate::runner::run_panicking_seeds;

/// Number of seeds that run by default.
const SEEDS: u64 = 4;
/// One-way latency with which a successor misses the deadline of a transfer.
const SLOW_LINK_MILLIS: i64 = 1_200;

impl MovingGroup for World {
    fn time(&self) -> i64 {
        self.now
    }

    fn advance(&mut self, millis: i64) {
        let end = self.now + millis;
        while let Some(next) = self.event_queue.first_entry().filter(|next| next.key().0 <= end) {
            self.now = next.key().0;
            let event = next.remove();
            self.handle_event(event).unwrap();
        }
        self.now = end;
    }

    fn current_master(&self) -> Option<usize> {
        (0..MEMBERS).find(|member| self.may_write(*member))
    }

    fn request_move(&mut self, master: usize, successor: usize) {
        // Some transfers are abandoned after the leader has written its snapshot.
        self.extra_latency.clear();
        if self.fault_rng.percent(20) {
            self.extra_latency.insert((master, successor), SLOW_LINK_MILLIS);
        }
        let to = MemberId(u32::try_from(successor).unwrap());
        self.probe(master, self.nodes[master].incarnations, to);
        self.push_input(master, Input::Event(Event::Raft(raft::Event::TransferLeadership { to })));
    }

    fn submit(&mut self, member: usize, command: Command, slot: ResponseSlot) {
        assert!(self.send_request(member, command, RequestKind::ForSlot(slot)));
    }
}

#[test]
fn move_seeds_of_a_group() {
    run_panicking_seeds(SEEDS, |seed| {
        let mut world = new_world(seed, None);
        world.scenario = Scenario {
            voters: MEMBERS,
            machines: MEMBERS,
            max_turn_delay_millis: world.scenario.max_turn_delay_millis.min(8),
            ..world.scenario
        };
        world.nodes = (0..MEMBERS).map(|member| Node::new(member, &world.scenario, &mut world.fault_rng)).collect();
        world.metadata.is_disabled = true;
        (0..MEMBERS).for_each(|member| world.boot(member));
        world.heal();
        moves::run(world, seed);
    });
}
