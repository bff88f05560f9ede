//! The state of an index that lacks keys. Keys must be added in log order, so the damaged file and all later ones are
//! dropped, and `repair/index.rs` indexes the log from there. Until it has caught up, the index ignores dispatch, and
//! queries fail.

use std::fmt::Display;
use std::ops::Range;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::{Index, IndexFile, Key};
use crate::error::Error;

/// A check of a key follows its slot's chain for this many items. Only frequent keys and tags make longer chains.
const CHECKED_ITEMS_MAX: usize = 16;

#[derive(Clone, Copy)]
pub(super) struct Rebuild {
    /// The keys before this position are complete.
    pub(super) next: PhysicalOffset,
    /// The position of the newest record whose keys the rebuild must add.
    pub(super) last: PhysicalOffset,
    has_dropped_files: bool,
    has_failed: bool,
}

impl Index {
    /// Requests a rebuild of the keys from `position` on, and returns the error for a query. A rebuild that has passed
    /// the position goes back to it.
    pub(crate) fn report_damage(&self, position: PhysicalOffset, reason: &dyn Display) -> Error {
        let mut state = self.state.lock();
        if let Some(rebuild) = state.rebuild.as_mut().filter(|rebuild| position < rebuild.next) {
            *rebuild = Rebuild { next: position, has_dropped_files: false, ..*rebuild };
        } else if state.rebuild.is_none() {
            tracing::warn!(dir = %self.dir.display(), %position, %reason,
                "the index is incomplete or damaged; queries by key fail while it is rebuilt from the commit log");
            let last = state.pending.last().map_or(PhysicalOffset(-1), |key| key.physical_offset);
            state.rebuild = Some(Rebuild { next: position, last, has_dropped_files: false, has_failed: false });
            self.open_files.faults.request_job();
        }
        Error::AwaitingRebuild { path: self.dir.clone() }
    }

    /// Reports a failed read of a file, and returns the error for a query.
    pub(super) fn on_read_failed(&self, file: &IndexFile, error: Error) -> Error {
        // Retention or a truncation may have deleted the file.
        if self.files().iter().all(|listed| listed.name != file.name) {
            return error;
        }
        self.open_files.faults.count_failed_read();
        if !error.is_file_damaged() {
            tracing::warn!(%error, "cannot open an index file, so a query by key fails");
            return error;
        }
        self.open_files.faults.count_rebuild();
        self.report_damage(PhysicalOffset(file.header.begin_physical_offset), &error)
    }

    pub(crate) fn is_rebuilding(&self) -> bool {
        self.state.lock().rebuild.is_some()
    }

    /// Returns whether a rebuild is running whose last step has not failed.
    pub(crate) fn can_rebuild_progress(&self) -> bool {
        self.state.lock().rebuild.is_some_and(|rebuild| !rebuild.has_failed)
    }

    /// Returns the position at which a rebuild continues, after dropping the files that it replaces. No write may be running.
    pub(crate) fn begin_rebuild_step(&self, disk: &dyn Disk) -> Result<Option<PhysicalOffset>, Error> {
        let Some(rebuild) = self.state.lock().rebuild else { return Ok(None) };
        if rebuild.has_dropped_files {
            return Ok(Some(rebuild.next));
        }
        let files = self.files();
        let kept = files.iter().take_while(|file| file.header.end_physical_offset < rebuild.next.0).count();
        for file in files[kept..].iter().rev() {
            super::load::remove_file(self, disk, file.name, &self.path_of(file.name))?;
            self.state.lock().files.pop();
        }
        if disk.exists(&self.dir) {
            self.open_files.sync_dir(&self.dir)?;
        }
        let mut state = self.state.lock();
        // The last record is indexed again, because a dropped file may have had some of its keys.
        let next = PhysicalOffset(state.files.last().map_or(0, |file| file.header.end_physical_offset));
        state.pending = Vec::new();
        state.newest_physical_offset = next.0 - 1;
        state.rebuild = state.rebuild.map(|rebuild| Rebuild { next, has_dropped_files: true, ..rebuild });
        Ok(Some(next))
    }

    /// Like `push`, for the rebuild.
    pub(crate) fn push_rebuilt(&self, keys: impl Iterator<Item = Key>) {
        self.state.lock().push(keys);
    }

    /// Records that the rebuild has reached `next`. Returns whether it is complete, so that dispatch adds keys again.
    pub(crate) fn end_rebuild_step(&self, next: PhysicalOffset, dispatched: PhysicalOffset) -> bool {
        let mut state = self.state.lock();
        let unfinished = state.rebuild.filter(|rebuild| next < dispatched || next <= rebuild.last);
        state.rebuild = unfinished.map(|rebuild| Rebuild { next, has_failed: false, ..rebuild });
        state.rebuild.is_none()
    }

    /// Records that a step has failed, and returns whether the one before had not.
    pub(crate) fn fail_rebuild_step(&self) -> bool {
        self.state.lock().rebuild.as_mut().is_some_and(|rebuild| !std::mem::replace(&mut rebuild.has_failed, true))
    }

    /// Returns the parts of the log before, between and after the files, up to `end`. All but the first start with the
    /// last record of a file.
    pub(crate) fn gaps(&self, end: PhysicalOffset) -> Vec<Range<PhysicalOffset>> {
        let files = self.files();
        let starts = std::iter::once(-1).chain(files.iter().map(|file| file.header.end_physical_offset));
        let ends = files.iter().map(|file| file.header.begin_physical_offset).chain([end.0]);
        starts.zip(ends).map(|(start, end)| PhysicalOffset(start)..PhysicalOffset(end)).collect()
    }

    /// Returns whether a query is certain to miss the key of a dispatched record.
    pub(crate) fn lacks(&self, hash: i32, position: PhysicalOffset) -> Result<bool, Error> {
        let files: Vec<IndexFile> = {
            let state = self.state.lock();
            let first_pending = state.pending.partition_point(|key| key.physical_offset < position);
            let mut pending = state.pending[first_pending..].iter().take_while(|key| key.physical_offset == position);
            if state.rebuild.is_some_and(|rebuild| rebuild.next <= position) || pending.any(|key| key.hash == hash) {
                return Ok(false);
            }
            let covers = |file: &IndexFile| {
                (file.header.begin_physical_offset..=file.header.end_physical_offset).contains(&position.0)
            };
            state.files.iter().copied().filter(covers).collect()
        };
        for file in &files {
            if self.may_have(file.name, hash, position).map_err(|error| self.on_read_failed(file, error))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn may_have(&self, name: u64, hash: i32, position: PhysicalOffset) -> Result<bool, Error> {
        let file = self.open(name, /* create */ false)?;
        let to_error = |error| Error::io("read", &self.path_of(name))(error);
        let mut item_number = self.read_slot(file.as_ref(), hash).map_err(to_error)?;
        let mut limit = self.item_number_limit();
        for _ in 0..CHECKED_ITEMS_MAX {
            if !(1..limit).contains(&item_number) {
                return Ok(false);
            }
            let item = self.read_item(file.as_ref(), item_number).map_err(to_error)?;
            if item.hash == hash && item.physical_offset == position.0 {
                break;
            }
            limit = item_number;
            item_number = item.previous;
        }
        Ok(true)
    }
}
