//! One scripted run for each rule by which the archive survives a mistake or a failure.

use mqcontainer_env::{Disk, ObjectStore};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_store::{ARCHIVE_DIR, ARCHIVE_MARKER_FILE, ArchiveRole, ArchiveStatus, TopicRetention};

use super::bugs::{Bug, assert_noticed};
use super::coverage::Coverage;
use super::healing::{CLEANING_INTERVAL_MILLIS, ForeignObjects, WEEK_MILLIS};
use super::mistakes::YEAR_MILLIS;
use super::network::{Connection, Damage, Object, Outcome};
use super::reads::Walk;
use super::stories::{FOLLOWER, LEADER, fill_files};
use super::world::{FILE_RESERVED_MILLIS, LONG_RETENTION, Scenario, Simulation, UPLOAD_WITHIN, World};
use crate::disk::Crash;
use crate::store::world::{message, path};

const HOUR: i64 = 3_600_000;
pub const BUCKET: Scenario = Scenario {
    members: 1,
    starts_with_bucket: true,
    switches_to_bucket: false,
    cache_bytes: 0,
    failure_percent: 0,
    slow_percent: 0,
    fault_percent: 0,
    delete_after_millis: 0,
    drops_on_full_disk: false,
    has_mistakes: false,
    bug: None,
};
pub const DIRECTORY: Scenario = Scenario { starts_with_bucket: false, ..BUCKET };

/// Returns a group that archives `a` and `b` in separate objects.
pub fn group(scenario: Scenario) -> Simulation {
    let simulation = Simulation::new(1, scenario, &Coverage::default());
    simulation.world().set_retention("a", Some(LONG_RETENTION));
    simulation.world().set_retention("b", Some(TopicRetention { bytes: Some(1 << 30), ..LONG_RETENTION }));
    simulation
}

/// Returns a group whose eight messages of `a` and of `b` are only in the archive.
pub fn group_with_history(scenario: Scenario) -> Simulation {
    let simulation = group(scenario);
    fill_files(&simulation);
    simulation.close_file();
    simulation.expire_files();
    simulation
}

impl Simulation {
    pub fn close_file(&self) {
        (0..6).for_each(|_| self.world().fill_log(3_000));
        self.world().flush_leader();
    }

    /// Lets `count` times `millis` pass, for the copy too.
    pub fn repeat(&self, count: usize, millis: i64) {
        for _ in 0..count {
            self.pass(millis);
            self.world().finish_work_of_copy();
        }
    }

    pub fn status(&self, member: usize) -> ArchiveStatus {
        self.world().members[member].view().archive_status().unwrap()
    }

    /// Returns the number of messages of a topic that a member serves, or `None` if the read fails.
    pub fn readable(&self, member: usize, topic: &'static str) -> Option<usize> {
        self.world().reader(member, topic).walk(QueueId(0), Walk::Pull).ok().map(|messages| messages.len())
    }

    /// Returns the names of the objects below `dir` in the bucket, or in the leader's directory.
    pub fn names(&self, dir: &str) -> Vec<String> {
        let world = self.world();
        let entries = match world.uses_bucket {
            true => Connection::new(&world.network, 0, 0).list(dir),
            false => world.members[LEADER].archive_directory().list(dir),
        };
        entries.unwrap().into_iter().map(|entry| entry.name).collect()
    }

    pub fn purge_all(&self) {
        ["a", "b"].into_iter().for_each(|topic| self.world().purge(topic));
    }

    pub fn restart_leader(&self, change: impl FnOnce(&mut World)) {
        let mut world = self.world();
        change(&mut world);
        world.promote(LEADER);
    }
}

