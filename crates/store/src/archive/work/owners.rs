//! Who writes to the broker's directory in a bucket: this installation's signs of life, those of other writers, and the
//! start of a new installation by a copy. None of this needs a conditional write.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use mqcontainer_config::advice::Advice;
use mqcontainer_env::{ObjectEntry, ObjectStore};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, millis};

use super::Work;
use super::expiry::Owners;
use crate::archive::backend::read_whole;
use crate::archive::format::is_damage;
use crate::archive::format::names::{ArchiveId, MANIFESTS_DIR, SIGNS_DIR, STATE_DIR, SignName, StateName, UploadName};
use crate::archive::format::state::{self, PublishedState, STATE_BYTES_MAX, SavedFloors, SignOfLife};
use crate::archive::format::waits::Activity;

/// The number of cleaning intervals between a master's signs of life: a minute by default.
const SIGN_INTERVALS: i64 = 6;

/// The number of signs that another replica must have missed before it no longer counts as a master.
const MISSED_SIGNS: i64 = 3;

/// The number of other writers' signs and states that are watched. With more, nothing is deleted.
const WATCHED_OBJECTS_MAX: usize = 1_024;

/// What this replica knows and has published about its right to write.
#[derive(Default)]
pub(super) struct Ownership {
    was_writer: bool,
    /// The `awaited_end` at the time when another replica last reported the id.
    pub(super) id_confirmed_for: Option<PhysicalOffset>,
    /// When this replica last sent a sign of life.
    signed_at: Option<Moment>,
    /// The installation's ids at the last look for other writers, if this replica has been the master since.
    observed_as_master_of: Option<BTreeSet<ArchiveId>>,
    /// The state that this replica writes as the writer, and its last content.
    pub(super) own_state: Option<StateName>,
    pub(super) published_state: Option<PublishedState>,
    /// The floors by which writers have deleted uploads. They stay published, because a replica that still lists those
    /// uploads may have lost the floors' records in a failover.
    pub(super) spent_floors: SavedFloors,
}

impl Ownership {
    /// Returns whether the role has changed since the last step.
    pub(super) fn note_role(&mut self, is_writer: bool) -> bool {
        let has_changed = std::mem::replace(&mut self.was_writer, is_writer) != is_writer;
        if has_changed {
            self.observed_as_master_of = None;
        }
        has_changed
    }

    /// Sets the name under which this replica publishes its state next.
    pub(super) fn switch_state(&mut self, name: Option<StateName>) {
        self.own_state = name;
        self.published_state = None;
    }
}

