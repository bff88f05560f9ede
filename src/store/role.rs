//! Who gives the log its bytes, and how that changes while the store is open.
//!
//! ```text
//!             follow_master: at once
//!   Leading ---------------------------> Following
//!           <---------------------------
//!             lead: when the next number of every queue is known
//! ```

use super::consume_queue::next_offsets::NextOffsets;
use super::dispatch::reput::OffsetOrigin;
use super::job::Work;
use super::replica::append::ReplicaStream;
use super::store::{Event, Store};
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::BodyCrc;

/// Who gives the log its bytes.
pub(super) enum Role {
    /// This store: it assigns places and numbers. Records before `from` may have a master's numbers.
    Leading { from: PhysicalOffset },
    /// A master.
    Following { stream: ReplicaStream, promotion: Promotion },
}

/// A follower on its way to the lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promotion {
    /// It stays a follower.
    NotRequested,
    Requested,
    /// The records that are not dispatched are looked through.
    ScanningOffsets,
}

impl Store {
    /// From now on the log is a copy of a master's: [`Store::append_raw`] instead of [`Store::append`]. A store leads when it
    /// is opened; the owner of a slave says this before it asks for the first [`Store::jobs`].
    pub fn follow_master(&mut self) {
        match &mut self.role {
            Role::Leading { .. } => {
                let check = self.shared.options.store.check_crc_on_recover;
                let crc = if check { BodyCrc::Check } else { BodyCrc::Trust };
                let stream = ReplicaStream::new(self.written(), self.shared.log.segment_bytes(), crc);
                self.role = Role::Following { stream, promotion: Promotion::NotRequested };
                self.shared.queues.adopt_reported_ends(false);
            }
            Role::Following { promotion, .. } => *promotion = Promotion::NotRequested,
        }
    }

    /// The store becomes the one that assigns numbers: no more bytes of a master are taken, and what is not a whole record is
    /// forgotten. Messages are taken once the numbers of all records in the log are known: at once when all are dispatched
    /// ([`Store::reput`] before makes that likely), else after a job, which [`Event::Leading`] reports. The log is synced too,
    /// with ASYNC_FLUSH without waiting for its interval. Returns [`Store::is_leading`].
    pub fn lead(&mut self) -> bool {
        if let Role::Following { promotion: promotion @ Promotion::NotRequested, .. } = &mut self.role {
            *promotion = Promotion::Requested;
            self.flush.request();
            self.restart_stream();
        }
        self.try_to_lead();
        self.is_leading()
    }

    /// Has the log synced, with ASYNC_FLUSH without waiting for its interval.
    pub fn request_flush(&mut self) {
        self.flush.request();
    }

    /// Whether [`Store::append`] takes messages, as far as that depends on the role.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        matches!(self.role, Role::Leading { .. })
    }

    /// Whether the log's bytes come from a master, or did until [`Store::lead`] is done.
    #[must_use]
    pub fn is_following(&self) -> bool {
        !self.is_leading()
    }

    /// Without a job, when there is nothing to look through.
    fn try_to_lead(&mut self) {
        let end = self.written();
        let is_requested = matches!(self.role, Role::Following { promotion: Promotion::Requested, .. });
        if is_requested && !self.is_truncating() && self.reput.dispatched() == end {
            self.become_leader(NextOffsets::all_dispatched(end));
        }
    }

    /// The look through records that is to be done now.
    pub(super) fn offset_scan_work(&mut self) -> Option<Work> {
        if self.is_truncating() || self.maintenance.is_scanning_offsets {
            return None;
        }
        let (from, to) = (self.reput.dispatched(), self.written());
        let Role::Following { promotion: promotion @ Promotion::Requested, .. } = &mut self.role else { return None };
        *promotion = Promotion::ScanningOffsets;
        self.maintenance.is_scanning_offsets = true;
        Some(Work::ScanNextOffsets { from, to, deleted: self.reput.deleted_topics().clone() })
    }

    pub(super) fn is_scanning_offsets(&self) -> bool {
        matches!(self.role, Role::Following { promotion: Promotion::ScanningOffsets, .. })
    }

    /// The records are looked through.
    pub(super) fn on_offsets_scanned(&mut self, next_offsets: NextOffsets, events: &mut Vec<Event>) {
        self.maintenance.is_scanning_offsets = false;
        // Unless the owner has changed its mind, and the log may have grown since.
        if self.is_scanning_offsets() {
            self.become_leader(next_offsets);
            events.push(Event::Leading);
        }
    }

    fn become_leader(&mut self, next_offsets: NextOffsets) {
        assert_eq!(next_offsets.end, self.written(), "nothing is appended while numbers are counted");
        let from = next_offsets.end;
        next_offsets.apply(&self.shared, self.reput.dispatched());
        self.shared.queues.adopt_reported_ends(true);
        self.shared.tombstones.set_inherited_end(from);
        self.undispatched_metadata_changes = next_offsets.metadata_changes;
        self.role = Role::Leading { from };
    }

    /// Who assigned the numbers of the records to dispatch.
    pub(super) fn offset_origin(&self) -> OffsetOrigin {
        match self.role {
            Role::Leading { from } => OffsetOrigin::LocalFrom(from),
            Role::Following { .. } => OffsetOrigin::Replicated,
        }
    }
}
