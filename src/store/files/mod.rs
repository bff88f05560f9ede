//! The store's files.

pub(crate) mod layout;
pub(super) mod open_files;
pub mod owner;
