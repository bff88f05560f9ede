//! Finds the files of `$ROCKETMQ_HOME/conf`.
//!
//! The official Docker image installs RocketMQ in a directory that is named after the version, so deployments mount
//! their files at paths such as `/home/rocketmq/rocketmq-5.3.1/conf/broker.conf`. When such a deployment switches to
//! mqcontainer's image, `rocketmq-5.3.1` is no longer ROCKETMQ_HOME but a sibling of it. The mounted files must still
//! be used, or the broker would silently start with other settings. This module calls such a sibling a mount. Unlike
//! another RocketMQ installation on the same host, a mount has no `bin` directory.

use std::path::{Path, PathBuf};

use mqcontainer_config::{HostEnv, normalize_path};
use mqcontainer_env::{Disk, SystemDisk, is_same_file, is_shared_dir};

/// The queries that the commands make of the file system.
pub(super) trait Directories {
    fn exists(&self, path: &Path) -> bool;
    /// Returns the paths of the entries of `dir`, or none if it cannot be read.
    fn list(&self, dir: &Path) -> Vec<PathBuf>;
    /// Returns whether every user may create entries in `dir` but remove only their own, as in `/tmp`.
    fn is_shared_dir(&self, dir: &Path) -> bool;
    /// Returns whether both paths exist and lead to the same directory.
    fn is_same_dir(&self, one: &Path, other: &Path) -> bool;
}

impl Directories for SystemDisk {
    fn exists(&self, path: &Path) -> bool {
        Disk::exists(self, path)
    }

    fn list(&self, dir: &Path) -> Vec<PathBuf> {
        Disk::list(self, dir).unwrap_or_default().into_iter().map(|entry| dir.join(entry.name)).collect()
    }

    fn is_shared_dir(&self, dir: &Path) -> bool {
        is_shared_dir(dir)
    }

    fn is_same_dir(&self, one: &Path, other: &Path) -> bool {
        is_same_file(one, other)
    }
}

/// More than one directory could hold the configuration.
#[derive(Debug, thiserror::Error)]
#[error("both {} and {} exist, so it is unclear which one applies; keep only one", .0.display(), .1.display())]
pub(crate) struct AmbiguousMountError(PathBuf, PathBuf);

/// The directories that hold configuration files.
pub(super) struct ConfDir<'a> {
    directories: &'a dyn Directories,
    current_dir: PathBuf,
    /// ROCKETMQ_HOME as an absolute path.
    home: Option<PathBuf>,
    /// The `rocketmq-VERSION` directory beside `home` whose `conf` takes precedence.
    mount: Option<PathBuf>,
}

impl<'a> ConfDir<'a> {
    pub(super) fn find(
        host_env: &HostEnv,
        directories: &'a dyn Directories,
    ) -> Result<ConfDir<'a>, AmbiguousMountError> {
        let current_dir = &host_env.current_dir;
        let home = (host_env.var)("ROCKETMQ_HOME").filter(|home| !home.is_empty());
        let home = home.map(|home| normalize_path(&current_dir.join(home)));
        // Do not look for mounts in a directory like `/tmp`, where another user could create one and so replace the
        // configuration.
        let parent = home.as_deref().and_then(Path::parent).filter(|parent| !directories.is_shared_dir(parent));
        let mut mounts = parent.map(|parent| directories.list(parent)).unwrap_or_default();
        mounts.retain(|dir| {
            Some(dir) != home.as_ref()
                && is_named_after_version(dir)
                && directories.exists(&dir.join("conf"))
                && !directories.exists(&dir.join("bin"))
        });
        mounts.sort();
        if let [first, second, ..] = mounts.as_slice() {
            return Err(AmbiguousMountError(first.join("conf"), second.join("conf")));
        }
        Ok(ConfDir { directories, current_dir: current_dir.to_owned(), home, mount: mounts.pop() })
    }

    pub(super) fn mount(&self) -> Option<&Path> {
        self.mount.as_deref()
    }

    /// Returns the file `conf/NAME` of the mount or else of ROCKETMQ_HOME, if either has it.
    pub(super) fn default_file(&self, name: &Path) -> Option<PathBuf> {
        let candidates = self.mount.iter().chain(&self.home);
        candidates.map(|dir| dir.join("conf").join(name)).find(|file| self.directories.exists(file))
    }

    /// Returns the file to read for a path on the command line. If the path is under `$ROCKETMQ_HOME/conf`, or under
    /// the `conf` of a `rocketmq-VERSION` sibling that does not exist, the file is looked up with `default_file`.
    /// Otherwise, or if that finds nothing, the path is used as given.
    pub(super) fn locate(&self, given: &str) -> PathBuf {
        let absolute = normalize_path(&self.current_dir.join(given));
        let replacement = absolute.ancestors().find_map(|dir| {
            let name = absolute.strip_prefix(dir.join("conf")).ok()?;
            let home = self.home.as_deref()?;
            // A command line written for the official image may name one of that image's default files, such as
            // `rocketmq-5.3.1/conf/broker.conf`. In mqcontainer's image, that directory exists only if something is
            // mounted there.
            let is_missing_version_dir =
                dir.parent() == home.parent() && is_named_after_version(dir) && !self.directories.exists(dir);
            (dir == home || is_missing_version_dir).then(|| self.default_file(name))?
        });
        replacement.unwrap_or_else(|| self.current_dir.join(given))
    }
}

fn is_named_after_version(dir: &Path) -> bool {
    let version = dir.file_name().and_then(|name| name.to_str()?.strip_prefix("rocketmq-"));
    version.is_some_and(|version| version.starts_with(|first: char| first.is_ascii_digit()))
}
