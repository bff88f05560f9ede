//! Simulation of POP administration under Controller failovers, using the client in `pops/admin.rs`. That client pops
//! messages while it issues admin operations, such as offset resets and topic deletions. Masters are killed, usually
//! right after a response.
//!
//! The simulated links do not replicate metadata tables, so this module copies them from the master to its slaves:
//! before the client receives the response to an admin operation, before a master is killed, and at random in between.

use std::cell::RefCell;
use std::rc::Rc;

use mqcontainer_broker::FetchedTable;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_broker::tables::offsets::ConsumerOffsets;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;

use super::{RECOVERY_DEADLINE, World};
use crate::brokers::pops::admin::{AdminClient, run_seeds};
use crate::disk::Crash;

/// Number of seeds that run by default.
const SEEDS: u64 = 3;

/// Simulated time in milliseconds at which the client stops issuing admin operations.
const ADMIN_OPERATIONS_UNTIL: i64 = 30_000;

/// A master is killed only after all brokers of its group have been running for this long.
const SETTLED_MILLIS: i64 = 1_500;

pub(super) fn parse_table(code: i32, body: &[u8]) -> FetchedTable {
    match code {
        request::GET_ALL_TOPIC_CONFIG => FetchedTable::Topics(json::from_java(body).unwrap()),
        request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => FetchedTable::Groups(json::from_java(body).unwrap()),
        _ => FetchedTable::ConsumerOffsets(Box::new(ConsumerOffsets::from_json(body).unwrap())),
    }
}

impl World {
    /// Copies the master's topics, groups and consumer offsets to the running slaves of group 0, and advances the
    /// simulation until the master has handled the requests for them.
    pub(super) fn sync_metadata_to_slaves(&mut self, master: usize) {
        use request::{GET_ALL_CONSUMER_OFFSET, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_ALL_TOPIC_CONFIG};
        for code in [GET_ALL_TOPIC_CONFIG, GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GET_ALL_CONSUMER_OFFSET] {
            let copy_to_slaves = move |world: &mut World, response: Command| {
                if code == GET_ALL_CONSUMER_OFFSET {
                    world.trace(|| {
                        format!("offsets of {master}: {}", String::from_utf8_lossy(&response.body.to_bytes()))
                    });
                }
                for slave in (0..world.mode.scenario.groups[0]).filter(|slave| *slave != master) {
                    if world.processes[slave].is_up && response.code == response::SUCCESS {
                        let fetched = parse_table(code, &response.body.to_bytes());
                        world.push_event(slave, Event::MetadataFetched(fetched));
                    }
                }
            };
            self.request(master, Command { code, ..Command::default() }, copy_to_slaves);
        }
        self.advance(self.mode.scenario.max_turn_delay_millis.cast_signed());
    }
}

/// Runs one seed and checks the client's invariants. Returns the client for its statistics.
fn run(seed: u64, mut client: AdminClient) -> Result<AdminClient, String> {
    let mut world = World::durable(seed);
    // Disable lost and late messages. They could cost a master its lease at any time, and a slave that lacks its
    // metadata could then replace it.
    world.conditions.lost_or_late_percent = 0;
    let mut all_up_since = 0;
    let responses = Rc::new(RefCell::new(Vec::new()));
    while world.now < RECOVERY_DEADLINE && (world.now < ADMIN_OPERATIONS_UNTIL || client.check_done().is_err()) {
        let pause = 1 + world.load_rng.between(0, 20);
        world.advance(pause);
        if world.processes.iter().any(|process| !process.is_up) {
            all_up_since = world.now;
        }
        let Some(master) = world.masters(0).pop() else { continue };
        let is_finishing = world.now >= ADMIN_OPERATIONS_UNTIL;
        for (request, response, is_admin_operation) in responses.take() {
            let kills_master = !is_finishing
                && world.now - all_up_since > SETTLED_MILLIS
                && world.fault_rng.percent(if is_admin_operation { 40 } else { 2 });
            if world.processes[master].is_up && (is_admin_operation || kills_master || world.load_rng.percent(20)) {
                world.sync_metadata_to_slaves(master);
            }
            client.on_response(request, &response)?;
            if kills_master {
                world.crash(master, if seed.is_multiple_of(2) { Crash::Process } else { Crash::Power });
            }
        }
        if world.processes[master].is_up
            && let Some((request, command)) = client.next_request(world.clock(0).wall, is_finishing)
        {
            let is_admin_operation =
                ![request::SEND_MESSAGE_V2, request::POP_MESSAGE, request::ACK_MESSAGE].contains(&command.code);
            world.trace(|| format!("broker {master} receives request {} {:?}", command.code, command.ext));
            let responses = Rc::clone(&responses);
            let collect_response =
                move |_: &mut World, response| responses.borrow_mut().push((request, response, is_admin_operation));
            world.request(master, command, collect_response);
        }
    }
    client.check_done().map(|()| client)
}

#[test]
fn pop_admin_seeds_under_controllers() {
    run_seeds(SEEDS, |seed| run(seed, AdminClient::new(seed, None)));
}

#[test]
fn purge_seeds_under_controllers() {
    run_seeds(SEEDS, |seed| run(seed, AdminClient::that_purges(seed)));
}
