//! End-to-end tests of imports from synthetic directories. The interop tests cover directories written by Java.
//!
//! DLedger entries with magic number 1 hold messages, and those with 2 or 3 are internal to DLedger.

#![allow(clippy::disallowed_methods, reason = "tests create and inspect files directly")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer_config::{Config, HostEnv};
use mqcontainer_env::Disk;
use mqcontainer_env::testing::HostDisk;
use mqcontainer_protocol::dledger_entry::EntryId;
use mqcontainer_protocol::dledger_entry::testing::{Message, encode_entry, record};
use mqcontainer_protocol::ids::{Millis, Now, PhysicalOffset, QueueId};
use mqcontainer_protocol::record::{BodyCrc, blank};
use mqcontainer_store::Options;
use mqcontainer_store::Progress;
use mqcontainer_store::Store;
use mqcontainer_store::layout::file_name_for_offset;
use mqcontainer_store::record::{self, RecordParseResult};

use super::{Arguments, EntryCorruption, ImportContext, ImportError, run};

const FILE_BYTES: usize = 4096;
const ENTRY_HEADER_BYTES: usize = 48;
/// An offset within an entry that lies in its message's body, which starts at byte 88 of the record.
const OFFSET_INTO_BODY: usize = ENTRY_HEADER_BYTES + 90;

/// Values of `cut_damaged`, the option `--cut-damaged`, which discards everything from the first corrupt entry on.
const CUT_DAMAGED: bool = true;
const FAIL_IF_DAMAGED: bool = false;

/// Values of `is_graceful_shutdown`.
const GRACEFUL_SHUTDOWN: bool = true;
const CRASH: bool = false;

/// Returns a host environment with real files and fixed values for everything else.
fn host_env() -> HostEnv {
    HostEnv {
        read: Box::new(|path| HostDisk.read(path)),
        var: Box::new(|_| None),
        local_address: std::net::Ipv4Addr::LOCALHOST.into(),
        current_dir: "/".into(),
        cores: 1,
    }
}

/// A builder for the directory of a DLedger member.
struct MemberDir {
    root: PathBuf,
    /// Start offset of the first data file.
    start: usize,
    data: Vec<u8>,
    /// The term and index of the next entry.
    id: EntryId,
    /// Start offset of each entry.
    entry_offsets: Vec<usize>,
    /// The queue offset of the next message.
    queue_offset: i64,
}

