//! Finds the process that has a file open, and reads its file descriptor usage from `/proc`.

use std::fs;
use std::path::Path;

/// The file descriptor usage of a process on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FdUsage {
    /// File descriptors in use.
    pub count: u64,
    /// The soft limit on open file descriptors, or `u64::MAX` if there is none.
    pub limit: u64,
}

impl FdUsage {
    /// Returns the usage of the process that has `file` open, or `None` if this user can inspect no such process.
    #[must_use]
    pub fn for_process_holding(file: &Path) -> Option<FdUsage> {
        let file = fs::canonicalize(file).ok()?;
        fs::read_dir("/proc").ok()?.flatten().find_map(|process| FdUsage::if_process_holds(&process.path(), &file))
    }

    /// Returns the usage of the process whose `/proc` directory is `process_dir`, if it has `file` open.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    fn if_process_holds(process_dir: &Path, file: &Path) -> Option<FdUsage> {
        let descriptors = || fs::read_dir(process_dir.join("fd")).into_iter().flatten().flatten();
        descriptors().find(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|target| target == file))?;
        let limits = fs::read_to_string(process_dir.join("limits")).ok()?;
        let values = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
        // The first column is the soft limit. It is not a number if it reads `unlimited`.
        let limit = values.split_whitespace().next()?.parse().unwrap_or(u64::MAX);
        Some(FdUsage { count: descriptors().count() as u64, limit })
    }
}
