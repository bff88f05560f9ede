//! Bounds the traffic of a group with the default heartbeat timeout, and checks that failures are still noticed in time.

use mqcontainer_protocol::codes::{request, response};

use super::{Scenario, World};
use crate::brokers::cluster::LONE_CONFIRM_OFFSETS;
use crate::runner::run_panicking_seeds;
use crate::support::rng::SeededRng;

const HEARTBEATS: &str = "heartbeats to Controllers";
const REPLICA_CALLS: &str = "pings and other exchanges between replicas";
/// Longer than any of these tests.
const FOREVER_MILLIS: i64 = 1_000_000;

impl World {
    pub fn record_call(&mut self, code: i32) {
        match code {
            request::BROKER_HEARTBEAT => self.coverage.record(HEARTBEATS),
            request::EXCHANGE_BROKER_HA_INFO => self.coverage.record(REPLICA_CALLS),
            _ => {}
        }
    }
}

/// Returns three replicas and three Controllers that have been idle for a while. `extra_seconds` varies how old the
/// last pings and heartbeats are.
fn idle_world(extra_seconds: i64) -> World {
    let mut world = World::calm(Scenario { controllers: 3, heartbeat_timeout: 10_000, ..Scenario::calm(&[3]) });
    world.advance(5_000 + extra_seconds * 1_000);
    world.coverage = Default::default();
    world
}

fn controller_leader(world: &mut World) -> usize {
    let address = world.running_broker(0).replica().status().controller.unwrap();
    world.process_at(&address).unwrap()
}

fn millis_until_replaced(world: &mut World, master: usize) -> i64 {
    let start = world.now;
    world.wait_until("another replica is master", |world| world.masters(0).iter().any(|other| *other != master));
    world.now - start
}

#[test]
fn an_idle_group_sends_few_heartbeats_and_pings() {
    let mut world = idle_world(0);
    world.advance(30_000);
    // Each replica sends 30 to the leader and 10 to each follower. Its clock is slightly fast or slow.
    assert!((3 * 47..=3 * 53).contains(&world.coverage.count(HEARTBEATS)), "{:?}", world.coverage);
    assert!((6 * 4..=6 * 7).contains(&world.coverage.count(REPLICA_CALLS)), "{:?}", world.coverage);
}

#[test]
fn only_the_last_confirm_offset_of_a_series_of_sends_travels_alone() {
    let mut world = idle_world(0);
    world.send(20);
    world.advance(250);
    assert_eq!(world.unready_broker(), None, "the slaves have dispatched everything");
    assert_eq!(world.coverage.count(LONE_CONFIRM_OFFSETS), 2);
}

#[test]
fn an_idle_group_keeps_its_master_when_the_controller_leader_hangs() {
    for extra_seconds in 0..3 {
        let mut world = idle_world(extra_seconds);
        let epoch = world.epoch();
        let leader = controller_leader(&mut world);
        world.suspend(leader, FOREVER_MILLIS);
        world.advance(15_000);
        assert_ne!(controller_leader(&mut world), leader);
        assert_eq!(world.epoch(), epoch);
    }
}

#[test]
fn an_idle_master_that_dies_with_the_controller_leader_is_replaced_at_once() {
    for extra_seconds in 0..3 {
        let mut world = idle_world(extra_seconds);
        let master = world.master();
        let leader = controller_leader(&mut world);
        world.stop([leader, master]);
        let millis = millis_until_replaced(&mut world, master);
        assert!(millis < 1_000, "{millis} ms");
        world.assert_recovers();
    }
}

#[test]
fn an_idle_master_that_hangs_is_replaced_after_the_heartbeat_timeout() {
    let mut world = idle_world(0);
    let master = world.master();
    world.suspend(master, FOREVER_MILLIS);
    let millis = millis_until_replaced(&mut world, master);
    assert!((8_500..10_500).contains(&millis), "{millis} ms");
}

#[test]
fn an_idle_slave_that_hangs_is_soon_refused_as_a_successor() {
    for extra_seconds in 0..5 {
        let mut world = idle_world(extra_seconds);
        let [master, slave, _] = world.roles();
        world.suspend(slave, FOREVER_MILLIS);
        world.advance(3_500);
        assert_eq!(world.elect_from(master, slave), response::CONTROLLER_ELECT_MASTER_FAILED);
    }
}

#[test]
fn idle_group_seeds() {
    run_panicking_seeds(10, |seed| {
        let mut rng = SeededRng::new(seed);
        let scenario = Scenario {
            controllers: 3,
            heartbeat_timeout: 10_000,
            max_send_interval_millis: 8_000,
            ..Scenario::new(&mut rng)
        };
        World::with_scenario(rng, scenario, None).run_with_faults();
    });
}
