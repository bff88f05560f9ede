//! Scripted runs in which the archive loses an object, has a corrupt one, or loses its local files.

use mqcontainer_env::{Disk, ObjectStore};
use mqcontainer_store::ARCHIVE_DIR;

use super::healing::{CLEANING_INTERVAL_MILLIS, ForeignObjects};
use super::rules::{BUCKET, DIRECTORY, group, group_with_history};
use super::stories::{FOLLOWER, LEADER, fill_files};
use super::world::{Scenario, Simulation};
use crate::store::world::path;

/// Returns a pair whose leader has uploaded its log, after which the bucket has lost an object. The follower has the
/// log, but has not looked at the bucket since.
fn pair_with_lost_object() -> Simulation {
    let simulation = group(Scenario { members: 2, ..BUCKET });
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    fill_files(&simulation);
    simulation.close_file();
    simulation.world().now += CLEANING_INTERVAL_MILLIS;
    simulation.finish_work(LEADER);
    simulation.world().replicate(FOLLOWER);
    let lost = simulation.names("data").remove(0);
    simulation.world().network.state().objects.remove(&lost);
    simulation
}

/// Checks that the messages outlive their files, and that no replica goes back to the damaged upload.
fn check_archived_again(simulation: &Simulation) {
    simulation.expire_files();
    simulation.audit();
    for member in [LEADER, FOLLOWER] {
        assert_eq!([simulation.readable(member, "a"), simulation.readable(member, "b")], [Some(8); 2]);
        assert_eq!(simulation.status(member).damaged_objects, 0);
    }
}

#[test]
fn a_file_is_archived_again_if_its_upload_loses_an_object() {
    check_archived_again(&pair_with_lost_object());
}

#[test]
fn a_new_master_does_not_adopt_an_upload_that_has_lost_an_object() {
    let simulation = pair_with_lost_object();
    simulation.world().promote(FOLLOWER);
    simulation.finish_work(FOLLOWER);
    check_archived_again(&simulation);
}

#[test]
fn a_corrupt_object_neither_stops_a_copy_nor_has_its_messages_skipped() {
    let simulation = group_with_history(Scenario { members: 2, ..DIRECTORY });
    let corrupt = path(ARCHIVE_DIR).join(simulation.names("data").remove(0));
    simulation.world().members[LEADER].disk.flip_bit(&corrupt, 0, 0);
    simulation.world().wipe(FOLLOWER, false);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert!(!simulation.status(FOLLOWER).is_incomplete);
    assert_eq!([simulation.readable(FOLLOWER, "a"), simulation.readable(FOLLOWER, "b")], [None, Some(8)]);
    assert_eq!(simulation.status(FOLLOWER).damaged_objects, 1);
}

#[test]
fn a_replica_copies_no_upload_whose_messages_it_has_archived_itself() {
    let simulation = group(Scenario { members: 2, ..DIRECTORY });
    fill_files(&simulation);
    simulation.close_file();
    simulation.world().replicate(FOLLOWER);
    simulation.expire_files();
    // A restart makes the follower compare its archive with the leader's.
    simulation.world().restart_gracefully(FOLLOWER);
    simulation.repeat(2, CLEANING_INTERVAL_MILLIS);
    let of_leader = simulation.names("data");
    let of_follower = simulation.world().members[FOLLOWER].archive_directory().list("data").unwrap();
    assert_eq!(of_follower.len(), of_leader.len());
    assert!(of_follower.iter().all(|object| !of_leader.contains(&object.name)));
    assert_eq!(simulation.readable(FOLLOWER, "a"), Some(8));
}

#[test]
fn local_files_that_disappear_during_a_run_are_written_again() {
    let simulation = group_with_history(BUCKET);
    let disk = simulation.world().members[LEADER].disk.clone();
    let manifests = disk.snapshot(&path("archive/manifests"));
    assert!(!manifests.is_empty());
    disk.remove_dir(&path(ARCHIVE_DIR)).unwrap();
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert!(disk.snapshot(&path("archive/manifests")) == manifests);
    // A replica without these files could serve the archive only after it has listed the bucket.
    simulation.restart_leader(|world| world.restart_gracefully(LEADER));
    assert_eq!(simulation.readable(LEADER, "a"), Some(8));
    simulation.heal_and_check(&ForeignObjects::new());
}
