//! Deletes the objects that `expiry.rs` gives up.

use std::io;
use std::sync::atomic::Ordering;

use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::millis;

use super::Work;
use super::expiry::{self, Deletions, Expired, Facts};
use crate::archive::ARCHIVE_DIR;
use crate::archive::catalog::Catalog;
use crate::archive::format::state::SavedFloors;
use crate::disk_space::late_freeing::commit_deletions;

impl Work<'_> {
    /// Lets the waits advance. That needs no backend, so a grace period also runs during an outage.
    pub(super) fn advance_waits(&mut self) {
        let previous = self.worker.last_step_at.replace(self.step.now).unwrap_or(self.step.now);
        self.worker.waits.advance(self.step.now.since(previous));
        let floors = self.hiding_floors();
        self.worker.waits.observe_floors(&floors, millis(self.options.archive_times.delete_after));
    }

    pub(super) fn delete_expired(&mut self) -> io::Result<()> {
        let catalog = self.archive.catalog();
        let hidden = self.hiding_floors();
        // A copy keeps its whole catalog, because that is what it will inherit.
        if hidden.is_empty() || self.is_copy_on_bucket() || self.decide_deletions(&catalog, &hidden)?.uploads.is_empty()
        {
            return Ok(());
        }
        // A floor can have risen since the state was published.
        self.save_floors(self.log_start)?;
        self.keep_published(hidden.iter().map(|(topic, floor)| (topic.as_str(), *floor)));
        self.publish_state(false)?;
        // A silence counts only up to a look at the bucket.
        if self.is_writer() {
            self.observe_other_writers()?;
        }
        let deletions = self.decide_deletions(&catalog, &hidden)?;
        self.result.has_more |= deletions.has_more;
        let mut removed = Vec::new();
        let mut result = Ok(());
        for expired in &deletions.uploads {
            match self.delete_parts(expired) {
                Ok(true) => removed.extend(expired.is_whole.then_some(expired.manifest.name)),
                stopped => {
                    result = stopped.map(drop);
                    break;
                }
            }
        }
        self.change_catalog(Vec::new(), &removed);
        if !self.archive.backend.has_bucket() {
            // The next step would otherwise find the same excess, and delete more of what can still be recovered.
            commit_deletions(self.disk, &self.settings.get().root.join(ARCHIVE_DIR));
        }
        result
    }

    fn decide_deletions<'c>(&self, catalog: &'c Catalog, hidden: &SavedFloors) -> io::Result<Deletions<'c>> {
        let facts = Facts {
            log_start: self.log_start,
            hidden,
            matured: &self.worker.waits.matured(hidden, millis(self.options.archive_times.delete_after)),
            excess_bytes: self.excess_bytes()?,
            owners: self.archive.backend.has_bucket().then(|| self.owners()),
            deleted: &self.worker.deleted,
        };
        Ok(expiry::decide(catalog, &facts))
    }

    /// See [`Facts::excess_bytes`].
    fn excess_bytes(&self) -> io::Result<u64> {
        if self.archive.backend.has_bucket() {
            return Ok(0);
        }
        let settings = self.settings.get();
        let space = self.disk.space(&settings.root.join(ARCHIVE_DIR))?;
        let limit = space.total / 100 * u64::from(settings.retention.disk_max_used_percent);
        Ok(space.total.saturating_sub(space.available).saturating_sub(limit))
    }

    /// Returns whether the role and the log are still those that the step began with. A truncation can remove a floor,
    /// and so can the failover that ends a role.
    pub(super) fn may_still_delete(&self) -> bool {
        let has_lost_role =
            self.archive.backend.has_bucket() && self.is_writer() && !self.archive.is_master.load(Ordering::Acquire);
        !has_lost_role && self.log.truncations() == self.step.truncations
    }

    /// Deletes the manifest last, so that a crash leaves no object that seems unknown. Returns `false` if it had to stop.
    fn delete_parts(&mut self, expired: &Expired<'_>) -> io::Result<bool> {
        let backend = &self.archive.backend;
        let name = expired.manifest.name;
        for part in &expired.parts {
            if !self.may_still_delete() {
                return Ok(false);
            }
            if self.is_writer() {
                backend.delete(&name.path_of(*part))?;
            }
            if backend.has_data_to_move {
                backend.directory.delete(&name.path_of(*part))?;
            }
            self.worker.deleted.insert((name, *part));
        }
        if !self.may_still_delete() {
            return Ok(false);
        }
        if expired.is_whole && self.is_writer() {
            backend.delete(&name.manifest_path())?;
        }
        if expired.is_whole && backend.has_bucket() {
            backend.directory.delete(&name.manifest_path())?;
        }
        Ok(true)
    }
}
