//! The properties of a Btrfs mount that `statfs` does not report.

use std::fs;
use std::path::{Path, PathBuf};

use procfs::process::MountInfo;
use rustix::fs::{IFlags, ioctl_getflags};

use super::disk::DeviceId;
use super::mounts;
use super::space_pool::{BTRFS, file_system_kind};

/// Returns whether new files in `dir` are on Btrfs and are copied on write. A directory that does not exist yet will
/// inherit that from its nearest existing ancestor.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub fn is_btrfs_with_copy_on_write(dir: &Path) -> bool {
    let Some(dir) = Path::new(".").join(dir).ancestors().find_map(|dir| dir.canonicalize().ok()) else { return false };
    let is_exempt = |dir: fs::File| ioctl_getflags(dir).is_ok_and(|flags| flags.contains(IFlags::NOCOW));
    file_system_kind(&dir).is_ok_and(|kind| kind == BTRFS)
        && Mount::holding(&dir).is_none_or(|mount| mount.copies_on_write)
        && !fs::File::open(&dir).is_ok_and(is_exempt)
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mount {
    /// The same for all subvolumes.
    pub(super) device: DeviceId,
    copies_on_write: bool,
}

impl Mount {
    /// Returns the Btrfs mount that holds the canonical `path`.
    pub(super) fn holding(path: &Path) -> Option<Mount> {
        Mount::find(mounts::mounts(), path)
    }

    fn find(mounts: Vec<MountInfo>, path: &Path) -> Option<Mount> {
        // `procfs` keeps the kernel's escapes in mount points.
        let escape = |text: String, special: char| text.replace(special, &format!("\\{:03o}", u32::from(special)));
        let escaped =
            PathBuf::from(['\\', ' ', '\t', '\n'].into_iter().fold(path.to_string_lossy().into_owned(), escape));
        // Of several mounts at one point, `max_by_key` returns the last, which hides the others.
        let mount = mounts
            .into_iter()
            .filter(|mount| mount.fs_type == "btrfs" && escaped.starts_with(&mount.mount_point))
            .max_by_key(|mount| mount.mount_point.as_os_str().len())?;
        let (major, minor) = mount.majmin.split_once(':')?;
        Some(Mount {
            device: DeviceId(rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?)),
            copies_on_write: !mount.super_options.contains_key("nodatacow"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subvolumes_have_the_device_of_their_mount() {
        let mounts = "20 1 0:30 /root / rw - btrfs /dev/sda rw\n\
                      21 20 0:31 / /my\\040data rw shared:1 - btrfs /dev/sdb rw\n\
                      22 21 0:32 / /my\\040data rw - btrfs /dev/sdc rw\n\
                      23 20 0:32 /b /srv rw - btrfs /dev/sdc rw\n";
        let minor =
            |path: &str| rustix::fs::minor(Mount::find(mounts::parse(mounts), Path::new(path)).unwrap().device.0);
        assert_eq!(["/my data/a", "/srv/log", "/srv2"].map(minor), [32, 32, 30]);
        assert_eq!(Mount::find(Vec::new(), Path::new("/a")), None);
    }

    #[test]
    fn only_the_mount_option_disables_copy_on_write() {
        let mounts = "20 1 0:30 / / rw - btrfs /dev/sda rw,subvol=/nodatacow\n\
                      21 20 0:31 / /srv rw - btrfs /dev/sdb rw,nodatasum,nodatacow,subvol=/\n";
        let copies = |path: &str| Mount::find(mounts::parse(mounts), Path::new(path)).unwrap().copies_on_write;
        assert_eq!(["/var/log", "/srv/log"].map(copies), [true, false]);
    }
}
