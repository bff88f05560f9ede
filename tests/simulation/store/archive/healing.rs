//! The end of a run: the faults stop, and the group must finish its work and come to rest.

use std::collections::BTreeMap;

use bytes::Bytes;
use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::stored_archive::{self, StoredArchive};
use serde_json::Value;

use super::history::Message;
use super::member::{Member, ROUNDS_MAX, Step};
use super::network::{Connection, Damage, manifest_of};
use super::world::{EXPIRING_DISK_USAGE, FILE_BYTES, FILE_RESERVED_MILLIS, Simulation, TOPICS, World};
use crate::store::world::path;

pub const CLEANING_INTERVAL_MILLIS: i64 = 10_000;
pub const WEEK_MILLIS: i64 = 7 * 86_400_000;
const AUDIT_INTERVAL_MILLIS: i64 = 360 * CLEANING_INTERVAL_MILLIS;
/// The number of cleaning intervals within which the expired files must be gone.
const INTERVALS_MAX: usize = 12;

/// The objects that were in the bucket before the group started.
pub type ForeignObjects = BTreeMap<String, Bytes>;

impl Simulation {
    /// Runs a member's jobs and steps until none is due, and returns the number of steps.
    pub fn finish_work(&self, member: usize) -> usize {
        for count in 0..ROUNDS_MAX {
            let mut world = self.world();
            let now = world.clocks();
            if matches!(world.members[member].process().step, Step::Done(_)) {
                world.advance_step(member);
            }
            world.members[member].finish_jobs(now);
            let Some(step) = world.advance_step(member) else { return count };
            drop(world);
            self.run_step(step);
        }
        panic!("the steps of n{member} never end: {}", self.world().describe(member));
    }

    /// Advances the time and lets every running member catch up. Returns the highest number of steps of a member.
    pub fn pass(&self, millis: i64) -> usize {
        self.world().now += millis;
        let member_count = self.world().members.len();
        let step_counts =
            (0..member_count).filter(|member| self.world().members[*member].process.is_some()).map(|member| {
                self.world().replicate(member);
                self.finish_work(member)
            });
        step_counts.max().unwrap_or(0)
    }

    /// Lets all closed files expire, and checks that every running member deletes them.
    pub fn expire_files(&self) {
        for _ in 0..INTERVALS_MAX {
            self.pass(FILE_RESERVED_MILLIS + 1);
            if self.world().member_with_work_left().is_none() {
                return;
            }
        }
        let world = self.world();
        let member = world.member_with_work_left().unwrap();
        panic!("n{member} does not catch up and delete its expired files: {}", world.describe(member));
    }

    pub fn audit(&self) {
        // A follower needs a second audit to see what the leader has done in its first.
        for millis in [AUDIT_INTERVAL_MILLIS, AUDIT_INTERVAL_MILLIS, CLEANING_INTERVAL_MILLIS] {
            self.pass(millis);
        }
    }

    /// Lets the waits before a deletion end. Each begins with the step after an observation, and they can follow one
    /// another.
    pub fn await_deletions(&self) {
        for _ in 0..6 {
            self.pass(WEEK_MILLIS);
        }
    }

    pub fn heal_and_check(&self, foreign: &ForeignObjects) {
        self.world().end_faults();
        let mut foreign = foreign.clone();
        foreign.extend(self.world().stop_copy());
        let foreign = &foreign;
        self.expire_files();
        self.audit();
        self.await_deletions();
        self.world().check_at_rest(foreign);
        let changes = self.world().network.state().change_count;
        assert!(self.pass(CLEANING_INTERVAL_MILLIS) <= 1, "an idle member repeats its step");
        assert_eq!(self.world().network.state().change_count, changes, "an idle group changes the bucket");

        TOPICS.into_iter().for_each(|topic| self.world().purge(topic));
        // An upload from the file that is being written stays as long as that file.
        (0..FILE_BYTES / 2_000).for_each(|_| self.world().fill_log(2_000));
        self.expire_files();
        self.await_deletions();
        let world = self.world();
        for (index, member) in world.members.iter().enumerate() {
            let objects = member.view().archive_status().map_or(0, |status| status.objects);
            assert_eq!(objects, 0, "n{index} keeps objects after all topics were purged");
        }
        world.check_at_rest(foreign);
    }
}

