//! Scripted runs for the bugs that the seeds or a review have found.

use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_store::{ArchiveRole, TopicRetention};

use super::coverage::Coverage;
use super::healing::{CLEANING_INTERVAL_MILLIS, ForeignObjects};
use super::mistakes::mark_as_copied;
use super::network::{Damage, Outcome};
use super::reads::Walk;
use super::rules::{BUCKET, DIRECTORY, group};
use super::world::{
    EXPIRING_DISK_USAGE, FILE_BYTES, FILE_RESERVED_MILLIS, LONG_RETENTION, Scenario, Simulation, StartedStep,
};
use crate::disk::Crash;

pub const LEADER: usize = 0;
pub const FOLLOWER: usize = 1;

fn pair(has_bucket: bool) -> Simulation {
    Simulation::new(
        1,
        Scenario { members: 2, starts_with_bucket: has_bucket, ..Scenario::default() },
        &Coverage::default(),
    )
}

/// Fills a few files with messages of the topics `a` and `b`.
pub fn fill_files(simulation: &Simulation) {
    let mut world = simulation.world();
    (0..8).for_each(|_| ["a", "b"].into_iter().for_each(|topic| world.send(topic, 0, 1_500)));
    world.flush_leader();
}

/// Returns a leader and a follower whose first files are only in the archive.
fn pair_with_history(has_bucket: bool) -> Simulation {
    let simulation = pair(has_bucket);
    ["a", "b"].into_iter().for_each(|topic| simulation.world().set_retention(topic, Some(LONG_RETENTION)));
    fill_files(&simulation);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    simulation.expire_files();
    simulation
}

/// Lets the leader archive its first file in its directory, and stops before it deletes that file.
fn archive_first_file(simulation: &Simulation) {
    simulation.world().now += FILE_RESERVED_MILLIS + 1;
    while simulation.names("manifests").is_empty() {
        let mut world = simulation.world();
        let now = world.clocks();
        world.members[LEADER].finish_jobs(now);
        let Some(step) = world.advance_step(LEADER) else { continue };
        drop(world);
        simulation.run_step(step);
    }
}

