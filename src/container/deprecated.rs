//! Former names that a release offered. They keep compiling, and nothing in this crate uses them.

use std::time::Duration;

use mqcontainer_broker::{CatchUpStatus, ReplicaStatus};
use mqcontainer_config::{Config, HostEnv};
use mqcontainer_env::Disk;

use super::{BrokerStatus, State, StoreDirError, check_store_dirs, host_env};

/// Former name of [`StoreDirError`].
pub use super::StoreDirError as FolderError;

/// Former name of [`host_env`].
#[deprecated(note = "renamed to `host_env`")]
#[must_use]
pub fn outside() -> HostEnv {
    host_env()
}

/// Former name of [`check_store_dirs`].
#[deprecated(note = "renamed to `check_store_dirs`")]
#[must_use]
pub fn check_folders(config: &Config, disk: &dyn Disk) -> Vec<StoreDirError> {
    check_store_dirs(config, disk)
}

#[cfg_attr(not(semver_checks), doc(hidden))]
impl BrokerStatus {
    /// Former name of [`Self::display_name`].
    #[deprecated(note = "renamed to `display_name`")]
    #[must_use]
    pub fn title(&self) -> String {
        self.display_name()
    }

    /// Former name of [`Self::controller_mode_status`].
    #[deprecated(note = "renamed to `controller_mode_status`")]
    #[must_use]
    pub fn replica(&self) -> Option<ReplicaStatus> {
        self.controller_mode_status()
    }

    /// Former name of [`Self::replication_progress`].
    #[deprecated(note = "renamed to `replication_progress`")]
    #[must_use]
    pub fn copying(&self) -> Option<CatchUpStatus> {
        self.replication_progress()
    }

    /// Former name of [`Self::replication_source`].
    #[deprecated(note = "renamed to `replication_source`")]
    #[must_use]
    pub fn original(&self) -> Option<String> {
        self.replication_source()
    }
}

#[cfg_attr(not(semver_checks), doc(hidden))]
impl State {
    /// Former name of [`Self::NAMES`].
    #[deprecated(note = "renamed to `NAMES`")]
    pub const WORDS: [&str; 6] = Self::NAMES;

    /// Former name of [`Self::name`].
    #[deprecated(note = "renamed to `name`")]
    #[must_use]
    pub fn word(&self) -> &'static str {
        self.name()
    }

    /// Former name of [`Self::has_diverged`].
    #[deprecated(note = "renamed to `has_diverged`")]
    #[must_use]
    pub fn stands_apart(&self) -> bool {
        self.has_diverged()
    }

    /// Former name of [`Self::is_stalled`].
    #[deprecated(note = "renamed to `is_stalled`")]
    #[must_use]
    pub fn hangs(&self, now: Duration) -> bool {
        self.is_stalled(now)
    }
}
