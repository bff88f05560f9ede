//! Loads and saves `config/users.json`, which holds the broker's users and policies.
//!
//! `users.json.bak` is a second copy of the same content, not the previous version: falling back to an older file could
//! restore a revoked right.

use std::io;
use std::path::{Path, PathBuf};

use mqcontainer_auth::users_file::{Content, decode, encode};
use mqcontainer_env::Disk;

const FILE_NAMES: [&str; 2] = ["users.json", "users.json.bak"];

/// Why a broker's users and policies could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// Neither copy of the file is valid.
    #[error(
        "{path} cannot be read ({reason}), and there is no valid second copy; restore it, or remove users.json and \
         users.json.bak to start with the users of the configuration and of the other replicas"
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The error.
        reason: String,
    },
    /// The ACL 1.0 files cannot be read.
    #[error("migrateAuthFromV1Enabled is set, but the ACL 1.0 files cannot be read: {0}")]
    Migration(String),
    /// A user from the configuration is invalid.
    #[error("the user {name:?} of the configuration cannot be created: {reason}")]
    InvalidConfiguredUser {
        /// The user's name.
        name: String,
        /// The error.
        reason: String,
    },
}

/// Writes both copies, with mode 0600.
pub(super) fn save(disk: &dyn Disk, dir: &Path, content: &Content) -> io::Result<()> {
    let bytes = encode(content);
    FILE_NAMES.iter().try_for_each(|name| disk.replace_private(&dir.join(name), &bytes))
}

/// Reads the first valid copy, and returns its content and whether both copies are valid and equal. Returns `None` if
/// neither exists.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<(Content, bool)>, LoadError> {
    let [first, second] = FILE_NAMES.map(|name| {
        let path = dir.join(name);
        match disk.read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => Some(Err((path, error.to_string()))),
            Ok(bytes) => Some(decode(&bytes).map_err(|reason| (path, reason))),
        }
    });
    match (first, second) {
        (None, None) => Ok(None),
        (Some(Ok(first)), second) => {
            let copies_match = matches!(&second, Some(Ok(second)) if *second == first);
            Ok(Some((first, copies_match)))
        }
        (_, Some(Ok(second))) => {
            tracing::warn!(dir = %dir.display(), "users.json is missing or corrupt; restoring it from users.json.bak");
            Ok(Some((second, false)))
        }
        (Some(Err((path, reason))), _) | (None, Some(Err((path, reason)))) => Err(LoadError::Corrupt { path, reason }),
    }
}