impl World {
    fn end_faults(&mut self) {
        self.trace(|| "the faults end".to_owned());
        self.actions_left = 0;
        self.network.apply_late_changes(100);
        let mut network = self.network.state();
        network.failure_percent = 0;
        network.is_bucket_down = false;
        for object in network.objects.values_mut() {
            object.has_arrived_late |= object.damage.take() == Some(Damage::Missing);
        }
        drop(network);
        for member in 0..self.members.len() {
            self.mount_archive(member);
            self.members[member].disk.set_used_ratio(Some(EXPIRING_DISK_USAGE));
            if self.members[member].process.is_none() {
                self.start(member);
            }
        }
        for member in 0..self.members.len() {
            if self.members[member].clock_error != 0 {
                self.restart_with_clock_error(member, 0);
            }
        }
        if self.leader.is_none() {
            self.elect();
        }
    }

    fn member_with_work_left(&self) -> Option<usize> {
        let end = self.members[self.leader.unwrap()].view().log_range().1;
        let only_open_file = (PhysicalOffset(end.0 / FILE_BYTES * FILE_BYTES), end);
        self.members.iter().position(|member| {
            member.process.is_some()
                && (member.diverges_at.is_some()
                    || member.view().log_range() != only_open_file
                    || member.is_incomplete())
        })
    }

    pub fn check_at_rest(&self, foreign: &ForeignObjects) {
        self.check_all_reads();
        for (index, member) in self.members.iter().enumerate() {
            let status = member.view().archive_status().unwrap_or_default();
            assert!(!status.is_impaired() && status.backlog_bytes == 0, "n{index} is unhealthy: {status:?}");
            if !self.uses_bucket {
                self.check_backend(member, &member.archive_directory(), &ForeignObjects::new());
            }
        }
        if self.uses_bucket {
            self.check_backend(&self.members[self.leader.unwrap()], &Connection::new(&self.network, 0, 0), foreign);
            let network = self.network.state();
            for (name, content) in foreign {
                assert_eq!(network.objects.get(name).map(|it| &it.content), Some(content), "{name} is foreign");
                self.coverage.record("foreign objects kept");
            }
        }
    }

