//! The configuration crate, and the built-in file, which only this package can embed.

pub use mqcontainer_config::*;

/// The configuration used when there is no `container.toml`: a NameServer, a master with its slave and a DLedger
/// group on loopback.
pub const BUILT_IN: &str = include_str!("../container.toml");