impl MemberDir {
    fn new(directory: &Path, name: &str) -> MemberDir {
        let root = directory.join(name);
        fs::create_dir_all(root.join("config")).unwrap();
        fs::write(root.join("config/topics.json"), r#"{"topicConfigTable":{"TopicTest":{}}}"#).unwrap();
        fs::write(root.join("config/consumerOffset.json"), r#"{"offsetTable":{"TopicTest@g":{1:3}}}"#).unwrap();
        fs::write(root.join("config/timercheck"), "arbitrary content").unwrap();
        let id = EntryId { term: 2, index: 0 };
        MemberDir { root, start: 0, data: Vec::new(), id, entry_offsets: Vec::new(), queue_offset: 0 }
    }

    /// Starts the log at the given position, index and queue offset, as if the earlier files had been deleted, or had
    /// been written before the broker switched to DLedger.
    fn starting_at(self, start: usize, index: i64, queue_offset: i64) -> MemberDir {
        MemberDir { start, id: EntryId { index, ..self.id }, queue_offset, ..self }
    }

    fn position(&self) -> usize {
        self.start + self.data.len()
    }

    /// Appends an entry with a body of `size` bytes, which `body` builds from its log offset. If the entry does not
    /// fit, a blank marker of 8 bytes first ends the current file.
    fn append_entry(&mut self, magic: i32, size: usize, body: impl FnOnce(usize) -> Vec<u8>) {
        let remaining = FILE_BYTES - self.position() % FILE_BYTES;
        if ENTRY_HEADER_BYTES + size + 8 > remaining {
            self.data.extend([(-1i32).to_be_bytes(), i32::try_from(remaining).unwrap().to_be_bytes()].concat());
            self.data.resize(self.data.len() - 8 + remaining, 0);
        }
        let position = self.position();
        self.entry_offsets.push(position);
        self.data.extend(encode_entry(magic, self.id, position as i64, &body(position + ENTRY_HEADER_BYTES)));
        self.id.index += 1;
    }

    /// Appends messages with bodies of the given lengths.
    fn messages(mut self, bodies: &[usize]) -> MemberDir {
        for len in bodies {
            let body = vec![b'b'; *len];
            let message = Message { body: &body, queue_offset: self.queue_offset, ..Message::default() };
            let size = record(0, &message).len();
            self.append_entry(1, size, |at| record(at as i64, &message));
            self.queue_offset += 1;
        }
        self
    }

    /// Appends an entry that is internal to DLedger and holds no message. `magic` is 2 or 3.
    fn internal_entry(mut self, magic: i32) -> MemberDir {
        self.append_entry(magic, 10, |_| vec![7; 10]);
        self
    }

    /// Writes DLedger's checkpoint with the given `committedIndex` and `endIndex`. Unless `is_graceful_shutdown` is
    /// set, it also writes the `abort` file that a crash leaves.
    fn checkpoint(self, committed: i64, end: i64, is_graceful_shutdown: bool) -> MemberDir {
        let dledger_dir = self.root.join("dledger-n0");
        fs::create_dir_all(&dledger_dir).unwrap();
        fs::write(dledger_dir.join("checkpoint"), format!("committedIndex={committed}\nendIndex={end}\n")).unwrap();
        if !is_graceful_shutdown {
            fs::write(self.root.join("abort"), "").unwrap();
        }
        self
    }

    /// Overwrites the entry with index `entry`, starting `at` bytes into it.
    fn corrupt(mut self, entry: usize, at: usize, bytes: &[u8]) -> MemberDir {
        let at = self.entry_offsets[entry] - self.start + at;
        self.data[at..at + bytes.len()].copy_from_slice(bytes);
        self
    }

    /// Removes `len` bytes from the end of the log.
    fn truncate(mut self, len: usize) -> MemberDir {
        self.data.truncate(self.data.len() - len);
        self
    }

    fn write_files(self) -> MemberDir {
        let dir = self.root.join("dledger-n0/data");
        write_log_files(&dir, self.start, &self.data);
        self
    }

    fn import(&self, to: &Path) -> Result<String, ImportError> {
        import(&[self], to, FAIL_IF_DAMAGED)
    }
}

/// Writes `data` as log files, beginning at offset `start`.
fn write_log_files(dir: &Path, start: usize, data: &[u8]) {
    fs::create_dir_all(dir).unwrap();
    for (number, chunk) in data.chunks(FILE_BYTES).enumerate() {
        let mut chunk = chunk.to_vec();
        chunk.resize(FILE_BYTES, 0);
        fs::write(dir.join(file_name_for_offset((start + number * FILE_BYTES) as i64)), chunk).unwrap();
    }
}

fn import(members: &[&MemberDir], to: &Path, cut_damaged: bool) -> Result<String, ImportError> {
    import_from(members.iter().map(|member| member.root.display().to_string()).collect(), to, cut_damaged)
}

fn import_from(from: Vec<String>, to: &Path, cut_damaged: bool) -> Result<String, ImportError> {
    let arguments = Arguments { from, to: to.to_owned(), conf: None, delay_levels: None, cut_damaged };
    let host_env = host_env();
    let mut context = ImportContext {
        disk: Arc::new(HostDisk),
        host_env: &host_env,
        now: Millis(1_700_000_000_000),
        print_line: &mut |_| {},
    };
    run(&arguments, &mut context)
}

/// Asserts that the commit log of the new store at `to` holds exactly the `expected` messages, given as (queue offset,
/// body length), and that the store opens with their offset range in queue 1 of `TopicTest`. `log_start` is the offset
/// at which the commit log starts.
fn assert_store_contains(to: &Path, log_start: usize, expected: &[(i64, usize)]) {
    let mut names: Vec<PathBuf> =
        fs::read_dir(to.join("commitlog")).unwrap().map(|entry| entry.unwrap().path()).collect();
    names.sort();
    let log: Vec<u8> = names.iter().flat_map(|path| fs::read(path).unwrap()).collect();
    let (mut at, mut found) = (0, Vec::new());
    while at < log.len() {
        match record::parse_at(&log[at..], PhysicalOffset((log_start + at) as i64), BodyCrc::Check) {
            RecordParseResult::Record(record) => {
                found.push((record.queue_offset.0, record.body.len()));
                at += record.bytes.len();
            }
            RecordParseResult::Blank => at = at.next_multiple_of(FILE_BYTES),
            _ => break,
        }
    }
    assert_eq!(found, expected, "records in the commit log");
    assert!(!to.join("abort").exists() && to.join("config/timercheck").exists());
    assert!(to.join("config/consumerOffset.json").exists());
    let lines = format!(
        "[[broker]]\nbrokerName = \"b\"\nstorePathRootDir = \"{}\"\nmappedFileSizeCommitLog = {FILE_BYTES}\n",
        to.display()
    );
    let (config, _) = Config::load(Path::new("test"), lines.as_bytes(), &host_env()).unwrap();
    let broker = config.brokers.into_iter().next().unwrap();
    let options = Options::new(broker.store, broker.delay_levels);
    let store = Store::open(options, Arc::new(HostDisk), Now::default(), &Progress::default()).unwrap();
    let range = store.view().queue_range("TopicTest", QueueId(1));
    let offsets = (expected[0].0, expected[expected.len() - 1].0 + 1);
    assert_eq!((range.min.0, range.max.0), offsets, "offset range of the consume queue");
}

#[test]
fn imports_several_files_with_blanks_and_internal_entries() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("to");
    let bodies = [40, 2400, 40, 3280, 1, 3800, 0, 1200, 1200];
    let member = MemberDir::new(directory.path(), "a").messages(&bodies[..4]).internal_entry(2).internal_entry(3);
    let member = member.messages(&bodies[4..]).checkpoint(10, 10, CRASH).write_files();
    let summary = member.import(&to).unwrap();
    assert!(summary.contains("2 internal DLedger entries"), "{summary}");
    let expected: Vec<(i64, usize)> = (0..).zip(bodies).collect();
    assert_store_contains(&to, 0, &expected);
}

#[test]
fn imports_a_log_whose_oldest_files_were_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("to");
    let member =
        MemberDir::new(directory.path(), "a").starting_at(3 * FILE_BYTES, 90, 17).messages(&[2000, 2000, 2000]);
    member.checkpoint(92, 92, GRACEFUL_SHUTDOWN).write_files().import(&to).unwrap();
    assert_store_contains(&to, 3 * FILE_BYTES, &[(17, 2000), (18, 2000), (19, 2000)]);
}