#[test]
fn a_replica_keeps_the_history_if_its_log_starts_during_a_step() {
    let simulation = pair_with_history(true);
    simulation.world().wipe(FOLLOWER, false);
    simulation.world().scripted_action = Some(|world| world.replicate(FOLLOWER));
    simulation.finish_work(FOLLOWER);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_follower_adopts_a_manifest_that_was_corrupt_and_has_been_restored() {
    let simulation = pair_with_history(true);
    fill_files(&simulation);
    simulation.world().now += CLEANING_INTERVAL_MILLIS;
    simulation.finish_work(LEADER);
    simulation.world().replicate(FOLLOWER);
    let network = simulation.world().network.clone();
    for (_, manifest) in network.state().objects.iter_mut().filter(|(name, _)| name.starts_with("manifests/")) {
        manifest.damage = Some(Damage::FlippedBit { at: 0 });
    }
    for _ in 0..3 {
        simulation.pass(FILE_RESERVED_MILLIS);
    }
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_follower_does_not_wait_for_the_upload_of_a_file_that_the_leader_has_deleted() {
    let simulation = pair(true);
    simulation.world().members[FOLLOWER].disk.set_used_ratio(Some(0.5));
    fill_files(&simulation);
    simulation.world().replicate(FOLLOWER);
    for _ in 0..3 {
        simulation.pass(FILE_RESERVED_MILLIS);
    }
    assert!(simulation.world().members[LEADER].log_start > Some(PhysicalOffset(0)));
    assert_eq!(simulation.world().members[FOLLOWER].log_start, Some(PhysicalOffset(0)));
    simulation.world().set_retention("a", Some(LONG_RETENTION));
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_new_replica_that_crashes_before_its_next_step_still_awaits_the_history() {
    let simulation = pair_with_history(false);
    let mut world = simulation.world();
    world.wipe(FOLLOWER, false);
    world.replicate(FOLLOWER);
    world.crash(FOLLOWER, Crash::Process);
    world.start(FOLLOWER);
    assert!(world.members[FOLLOWER].view().awaits_archive());
}

#[test]
fn a_former_leader_whose_log_starts_anew_forgets_how_its_diverged_log_judged_the_uploads() {
    let simulation = pair(true);
    simulation.world().set_retention("a", Some(LONG_RETENTION));
    fill_files(&simulation);
    simulation.world().now += CLEANING_INTERVAL_MILLIS;
    simulation.finish_work(LEADER);
    simulation.world().promote(FOLLOWER);
    (0..20).for_each(|_| simulation.world().send("a", 0, 1_400));
    // The former leader lists the new uploads, but does not replicate until their files have left the leader's log.
    for millis in [CLEANING_INTERVAL_MILLIS, FILE_RESERVED_MILLIS + 1, FILE_RESERVED_MILLIS + 1] {
        simulation.world().flush_leader();
        simulation.world().now += millis;
        simulation.finish_work(FOLLOWER);
        simulation.world().members[LEADER].disk.set_used_ratio(Some(0.5));
        simulation.finish_work(LEADER);
    }
    // The first call truncates the whole log, and the second starts it anew, without a step of the archive between them.
    let mut world = simulation.world();
    world.replicate(LEADER);
    let now = world.clocks();
    world.members[LEADER].finish_jobs(now);
    world.replicate(LEADER);
    drop(world);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_directory_loses_a_diverged_upload_before_the_log_starts_anew() {
    let simulation = pair(false);
    simulation.world().set_retention("a", Some(LONG_RETENTION));
    fill_files(&simulation);
    archive_first_file(&simulation);
    let mut world = simulation.world();
    world.promote(FOLLOWER);
    (0..20).for_each(|_| world.send("a", 0, 1_400));
    world.flush_leader();
    drop(world);
    for _ in 0..2 {
        simulation.world().now += FILE_RESERVED_MILLIS + 1;
        simulation.finish_work(FOLLOWER);
    }
    // The first call truncates the whole log, and the second tries to start it anew before the next step.
    let mut world = simulation.world();
    world.replicate(LEADER);
    let now = world.clocks();
    world.members[LEADER].finish_jobs(now);
    world.replicate(LEADER);
    drop(world);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn an_audit_notices_that_a_former_leader_has_overwritten_the_state() {
    let simulation = pair_with_history(true);
    let network = simulation.world().network.clone();
    let mut old_states = network.state().objects.clone();
    old_states.retain(|name, _| name.starts_with("state/"));
    let position = simulation.world().history.messages[2].position;
    simulation.world().append_floor("a", position);
    for _ in 0..2 {
        simulation.pass(CLEANING_INTERVAL_MILLIS);
    }
    network.state().objects.extend(old_states);
    simulation.audit();
    simulation.world().check_at_rest(&ForeignObjects::new());
}

#[test]
fn a_late_write_of_the_state_does_not_undo_a_later_purge() {
    let simulation = pair_with_history(true);
    let network = simulation.world().network.clone();
    network.state().scripted_outcomes.insert("state/", Outcome::TakesEffectLate);
    for topic in ["a", "b"] {
        // The floor divides a run, so the objects stay and only the state hides the messages.
        let position = simulation.world().history.messages[2].position;
        simulation.world().append_floor(topic, position);
        for _ in 0..2 {
            simulation.pass(CLEANING_INTERVAL_MILLIS);
        }
    }
    network.apply_late_changes(100);
    simulation.world().check_at_rest(&ForeignObjects::new());
}

#[test]
fn an_upload_that_loses_an_object_stays_in_the_catalog_once_its_file_is_released() {
    let simulation = pair(true);
    simulation.world().set_retention("a", Some(LONG_RETENTION));
    fill_files(&simulation);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    let mut world = simulation.world();
    world.now += FILE_RESERVED_MILLIS;
    let now = world.clocks();
    world.members[LEADER].finish_jobs(now);
    let releasing_step = world.advance_step(LEADER).unwrap();
    drop(world);
    simulation.run_step(releasing_step);

    // The files are deleted while the next step lists the bucket.
    let mut world = simulation.world();
    world.advance_step(LEADER);
    // A change of the role starts a step without a disk usage check.
    for role in [ArchiveRole::Undecided, ArchiveRole::Master] {
        world.members[LEADER].store().set_archive_role(role);
    }
    world.members[LEADER].poll(now);
    let next_step = world.advance_step(LEADER).unwrap();
    for (_, locator) in world.network.state().objects.iter_mut().filter(|(name, _)| name.ends_with("locator")) {
        locator.damage = Some(Damage::Missing);
    }
    world.scripted_action = Some(|world| assert!(world.flush_leader().0 > 0));
    drop(world);
    simulation.run_step(next_step);
    let world = simulation.world();
    assert!(world.members[LEADER].log_start > Some(PhysicalOffset(0)));
    assert_eq!(world.reader(LEADER, "a").walk(QueueId(0), Walk::Pull).unwrap().len(), 8);
}

#[test]
fn a_replica_remembers_a_corrupt_manifest_across_a_restart() {
    let simulation = pair_with_history(true);
    let network = simulation.world().network.clone();
    for (_, manifest) in network.state().objects.iter_mut().filter(|(name, _)| name.starts_with("manifests/")).take(1) {
        manifest.damage = Some(Damage::FlippedBit { at: 0 });
    }
    simulation.world().wipe(FOLLOWER, false);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    let mut world = simulation.world();
    world.restart_gracefully(FOLLOWER);
    assert!(world.reader(FOLLOWER, "a").walk(QueueId(0), Walk::Pull).is_err());
}

#[test]
fn the_state_in_the_directory_is_ignored_after_a_switch_to_a_bucket() {
    let simulation = pair_with_history(false);
    // With a floor, the directory's state is longer than the one that the bucket will end up with.
    let position = simulation.world().history.messages[2].position;
    simulation.world().append_floor("a", position);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    let mut world = simulation.world();
    world.switch_to_bucket();
    world.promote(LEADER);
    world.purge("a");
    world.purge("b");
    drop(world);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_failed_copy_from_another_replica_leaves_no_objects() {
    let simulation = pair_with_history(false);
    simulation.world().wipe(FOLLOWER, false);
    // The locator is copied last.
    simulation.world().network.state().failing_peer_request = Some("object: None");
    simulation.pass(0);
    simulation.world().purge("a");
    simulation.world().purge("b");
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn an_incomplete_follower_does_not_skip_in_a_queue_that_has_no_message_in_its_log() {
    let simulation = pair_with_history(false);
    simulation.world().wipe(FOLLOWER, false);
    // The newest uploads are copied first.
    simulation.world().network.state().failing_peer_request = Some("Manifest { upload: UploadName { base: 0,");
    simulation.pass(0);
    assert!(simulation.world().reader(FOLLOWER, "a").walk(QueueId(0), Walk::Pull).is_err());
}

#[test]
fn a_follower_keeps_the_files_whose_uploads_are_still_in_the_leaders_directory() {
    let simulation = pair(false);
    let mut world = simulation.world();
    world.set_retention("a", Some(LONG_RETENTION));
    drop(world);
    fill_files(&simulation);
    simulation.world().replicate(FOLLOWER);
    simulation.world().now += FILE_RESERVED_MILLIS + 1;
    simulation.finish_work(LEADER);
    world = simulation.world();
    assert!(world.members[LEADER].log_start > Some(PhysicalOffset(0)));
    world.uses_bucket = true;
    world.restart_gracefully(FOLLOWER);
    drop(world);
    for _ in 0..3 {
        simulation.pass(FILE_RESERVED_MILLIS);
    }
    assert_eq!(simulation.world().members[FOLLOWER].log_start, Some(PhysicalOffset(0)));
}

#[test]
fn a_new_replica_learns_of_a_deletion_that_has_left_the_log_before_the_bucket_got_its_floor() {
    let simulation = pair_with_history(true);
    let set_outage = |is_down| simulation.world().network.state().is_bucket_down = is_down;
    set_outage(true);
    simulation.world().delete_topic("a");
    simulation.world().delete_topic("b");
    let deletions_end = simulation.world().flush_leader();
    (0..FILE_BYTES / 1_000).for_each(|_| simulation.world().fill_log(2_000));
    for _ in 0..3 {
        simulation.pass(FILE_RESERVED_MILLIS + 1);
    }
    assert!(simulation.world().members[LEADER].log_start > Some(deletions_end));
    set_outage(false);
    simulation.world().wipe(FOLLOWER, false);
    simulation.world().replicate(FOLLOWER);
    for _ in 0..3 {
        simulation.world().now += CLEANING_INTERVAL_MILLIS;
        simulation.finish_work(FOLLOWER);
    }
    assert!(!simulation.world().members[FOLLOWER].is_incomplete());
    simulation.world().check_all_reads();
}

#[test]
fn a_purge_that_a_failover_loses_still_hides_the_uploads_that_it_deleted() {
    let simulation = pair_with_history(true);
    ["a", "b"].into_iter().for_each(|topic| simulation.world().purge(topic));
    for _ in 0..3 {
        simulation.world().now += CLEANING_INTERVAL_MILLIS;
        simulation.finish_work(LEADER);
    }
    simulation.world().promote(FOLLOWER);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_follower_keeps_the_files_that_an_older_leader_has_deleted_without_an_upload() {
    let simulation = pair(true);
    simulation.world().members[FOLLOWER].disk.set_used_ratio(Some(0.5));
    fill_files(&simulation);
    simulation.world().replicate(FOLLOWER);
    for _ in 0..3 {
        simulation.pass(FILE_RESERVED_MILLIS);
    }
    assert!(simulation.world().members[LEADER].log_start > Some(PhysicalOffset(0)));

    simulation.world().set_retention("a", Some(LONG_RETENTION));
    simulation.world().members[FOLLOWER].disk.set_used_ratio(Some(EXPIRING_DISK_USAGE));
    for is_older in [true, false] {
        simulation.world().network.state().has_older_peers = is_older;
        for _ in 0..6 {
            simulation.pass(FILE_RESERVED_MILLIS);
        }
        simulation.world().restart_gracefully(FOLLOWER);
    }
    assert_eq!(simulation.world().members[FOLLOWER].log_start, Some(PhysicalOffset(0)));

    simulation.world().promote(FOLLOWER);
    simulation.expire_files();
    simulation.audit();
    for member in [LEADER, FOLLOWER] {
        assert_eq!(simulation.world().reader(member, "a").walk(QueueId(0), Walk::Pull).unwrap().len(), 8);
    }
}

#[test]
fn a_new_leader_deletes_the_expired_objects_that_it_had_left_to_its_predecessor() {
    let simulation = pair(true);
    // Topics with different retentions have separate objects in each upload.
    simulation.world().set_retention("a", Some(LONG_RETENTION));
    simulation.world().set_retention("b", Some(TopicRetention { bytes: Some(1 << 20), ..LONG_RETENTION }));
    fill_files(&simulation);
    // An upload from the file that is being written would outlast the purges.
    (0..FILE_BYTES / 2_000).for_each(|_| simulation.world().fill_log(2_000));
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    simulation.expire_files();

    let mut world = simulation.world();
    world.purge("a");
    world.flush_leader();
    world.replicate(FOLLOWER);
    world.crash(LEADER, Crash::Process);
    drop(world);
    // A new leader deletes only after it has seen that its predecessor is silent.
    simulation.audit();
    simulation.audit();

    // The outage keeps the new leader from auditing the objects before the rest of each upload expires.
    let network = simulation.world().network.clone();
    network.state().is_bucket_down = true;
    simulation.world().promote(FOLLOWER);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    simulation.world().purge("b");
    simulation.world().flush_leader();
    network.state().is_bucket_down = false;
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_former_leader_deletes_its_upload_that_expired_without_a_manifest() {
    let simulation = pair(true);
    simulation.world().set_retention("a", Some(LONG_RETENTION));
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    fill_files(&simulation);
    let network = simulation.world().network.clone();
    network.state().scripted_outcomes.insert("manifests/", Outcome::FailsBeforeEffect);
    while !network.state().scripted_outcomes.is_empty() {
        let mut world = simulation.world();
        world.now += CLEANING_INTERVAL_MILLIS;
        let now = world.clocks();
        world.members[LEADER].finish_jobs(now);
        let Some(step) = world.advance_step(LEADER) else { continue };
        drop(world);
        simulation.run_step(step);
    }
    assert!(simulation.names("manifests").is_empty() && !simulation.names("data").is_empty());

    // The purge lets the file leave the log during the outage, so the manifest is never written.
    network.state().is_bucket_down = true;
    simulation.world().purge("a");
    fill_files(&simulation);
    simulation.world().purge("a");
    simulation.world().flush_leader();
    (0..3).for_each(|_| _ = simulation.pass(FILE_RESERVED_MILLIS + 1));
    assert!(simulation.world().members[LEADER].log_start > Some(PhysicalOffset(0)));
    simulation.world().promote(FOLLOWER);
    network.state().is_bucket_down = false;
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn a_switch_to_a_bucket_leaves_nothing_of_an_interrupted_upload_in_the_directory() {
    let mut interrupted_count = 0;
    for fatal_change in 0..30 {
        let simulation = pair_with_history(false);
        fill_files(&simulation);
        let mut world = simulation.world();
        let directory = world.members[LEADER].archive_directory();
        let count = |dir| directory.list(dir).unwrap().len();
        let objects_before = count("data");
        let manifests_before = count("manifests");
        world.now += FILE_RESERVED_MILLIS + 1;
        world.flush_leader();
        let step = world.advance_step(LEADER).unwrap();
        drop(world);
        simulation.run_step(StartedStep { fatal_change: Some(fatal_change), ..step });
        interrupted_count += usize::from(count("data") > objects_before && count("manifests") == manifests_before);

        let mut world = simulation.world();
        world.uses_bucket = true;
        world.start(LEADER);
        world.promote(LEADER);
        drop(world);
        simulation.audit();
        assert_eq!(directory.list("data").unwrap(), [], "after {fatal_change} changes");
        assert_eq!(simulation.world().reader(LEADER, "a").walk(QueueId(0), Walk::Pull).unwrap().len(), 16);
    }
    assert!(interrupted_count > 0);
}

#[test]
fn a_new_replica_awaits_the_history_if_its_peer_loses_the_archive_at_any_point_of_the_copy() {
    // The delay is even before each request.
    for delay in (0..).step_by(2) {
        let simulation = pair_with_history(false);
        let mut world = simulation.world();
        world.wipe(FOLLOWER, false);
        world.replicate(FOLLOWER);
        world.scripted_action = Some(|world| world.start_without_archive_disk(LEADER));
        world.scripted_action_delay = delay;
        drop(world);
        simulation.finish_work(FOLLOWER);
        if simulation.world().scripted_action.is_some() {
            assert!(delay > 0 && simulation.names("manifests").len() > 1);
            assert_eq!(simulation.readable(FOLLOWER, "a"), Some(8));
            break;
        }
        assert!(simulation.status(LEADER).is_missing);
        let has_history = simulation.readable(FOLLOWER, "a") == Some(8);
        assert!(has_history || simulation.status(FOLLOWER).is_incomplete, "with a delay of {delay}");
    }
}

#[test]
fn a_new_replica_that_cannot_confirm_its_id_does_not_list_a_large_bucket_without_a_pause() {
    let simulation = group(Scenario { members: 2, ..BUCKET });
    (0..5).for_each(|_| fill_files(&simulation));
    simulation.world().replicate(FOLLOWER);
    simulation.expire_files();
    // One step lists 16 pages of three objects.
    assert!(simulation.names("").len() > 16 * 3);
    let mut world = simulation.world();
    world.wipe(FOLLOWER, true);
    world.replicate(FOLLOWER);
    world.crash(LEADER, Crash::Process);
    drop(world);
    assert!(simulation.finish_work(FOLLOWER) <= 2);
    assert!(simulation.status(FOLLOWER).is_incomplete);
}

#[test]
fn a_new_master_whose_only_follower_was_moved_inherits_that_followers_archive() {
    let simulation = pair_with_history(true);
    // No upload of the remaining log shows whose archive it is.
    (0..8).for_each(|_| simulation.world().send("c", 0, 1_500));
    simulation.world().flush_leader();
    simulation.expire_files();
    let mut world = simulation.world();
    world.wipe(FOLLOWER, false);
    world.replicate(FOLLOWER);
    world.move_store(LEADER);
    world.promote(FOLLOWER);
    assert!(world.members[FOLLOWER].view().awaits_archive());
    drop(world);
    simulation.heal_and_check(&ForeignObjects::new());
}

/// Restarts the former leader, and lets it truncate its log and copy its successor's without a step of the archive.
fn rejoin_former_leader(simulation: &Simulation) {
    let mut world = simulation.world();
    world.start(LEADER);
    let now = world.clocks();
    for _ in 0..3 {
        world.replicate(LEADER);
        world.members[LEADER].finish_jobs(now);
    }
    assert!(world.members[LEADER].has_lost_records && world.members[LEADER].has_matching_log());
}

#[test]
fn a_diverged_upload_in_the_directory_stays_excluded_after_a_switch_to_a_bucket_and_a_restart() {
    let simulation = group(Scenario { members: 2, ..DIRECTORY });
    simulation.world().send("a", 0, 100);
    simulation.pass(0);
    fill_files(&simulation);
    archive_first_file(&simulation);
    let diverged = simulation.names("manifests").remove(0);
    simulation.world().crash(LEADER, Crash::Process);
    simulation.world().promote(FOLLOWER);
    (0..20).for_each(|_| simulation.world().send("a", 0, 1_400));
    rejoin_former_leader(&simulation);
    let mut world = simulation.world();
    world.uses_bucket = true;
    for member in [LEADER, FOLLOWER] {
        world.crash(member, Crash::Process);
        world.start(member);
    }
    world.promote(FOLLOWER);
    drop(world);
    simulation.expire_files();
    simulation.audit();
    let mut world = simulation.world();
    assert!(world.members[LEADER].archive_directory().get(&diverged, 0..1).is_ok());
    world.restart_gracefully(LEADER);
    world.check_all_reads();
}

#[test]
fn an_inherited_upload_survives_the_audit_during_which_it_moves_to_the_bucket() {
    let simulation = group(DIRECTORY);
    fill_files(&simulation);
    archive_first_file(&simulation);
    let inherited = simulation.names("data");
    simulation.restart_leader(|world| {
        world.crash(LEADER, Crash::Process);
        world.uses_bucket = true;
        mark_as_copied(&world.members[LEADER].disk);
        world.start(LEADER);
        world.members[LEADER].disk.set_used_ratio(Some(0.5));
    });
    simulation.repeat(4, CLEANING_INTERVAL_MILLIS);
    assert_eq!(simulation.world().members[LEADER].log_start, Some(PhysicalOffset(0)));
    let state = simulation.names("state").remove(0);
    let (new_id, _) = state["state/".len()..].split_once('-').unwrap();
    assert!(!inherited[0].contains(new_id));
    assert_eq!(simulation.names("data/00000000000000000000"), inherited);
}

#[test]
fn a_directory_may_keep_the_upload_of_a_file_that_a_truncation_has_reopened() {
    let simulation = group(Scenario { members: 2, ..DIRECTORY });
    simulation.world().send("a", 0, 100);
    simulation.pass(0);
    simulation.close_file();
    archive_first_file(&simulation);
    let uploads = simulation.names("manifests");
    simulation.world().crash(LEADER, Crash::Process);
    simulation.world().promote(FOLLOWER);
    rejoin_former_leader(&simulation);
    simulation.audit();
    assert_eq!(simulation.names("manifests"), uploads);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn an_upload_that_the_group_excludes_may_stay_for_a_copy_that_has_inherited_it() {
    let simulation = group(Scenario { members: 2, ..BUCKET });
    simulation.world().send("a", 0, 100);
    simulation.repeat(2, CLEANING_INTERVAL_MILLIS);
    fill_files(&simulation);
    simulation.world().now += CLEANING_INTERVAL_MILLIS;
    simulation.finish_work(LEADER);
    let diverged = simulation.names("data");
    let mut world = simulation.world();
    world.start_copy(LEADER);
    world.finish_work_of_copy();
    world.promote(FOLLOWER);
    (0..20).for_each(|_| world.send("a", 0, 1_400));
    drop(world);
    simulation.repeat(3, CLEANING_INTERVAL_MILLIS);
    simulation.heal_and_check(&ForeignObjects::new());
    assert!(simulation.names("data").iter().any(|name| diverged.contains(name)));
}
