//! Topic and group requests, and the loading and saving of the metadata files.

pub(crate) mod groups;
pub(crate) mod load;
pub(crate) mod save;
pub(crate) mod tombstone;
pub(crate) mod topics;