#[test]
fn hidden_objects_stay_for_the_grace_period_whatever_the_clock_says_and_across_restarts() {
    assert_noticed(Bug::WaitByWallClock, "is deleted, although", |bug| {
        let simulation = group_with_history(Scenario { delete_after_millis: 72 * HOUR, bug, ..BUCKET });
        let objects = simulation.names("data");
        simulation.purge_all();
        simulation.repeat(3, CLEANING_INTERVAL_MILLIS);
        assert_eq!(simulation.readable(LEADER, "a"), Some(0));
        assert_eq!(simulation.status(LEADER).hidden_bytes, simulation.status(LEADER).bytes);
        for error in [YEAR_MILLIS, 0, YEAR_MILLIS] {
            simulation.restart_leader(|world| world.restart_with_clock_error(LEADER, error));
            simulation.pass(0);
            simulation.repeat(23, HOUR);
            assert_eq!(simulation.names("data"), objects);
        }
        simulation.repeat(4, HOUR);
        assert_eq!(simulation.names("data"), [""; 0]);
    });
}

#[test]
fn a_new_master_continues_the_grace_period() {
    let simulation = group_with_history(Scenario { members: 2, delete_after_millis: 72 * HOUR, ..BUCKET });
    simulation.purge_all();
    simulation.repeat(70, HOUR);
    simulation.world().promote(FOLLOWER);
    simulation.pass(HOUR);
    assert!(!simulation.names("data").is_empty());
    simulation.repeat(5, HOUR);
    assert_eq!(simulation.names("data"), [""; 0]);
}

#[test]
fn a_directory_deletes_hidden_objects_early_once_its_disk_is_above_the_limit() {
    let simulation = group_with_history(Scenario { delete_after_millis: 72 * HOUR, ..DIRECTORY });
    let objects = simulation.names("data");
    simulation.world().members[LEADER].disk.set_used_ratio(Some(0.74));
    simulation.world().purge("a");
    simulation.repeat(3, HOUR);
    assert_eq!(simulation.names("data"), objects);
    // Only the archive's own disk counts.
    simulation.world().members[LEADER].disk.mount_separately(&path(ARCHIVE_DIR), 0.76);
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert_eq!(simulation.status(LEADER).hidden_bytes, 0);
    assert!(simulation.names("data").len() < objects.len());
    assert_eq!(simulation.readable(LEADER, "b"), Some(8));
}

#[test]
fn a_copy_deletes_nothing_of_an_original_that_is_alive_and_gives_it_no_floor() {
    assert_noticed(Bug::CopyKeepsId, "the copy deletes", |bug| {
        let simulation = group_with_history(Scenario { bug, ..BUCKET });
        let objects = simulation.names("data");
        let mut world = simulation.world();
        world.start_copy(LEADER);
        let now = world.now;
        world.copy.as_mut().unwrap().delete_topics(now);
        drop(world);
        simulation.repeat(30, 24 * HOUR);
        assert_eq!(simulation.names("data"), objects, "the copy deletes objects of the original");
        simulation.restart_leader(|world| world.restart_gracefully(LEADER));
        simulation.audit();
        assert_eq!([simulation.readable(LEADER, "a"), simulation.readable(LEADER, "b")], [Some(8); 2]);
    });
}

#[test]
fn a_copy_adopts_no_floor_of_its_original() {
    let simulation = group_with_history(Scenario { delete_after_millis: 72 * HOUR, ..BUCKET });
    simulation.world().start_copy(LEADER);
    simulation.purge_all();
    simulation.repeat(3, 2 * HOUR);
    let copy = simulation.world().copy.as_ref().unwrap().member.view();
    assert!(copy.archived_bytes("a") > 0);
    assert_eq!(copy.queue_range("a", QueueId(0)).min.0, 0);
}