#[test]
fn imports_data_files_from_other_directories() {
    let directory = tempfile::tempdir().unwrap();
    let (to, disks) = (directory.path().join("to"), ["one", "two"].map(|name| directory.path().join(name)));
    let member = MemberDir::new(directory.path(), "a").messages(&[3000, 3000, 3000]).write_files();
    let data = member.root.join("dledger-n0/data");
    for (number, disk) in [0, 1, 0].into_iter().enumerate() {
        let name = file_name_for_offset((number * FILE_BYTES) as i64);
        fs::create_dir_all(&disks[disk]).unwrap();
        fs::copy(data.join(&name), disks[disk].join(&name)).unwrap();
    }
    fs::remove_dir_all(&data).unwrap();
    assert!(matches!(member.import(&to), Err(ImportError::NoLog { .. })));
    let from = format!("{},data={},data={}", member.root.display(), disks[0].display(), disks[1].display());
    import_from(vec![from], &to, FAIL_IF_DAMAGED).unwrap();
    assert_store_contains(&to, 0, &[(0, 3000), (1, 3000), (2, 3000)]);
}

#[test]
fn imports_a_commit_log_that_precedes_the_dledger_log() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("to");
    let member =
        MemberDir::new(directory.path(), "a").starting_at(2 * FILE_BYTES, 0, 3).messages(&[20, 3200]).write_files();
    let mut commit_log = Vec::new();
    for number in 0..3i64 {
        let body = vec![b'o'; 1600];
        let message = Message { body: &body, queue_offset: number, ..Message::default() };
        commit_log.extend(record(commit_log.len() as i64, &message));
        if number > 0 {
            let end = commit_log.len().next_multiple_of(FILE_BYTES);
            commit_log.extend(blank((end - commit_log.len()) as i32));
            // The bytes after a blank marker must be ignored.
            commit_log.resize(end, 0xFF);
        }
    }
    assert_eq!(commit_log.len(), 2 * FILE_BYTES);
    let mut corrupted = commit_log.clone();
    corrupted[95] ^= 1;
    write_log_files(&member.root.join("commitlog"), 0, &corrupted);
    assert!(matches!(member.import(&to), Err(ImportError::CommitLogCorrupt { at: PhysicalOffset(0), .. })));
    fs::remove_dir_all(member.root.join("commitlog")).unwrap();
    write_log_files(&member.root.join("commitlog"), 0, &commit_log[..FILE_BYTES]);
    assert!(matches!(member.import(&to), Err(ImportError::Gap { .. })));
    write_log_files(&member.root.join("commitlog"), 0, &commit_log);
    member.import(&to).unwrap();
    assert_store_contains(&to, 0, &[(0, 1600), (1, 1600), (2, 1600), (3, 20), (4, 3200)]);
}

