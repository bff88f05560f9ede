//! Offsets that another broker of the group has: a slave takes its master's, a master that comes back those of its slaves.

use super::{ConsumerOffsets, OffsetTable, PAIRS_MAX};
use crate::broker::offsets::resets::Rewinds;
use crate::protocol::ids::{Millis, QueueId, QueueOffset};
use crate::protocol::lite;
use crate::protocol::topic_name::{LITE_JOURNAL, LITE_JOURNAL_GROUP};
use crate::store::LITE_DELETIONS;

impl ConsumerOffsets {
    /// Takes the offsets of the master over. Pairs that the master had and has no more go; those that only this slave has,
    /// because consumers committed here while the master was away, stay. A table that says nothing changes nothing.
    ///
    /// A member of a DLedger group has what its leader has, and nothing else.
    pub fn sync_from_master(&mut self, master: ConsumerOffsets) {
        if self.log_position.is_some() {
            return self.sync_from_leader(master);
        }
        let ConsumerOffsets { committed, version, rewinds, .. } = master;
        if committed.is_empty() && rewinds.is_empty() {
            return;
        }
        let deleted = self.apply_deletions(&committed, &rewinds);
        self.changes.record_change_if(deleted > 0);
        self.rewinds = rewinds;
        let before = std::mem::take(&mut self.master_keys);
        for key in before.into_iter().filter(|key| !committed.contains_key(key)) {
            self.changes.record_change_if(self.committed.remove(&key).is_some());
        }
        // A lite topic that has expired begins again at 0, and an offset that survived here would skip its messages.
        let is_lite = |topic: &str| lite::split(topic).is_some() || topic == LITE_JOURNAL;
        let stale = self.committed.extract_if(.., |key, _| is_lite(&key.topic) && !committed.contains_key(key));
        self.changes.record_change_if(stale.count() > 0);
        self.master_keys = committed.keys().cloned().collect();
        for (key, queues) in committed {
            if self.committed.get(&key) != Some(&queues) {
                self.committed.insert(key, queues);
                self.changes.record_change();
            }
        }
        self.changes.record_change_if(self.version != version);
        self.version = version;
    }

    /// Whether the master has moved back or deleted offsets since the last copy. A DLedger member reads that in the log.
    #[must_use]
    pub fn lacks_rewinds_of(&self, master: &ConsumerOffsets) -> bool {
        self.log_position.is_none() && master.rewinds.unknown_to(&self.rewinds).next().is_some()
    }

    /// A pair that only this member has was deleted while it was away, and its record would count as older than the table.
    fn sync_from_leader(&mut self, leader: ConsumerOffsets) {
        let ConsumerOffsets { committed, version, log_position: position, .. } = leader;
        let is_older = match position {
            Some(_) => position < self.log_position,
            // Of a release that does not say how much of the log it holds.
            None => committed.is_empty(),
        };
        if is_older {
            return;
        }
        self.log_position = self.log_position.max(position);
        self.changes.record_change_if((&self.committed, &self.version) != (&committed, &version));
        (self.committed, self.version) = (committed, version);
    }

    /// No offset stays beyond the end of its queue, as far as that is known: new messages with those numbers would be passed over.
    /// Whether one was.
    pub fn clamp_to_max_offsets(&mut self, max_offset_of: impl Fn(&str, QueueId) -> Option<QueueOffset>) -> bool {
        let before = self.changes.count();
        for (key, queues) in &mut self.committed {
            for (queue, offset) in queues {
                if let Some(end) = max_offset_of(&key.topic, *queue).filter(|end| end < offset) {
                    *offset = end;
                    self.changes.record_change();
                }
            }
        }
        self.changes.count() != before
    }

    /// How many records that delete lite topics this table reflects.
    #[must_use]
    pub fn lite_deletions(&self) -> QueueOffset {
        self.get(LITE_JOURNAL, LITE_JOURNAL_GROUP, LITE_DELETIONS).unwrap_or_default()
    }

    /// Pairs that another table has deleted go, unless that is known here. Returns how many.
    fn apply_deletions(&mut self, committed: &OffsetTable, rewinds: &Rewinds) -> usize {
        let newly_deleted = rewinds.unknown_to(&self.rewinds).filter(|key| !committed.contains_key(key));
        newly_deleted.filter(|key| self.committed.remove(key).is_some()).count()
    }

    /// Takes over what consumers have committed to a slave while this master was away: each offset that is further than the one
    /// here, of topics that are here; and what was moved back or deleted since, as far as only one of the two knows of it.
    ///
    /// Java goes by the versions of the tables and takes all or nothing. They move with every 500 commits, too, so that undoes the last moments of
    /// a busy master, or all that a slave has done for it. Returns how many have changed.
    pub fn merge_from_slave(&mut self, now: Millis, slave: ConsumerOffsets, is_known: impl Fn(&str) -> bool) -> usize {
        // Such offsets may belong to lite topics that have expired since.
        let lacks_deletions = slave.lite_deletions() < self.lite_deletions();
        let is_current =
            |topic: &str| is_known(lite::topic_of(topic)) && !(lacks_deletions && lite::split(topic).is_some());
        let ConsumerOffsets { committed, version, rewinds, is_java_format: is_javas, .. } = slave;
        let mut changed_count = self.apply_deletions(&committed, &rewinds);
        // Such a slave has the version of what it has copied.
        let slave_synced_at = if is_javas { Millis(version.timestamp) } else { Millis(0) };
        for (key, queues) in committed.into_iter().filter(|(key, _)| is_current(&key.topic)) {
            if self.committed.len() >= PAIRS_MAX && !self.committed.contains_key(&key) {
                continue;
            }
            let (local_rewind, slave_rewind) = (self.rewinds.last_rewind(&key), rewinds.last_rewind(&key));
            if slave_rewind.max(slave_synced_at) < local_rewind {
                continue;
            }
            let local_offsets = self.committed.entry(key).or_default();
            for (queue, offset) in queues {
                let local_offset = local_offsets.entry(queue).or_insert(QueueOffset(-1));
                if *local_offset < offset || local_rewind < slave_rewind && *local_offset != offset {
                    *local_offset = offset;
                    changed_count += 1;
                }
            }
        }
        self.rewinds.merge(rewinds);
        if changed_count > 0 {
            self.mark_changed(now);
        }
        changed_count
    }
}