#[test]
fn an_original_does_not_rely_on_what_a_copy_has_uploaded_from_their_common_log() {
    let simulation = group(BUCKET);
    fill_files(&simulation);
    simulation.world().start_copy(LEADER);
    let mut world = simulation.world();
    for _ in 0..6 {
        let now = world.now;
        world.copy.as_mut().unwrap().append(message("filler", 0, &[b'x'; 3_000], ""), now);
    }
    world.now += CLEANING_INTERVAL_MILLIS;
    world.finish_work_of_copy();
    drop(world);
    let of_copy = simulation.names("data");
    assert!(!of_copy.is_empty());
    simulation.close_file();
    simulation.expire_files();
    simulation.world().network.state().objects.retain(|name, _| !of_copy.contains(name));
    assert_eq!(simulation.readable(LEADER, "a"), Some(8));
}

/// The store of a lone broker is restored, and the original never returns.
fn successor_with_everything_purged() -> Simulation {
    let simulation = group_with_history(BUCKET);
    simulation.restart_leader(|world| world.move_store(LEADER));
    simulation.purge_all();
    simulation.repeat(3, CLEANING_INTERVAL_MILLIS);
    simulation
}

#[test]
fn inherited_objects_are_deleted_after_a_week_of_silence() {
    let simulation = successor_with_everything_purged();
    let objects = simulation.names("data");
    simulation.repeat(6, 24 * HOUR);
    simulation.restart_leader(|world| world.restart_with_clock_error(LEADER, YEAR_MILLIS));
    simulation.repeat(23, HOUR);
    assert!(!objects.is_empty());
    assert_eq!(simulation.names("data"), objects);
    simulation.repeat(3, HOUR);
    assert_eq!(simulation.names("data"), [""; 0]);
}

#[test]
fn a_new_upload_or_state_counts_as_life_of_an_original_that_sends_no_sign() {
    for dir in ["manifests", "state"] {
        let simulation = successor_with_everything_purged();
        let objects = simulation.names("data");
        simulation.repeat(6, 24 * HOUR);
        let written = simulation.world().network.state().written.clone();
        let of_original = written.iter().find(|name| name.starts_with(dir)).unwrap();
        let name = format!("{}ffff", &of_original[..of_original.len() - 4]);
        let object = Object { content: "new".into(), writer: 0, has_arrived_late: false, damage: None };
        simulation.world().network.state().objects.insert(name, object);
        simulation.repeat(6, 24 * HOUR);
        assert_eq!(simulation.names("data"), objects, "{dir}");
        simulation.repeat(4, 24 * HOUR);
        assert_eq!(simulation.names("data"), [""; 0], "{dir}");
    }
}

#[test]
fn a_drill_deletes_nothing_that_a_recovered_site_has_inherited_too() {
    let simulation = group_with_history(BUCKET);
    simulation.restart_leader(|world| world.move_store(LEADER));
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    let mut world = simulation.world();
    world.start_copy(LEADER);
    let now = world.now;
    world.copy.as_mut().unwrap().delete_topics(now);
    drop(world);
    simulation.repeat(30, 24 * HOUR);
    assert_eq!(simulation.readable(LEADER, "a"), Some(8));
}

#[test]
fn a_moved_replica_that_rejoins_its_group_need_not_wait_a_week() {
    for moved in [LEADER, FOLLOWER] {
        let simulation = group_with_history(Scenario { members: 2, ..BUCKET });
        simulation.restart_leader(|world| world.move_store(moved));
        simulation.repeat(3, CLEANING_INTERVAL_MILLIS);
        simulation.world().promote(moved);
        simulation.purge_all();
        for _ in 0..25 {
            simulation.pass(CLEANING_INTERVAL_MILLIS);
            assert!(!simulation.status(moved).has_second_master);
        }
        assert_eq!(simulation.names("data"), [""; 0], "n{moved} was moved");
        simulation.audit();
        assert_eq!(simulation.status(moved).unknown_objects, 0);
    }
}

