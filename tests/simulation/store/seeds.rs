//! Randomized store workloads with random crashes.
//!
//! A `World` is one store on a simulated disk, with a model that lists the messages that the store must contain;
//! `check` compares the two.

use mqcontainer_config::FlushDiskType;

use crate::disk::{Crash, uses_zero_window};
use crate::light_queues::{self, Restarts};
use crate::runner;
use crate::store::world::{World, random_batches};
use crate::support::rng::SeededRng;

/// The default number of seeds.
const SEEDS: u64 = 300;

#[test]
fn seeds() {
    runner::run_panicking_seeds(SEEDS, simulate);
}

/// Runs one store through several rounds of work, stop or crash, and recovery.
fn simulate(seed: u64) {
    let mut rng = SeededRng::new(seed);
    let flush = if rng.percent(50) { FlushDiskType::Sync } else { FlushDiskType::Async };
    let mut world = World::with_varied_index(seed, flush);
    world.uses_light_queues = seed.is_multiple_of(3);
    if uses_zero_window(seed) {
        world.allow_zero_window();
    }
    let power_loss = rng.percent(70);
    for _ in 0..2 + rng.below(5) {
        if uses_zero_window(seed) {
            // A round alone seldom has enough fsyncs for a window.
            for _ in 0..4 {
                world.append_one("alpha", 0, 10).unwrap();
                world.run_until_idle();
            }
        }
        let steps = rng.below(60);
        for _ in 0..steps {
            step(&mut world, &mut rng);
        }
        let crash = if power_loss { Crash::Power } else { Crash::Process };
        let ending = if rng.percent(20) {
            world.stop();
            "stop".to_owned()
        } else {
            world.crash_during_jobs(crash, &mut rng);
            format!("{crash:?}")
        };
        if rng.percent(30) {
            world.crash_in_recovery(crash, &mut rng);
        }
        let before = world.model.len();
        world.open();
        world.trim_model_to_log();
        println!("{ending}: {before} messages before, {} after, flushed {}", world.model.len(), world.flushed);
        world.check();
        world.check_keys();
        if rng.percent(50) {
            // The data that recovery rebuilt must also survive the next crash.
            world.now += 30_000;
            world.run_until_idle();
            world.check();
        }
    }
    world.run_until_idle();
    world.check();
    world.check_keys();
    if world.uses_light_queues {
        light_queues::check(&world.view(), Restarts::Forbidden).unwrap();
    }
}

/// Advances the time and takes one random action: appends messages, dispatches them to the queues, or collects or runs
/// the store's disk jobs.
fn step(world: &mut World, rng: &mut SeededRng) {
    let max_pause = if rng.percent(5) { 30_000 } else { 120 };
    world.now += i64::try_from(rng.below(max_pause)).unwrap();
    world.disk.set_now(world.now);
    match rng.below(10) {
        0..=4 => {
            let batches = random_batches(world, rng);
            for result in world.append(batches) {
                result.unwrap();
            }
        }
        5 | 6 => world.dispatch(),
        7 => world.collect_jobs(),
        _ => {
            let jobs = world.pending_jobs.len() as u64;
            if jobs > 0 {
                world.run_job(usize::try_from(rng.below(jobs)).unwrap());
            }
        }
    }
}
