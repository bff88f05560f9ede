//! TLS for accepted and outgoing connections. The diagram shows how the submodules feed into `server` and `client`.
//!
//! ```text
//! options --> files (read, reload) --> pem (certificates, keys) --> server, client <-- verifier (the peer's chain)
//!                                                                     ^
//!                                       handshakes (limits on their duration, number and CPU time)
//! ```
//!
//! The files are reloaded when they change. A reload replaces the configuration for new connections only, and only if
//! all files are valid together.

use std::path::PathBuf;

mod client;
mod files;
mod handshakes;
mod loaded;
mod options;
mod pem;
mod server;
mod verifier;

pub use client::TlsClient;
pub use files::TlsFiles;
pub use handshakes::HandshakeLimiter;
pub use options::{ClientAuth, KeyPassword, TlsAlgorithms, TlsClientOptions, TlsIdentity, TlsMode, TlsServerOptions};
pub use server::TlsServer;

/// The first byte that every TLS client sends. None of the supported plaintext protocols starts with it.
pub const TLS_FIRST_BYTE: u8 = 0x16;

/// The reason why TLS cannot be set up. The text names the cause and, where possible, the command that fixes it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read or used.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// The options cannot be used.
    #[error("{0}")]
    Options(String),
}

impl TlsError {
    fn file(path: &std::path::Path, problem: impl ToString) -> TlsError {
        TlsError::File { path: path.to_owned(), problem: problem.to_string() }
    }
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> TlsError {
        TlsError::Options(error.to_string())
    }
}