#[test]
fn an_installation_remembers_its_origin_after_the_previous_release_has_rewritten_its_state() {
    let simulation = group_with_history(BUCKET);
    simulation.restart_leader(|world| world.move_store(LEADER));
    simulation.repeat(3, CLEANING_INTERVAL_MILLIS);
    let network = simulation.world().network.clone();
    for (_, state) in network.state().objects.iter_mut().filter(|(name, _)| name.starts_with("state/")) {
        let mut json: serde_json::Value = serde_json::from_slice(&state.content[9..]).unwrap();
        json.as_object_mut().unwrap().retain(|key, _| key != "origin" && key != "aliases");
        state.content = format!("{:08x}\n{json}", crc32fast::hash(json.to_string().as_bytes())).into();
    }
    simulation.restart_leader(|world| world.restart_gracefully(LEADER));
    simulation.audit();
    assert_eq!(simulation.status(LEADER).unknown_objects, 0);
}

#[test]
fn a_master_stops_deleting_the_moment_that_it_loses_its_role() {
    let simulation = group_with_history(BUCKET);
    let objects = simulation.names("data");
    simulation.purge_all();
    simulation.world().flush_leader();
    simulation.world().scripted_action =
        Some(|world| world.members[LEADER].store().set_archive_role(ArchiveRole::Undecided));
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert_eq!(simulation.names("data"), objects);
}

#[test]
fn a_master_deletes_nothing_while_another_replica_acts_as_master() {
    let simulation = group_with_history(Scenario { members: 2, ..BUCKET });
    let objects = simulation.names("data");
    let pass_apart = |count| {
        for _ in 0..count {
            simulation.world().now += CLEANING_INTERVAL_MILLIS;
            simulation.finish_work(FOLLOWER);
            simulation.finish_work(LEADER);
        }
    };
    // The follower is promoted by hand, and the leader does not learn of it.
    simulation.world().members[FOLLOWER].store().set_archive_role(ArchiveRole::Master);
    pass_apart(1);
    simulation.purge_all();
    pass_apart(60);
    assert_eq!(simulation.names("data"), objects);
    assert!(simulation.status(LEADER).has_second_master);
    simulation.repeat(60, CLEANING_INTERVAL_MILLIS);
    assert_eq!(simulation.names("data"), [""; 0]);
    assert!(!simulation.status(LEADER).has_second_master);
}

#[test]
fn a_missing_directory_fails_reads_and_keeps_the_log_until_it_returns() {
    assert_noticed(Bug::ForgetArchive, "the min offset", |bug| {
        let simulation = group_with_history(Scenario { bug, ..DIRECTORY });
        // Even a topic that has lost its retention must not be skipped.
        simulation.world().set_retention("b", None);
        simulation.restart_leader(|world| world.start_without_archive_disk(LEADER));
        let log_start = simulation.world().members[LEADER].log_start;
        (0..8).for_each(|_| simulation.world().send("a", 0, 1_500));
        simulation.close_file();
        simulation.repeat(3, FILE_RESERVED_MILLIS + 1);
        assert_eq!([simulation.readable(LEADER, "a"), simulation.readable(LEADER, "b")], [None, None]);
        assert_eq!(simulation.world().members[LEADER].log_start, log_start);
        assert_eq!(simulation.names(""), [""; 0]);

        simulation.restart_leader(|world| world.mount_archive(LEADER));
        simulation.expire_files();
        assert_eq!([simulation.readable(LEADER, "a"), simulation.readable(LEADER, "b")], [Some(16), Some(8)]);
    });
}