#[test]
fn a_partly_written_last_entry_is_skipped() {
    // Each case gives a function that damages the last entry, and its argument: the bytes to remove or the offset to
    // corrupt.
    let cases = [
        ("truncated", MemberDir::truncate as fn(MemberDir, usize) -> MemberDir, 30),
        ("corrupted", |member: MemberDir, argument| member.corrupt(2, argument, b"?"), OFFSET_INTO_BODY),
        ("header only", MemberDir::truncate, 3890),
    ];
    for (name, damage, argument) in cases {
        let directory = tempfile::tempdir().unwrap();
        let to = directory.path().join("to");
        let member = MemberDir::new(directory.path(), "a").messages(&[100, 100, 3800]).checkpoint(1, 1, CRASH);
        let summary = damage(member, argument).write_files().import(&to).unwrap();
        assert!(summary.contains("is not a complete entry and was skipped"), "{name}: {summary}");
        assert_store_contains(&to, 0, &[(0, 100), (1, 100)]);
    }
}

#[test]
fn corruption_before_later_entries_fails_unless_truncation_is_requested() {
    // Corrupt the newest file, then an earlier file. The last case simulates a page that never reached the disk. Each
    // case gives the entry, the offset within it, the bytes to write there, and whether they form a hole of zeros.
    for (entry, at, bytes, is_hole) in
        [(9, OFFSET_INTO_BODY, &b"?"[..], false), (5, OFFSET_INTO_BODY, b"?", false), (1, 0, &[0; 40], true)]
    {
        let directory = tempfile::tempdir().unwrap();
        let to = directory.path().join("to");
        let member = MemberDir::new(directory.path(), "a").messages(&[850; 11]).checkpoint(10, 10, CRASH);
        let (corrupt_offset, next_offset) =
            (member.entry_offsets[entry] as i64, member.entry_offsets[entry + 1] as i64);
        let member = member.corrupt(entry, at, bytes).write_files();
        match member.import(&to) {
            Err(ImportError::Corrupt { at, next_entry, corruption, .. }) => {
                assert_eq!(
                    (at.0, next_entry.0, corruption == EntryCorruption::Hole),
                    (corrupt_offset, next_offset, is_hole)
                );
            }
            other => panic!("{other:?}"),
        }
        assert!(
            !to.exists() && fs::read_dir(directory.path()).unwrap().count() == 1,
            "a failed import leaves no files"
        );
        let summary = import(&[&member], &to, CUT_DAMAGED).unwrap();
        assert!(summary.contains("everything from position"), "{summary}");
        let expected: Vec<(i64, usize)> = (0..entry as i64).map(|number| (number, 850)).collect();
        assert_store_contains(&to, 0, &expected);
    }
}

