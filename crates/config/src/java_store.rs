//! The keys with which Java keeps a store's queues or tables in RocksDB, which mqcontainer cannot read.
//!
//! Ignoring such a key would hide the topics and offsets of a store that Java wrote with it. For any other store, the
//! key has no meaning and gets a warning.

use std::io::ErrorKind;
use std::path::Path;

use super::error::Error;
use super::host_env::HostEnv;
use super::keys::Section;
use super::raw::RawEntry;
use super::resolve::{Diagnostics, equals_keyword};
use super::values::Values;

/// The keys among [`Section::fixed_value_keys`] that only select how Java stores its data.
pub(super) const LAYOUT_KEYS: [&str; 2] = ["storeType", "configManagerVersion"];

/// A store has been used if it contains one of these. The lock file is not listed, because closing it after a check
/// would release this process's lock.
const USED_STORE_PATHS: [&str; 3] = ["checkpoint", "abort", "config"];

/// The directory that mqcontainer creates when it first opens a store.
const OWNER_DIR: &str = "owner";

/// The directories in which Java keeps RocksDB databases with one of the `LAYOUT_KEYS`.
const ROCKSDB_DIRS: [&str; 7] = [
    "consumequeue",
    "consumequeue_rocksdb",
    "config/topics",
    "config/subscriptionGroups",
    "config/consumerOffsets",
    "config/metadata",
    "config/rdb",
];

/// Reports each of the `LAYOUT_KEYS` that a broker's `entries` set to a layout other than the default.
pub(super) fn check_layout_keys<'a>(
    values: &Values,
    entries: &(impl DoubleEndedIterator<Item = &'a RawEntry> + Clone),
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) {
    const WARNING: &str = "ignored: RocksDB is not supported, so this store uses Java's default file layout; remove the \
                           key, at the latest before a Java broker opens the store";
    for key in Section::Broker.fixed_value_keys().iter().filter(|key| LAYOUT_KEYS.contains(&key.name)) {
        let last = entries.clone().rfind(|entry| entry.key == key.name);
        let Some(entry) = last.filter(|entry| !equals_keyword(&entry.value, key.allowed)) else { continue };
        if may_have_data_in_rocksdb(&values.path("storePathRootDir"), host_env) {
            let place = entry.location.clone();
            diagnostics.errors.push(Error::Unsupported {
                place,
                key: key.name,
                value: entry.value.to_string(),
                why: key.why,
            });
        } else {
            diagnostics.warnings.push(&entry.location, key.name, WARNING);
        }
    }
}

/// Returns false only for a new store, and for one that mqcontainer has opened and that has no such database.
fn may_have_data_in_rocksdb(root: &Path, host_env: &HostEnv) -> bool {
    // `HostEnv` has no existence check. A path that cannot be read may exist.
    let may_exist = |path: &Path| !(host_env.read)(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let has_database = ROCKSDB_DIRS.iter().any(|dir| may_exist(&root.join(dir).join("IDENTITY")));
    let is_used = USED_STORE_PATHS.iter().any(|path| may_exist(&root.join(path)));
    has_database || (is_used && !may_exist(&root.join(OWNER_DIR)))
}
