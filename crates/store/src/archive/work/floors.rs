//! Saves the floors before the log loses their records, and publishes them.

use std::cmp::Reverse;
use std::io;

use mqcontainer_env::{ObjectStore, is_disk_full};
use mqcontainer_protocol::ids::PhysicalOffset;

use super::Work;
use crate::ReadError;
use crate::archive::format::names::StateName;
use crate::archive::format::state::{self, PublishedState};

/// The number of topics whose floors stay published after their uploads are deleted. The lowest floors leave first.
const SPENT_FLOORS_MAX: usize = 10_000;

impl Work<'_> {
    /// Saves the floors and the deletions of all topics, as far as they concern the log before `end`. Even a topic that
    /// is not in the catalog may be in an upload that this replica has yet to see.
    pub(super) fn save_floors(&mut self, end: PhysicalOffset) -> io::Result<()> {
        let in_log = [
            self.archive_reader.floors.all(),
            self.archive_reader.tombstones.all(),
            self.archive_reader.deleted_topics.all(),
        ];
        let mut floors = self.archive.knowledge.lock().state.floors.clone();
        for (topic, position) in in_log.iter().flatten() {
            state::raise(&mut floors, topic, end.min(*position).0);
        }
        self.archive.knowledge.lock().state.floors = floors.clone();
        self.save_state()?;
        let is_saved = |topic: &str, position: PhysicalOffset| floors.get(topic).is_some_and(|it| *it >= position.0);
        self.archive_reader.floors.forget(|topic, position| position <= self.log_start && is_saved(topic, position));
        Ok(())
    }

    /// Drops the saved floors that hide nothing and are not published. The catalog must have all uploads of the backend.
    pub(super) fn forget_needless_floors(&self) {
        let catalog = self.archive.catalog();
        self.archive.knowledge.lock().state.floors.retain(|topic, floor| {
            *floor > self.log_start.0
                || self.worker.ownership.spent_floors.contains_key(topic)
                || catalog.spans.get(topic.as_str()).is_some_and(|span| span.start.0 < *floor)
        });
    }

    /// Raises the saved floors to those of another replica. The log decides on higher ones, because that replica may
    /// have had another log from here on.
    pub(super) fn merge_floors(&self, floors: &state::SavedFloors) {
        let mut knowledge = self.archive.knowledge.lock();
        for (topic, position) in floors {
            state::raise(&mut knowledge.state.floors, topic, self.log_start.0.min(*position));
        }
    }

    /// Keeps floors in the published state, as far as they concern files that have left the log.
    pub(super) fn keep_published<'t>(&mut self, floors: impl Iterator<Item = (&'t str, i64)>) {
        let spent = &mut self.worker.ownership.spent_floors;
        for (topic, position) in floors {
            state::raise(spent, topic, self.log_start.0.min(position));
        }
        trim_spent_floors(spent);
    }

    /// Returns the floors of the topics that have hidden messages in the catalog, up to the end of those messages.
    pub(super) fn hiding_floors(&self) -> state::SavedFloors {
        let catalog = self.archive.catalog();
        let floors = catalog.spans.iter().filter_map(|(topic, span)| {
            let floor = self.archive_reader.floor(topic);
            (span.start < floor).then(|| (topic.to_string(), floor.min(span.end).0))
        });
        floors.collect()
    }

    /// Makes the min offsets exact. A failure loses nothing, because reads check the floor themselves.
    pub(super) fn apply_floors(&self) {
        let catalog = self.archive.catalog();
        for (topic, _) in catalog.spans.iter().filter(|(topic, span)| span.start < self.archive_reader.floor(topic)) {
            if let Err(ReadError::Failed(_)) = self.archive_reader.topic(topic).apply_floor()
                && self.archive.outage.is_unreachable()
            {
                return;
            }
        }
    }

    /// Writes the writer's state to the backend if it has changed.
    pub(super) fn publish_state(&mut self, is_about_to_upload: bool) -> io::Result<()> {
        let Some(name) = self.worker.ownership.own_state.filter(|_| self.is_writer()) else { return Ok(()) };
        let catalog = self.archive.catalog();
        let is_first = name.generation == 0 && self.worker.ownership.published_state.is_none();
        if is_first && catalog.uploads.is_empty() && !is_about_to_upload {
            return Ok(());
        }
        let known = catalog.uploads.keys().chain(&self.worker.audit.unreadable).copied();
        let knowledge = self.archive.knowledge.lock();
        let mut current = PublishedState {
            floors: self.worker.ownership.spent_floors.clone(),
            excluded: knowledge.state.excluded.clone(),
            included: known.filter(|upload| upload.archive != name.archive).collect(),
            aliases: knowledge.state.aliases.clone(),
            origin: knowledge.origin.clone(),
            topics: Default::default(),
        };
        drop(knowledge);
        self.hiding_floors().iter().for_each(|(topic, floor)| state::raise(&mut current.floors, topic, *floor));
        for (topic, _) in catalog.spans.iter().filter(|(topic, span)| self.archive_reader.floor(topic) < span.end) {
            let definition = self.step.definitions.as_ref().and_then(|get| get(topic));
            current.topics.extend(definition.map(|definition| (topic.to_string(), definition)));
        }
        if self.worker.ownership.published_state.as_ref() == Some(&current) {
            return Ok(());
        }
        match self.archive.backend.put(&name.path(), state::encode(&current)?.into()) {
            Ok(()) => self.worker.ownership.published_state = Some(current),
            // Deleting expired objects may be the only way to free the disk, and the file `replica` has their floors.
            Err(error) if is_disk_full(&error) && !self.archive.backend.has_bucket() => {}
            Err(error) => {
                // The write can still arrive, and must then not replace a later state.
                self.worker
                    .ownership
                    .switch_state(Some(StateName { generation: name.generation.saturating_add(1), ..name }));
                return Err(error);
            }
        }
        Ok(())
    }
}

fn trim_spent_floors(spent: &mut state::SavedFloors) {
    if spent.len() > SPENT_FLOORS_MAX {
        let mut highest: Vec<_> = std::mem::take(spent).into_iter().collect();
        highest.sort_by_key(|(_, position)| Reverse(*position));
        spent.extend(highest.into_iter().take(SPENT_FLOORS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_spent_floors_are_dropped_at_the_limit() {
        let mut spent = (1..).take(SPENT_FLOORS_MAX + 2).map(|position| (format!("t{position}"), position)).collect();
        trim_spent_floors(&mut spent);
        assert_eq!(spent.len(), SPENT_FLOORS_MAX);
        assert_eq!(spent.values().min(), Some(&3));
    }
}