impl Work<'_> {
    fn sign_interval_millis(&self) -> i64 {
        millis(self.settings.get().retention.clean_interval).saturating_mul(SIGN_INTERVALS)
    }

    /// Returns whether the id may be the original's, so that nothing may be written under it.
    pub(super) fn is_copy_on_bucket(&self) -> bool {
        self.archive.backend.has_bucket() && self.archive.knowledge.lock().is_copy
    }

    /// Gives a copy that has become master an id of its own. Its first state lists the uploads that it inherits, and is
    /// written before the id is used or told to anyone.
    pub(super) fn start_installation(&mut self) -> io::Result<()> {
        let id = ArchiveId(self.worker.next_random());
        let mut knowledge = self.archive.knowledge.lock();
        let original = knowledge.state.id;
        knowledge.origin.ancestors.extend(original);
        knowledge.origin.started_at = self.step.wall_time.0;
        drop(knowledge);
        self.worker.ownership.switch_state(Some(StateName { generation: 0, archive: id }));
        self.publish_state(true).inspect_err(|_| self.worker.ownership.own_state = None)?;

        let mut knowledge = self.archive.knowledge.lock();
        knowledge.state.id = Some(id);
        knowledge.is_copy = false;
        drop(knowledge);
        self.worker.waits = Default::default();
        let store = self.options.store.root.display();
        tracing::info!(%store, archive = %id, original = original.map(tracing::field::display),
            "this store is a copy or was restored, so it writes to the bucket under a new archive id; it keeps reading the \
             original's objects, and deletes none of them while the original is in use");
        // The next audit takes the first look at the original, whose silence is counted from then on.
        self.worker.audit.is_requested = true;
        self.result.has_more = true;
        self.save_state()
    }

    /// Refreshes the master's sign of life if that is due.
    pub(super) fn send_sign_of_life(&mut self) -> io::Result<()> {
        let interval_millis = self.sign_interval_millis();
        let is_due = self.worker.ownership.signed_at.is_none_or(|at| self.step.now.since(at) >= interval_millis);
        let has_archive = self.archive.backend.has_bucket() && self.worker.ownership.published_state.is_some();
        let Some(own) = self.worker.ownership.own_state.filter(|_| is_due && has_archive && self.is_writer()) else {
            return Ok(());
        };
        let sign = SignOfLife { written_at: self.step.wall_time.0, interval_millis, random: self.worker.next_random() };
        let name = SignName { archive: own.archive, writer: self.worker.copy_id };
        self.archive.backend.put(&name.path(), state::encode(&sign)?.into())?;
        self.worker.ownership.signed_at = Some(self.step.now);
        // The warning about a second master ends only with another look.
        let has_second_master = self.archive.knowledge.lock().status.has_second_master;
        if has_second_master && !self.may_be_replaced() { self.observe_other_writers() } else { Ok(()) }
    }

    /// Returns what the last observation permits, provided that nothing has changed since.
    pub(super) fn owners(&self) -> Owners {
        let waits = &self.worker.waits;
        let may_be_replaced = self.is_writer() && self.may_be_replaced();
        let state = &self.archive.knowledge.lock().state;
        Owners {
            own_ids: state.aliases.iter().copied().chain(state.id).collect(),
            may_be_replaced,
            strangers_silent_millis: waits.silent_millis(&waits.strangers),
        }
    }

    fn may_be_replaced(&self) -> bool {
        let waits = &self.worker.waits;
        !waits.replicas.has_no_writer()
            && waits.silent_millis(&waits.replicas) < self.sign_interval_millis().saturating_mul(MISSED_SIGNS)
    }

    /// Looks whether other replicas or other installations have written to the bucket since the last look.
    pub(super) fn observe_other_writers(&mut self) -> io::Result<()> {
        let id = self.archive.knowledge.lock().state.id;
        let Some(id) = id.filter(|_| self.archive.backend.has_bucket()) else { return Ok(()) };
        let own_ids = self.owners().own_ids;
        let has_inherited = self.archive.catalog().uploads.keys().any(|name| !own_ids.contains(&name.archive));
        let mut watched = self.list_watched_objects(id)?;
        watched.retain(|watched| has_inherited || own_ids.contains(&watched.archive));
        if watched.len() > WATCHED_OBJECTS_MAX {
            return Err(io::Error::other(
                "too many archives share this directory of the bucket; delete the unused ones",
            ));
        }
        let mut of_replicas = Activity::new();
        let mut of_strangers = if has_inherited { self.newest_unknown_uploads(&own_ids)? } else { Activity::new() };
        for Watched { archive, entry } in watched {
            let checksum = match read_whole(&self.archive.backend, &entry, STATE_BYTES_MAX) {
                Err(error) if is_damage(&error) => 0,
                content => crc32fast::hash(&content?),
            };
            let activity = if own_ids.contains(&archive) { &mut of_replicas } else { &mut of_strangers };
            activity.insert(entry.name, checksum);
        }
        let is_of_replica = |path: &&String| SignName::from_path(path).is_some_and(|name| name.archive == id);
        let signs_of_replicas: Vec<String> = of_replicas.keys().filter(is_of_replica).cloned().collect();
        let has_changed = self.worker.waits.replicas.observe(of_replicas);
        self.worker.waits.strangers.observe(of_strangers);
        self.report_second_master(has_changed, own_ids);
        self.save_state()?;
        if self.is_writer() && !self.is_copy_on_bucket() && !self.may_be_replaced() && self.may_still_delete() {
            signs_of_replicas.iter().try_for_each(|path| self.archive.backend.delete(path))?;
        }
        Ok(())
    }

    /// Lists the other writers' signs of life and their newest states, which are all that 0.1.1 writes while it is idle.
    fn list_watched_objects(&self, id: ArchiveId) -> io::Result<Vec<Watched>> {
        let own_sign = SignName { archive: id, writer: self.worker.copy_id };
        let signs = self.archive.backend.list(SIGNS_DIR)?.into_iter().filter_map(|entry| {
            let name = SignName::from_path(&entry.name).filter(|name| *name != own_sign)?;
            Some(Watched { archive: name.archive, entry })
        });
        let is_by_another = |name: &StateName| {
            name.archive != id || self.worker.ownership.own_state.is_some_and(|own| name.generation > own.generation)
        };
        let states = self.archive.backend.list(STATE_DIR)?.into_iter().filter_map(|entry| {
            let archive = StateName::from_path(&entry.name).filter(is_by_another)?.archive;
            Some((archive, Watched { archive, entry }))
        });
        Ok(signs.chain(states.collect::<BTreeMap<_, _>>().into_values()).collect())
    }

    /// Returns the newest upload of each other installation, if the catalog lacks it.
    fn newest_unknown_uploads(&self, own_ids: &BTreeSet<ArchiveId>) -> io::Result<Activity> {
        let catalog = self.archive.catalog();
        let entries = self.archive.backend.list(MANIFESTS_DIR)?.into_iter();
        let names = entries.filter_map(|entry| UploadName::from_manifest_path(&entry.name));
        let unknown = names.filter(|name| !own_ids.contains(&name.archive) && !catalog.uploads.contains_key(name));
        let newest: BTreeMap<_, _> = unknown.map(|name| (name.archive, name)).collect();
        Ok(newest.values().map(|name| (name.manifest_path(), 0)).collect())
    }

    /// What a master finds at its first look under an id may be from its predecessor.
    fn report_second_master(&mut self, has_changed: bool, own_ids: BTreeSet<ArchiveId>) {
        let is_master = self.is_writer() && !self.is_copy_on_bucket();
        let was_master = self.worker.ownership.observed_as_master_of.as_ref() == Some(&own_ids);
        self.worker.ownership.observed_as_master_of = is_master.then_some(own_ids);
        let is_possible = is_master && self.may_be_replaced();
        let status = &mut self.archive.knowledge.lock().status;
        let was_reported = status.has_second_master;
        status.has_second_master = is_possible && (was_reported || was_master && has_changed);
        if status.has_second_master && !was_reported {
            tracing::warn!(store = %self.options.store.root.display(), "another master writes to this archive, \
                so this broker deletes no objects; stop the one that was replaced, or, if it is a snapshot, run {} on its host",
                Advice::mark_restored(self.options.broker_name()).on_other_host(None));
        }
    }
}

/// An object whose change shows that a writer is alive.
struct Watched {
    archive: ArchiveId,
    entry: ObjectEntry,
}
