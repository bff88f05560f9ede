//! The error for an unusable state file of a DLedger member or of a replica in Controller mode.

use std::path::PathBuf;

use crate::raft::HardStateFileError;

/// Why a member does not know what it has promised.
#[derive(Debug, thiserror::Error)]
pub enum StateFileError {
    /// The file cannot be read or written.
    #[error("{}: {reason}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error.
        reason: String,
    },
    /// The file is damaged.
    #[error("{}: {reason}; without it this member could vote twice in a term: take it out of the group, empty its store, and add it again", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: HardStateFileError,
    },
}