#[test]
fn stale_entries_of_an_old_leader_are_ignored_after_a_graceful_shutdown() {
    let import = |is_graceful_shutdown: bool| {
        let directory = tempfile::tempdir().unwrap();
        let to = directory.path().join("to");
        let mut member = MemberDir::new(directory.path(), "a").messages(&[100, 100]);
        // Append stale entries of an earlier term after the last committed entry.
        member.id = EntryId { term: 1, index: 7 };
        let member = member.messages(&[100, 100]).checkpoint(1, 1, is_graceful_shutdown).write_files();
        let imported = member.import(&to);
        if imported.is_ok() {
            assert_store_contains(&to, 0, &[(0, 100), (1, 100)]);
        }
        imported
    };
    assert!(import(GRACEFUL_SHUTDOWN).is_ok());
    assert!(matches!(import(CRASH), Err(ImportError::Corrupt { corruption: EntryCorruption::Order { .. }, .. })));
}

#[test]
fn the_member_with_the_newest_log_is_imported() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("to");
    let behind =
        MemberDir::new(directory.path(), "a").messages(&[1, 2]).checkpoint(1, 1, GRACEFUL_SHUTDOWN).write_files();
    let newest =
        MemberDir::new(directory.path(), "b").messages(&[1, 2, 3]).checkpoint(1, 2, GRACEFUL_SHUTDOWN).write_files();
    let summary = import(&[&behind, &newest], &to, FAIL_IF_DAMAGED).unwrap();
    assert!(summary.contains("1 entries are newer"), "{summary}");
    assert_store_contains(&to, 0, &[(0, 1), (1, 2), (2, 3)]);
    // Of two members whose logs end at the same entry, the import prefers the presumed leader: the one that has more
    // votes in the members' `currterm` files.
    let leader =
        MemberDir::new(directory.path(), "d").messages(&[1, 2, 4]).checkpoint(1, 2, GRACEFUL_SHUTDOWN).write_files();
    fs::write(leader.root.join("dledger-n0/currterm"), "currTerm=2\nvoteLeader=n0\n").unwrap();
    import(&[&newest, &leader], &directory.path().join("to2"), FAIL_IF_DAMAGED).unwrap();
    assert_store_contains(&directory.path().join("to2"), 0, &[(0, 1), (1, 2), (2, 4)]);
    // A log that ends before its own committed index is rejected.
    let truncated = MemberDir::new(directory.path(), "c").messages(&[1]).checkpoint(2, 2, CRASH).write_files();
    let result = truncated.import(&directory.path().join("to3"));
    assert!(matches!(result, Err(ImportError::CommittedEntriesMissing { last: 0, committed: 2, .. })), "{result:?}");
}

#[test]
fn invalid_input_is_rejected_and_leaves_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("to");
    let member = MemberDir::new(directory.path(), "a").messages(&[1]).checkpoint(0, 0, GRACEFUL_SHUTDOWN).write_files();
    let assert_rejected = |error: Result<String, ImportError>, part: &str| {
        let text = error.unwrap_err().to_string();
        assert!(text.contains(part), "{text}");
    };
    assert_rejected(import(&[&member, &member], &to, FAIL_IF_DAMAGED), "named twice");
    assert_rejected(member.import(&member.root.join("new")), "must not be nested");
    fs::write(member.root.join("lock"), "lock").unwrap();
    let broker_lock = HostDisk.lock(&member.root.join("lock")).unwrap();
    assert_rejected(member.import(&to), "its broker is still running");
    drop(broker_lock);
    let empty = MemberDir::new(directory.path(), "empty");
    assert_rejected(empty.import(&to), "contains no DLedger log");
    write_log_files(&empty.root.join("commitlog"), 0, &record(0, &Message::default()));
    assert_rejected(empty.import(&to), "opens as it is");
    write_log_files(&empty.root.join("dledger-n1/data"), 0, &record(0, &Message::default()));
    assert_rejected(empty.import(&to), "is not that of a DLedger entry");
    write_log_files(&empty.root.join("dledger-n2/data"), 0, &[]);
    assert_rejected(empty.import(&to), "several members (dledger-n1, dledger-n2)");
    fs::remove_file(member.root.join("config/topics.json")).unwrap();
    assert_rejected(member.import(&to), "docs/reference/java-stores.md");
    assert!(!to.exists(), "a failed import leaves no files");
    fs::create_dir_all(directory.path().join("to.importing")).unwrap();
    assert_rejected(member.import(&to), "one was interrupted");
    fs::create_dir_all(to.join("commitlog")).unwrap();
    fs::remove_dir(directory.path().join("to.importing")).unwrap();
    assert_rejected(member.import(&to), "is not empty");
}
