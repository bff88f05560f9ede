//! The archive under Controller failovers, which may truncate files that a former master has uploaded. After the
//! faults, all closed files expire, and every broker must still serve what its log had.

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_store::View;

use super::World;
use super::faults::Scenario;
use crate::brokers::archive::{GroupArchive, is_healthy, read_whole_queue};
use crate::brokers::load::TOPIC;
use crate::runner;
use crate::support::rng::SeededRng;

const SEEDS: u64 = 10;
const UPDATE_INTERVAL_MILLIS: i64 = 10;
/// The time within which the expired files must be archived and deleted.
const DELETION_MILLIS: i64 = 20_000;

impl World {
    /// Only the first group has an archive.
    fn update_archive(&mut self) {
        self.schedule(UPDATE_INTERVAL_MILLIS, World::update_archive);
        self.connect_archives(self.masters(0).pop());
    }

    fn archived_views(&self) -> Vec<View> {
        self.running_brokers(0).map(|(_, running)| running.machine.store.view()).collect()
    }

    /// Lets the closed files of the first group expire, and returns whether they are all gone.
    fn expire_files(&mut self) -> bool {
        let mut are_gone = true;
        for broker in self.members.iter_mut().filter(|broker| broker.group == 0) {
            let Some(running) = &mut broker.running else { continue };
            let log_files =
                broker.disk.paths().into_iter().filter(|it| it.starts_with(&broker.config.store.commit_log));
            log_files.for_each(|path| broker.disk.set_modified(&path, 0));
            running.machine.store.request_expired_deletion();
            let view = running.machine.store.view();
            let (start, end) = view.log_range();
            are_gone &= end - start < broker.config.store.commit_log_file_bytes as i64 && is_healthy(&view);
        }
        are_gone
    }
}

/// Returns whether a file was deleted.
fn run(seed: u64) -> Result<bool, String> {
    let mut rng = SeededRng::new(seed);
    let scenario = Scenario::new(&mut rng);
    let mut world = World::with_scenario(rng, scenario, None);
    world.members.iter_mut().filter(|it| it.group == 0).for_each(|it| GroupArchive::configure(&mut it.config));
    world.archive = Some(GroupArchive::new(seed));
    world.update_archive();
    world.run_with_faults();

    let master = world.masters(0)[0];
    let expected = read_whole_queue(&world.store(master).view(), TOPIC, QueueId(0))?;
    let deadline = world.now + DELETION_MILLIS;
    while !world.expire_files() {
        if world.now > deadline {
            let statuses: Vec<_> = world.archived_views().iter().map(View::archive_status).collect();
            return Err(format!("the expired files are not deleted: {statuses:?}"));
        }
        world.advance(500);
    }
    for view in world.archived_views() {
        if !read_whole_queue(&view, TOPIC, QueueId(0))?.starts_with(&expected) {
            return Err("a broker's archive differs from the log".to_owned());
        }
    }
    Ok(world.archived_views().iter().any(|view| view.log_range().0 > PhysicalOffset(0)))
}

#[test]
fn archive_seeds_under_controllers() {
    let mut has_deleted = false;
    let count = runner::run_seeds(SEEDS, |seed| run(seed).map(|it| has_deleted |= it));
    assert!(has_deleted || count < SEEDS);
}