#[test]
fn a_directory_that_disappears_during_a_run_is_not_written_to() {
    let simulation = group_with_history(DIRECTORY);
    let disk = simulation.world().members[LEADER].disk.clone();
    let files = disk.snapshot(&path(ARCHIVE_DIR));
    disk.mount(&path(ARCHIVE_DIR), Default::default());
    fill_files(&simulation);
    simulation.repeat(3, FILE_RESERVED_MILLIS + 1);
    assert!(simulation.status(LEADER).is_missing);
    assert_eq!(simulation.names(""), [""; 0]);
    disk.mount(&path(ARCHIVE_DIR), files);
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn an_outdated_copy_of_the_directory_counts_as_missing() {
    let simulation = group_with_history(DIRECTORY);
    let disk = simulation.world().members[LEADER].disk.clone();
    let outdated = disk.snapshot(&path(ARCHIVE_DIR));
    fill_files(&simulation);
    simulation.expire_files();
    simulation.restart_leader(|world| {
        world.stop_gracefully(LEADER);
        disk.mount(&path(ARCHIVE_DIR), outdated);
        world.start(LEADER);
    });
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert!(simulation.status(LEADER).failure.unwrap().contains("outdated copy"));
    assert_eq!(simulation.readable(LEADER, "a"), None);
}

#[test]
fn a_lost_local_directory_is_rebuilt_from_the_bucket_but_not_from_an_empty_one() {
    let simulation = group_with_history(BUCKET);
    let position = simulation.world().history.messages[4].position;
    simulation.world().append_floor("a", position);
    simulation.close_file();
    simulation.expire_files();
    let network = simulation.world().network.clone();
    let objects = std::mem::take(&mut network.state().objects);
    simulation.restart_leader(|world| {
        world.stop_gracefully(LEADER);
        world.members[LEADER].disk.remove_dir(&path(ARCHIVE_DIR)).unwrap();
        world.start(LEADER);
    });
    assert_eq!(simulation.readable(LEADER, "a"), None);
    simulation.repeat(3, CLEANING_INTERVAL_MILLIS);
    assert_eq!(simulation.readable(LEADER, "a"), None);
    assert!(simulation.status(LEADER).failure.unwrap().contains("the bucket does not have the archive"));

    network.state().objects = objects;
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert_eq!([simulation.readable(LEADER, "a"), simulation.readable(LEADER, "b")], [Some(6), Some(8)]);
}

#[test]
fn a_bucket_without_the_archive_gets_no_uploads_until_the_operator_accepts_it() {
    let simulation = group_with_history(BUCKET);
    simulation.world().network.state().objects.clear();
    simulation.restart_leader(|world| world.restart_gracefully(LEADER));
    fill_files(&simulation);
    simulation.repeat(3, FILE_RESERVED_MILLIS + 1);
    assert!(simulation.status(LEADER).failure.unwrap().contains("correct url"));
    assert_eq!(simulation.names(""), [""; 0]);

    simulation.restart_leader(|world| {
        world.stop_gracefully(LEADER);
        world.members[LEADER].disk.delete_durably(&path(ARCHIVE_MARKER_FILE));
        world.start(LEADER);
    });
    simulation.purge_all();
    simulation.expire_files();
    assert_eq!(simulation.status(LEADER).failure, None);
}

#[test]
fn a_new_replica_that_knows_no_archived_topic_yet_awaits_the_history_across_a_crash() {
    assert_noticed(Bug::ForgetAwaitedHistory, "awaits_archive", |bug| {
        let simulation = group_with_history(Scenario { members: 2, bug, ..DIRECTORY });
        let mut world = simulation.world();
        let policy = std::mem::take(&mut world.policy);
        world.wipe(FOLLOWER, false);
        world.replicate(FOLLOWER);
        assert!(world.members[FOLLOWER].view().awaits_archive());
        let now = world.clocks();
        world.members[FOLLOWER].store().request_flush();
        world.members[FOLLOWER].finish_jobs(now);
        world.crash(FOLLOWER, Crash::Power);
        world.policy = policy;
        world.start(FOLLOWER);
        assert!(world.members[FOLLOWER].view().awaits_archive());
        drop(world);
        simulation.heal_and_check(&ForeignObjects::new());
    });
}

#[test]
fn a_quiet_broker_uploads_its_messages_in_time_and_reports_them_until_then() {
    let simulation = group(BUCKET);
    for count in 1..=2 {
        simulation.world().send("a", 0, 10);
        let end = simulation.world().flush_leader();
        simulation.pass(CLEANING_INTERVAL_MILLIS);
        let status = simulation.status(LEADER);
        assert!(status.backlog_bytes > 0 && status.oldest_unarchived_time.is_some(), "{status:?}");
        assert_eq!(simulation.names("manifests").len(), count - 1);
        simulation.repeat(UPLOAD_WITHIN.as_secs() as usize / 10 - 1, CLEANING_INTERVAL_MILLIS);
        assert_eq!((simulation.names("manifests").len(), simulation.status(LEADER).backlog_bytes), (count, 0));
        assert_eq!(simulation.world().flush_leader(), end, "the file is not closed early");
        simulation.restart_leader(|world| world.restart_gracefully(LEADER));
    }
    simulation.heal_and_check(&ForeignObjects::new());
}

/// Returns a broker whose upload has just failed at its second object.
fn with_interrupted_upload() -> Simulation {
    let simulation = group_with_history(BUCKET);
    fill_files(&simulation);
    let network = simulation.world().network.clone();
    network.state().written.clear();
    network.state().failing_put_suffix = Some("-1");
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert!(simulation.status(LEADER).failure.is_some());
    simulation
}

#[test]
fn an_interrupted_upload_keeps_the_objects_that_it_has_written() {
    let simulation = with_interrupted_upload();
    simulation.pass(CLEANING_INTERVAL_MILLIS);
    assert_eq!(simulation.status(LEADER).failure, None);
    let mut written = simulation.world().network.state().written.clone();
    written.retain(|name| name.starts_with("data/"));
    let stored = simulation.names("data");
    assert!(written.iter().all(|name| stored.contains(name)), "{written:?}");
    assert!(written.is_sorted_by(|a, b| a < b), "an object was written twice: {written:?}");
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn an_interrupted_upload_starts_anew_if_its_messages_have_changed() {
    let simulation = with_interrupted_upload();
    simulation.world().purge("a");
    simulation.heal_and_check(&ForeignObjects::new());
}

#[test]
fn files_without_visible_messages_are_deleted_however_an_outage_began() {
    for (failing, restarts) in [("data/", false), ("manifests/", false), ("data/", true), ("manifests/", true)] {
        let simulation = group_with_history(BUCKET);
        fill_files(&simulation);
        simulation.close_file();
        let network = simulation.world().network.clone();
        let outcome = if failing == "data/" { Outcome::FailsAfterEffect } else { Outcome::FailsBeforeEffect };
        network.state().scripted_outcomes.insert(failing, outcome);
        simulation.pass(CLEANING_INTERVAL_MILLIS);
        network.state().is_bucket_down = true;
        if restarts {
            simulation.restart_leader(|world| world.restart_gracefully(LEADER));
        }
        let log_start: Option<PhysicalOffset> = simulation.world().members[LEADER].log_start;
        simulation.repeat(3, FILE_RESERVED_MILLIS + 1);
        assert_eq!(simulation.world().members[LEADER].log_start, log_start, "{failing}");
        simulation.purge_all();
        simulation.expire_files();
        // The leftovers of the upload are deleted later, although its file is gone.
        simulation.heal_and_check(&ForeignObjects::new());
        assert_eq!(simulation.names("data"), [""; 0]);
    }
}

#[test]
fn an_audit_lists_page_by_page_and_lets_an_upload_go_first() {
    let simulation = group_with_history(BUCKET);
    let network = simulation.world().network.clone();
    let object = Object { content: "x".into(), writer: 0, has_arrived_late: false, damage: None };
    network.state().objects.extend((0..200).map(|number| (format!("data/foreign/{number}"), object.clone())));
    fill_files(&simulation);
    let manifests = simulation.names("manifests").len();
    let mut world = simulation.world();
    world.now += WEEK_MILLIS;
    world.members[LEADER].disk.set_used_ratio(Some(0.5));
    let now = world.clocks();
    world.members[LEADER].finish_jobs(now);
    let step = world.advance_step(LEADER).unwrap();
    drop(world);
    simulation.run_step(step);
    assert_eq!((simulation.names("manifests").len(), simulation.status(LEADER).unknown_objects), (manifests + 1, 0));
    simulation.finish_work(LEADER);
    assert_eq!((simulation.status(LEADER).unknown_objects, simulation.status(LEADER).damaged_objects), (200, 0));
}

#[test]
fn a_wrong_checksum_stays_reported_until_the_object_is_repaired() {
    let simulation = group_with_history(BUCKET);
    let name = simulation.names("data").remove(0);
    let network = simulation.world().network.clone();
    network.state().objects.get_mut(&name).unwrap().damage = Some(Damage::FlippedBit { at: 0 });
    assert_eq!(simulation.readable(LEADER, "a"), None);
    simulation.audit();
    assert_eq!(simulation.status(LEADER).damaged_objects, 1);
    network.state().objects.get_mut(&name).unwrap().damage = None;
    simulation.audit();
    assert_eq!(simulation.status(LEADER).damaged_objects, 0);
}

/// Lets the files expire, and runs `steps` steps. `change` happens before the store gets the result of the last one. Returns
/// whether files are deleted before any further step.
fn deletes_files_after(steps: usize, change: fn(&mut World)) -> bool {
    let simulation = group(DIRECTORY);
    fill_files(&simulation);
    simulation.close_file();
    for index in 0..steps {
        let mut world = simulation.world();
        if index > 0 {
            // Deliver the result of the previous step.
            world.advance_step(LEADER);
        }
        world.now += FILE_RESERVED_MILLIS + 1;
        let now = world.clocks();
        world.members[LEADER].finish_jobs(now);
        let step = world.advance_step(LEADER).unwrap();
        drop(world);
        simulation.run_step(step);
    }
    let mut world = simulation.world();
    let now = world.clocks();
    change(&mut world);
    world.members[LEADER].finish_jobs(now);
    world.advance_step(LEADER);
    world.members[LEADER].finish_jobs(now);
    world.members[LEADER].view().log_range().0 > PhysicalOffset(0)
}

#[test]
fn a_release_is_void_after_a_new_retention_or_a_truncation() {
    let steps = (1..10).find(|steps| deletes_files_after(*steps, |_| {})).expect("a step releases the files");
    assert!(!deletes_files_after(steps, |world| world.set_retention("filler", Some(LONG_RETENTION))));
    assert!(!deletes_files_after(steps, |world| {
        let end = world.members[LEADER].store().written();
        world.fill_log(10);
        world.flush_leader();
        let store = world.members[LEADER].store();
        store.follow_master();
        store.truncate(end).unwrap();
    }));
}

#[test]
fn a_directory_on_the_disk_of_the_log_gives_way_to_sends_only_if_the_operator_prefers_them() {
    // Forced cleaning begins at 85%, and sends are refused at 90%.
    for (drops_on_full_disk, used_ratio, has_own_disk, is_dropped) in
        [(true, 0.87, false, true), (true, 0.84, false, false), (true, 0.87, true, false), (false, 0.87, false, false)]
    {
        let simulation = group(Scenario { drops_on_full_disk, ..DIRECTORY });
        if has_own_disk {
            simulation.world().members[LEADER].disk.mount_separately(&path(ARCHIVE_DIR), 0.87);
        }
        simulation.pass(CLEANING_INTERVAL_MILLIS);
        fill_files(&simulation);
        simulation.close_file();
        simulation.world().members[LEADER].disk.set_used_ratio(Some(used_ratio));
        simulation.expire_files();
        let status = simulation.status(LEADER);
        let case = format!("drop: {drops_on_full_disk}, {used_ratio}, own disk: {has_own_disk}, {status:?}");
        assert_eq!(status.dropped_files > 0, is_dropped, "{case}");
        assert_eq!(status.objects == 0, is_dropped, "{case}");
    }
}
