//! Tests of how commit log files expire after a start with a clock that is far ahead.

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::ids::PhysicalOffset;

use crate::disk::Crash;
use crate::store::retention::fill_log_files;
use crate::store::world::{World, path};

const HOUR: i64 = 3_600_000;

fn world_with_files() -> World {
    let mut world = World::new(1, FlushDiskType::Sync);
    world.disk.set_now(world.now);
    fill_log_files(&mut world, 4);
    world.run_until_idle();
    world
}

fn restart_after(world: &mut World, millis: i64) {
    world.store = None;
    world.disk.crash(Crash::Power);
    world.now += millis;
    world.open();
}

fn has_deleted_files_after(world: &mut World, millis: i64) -> bool {
    world.now += millis;
    world.store().request_expired_deletion();
    world.run_until_idle();
    world.view().log_range().0 > PhysicalOffset(0)
}

#[test]
fn a_gap_at_startup_expires_files_only_after_a_day_of_running() {
    let world = &mut world_with_files();
    restart_after(world, 1_000 * HOUR);
    assert!(!has_deleted_files_after(world, 13 * HOUR));
    restart_after(world, HOUR);
    assert!(!has_deleted_files_after(world, 10 * HOUR));
    assert!(has_deleted_files_after(world, HOUR));
}

#[test]
fn a_gap_is_saved_before_the_first_new_record_can_hide_it() {
    let world = &mut world_with_files();
    restart_after(world, 1_000 * HOUR);
    world.append_one("t", 0, 10).unwrap();
    world.store = None;
    world.open();
    assert!(!has_deleted_files_after(world, HOUR));
}

#[test]
fn a_gap_holds_without_a_usable_file() {
    let world = &mut world_with_files();
    assert!(!has_deleted_files_after(world, 2 * HOUR));
    world.disk.flip_bit(&path("trustedTime"), 10, 0);
    world.disk.limit_space(Some(0));
    for _ in 0..2 {
        restart_after(world, 1_000 * HOUR);
        assert!(!has_deleted_files_after(world, HOUR));
    }
}

#[test]
fn an_idle_store_saves_its_time_once_an_hour() {
    let world = &mut world_with_files();
    let mut contents: Vec<_> = (0..210)
        .map(|_| {
            assert!(!has_deleted_files_after(world, 60_000));
            world.disk.content(&path("trustedTime"))
        })
        .collect();
    contents.dedup();
    assert_eq!(contents.iter().flatten().count(), 3);
}
