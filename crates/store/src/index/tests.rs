//! Tests of writing and querying the key index.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use mqcontainer_env::SystemDisk;

use super::*;

/// Number of hash slots in each index file.
const SLOTS: u32 = 20_000;
/// The name for a new index file: a time in the form `yyyyMMddHHmmssSSS`.
const FILE_TIMESTAMP: u64 = 20_260_101_000_000_000;

/// Creates an index under `dir` whose files have space for `entries` items each.
fn create_index(dir: &tempfile::TempDir, entries: u32) -> Index {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    // `safe` is Java's `messageIndexSafe`, which has no effect.
    let options = KeyIndex { enabled: true, safe: false, hash_slots: SLOTS, entries };
    Index::new(Arc::new(OpenFiles::new(disk, 8)), dir.path().join("index"), options)
}

/// A query returns the commit log offsets for a key hash newest first, even if the hash shares a slot, batch or file
/// with other hashes.
#[test]
fn keys_are_found_after_writes_of_all_sizes() {
    let dir = tempfile::tempdir().unwrap();
    let index = create_index(&dir, 15_000);
    let mut expected: HashMap<i32, Vec<PhysicalOffset>> = HashMap::new();
    let mut sequence = 0;
    // The batch sizes cover these cases: fewer keys than the slot table has 4 KiB pages, more keys than that, more keys
    // than are written at a time (4,096), and more keys than fit into one file.
    for count in [1, 7, 300, 10_000, 0, 20_000, 3] {
        for _ in 0..count {
            sequence += 1;
            // Use 1,500 slots spread over the file, with three hashes per slot. The prime 7,919 shuffles their order.
            let hash = sequence * 7_919 % 1_500 * 13 + SLOTS.cast_signed() * (sequence / 1_500 % 3);
            let physical_offset = PhysicalOffset(i64::from(sequence) * 100);
            index.push(std::iter::once(Key { hash, physical_offset, store_time: Millis(physical_offset.0) }));
            expected.entry(hash).or_default().insert(0, physical_offset);
        }
        let written = index.write(&SystemDisk, FILE_TIMESTAMP).unwrap();
        assert_eq!(written.key_count, count);
        index.complete_write(written);
        assert_eq!(index.pending_count(), 0);
    }
    assert_eq!(index.files().len(), 3);
    for (hash, positions) in expected {
        let found = index.query(hash, usize::MAX, Millis(0), Millis(i64::MAX)).unwrap().positions;
        assert_eq!(found, positions, "hash {hash}");
    }
}

/// A file that accepts `writes_left` writes, and then fails with "storage full".
struct FailingFile {
    inner: Arc<dyn File>,
    writes_left: AtomicUsize,
}

impl File for FailingFile {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.inner.read_exact_at(offset, buffer)
    }
    fn try_read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
        self.inner.try_read_exact_at(offset, buffer)
    }
    fn write_all_at(&self, offset: u64, buffer: &[u8]) -> io::Result<()> {
        let writes_left = self.writes_left.load(Ordering::Relaxed).checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
        self.writes_left.store(writes_left, Ordering::Relaxed);
        self.inner.write_all_at(offset, buffer)
    }
    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }
    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }
    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        self.inner.zero(offset, len)
    }
}

/// No matter where a full disk interrupts the write of a batch, a retry loses none of the older keys in the hash slots
/// that the batch changes. Round 0 creates the file. Each later round first writes its batch through a file that fails
/// after `round - 1` writes, and then writes it normally. The loop ends when that file allows enough writes for the
/// whole batch.
#[test]
fn keys_are_found_after_partially_failed_writes() {
    let dir = tempfile::tempdir().unwrap();
    let index = create_index(&dir, 15_000);
    let hashes = [3, 5_000, 19_000];
    let mut expected = Vec::new();
    let mut failed_rounds = 0;
    for round in 0_usize.. {
        let physical_offset = PhysicalOffset(i64::try_from(round).unwrap() * 100);
        expected.insert(0, physical_offset);
        index.push(hashes.map(|hash| Key { hash, physical_offset, store_time: Millis(physical_offset.0) }).into_iter());
        if let Some(IndexFile { name, mut header }) = index.files().last().copied() {
            let file =
                FailingFile { inner: index.open(name, false).unwrap(), writes_left: AtomicUsize::new(round - 1) };
            if index.write_keys(&file, &mut header, 0..index.pending_count()).is_ok() {
                break;
            }
            failed_rounds += 1;
        }
        index.complete_write(index.write(&SystemDisk, FILE_TIMESTAMP).unwrap());
    }
    // A batch takes five writes: the items, three slot pages and the header.
    assert_eq!(failed_rounds, 5);
    for hash in hashes {
        let found = index.query(hash, usize::MAX, Millis(0), Millis(i64::MAX)).unwrap().positions;
        assert_eq!(found, expected, "hash {hash}");
    }
}
