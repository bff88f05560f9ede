//! The commit log files in which a read has failed. An I/O error can pass and says nothing about the records, so this
//! list is not saved, and no reader skips what it names. `repair/unreadable.rs` works through it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

use super::{DamageKind, DamagedRange, FINDINGS_MAX, Stage};

/// Sets the ids of these findings apart from those of damaged records.
const ID_FLAG: u64 = 1 << 63;

/// A file with a failed read. Its unreadable blocks are repaired one run at a time, in log order.
#[derive(Clone, Debug)]
pub(crate) struct UnreadableFile {
    pub(crate) base: i64,
    /// The file stays listed until this range can be read.
    pub(crate) failed: Range<PhysicalOffset>,
    /// The start of a record, before which the whole file has been read.
    pub(crate) readable_until: PhysicalOffset,
    /// The first run of unreadable blocks, once it has been located.
    pub(crate) blocks: Option<Range<PhysicalOffset>>,
    /// The beginning of `blocks`, as far as other replicas have supplied it.
    pub(crate) copy: Bytes,
    /// Whether no repair can be expected soon.
    pub(crate) lacks_copy: bool,
}

impl UnreadableFile {
    fn finding(&self) -> Option<DamagedRange> {
        let blocks = self.blocks.as_ref()?;
        Some(DamagedRange {
            id: ID_FLAG | blocks.start.0.unsigned_abs(),
            stage: if self.lacks_copy { Stage::Skipped } else { Stage::AwaitingRepair },
            ..DamagedRange::new(DamageKind::Unreadable, self.readable_until..blocks.end)
        })
    }
}

/// The unreadable files of one commit log, by base offset.
#[derive(Default)]
pub(crate) struct UnreadableFiles {
    files: Mutex<BTreeMap<i64, UnreadableFile>>,
    revision: AtomicU64,
}

impl UnreadableFiles {
    /// Lists a file, and returns whether it is new. A read that is not listed fails again when its reader retries.
    pub(crate) fn add(&self, base: i64, failed: Range<PhysicalOffset>) -> bool {
        let mut files = self.files.lock();
        let is_new = files.len() < FINDINGS_MAX && !files.contains_key(&base);
        if is_new {
            let readable_until = PhysicalOffset(base);
            let file =
                UnreadableFile { base, failed, readable_until, blocks: None, copy: Bytes::new(), lacks_copy: false };
            files.insert(base, file);
        }
        is_new
    }

    pub(crate) fn get(&self, base: i64) -> Option<UnreadableFile> {
        self.files.lock().get(&base).cloned()
    }

    pub(crate) fn all(&self) -> Vec<UnreadableFile> {
        self.files.lock().values().cloned().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.files.lock().len()
    }

    /// Replaces the state of a file, unless it is no longer listed.
    pub(crate) fn update(&self, file: UnreadableFile) {
        self.files.lock().entry(file.base).and_modify(|listed| *listed = file);
        self.revision.fetch_add(1, Ordering::AcqRel);
    }

    /// Removes the files whose base offsets lie in `bases`.
    pub(crate) fn remove(&self, bases: Range<i64>) {
        let mut files = self.files.lock();
        let count = files.len();
        files.retain(|base, _| !bases.contains(base));
        self.revision.fetch_add(u64::from(files.len() != count), Ordering::AcqRel);
    }

    /// Returns the ranges to fetch from other replicas.
    pub(crate) fn findings(&self) -> Vec<DamagedRange> {
        self.files.lock().values().filter_map(UnreadableFile::finding).collect()
    }

    /// Records that no replica has supplied the finding `id`.
    pub(crate) fn on_no_copy(&self, id: u64) {
        for file in self.files.lock().values_mut() {
            file.lacks_copy |= file.finding().is_some_and(|finding| finding.id == id);
        }
    }

    /// Returns a number that changes whenever the findings do.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }
}
