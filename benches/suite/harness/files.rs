//! The servers' files: their directories, disk space and presence in the page cache.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use rustix::fs::{Advice, FallocateFlags};
use tempfile::TempDir;

use super::process::output;
use crate::Result;

/// The newest commit log files are never discarded: one is being written, and the next may be allocated already.
const COMMIT_LOG_FILES_KEPT: usize = 2;

/// Creates a directory under target/, because /tmp may be in memory.
pub fn temporary_dir() -> Result<TempDir> {
    Ok(TempDir::with_prefix_in("suite-", env!("CARGO_TARGET_TMPDIR"))?)
}

/// Returns the files in `dir` and its subdirectories, sorted by path.
pub fn files_below(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { files.extend(files_below(&path)?) } else { files.push(path) }
    }
    files.sort();
    Ok(files)
}

/// Deallocates the full files of a commit log. The broker does not notice unless it reads them.
pub fn discard_full_files(commit_log: &Path) -> Result {
    for path in files_below(commit_log)?.iter().rev().skip(COMMIT_LOG_FILES_KEPT) {
        let file = File::options().write(true).open(path)?;
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        rustix::fs::fallocate(&file, flags, 0, file.metadata()?.len())?;
    }
    Ok(())
}

/// Writes the files below `dir` to disk and removes them from the page cache, except for pages that are mapped.
pub fn evict(dir: &Path) -> Result {
    for path in files_below(dir)? {
        let file = match File::open(path) {
            // A server that is being suspended still completes its current system call, which may be a rename.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            opened => opened?,
        };
        file.sync_all()?;
        rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}

/// Like [`evict`], for files that a suspended process has mapped. Only a direct write removes mapped pages from the
/// cache, so this overwrites each file with its own content.
pub fn evict_mapped(dir: &Path) -> Result {
    for path in files_below(dir)? {
        if fs::metadata(&path)?.blocks() > 0 {
            dd(&path, &path, &["oflag=direct", "conv=notrunc,sparse"])?;
        }
    }
    evict(dir)
}

/// A file that shows how fast the disk reads.
pub struct DiskProbe {
    dir: TempDir,
    mib: u32,
}

impl DiskProbe {
    pub fn write(mib: u32) -> Result<DiskProbe> {
        let probe = DiskProbe { dir: temporary_dir()?, mib };
        // Some virtual disks do not store zeros.
        let block = vec![b'x'; 1 << 20];
        let mut file = File::create(probe.path())?;
        (0..mib).try_for_each(|_| std::io::Write::write_all(&mut file, &block))?;
        evict(probe.dir.path()).map(|()| probe)
    }

    /// Returns the rate in MiB/s at which the disk reads the file sequentially.
    pub fn sequential_read_rate(&self) -> Result<f64> {
        let started_at = Instant::now();
        dd(&self.path(), Path::new("/dev/null"), &["iflag=direct"])?;
        Ok(f64::from(self.mib) / started_at.elapsed().as_secs_f64())
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("file")
    }
}

/// How many writes of 1 KiB one thread completes per second if each is followed by `fdatasync`.
pub struct FsyncRates {
    pub appending: f64,
    /// Overwriting allocates no blocks and leaves the file's size unchanged, so no metadata has to be flushed.
    pub overwriting: f64,
}

impl FsyncRates {
    pub fn measure(writes: u32) -> Result<FsyncRates> {
        const BLOCK: [u8; 1024] = [b'x'; 1024];
        let dir = temporary_dir()?;
        let file = File::create(dir.path().join("file"))?;
        let write_file = || -> Result<f64> {
            let started_at = Instant::now();
            for index in 0..u64::from(writes) {
                file.write_all_at(&BLOCK, index * BLOCK.len() as u64)?;
                file.sync_data()?;
            }
            Ok(f64::from(writes) / started_at.elapsed().as_secs_f64())
        };
        let appending = write_file()?;
        Ok(FsyncRates { appending, overwriting: write_file()? })
    }
}

/// Copies with `dd`, which provides the aligned buffers that direct I/O needs. `dd` uses direct I/O only for whole
/// blocks, so the block size must be smaller than a consume queue file.
fn dd(from: &Path, to: &Path, flags: &[&str]) -> Result {
    let files = [format!("if={}", from.display()), format!("of={}", to.display())];
    output(Command::new("dd").args(files).arg("bs=1M").args(flags)).map(drop)
}
