//! Finds the process that has a file open, and reads its file descriptor usage from `/proc`.

use std::fs;
use std::path::Path;

use procfs::process::{FDTarget, LimitValue, Process, all_processes};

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
        all_processes().ok()?.flatten().find_map(|process| FdUsage::if_process_holds(&process, &file))
    }

    fn if_process_holds(process: &Process, file: &Path) -> Option<FdUsage> {
        let targets = Vec::from_iter(process.fd().ok()?.flatten().map(|descriptor| descriptor.target));
        targets.iter().find(|target| matches!(target, FDTarget::Path(path) if path == file))?;
        let limit = match process.limits().ok()?.max_open_files.soft_limit {
            LimitValue::Value(limit) => limit,
            LimitValue::Unlimited => u64::MAX,
        };
        Some(FdUsage { count: targets.len() as u64, limit })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_found_while_it_has_the_file_open() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let usage = FdUsage::for_process_holding(file.path()).unwrap();
        assert!(0 < usage.count && usage.count < usage.limit, "{usage:?}");
    }
}
