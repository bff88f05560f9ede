//! Finds out which directories draw on the same free space, and when a deletion shows in it.
//!
//! The device number does not tell. Each Btrfs subvolume has its own, although all share the space, and directories with
//! project quotas have the same, although each has its own space. A ZFS dataset counts as a pool, because `statfs`
//! reports only the dataset's own files as used.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;

use super::btrfs;
use super::disk::{DeviceId, Freeing, PoolId, SpacePool};

/// Values of `f_type` in statfs(2).
pub(super) const BTRFS: u32 = 0x9123_683e;
pub(super) const EXT4: u32 = 0xef53;
const TMPFS: u32 = 0x0102_1994;
pub(super) const XFS: u32 = 0x5846_5342;
const ZFS: u32 = 0x2fc1_2fc1;

/// XFS frees the blocks of a deleted file in a background thread, which starts at once.
const XFS_FREEING_TIME: Duration = Duration::from_secs(1);
/// ZFS frees them over several transaction groups, each of which takes five seconds by default.
const ZFS_FREEING_TIME: Duration = Duration::from_secs(30);

/// The number of mounts that are remembered. The oldest one is forgotten first.
const KNOWN_MOUNTS_MAX: usize = 1_024;

static KNOWN_MOUNTS: KnownMounts = KnownMounts(Mutex::new(Vec::new()));

/// Returns the pool that holds `path`.
pub(super) fn detect(path: &Path) -> io::Result<SpacePool> {
    let path = path.canonicalize()?;
    let kind = file_system_kind(&path)?;
    let device = DeviceId(fs::metadata(&path)?.dev());
    let id = match kind {
        BTRFS => PoolId::whole(btrfs::Mount::holding(&path).map_or(device, |mount| mount.device)),
        // These have a fixed size. Elsewhere, a different size says nothing, because it can follow the usage.
        EXT4 | XFS | TMPFS => {
            let part = KNOWN_MOUNTS.pool_root(device, &path, |dir| inspect(device, dir));
            PoolId { device, part: part.ok_or(io::ErrorKind::NotFound)? }
        }
        _ => PoolId::whole(device),
    };
    let freeing = match kind {
        BTRFS => Freeing::AfterSync,
        XFS => Freeing::Within(XFS_FREEING_TIME),
        ZFS => Freeing::Within(ZFS_FREEING_TIME),
        _ => Freeing::AtOnce,
    };
    Ok(SpacePool { id, freeing })
}

/// Returns whether `path` is on tmpfs, where an fsync does nothing.
///
/// # Errors
/// The path cannot be inspected.
pub fn is_on_tmpfs(path: &Path) -> io::Result<bool> {
    Ok(file_system_kind(path)? == TMPFS)
}

/// Returns the `f_type` of the file system that holds `path`.
pub(super) fn file_system_kind(path: &Path) -> io::Result<u32> {
    // The width and the sign of `f_type` depend on the platform.
    Ok(u32::try_from(i128::from(rustix::fs::statfs(path)?.f_type) & 0xffff_ffff).unwrap_or(0))
}

#[derive(Clone, Copy)]
struct DirFacts {
    inode: u64,
    /// The size of the file system as seen from the directory, which under a project quota is that quota.
    blocks: u64,
}

/// Returns `None` if `dir` is missing or on another device.
fn inspect(device: DeviceId, dir: &Path) -> Option<DirFacts> {
    let metadata = fs::metadata(dir).ok().filter(|metadata| metadata.dev() == device.0)?;
    Some(DirFacts { inode: metadata.ino(), blocks: rustix::fs::statvfs(dir).ok()?.f_blocks })
}

#[derive(Clone, PartialEq, Eq)]
struct Mount {
    device: DeviceId,
    point: PathBuf,
}

/// The mounts that this process has seen, oldest first.
struct KnownMounts(Mutex<Vec<Mount>>);

impl KnownMounts {
    /// Returns the inode of the directory that stands for the pool of `path`.
    ///
    /// A quota begins where a directory reports another size than its parent. A bind mount hides that parent, so mounts
    /// of one device count as one pool if they report the same size. The oldest of them stands for the pool, because the
    /// size itself changes when the volume is enlarged.
    fn pool_root(&self, device: DeviceId, path: &Path, inspect: impl Fn(&Path) -> Option<DirFacts>) -> Option<u64> {
        let mut root = inspect(path)?;
        let mut point = path;
        for dir in path.ancestors().skip(1) {
            let Some(parent) = inspect(dir) else { break };
            if parent.blocks != root.blocks {
                return Some(root.inode);
            }
            root = parent;
            point = dir;
        }
        let points = self.add(&Mount { device, point: point.to_owned() });
        let oldest = points.iter().filter_map(|point| inspect(point)).find(|other| other.blocks == root.blocks);
        Some(oldest.unwrap_or(root).inode)
    }

    /// Adds a mount, and returns the mount points of its device. They are copied, so that a hung disk holds no lock.
    fn add(&self, mount: &Mount) -> Vec<PathBuf> {
        let mut mounts = self.0.lock();
        if !mounts.contains(mount) {
            if mounts.len() == KNOWN_MOUNTS_MAX {
                mounts.remove(0);
            }
            mounts.push(mount.clone());
        }
        mounts.iter().filter(|other| other.device == mount.device).map(|other| other.point.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the index of the root of each directory's pool. All `dirs` are on one device, and report these `sizes`.
    fn roots<const N: usize>(known: &KnownMounts, dirs: [&str; N], sizes: [u64; N]) -> [u64; N] {
        let inspect = |path: &Path| {
            let index = dirs.iter().position(|dir| path == Path::new(dir))?;
            Some(DirFacts { inode: index as u64, blocks: sizes[index] })
        };
        dirs.map(|dir| known.pool_root(DeviceId(1), Path::new(dir), inspect).unwrap())
    }

    #[test]
    fn each_project_quota_is_a_pool_even_if_their_sizes_are_equal() {
        let dirs = ["/d", "/d/plain", "/d/a", "/d/a/log", "/d/b"];
        assert_eq!(roots(&KnownMounts(Mutex::default()), dirs, [900, 900, 80, 80, 80]), [0, 0, 2, 2, 4]);
    }

    #[test]
    fn bind_mounts_of_one_size_are_one_pool_that_stays_the_same_when_it_grows() {
        let known = KnownMounts(Mutex::default());
        let dirs = ["/a", "/b", "/b/log", "/quota"];
        assert_eq!(roots(&known, dirs, [900, 900, 900, 80]), [0, 0, 0, 3]);
        assert_eq!(roots(&known, dirs, [990, 990, 990, 70]), [0, 0, 0, 3]);
    }
}
