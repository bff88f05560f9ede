//! The error for an unusable state file of a DLedger member or of a replica in Controller mode.

use std::path::PathBuf;

use mqcontainer_raft::HardStateFileError;

/// The reason why a broker cannot load or save its election state or replica identity.
#[derive(Debug, thiserror::Error)]
pub enum StateFileError {
    /// The file cannot be read or removed, or a replica's identity file is malformed or belongs to another broker.
    #[error("{}: {reason}", path.display())]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The text of the error.
        reason: String,
    },
    /// The file cannot be replaced.
    #[error(transparent)]
    Write(#[from] mqcontainer_store::Error),
    /// The file with a DLedger member's Raft term and vote is corrupt.
    #[error("{}: {reason}; keep the other members running, and remove only this file. This member then keeps its \
         messages, and its vote counts only in a unanimous election until it has caught up", path.display())]
    Corrupt {
        /// The path of the file.
        path: PathBuf,
        /// The reason why the content is invalid.
        reason: HardStateFileError,
    },
}
