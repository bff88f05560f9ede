//! The reasons why a backup or a restore fails.

use std::io;
use std::path::{Path, PathBuf};

use crate::commands;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A file cannot be read or written, or the store is invalid.
    #[error(transparent)]
    Store(#[from] mqcontainer_store::Error),
    /// A file of a backup is not what was written.
    #[error("the backup is corrupt: {} {problem}; use another backup or another copy of this one", path.display())]
    Corrupt { path: PathBuf, problem: String },
    /// The command cannot do what was asked. The text says why, and what to do.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// Returns a function that converts the failure of `action` on `path`, for `map_err`.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Store(mqcontainer_store::Error::io(action, path)(source))
    }
}

impl From<Error> for commands::Error {
    fn from(error: Error) -> commands::Error {
        commands::Error::Failed(error.to_string())
    }
}

/// Converts the error for a missing file to `None`.
pub(super) fn none_if_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
