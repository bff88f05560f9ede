//! Tracks a master's slaves, and saves each change to the `slaves` file.

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_quorum::save_tracker::SaveTracker;
use mqcontainer_replication::slaves_file::{Restore, SlavesFile};

/// The slaves of a master, and the state of saving them to the `slaves` file.
#[derive(Debug, Default)]
pub(crate) struct KnownSlaves {
    current: SlavesFile,
    save_tracker: SaveTracker<SlavesFile>,
}

impl KnownSlaves {
    pub(crate) fn new(saved: SlavesFile) -> KnownSlaves {
        KnownSlaves { current: saved.clone(), save_tracker: SaveTracker::new(saved) }
    }

    /// Returns the slaves that have replicated from this master.
    pub(crate) fn ids(&self) -> impl Iterator<Item = BrokerId> {
        self.current.ids.iter().copied()
    }

    /// Returns the slaves that may have a copy of this master's records: those of `ids`, and the absent ones.
    pub(crate) fn copy_holders(&self) -> impl Iterator<Item = BrokerId> {
        self.current.ids.union(&self.current.absent_ids).copied()
    }

    /// Records a slave that has started to replicate.
    pub(crate) fn add(&mut self, slave: BrokerId) {
        self.current.ids.insert(slave);
        self.current.absent_ids.remove(&slave);
    }

    /// Forgets a slave that will not return.
    pub(crate) fn remove(&mut self, slave: BrokerId) {
        self.current.ids.remove(&slave);
        self.current.absent_ids.remove(&slave);
    }

    /// Keeps only the slaves whose logs the master compared with its own, and ends a pending resync. Called when the
    /// master starts its new epoch. From then on it writes new messages, so it can no longer recover lost ones from the
    /// slaves that it did not compare with. Those become absent.
    pub(crate) fn keep_only_compared(&mut self, compared: &BTreeSet<BrokerId>) {
        let SlavesFile { restore, has_readable_slave, has_lost_data, .. } = self.current;
        let absent_ids = self.copy_holders().filter(|slave| !compared.contains(slave)).collect();
        self.current = SlavesFile {
            ids: compared.clone(),
            absent_ids,
            restore,
            has_readable_slave,
            has_lost_data,
            ..SlavesFile::default()
        };
    }

    /// Records that the master has fetched the tables of its slaves, which it does after it has begun its epoch.
    pub(crate) fn on_online(&mut self) {
        self.current.has_lost_data = false;
    }

    /// Completes a pending restore, because the master begins to lead with a log that ends at `end`.
    pub(crate) fn complete_restore(&mut self, end: PhysicalOffset) {
        if self.current.restore == Some(Restore::Pending) {
            self.current.restore = Some(Restore::At(end));
        }
    }

    /// Returns where the log ended when the master began to lead after its last restore.
    pub(crate) fn restored_end(&self) -> Option<PhysicalOffset> {
        match self.current.restore? {
            Restore::Pending => None,
            Restore::At(end) => Some(end),
        }
    }

    pub(crate) fn on_readable_slave(&mut self) {
        self.current.has_readable_slave = true;
    }

    pub(crate) fn set_has_slave_ahead(&mut self, has_slave_ahead: bool) {
        self.current.has_slave_ahead = has_slave_ahead;
    }

    /// Records that a resyncing master has received part of this slave's log. The master then needs the rest from the
    /// same slave, even if it is restarted first.
    pub(crate) fn set_resync_source(&mut self, source: BrokerId) {
        self.current.resync_source = Some(source);
    }

    /// If the content has changed since it was last saved, marks a write as running and returns the text that the
    /// caller must write. At most one write runs at a time.
    pub(crate) fn begin_write(&mut self, now: Moment) -> Option<String> {
        self.save_tracker.begin_write(now, &self.current).then(|| self.current.to_file())
    }

    /// Records the end of a write. A failed write is retried later.
    pub(crate) fn on_written(&mut self, now: Moment, succeeded: bool) {
        self.save_tracker.on_write_finished(now, succeeded);
    }

    /// Returns when a failed write is due to be retried.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.save_tracker.next_deadline()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_are_written_and_failed_writes_are_retried() {
        let mut known = KnownSlaves::new(SlavesFile::from_file(b"1\n"));
        known.add(BrokerId(1));
        assert_eq!(known.begin_write(Moment(0)), None);
        known.add(BrokerId(2));
        assert_eq!(known.begin_write(Moment(0)).as_deref(), Some("1\n2\n"));
        known.on_written(Moment(0), false);
        assert_eq!((known.begin_write(Moment(999)), known.next_deadline()), (None, Some(Moment(1_000))));
        assert_eq!(known.begin_write(Moment(1_000)).as_deref(), Some("1\n2\n"));
        known.on_written(Moment(1_000), true);
        known.keep_only_compared(&BTreeSet::from([BrokerId(2)]));
        assert_eq!(known.begin_write(Moment(1_000)).as_deref(), Some("absent 1\n2\n"));
        assert_eq!(Vec::from_iter(known.copy_holders()), [BrokerId(1), BrokerId(2)]);
        known.remove(BrokerId(1));
        assert_eq!(Vec::from_iter(known.copy_holders()), [BrokerId(2)]);
    }
}
