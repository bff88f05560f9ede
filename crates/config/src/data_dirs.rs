//! The data directories that a configuration leaves at their defaults, below the home directory.

use std::path::{Path, PathBuf};

use super::checked::Config;
use super::host_env::HostEnv;
use super::values::Values;

/// The default of `storePathRootDir`, relative to the home directory.
pub(super) const STORE_DIR: &str = "store";

/// A data directory whose location depends on the home directory.
pub struct DefaultDataDir {
    /// The location as a relative path, such as `store`.
    pub path_below_home: PathBuf,
    /// Returns whether an entry of this name shows that a server has stored something in the directory. A lock file
    /// does not, and neither does the store of another broker in a subdirectory.
    pub is_data: fn(&str) -> bool,
}

impl Config {
    /// Returns the data directories that depend on the home directory. `host_env` is the one used for loading.
    pub fn default_data_dirs(&self, host_env: &HostEnv) -> Vec<DefaultDataDir> {
        let default_path = |values: &Values, key: &str| {
            let path = values.optional_path(key).filter(|_| !values.is_set(key))?;
            path.strip_prefix(host_env.home()).ok().map(Path::to_owned)
        };
        let mut dirs = Vec::new();
        // A broker that is added through the admin port may use the default too.
        let accepts_brokers = self.container.ports.are_enabled();
        if accepts_brokers || self.brokers.iter().any(|broker| !broker.values.is_set("storePathRootDir")) {
            let is_data = |name: &str| matches!(name, "commitlog" | "config" | "checkpoint" | "abort");
            dirs.push(DefaultDataDir { path_below_home: STORE_DIR.into(), is_data });
        }
        let kv_config = self.namesrv.as_ref().and_then(|namesrv| default_path(&namesrv.values, "kvConfigPath"));
        if let Some(dir) = kv_config.as_deref().and_then(Path::parent) {
            let is_data = |name: &str| matches!(name, "kvConfig.json" | "kvConfig.json.unwritable");
            dirs.push(DefaultDataDir { path_below_home: dir.to_owned(), is_data });
        }
        if let Some(dir) = self.controller.as_ref().and_then(|it| default_path(&it.values, "controllerStorePath")) {
            dirs.push(DefaultDataDir { path_below_home: dir, is_data: |name| !name.starts_with('.') });
        }
        dirs
    }
}
