//! The mount table of this process.

use procfs::process::MountInfo;
use rustix::fs::{major, minor};

/// Returns the mounts in the kernel's order, or none if `/proc` is missing.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub(super) fn mounts() -> Vec<MountInfo> {
    // `Process::mountinfo` would fail altogether if the name of any mount point is not UTF-8.
    parse(&String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()))
}

pub(super) fn parse(table: &str) -> Vec<MountInfo> {
    table.lines().filter_map(|line| MountInfo::from_line(line).ok()).collect()
}

/// Returns a mount of the file system on `device`.
pub(super) fn mount_of(device: u64) -> Option<MountInfo> {
    let number = format!("{}:{}", major(device), minor(device));
    mounts().into_iter().find(|mount| mount.majmin == number)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_mount_is_found_by_its_device() {
        let device = std::fs::metadata("/proc").unwrap().dev();
        assert_eq!(mount_of(device).unwrap().fs_type, "proc");
    }
}
