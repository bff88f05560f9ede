//! Keeps tests independent of how full the developer's disk is. A file system that a test mounts is not affected.

use std::path::Path;

pub use mqcontainer_env::testing::HostDisk;
use mqcontainer_env::testing::is_on_host_disk;
use mqcontainer_env::{Disk, SystemDisk};

/// Returns the broker settings, if any, that a child process needs to be healthy in `dir`. It sees the real usage.
pub fn warning_level_setting(dir: &Path) -> &'static str {
    let is_nearly_full = is_on_host_disk(dir) && SystemDisk.space(dir).is_ok_and(|space| space.used_ratio() > 0.7);
    if is_nearly_full { "diskSpaceWarningLevelRatio = 98\ndiskMaxUsedSpaceRatio = 95\n" } else { "" }
}
