//! Random runs. `SIM_SEED=n cargo test --test simulation archive_seeds_of_stores -- --nocapture` replays one.

use bytes::Bytes;

use super::bugs::Bug;
use super::coverage::Coverage;
use super::healing::ForeignObjects;
use super::network::Object;
use super::world::{LONG_RETENTION, Scenario, Simulation, TOPICS};
use crate::runner;
use crate::support::rng::SeededRng;

const SEEDS: u64 = 100;
const ACTIONS: u64 = 600;

fn scenario(rng: &mut SeededRng, bug: Option<Bug>) -> Scenario {
    let starts_with_bucket = rng.percent(50);
    Scenario {
        members: [1, 2, 2, 3, 3][rng.index(5)],
        starts_with_bucket,
        switches_to_bucket: !starts_with_bucket && rng.percent(30),
        cache_bytes: [0, 0, 20_000, 1 << 20][rng.index(4)],
        failure_percent: [0, 1, 4, 10][rng.index(4)],
        slow_percent: [0, 3, 10][rng.index(3)],
        fault_percent: [20, 50, 100][rng.index(3)],
        delete_after_millis: [0, 120_000][rng.index(2)],
        drops_on_full_disk: false,
        has_mistakes: rng.percent(60),
        bug,
    }
}

/// Returns a stray file and the archive of another log, which has the same topics and offsets.
fn foreign_objects(seed: u64) -> ForeignObjects {
    let scenario = Scenario { members: 1, starts_with_bucket: true, ..Scenario::default() };
    let simulation = Simulation::new(!seed, scenario, &Coverage::default());
    simulation.world().set_retention(TOPICS[0], Some(LONG_RETENTION));
    (0..20).for_each(|_| simulation.world().send(TOPICS[0], 0, 2_000));
    simulation.expire_files();
    let objects = simulation.world().network.state().objects.clone();
    let stray = ("data/notes.txt".to_owned(), Bytes::from_static(b"notes"));
    objects.into_iter().map(|(name, object)| (name, object.content)).chain([stray]).collect()
}

pub fn run(seed: u64, bug: Option<Bug>, coverage: &Coverage) {
    let mut rng = SeededRng::new(seed);
    let scenario = scenario(&mut rng, bug);
    let foreign =
        if scenario.starts_with_bucket && rng.percent(30) { foreign_objects(seed) } else { Default::default() };
    let simulation = Simulation::new(rng.next(), scenario, coverage);
    let mut world = simulation.world();
    world.trace(|| format!("{scenario:?}"));
    let mut network = world.network.state();
    network.failure_percent = scenario.failure_percent;
    for (name, content) in foreign.clone() {
        network.objects.insert(name, Object { content, writer: 0, has_arrived_late: false, damage: None });
    }
    drop(network);
    for topic in TOPICS.into_iter().filter(|_| rng.percent(75)) {
        world.set_retention(topic, Some(LONG_RETENTION));
    }
    world.actions_left = ACTIONS;
    drop(world);
    while simulation.world().actions_left > 0 {
        simulation.act();
    }
    simulation.heal_and_check(&foreign);
}

#[test]
fn archive_seeds_of_stores() {
    let coverage = Coverage::default();
    let count = runner::run_panicking_seeds(SEEDS, |seed| run(seed, None, &coverage));
    println!("{coverage:?}");
    if count >= SEEDS {
        coverage.assert_complete();
    }
}
