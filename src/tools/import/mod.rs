//! `mqcontainer import`: the directory of a Java broker in DLedger mode in, an ordinary store out.
//!
//! ```text
//!  --from ROOT --source--> rows of files: [commitlog/ ...] dledger-n0/data/ ...          (row, read only)
//!  --from ROOT --source--> ...
//!                 |  choose: last term, then last index, as an election would
//!                 v
//!  walk: entry by entry (protocol::dledger_entry, checks) --record--> place: its new PHYSICALOFFSET --> target: commitlog/
//!                 |                                          '--> account: what was met            config/*.json copied
//!                 '-- the end: torn, or damage with entries behind it                                  |
//!  report <--- rename <to>.importing to <to> <--- stop in order <--- Store::open builds queues and index from the log
//! ```
//!
//! A DLedger log is a row of entries, each with a head of 48 bytes before the message; the queues point to the message. Without the heads
//! messages move, so their PHYSICALOFFSET changes, and with it the `offsetMsgId` by which a client may have remembered one. Queue offsets
//! stay, so consumers go on where they were.
//!
//! Which entries: all that are whole, also those behind the committed index of DLedger's checkpoint. That file is written every few
//! seconds, so entries behind it may have been acknowledged, and none of these may be lost; those that were not may appear, as after any
//! failed send. (Java does the same: a member that starts alone commits what it has.)
//!
//! Invariants: the source is opened for reading only, its lock is held shared; a target is whole and durable before it has its name; an end of
//! the log is believed only if no later entry stands behind it; every record is checked when it is read, when it is placed, and once more
//! when queues are built.
//!
//! `protocol::dledger_entry`, `choose`, `place`, `account` and `report` are pure. Must not know: who will serve the store.

mod arguments;
mod error;
mod log_files;
mod relocate;
mod report;
mod run;
mod scan;
mod selection;
mod settings;
mod source;
mod stats;
mod target;
#[cfg(test)]
mod tests;

pub use crate::protocol::dledger_entry::EntryCorruption;
pub use arguments::Arguments;
pub use error::ImportError;
pub use run::{ImportContext, run};