    /// Checks what a recovery from the backend alone would find, and that the backend holds nothing else.
    fn check_backend(&self, member: &Member, objects: &dyn ObjectStore, foreign: &ForeignObjects) {
        let contents = stored_archive::read_contents(&member.disk, objects).unwrap();
        let has_id = |archive: &StoredArchive, text: &str| text.contains(&archive.id.to_string());
        let replica_file = member.disk.content(&path("archive/replica")).unwrap_or_default();
        let replica_file = String::from_utf8_lossy(&replica_file);
        let own = contents.archives.iter().find(|archive| replica_file.contains(&format!("\"id\":\"{}\"", archive.id)));
        self.check_stored_topics(member, own, objects);

        // Two early leaders can each create an id. What the loser has uploaded stays behind as another archive.
        let archives = contents.archives.iter().filter(|archive| !foreign.keys().any(|name| has_id(archive, name)));
        if archives.filter(|archive| archive.object_count() > 0).all(|it| own.is_some_and(|own| own.id == it.id)) {
            let mut data = objects.list("data").unwrap();
            data.retain(|object| !foreign.contains_key(&object.name) && !contents.unknown.contains(object));
            // An upload that the group has excluded is not unknown if a copy has inherited it.
            let state = replica_file.split_once('\n').map(|(_checksum, json)| json);
            let state: Value = state.map_or(Value::Null, |json| serde_json::from_str(json).unwrap());
            for upload in state["excluded"].as_array().into_iter().flatten().filter(|_| !foreign.is_empty()) {
                let manifest = format!("manifests/{}", upload.as_str().unwrap());
                data.retain(|object| manifest_of(&object.name).as_ref() != Some(&manifest));
            }
            // No replica deletes the loser's objects when they expire.
            let with_own_id = data.iter().filter(|object| own.is_some_and(|own| has_id(own, &object.name))).count();
            let has_loser = contents.archives.iter().any(|archive| {
                own.is_none_or(|own| own.id != archive.id) && data.iter().any(|object| has_id(archive, &object.name))
            });
            let allowed = if has_loser { with_own_id } else { data.len() }..=data.len();
            let count = own.map_or(0, StoredArchive::object_count) as usize;
            assert!(allowed.contains(&count), "only {count} of these objects have not expired: {data:?}");
        }
        // A replica cannot prove that it has abandoned the objects that it was copying when it died.
        let may_have_copies = !self.uses_bucket && self.members.len() > 1 && member.has_died_in_step;
        let manifests = objects.list("manifests").unwrap();
        for object in contents.unknown.iter().filter(|object| !foreign.contains_key(&object.name)) {
            // The uploads of a log that a failover has replaced are complete, and are left to the operator.
            let manifest = manifest_of(&object.name).unwrap_or_else(|| object.name.clone());
            let is_complete = manifests.iter().any(|entry| entry.name == manifest);
            assert!(
                is_complete || may_have_copies || self.is_unknown_to_its_writer(&object.name),
                "{} is abandoned",
                object.name
            );
        }
    }

    /// Returns whether the writer of an object has lost its disk, or may have deleted the file before the object arrived.
    /// A failover can also interrupt the move of a directory, whose owner continues it only as the leader.
    fn is_unknown_to_its_writer(&self, name: &str) -> bool {
        self.network.state().objects.get(name).is_some_and(|object| {
            object.has_arrived_late
                || self.objects_to_move.contains(name)
                || self.members.iter().all(|member| member.disk_id != object.writer)
        })
    }

    fn check_stored_topics(&self, member: &Member, archive: Option<&StoredArchive>, objects: &dyn ObjectStore) {
        let (log_start, log_end) = self.members[self.leader.unwrap()].view().log_range();
        let stored = archive.map(|archive| {
            assert_eq!(archive.verify(objects, |_| {}).unwrap(), []);
            self.coverage.record("archives read without their store");
            archive.topics(objects).unwrap()
        });
        for topic in TOPICS {
            let floor = self.history.floor(topic, log_end);
            let highest_floor = self.history.highest_floor(topic);
            // A bucket must have the messages of the file that is being written. A directory can have them, if a
            // truncation has reopened a file that was already archived.
            let required_range = highest_floor..if self.uses_bucket { log_end } else { log_start };
            let end = if self.uses_bucket || member.has_lost_records { log_end } else { log_start };
            let is_visible = |it: &&Message| it.topic == topic && (floor..end).contains(&it.position);
            let visible: Vec<_> = self.history.messages.iter().filter(is_visible).collect();
            let required =
                visible.iter().filter(|it| it.must_be_archived && required_range.contains(&it.position)).count();
            let stored = stored.iter().flatten().find(|stored| *stored.name == *topic);
            let count = stored.map_or(0, |stored| stored.messages as usize);
            let has_newest = visible.last().is_some_and(|it| it.position >= log_start) && count == visible.len();
            self.coverage.record_if(has_newest, "uploads from a file that is not full");
            let expected = required..=visible.len();
            assert!(expected.contains(&count), "the backend has {count} messages of {topic} instead of {expected:?}");
            if let Some(stored) = stored {
                assert!(stored.oldest >= visible[0].store_time, "the backend revives a message of {topic}");
            }
        }
    }
}
