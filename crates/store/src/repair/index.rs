//! Checks the key index against the commit log, and rebuilds it (`index/rebuild.rs`).

use std::ops::{ControlFlow, Range};

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::RecordView;

use super::{RepairTarget, STEP_BYTES};
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::dispatch::dispatcher;
use crate::error::Error;
use crate::index::PENDING_KEYS_MAX;

/// How much of each gap between the index files a start reads. Clients give every message a key, so a missing file shows
/// at once.
const GAP_SAMPLE_BYTES: i64 = 1 << 20;

impl RepairTarget<'_> {
    /// Requests a rebuild if a part of the log that no index file covers has a message with a key.
    pub(crate) fn check_index_gaps(&self, gaps: &[Range<PhysicalOffset>]) -> Result<(), Error> {
        let log = self.reader.log;
        for gap in gaps {
            let from = gap.start.max(log.start());
            let mut sampled_bytes = 0;
            walk_pieces(log, from, gap.end.min(log.dispatched()), |piece| {
                if let Piece::Record(record) = &piece
                    && record.physical_offset > gap.start
                {
                    if !dispatcher::required_key_hashes(record).is_empty() && !self.is_deleted(record, record.topic)? {
                        return Err(self.index.report_damage(record.physical_offset, &"no file has a message's keys"));
                    }
                    sampled_bytes += record.bytes.len() as i64;
                }
                Ok(if sampled_bytes < GAP_SAMPLE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
        }
        Ok(())
    }

    /// Requests a rebuild if an intact, dispatched record cannot be found by one of its keys.
    pub(super) fn check_keys(&self, record: &RecordView<'_>) -> Result<(), Error> {
        match self.index.is_enabled().then(|| self.look_up_keys(record)) {
            None | Some(Err(Error::AwaitingRebuild { .. })) => Ok(()),
            Some(result) => result,
        }
    }

    fn look_up_keys(&self, record: &RecordView<'_>) -> Result<(), Error> {
        let position = record.physical_offset;
        for hash in dispatcher::required_key_hashes(record) {
            if self.index.lacks(hash, position)?
                && !self.is_deleted(record, record.topic)?
                && self.reader.log.contains(position, 1)
            {
                self.reader.log.faults().count_rebuild();
                return Err(self.index.report_damage(position, &"a message cannot be found by its key"));
            }
        }
        Ok(())
    }

    /// Takes one step in the rebuild of the index, if one is running.
    pub(crate) fn rebuild_index(&self, disk: &dyn Disk) {
        if let Err(error) = self.index_next_records(disk)
            && self.index.fail_rebuild_step()
        {
            tracing::error!(%error, "cannot rebuild the index; queries by key fail until a retry succeeds");
        }
    }

    fn index_next_records(&self, disk: &dyn Disk) -> Result<(), Error> {
        let log = self.reader.log;
        let Some(from) = self.index.begin_rebuild_step(disk)? else { return Ok(()) };
        let from = from.max(log.start());
        let has_budget = |next| next - from < STEP_BYTES && self.index.pending_count() < PENDING_KEYS_MAX / 2;
        let mut next = from;
        // Dispatch goes on meanwhile, so the step follows it until it finds a moment to take over.
        loop {
            let dispatched = log.dispatched();
            let start = next;
            next = walk_pieces(log, start, dispatched, |piece| {
                if let Piece::Record(record) = &piece {
                    self.index.push_rebuilt(dispatcher::keys_of(record).into_iter());
                }
                Ok(if has_budget(piece.range().end) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
            if self.index.end_rebuild_step(next, dispatched) {
                tracing::info!(dir = %self.index.dir().display(), "rebuilt the index from the commit log");

                return Ok(());
            }
            if next == start || !has_budget(next) {
                log.faults().request_job();
                return Ok(());
            }
        }
    }
}
