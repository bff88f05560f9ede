//! What `import` refuses because of the sizes of files. Its unit tests cover the contents of a log.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use mqcontainer_env::{Disk, SystemDisk};
use tempfile::TempDir;

use super::FAILED;
use crate::support::TestResult;
use crate::support::process::isolated;
use crate::support::shell::Exited;

/// The store of a DLedger member that was shut down gracefully. Its log files are sparse.
struct Member {
    dir: TempDir,
    log_files: Vec<PathBuf>,
}

impl Member {
    /// Only the last file has an entry, which holds no message.
    fn new(file_count: u64, file_bytes: u64) -> TestResult<Member> {
        let dir = tempfile::tempdir()?;
        let root = dir.path().join("java");
        ["config", "dledger-n0/data"].into_iter().try_for_each(|name| fs::create_dir_all(root.join(name)))?;
        fs::write(root.join("config/topics.json"), r#"{"topicConfigTable":{}}"#)?;
        fs::write(root.join("dledger-n0/checkpoint"), "committedIndex=0\nendIndex=0\n")?;
        let mut log_files = Vec::new();
        for number in 0..file_count {
            let start = number * file_bytes;
            let path = root.join(format!("dledger-n0/data/{start:020}"));
            let file = fs::File::create(&path)?;
            file.set_len(file_bytes)?;
            if number + 1 == file_count {
                file.write_all_at(&empty_entry(start), 0)?;
            }
            log_files.push(path);
        }
        Ok(Member { dir, log_files })
    }

    /// Asserts that the import fails with `text`, and leaves nothing beside the source.
    #[track_caller]
    fn assert_refused(&self, text: &str) {
        let mut command = isolated(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["import", "--from", "java", "--to", "new"]).current_dir(self.dir.path());
        Exited::run(&mut command, b"").expect(FAILED, text);
        assert_eq!(fs::read_dir(self.dir.path()).unwrap().count(), 1);
    }
}

/// Returns a no-op entry with the index 0 and the term 0.
fn empty_entry(position: u64) -> [u8; 48] {
    let mut entry = [0; 48];
    entry[..4].copy_from_slice(&2_u32.to_be_bytes()); // The magic number
    entry[4..8].copy_from_slice(&48_u32.to_be_bytes()); // The size
    entry[24..32].copy_from_slice(&position.to_be_bytes());
    entry
}

#[test]
fn a_log_with_a_truncated_or_missing_file_is_not_imported() -> TestResult<()> {
    let member = Member::new(3, 4096)?;
    fs::write(&member.log_files[1], [0; 100])?;
    member.assert_refused("00000000000000004096 has 100 bytes");
    fs::remove_file(&member.log_files[1])?;
    member.assert_refused("00000000000000004096 is missing");
    Ok(())
}

#[test]
fn a_log_that_does_not_fit_on_the_disk_is_not_imported() -> TestResult<()> {
    const FILE_BYTES: u64 = 1 << 30;
    let disk_bytes = SystemDisk.space(&std::env::temp_dir())?.total;
    Member::new(disk_bytes / FILE_BYTES + 2, FILE_BYTES)?.assert_refused("the import needs up to");
    Ok(())
}
