//! Finds out whether another replica has undone the restore of this store.
//!
//! The first record after the restored log decides. If it was stored before the restore, it comes from a replica that
//! was not set back as far. The log keeps that evidence, so a start after a crash reaches the same result.

use std::sync::Arc;

use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::body::findings::RestoreRecord;
use mqcontainer_protocol::ids::Millis;

use super::View;
use crate::error::Error;
use crate::losses::Losses;
use crate::read_mode::ReadMode;
use crate::replica::quarantine::report_earlier_quarantines;

/// Records a restore in a store that is locked, but not open.
///
/// # Errors
/// The file `losses` cannot be written.
pub fn record_restore(
    disk: &Arc<dyn Disk>,
    store: &StoreOptions,
    now: Millis,
    is_new_group: bool,
) -> Result<(), Error> {
    let losses = Losses::load(disk.as_ref(), &store.root);
    // A start does this only while the file does not exist.
    report_earlier_quarantines(disk, &store.root, &losses);
    losses.set_restore(Some(RestoreRecord { restored_at: now, is_new_group, ..RestoreRecord::default() }));
    losses.save(disk.as_ref())
}

impl View {
    /// Saves the end of the log at the first start after a restore. `is_copy` tells whether the store was restored or
    /// copied since its last start. Blocks on I/O.
    ///
    /// # Errors
    /// As [`View::save_losses`].
    pub fn begin_watching_restore(&self, disk: &dyn Disk, is_copy: bool) -> Result<(), Error> {
        let losses = &self.shared.losses;
        match losses.restore() {
            Some(restore) if restore.log_end.is_none() => {
                losses.set_restore(Some(RestoreRecord { log_end: Some(self.log_range().1), ..restore }));
            }
            // The record describes the store from which this one was copied.
            Some(_) if is_copy => losses.set_restore(None),
            _ => return Ok(()),
        }
        self.save_losses(disk)
    }

    /// Returns the record of the restore if this call has decided its outcome. The next disk usage check or the shutdown
    /// saves it. A read that fails leaves the decision to a later call.
    #[must_use]
    pub fn decide_restore(&self, now: Millis, read_mode: ReadMode) -> Option<RestoreRecord> {
        let restore = self.shared.losses.restore().filter(|restore| restore.continued_at.is_none())?;
        // Records that are not dispatched may yet be truncated.
        let stored_at = self.shared.log.try_first_store_time(restore.log_end?, self.dispatched(), read_mode).ok()??;
        let is_undone = is_from_before(stored_at, restore.restored_at);
        let decided = RestoreRecord { continued_at: Some(now), is_undone, ..restore };
        self.shared.losses.set_restore(Some(decided));
        Some(decided)
    }
}

/// The time 0 stands for bytes that are no record, as after the truncation of an unconfirmed tail.
fn is_from_before(stored_at: Millis, restored_at: Millis) -> bool {
    Millis(0) < stored_at && stored_at < restored_at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_readable_record_from_before_the_restore_undoes_it() {
        assert_eq!([0, 9, 10, 11].map(|time| is_from_before(Millis(time), Millis(10))), [false, true, false, false]);
    }
}
