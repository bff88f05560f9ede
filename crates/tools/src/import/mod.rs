//! `mqcontainer import`: converts the directory of a Java broker in DLedger mode into an ordinary store, one with the
//! commit log format of a broker without DLedger.
//!
//! Each `--from` names the directory of one member of the DLedger group. The submodules work in this order:
//!
//! 1. `source` and `log_files` open each member's log: `dledger-n0/data/`, preceded by `commitlog/` if there is one.
//! 2. `selection` picks the log with the highest last term, then the highest last index, as an election would.
//! 3. `scan` validates each entry. It distinguishes a torn tail (an incomplete last entry left by a crash) from
//!    corruption, which has valid entries after it.
//! 4. `relocate` rewrites PHYSICALOFFSET, the field in which a record stores its own commit log offset, and `stats`
//!    counts the records.
//! 5. `target` writes the records to `commitlog/` in `<to>.importing`, and `config/*.json` is copied there.
//!    `Store::open` builds the queues and the index. After a graceful shutdown, the directory is renamed to `<to>`.
//! 6. `report` describes the result.
//!
//! A DLedger log is a sequence of entries, each with a 48-byte header before the message. A consume queue entry points
//! past that header, at the message. Removing the headers moves the messages, which changes their PHYSICALOFFSET and
//! any `offsetMsgId` that a client may have saved. Queue offsets do not change, so consumers resume where they stopped.
//!
//! All complete entries are imported, including those after the committed index in DLedger's checkpoint. That file is
//! written only every few seconds, so later entries may have been acknowledged and must not be lost. The imported store
//! may therefore contain messages whose send was never acknowledged, which can happen after any failed send. (Java does
//! the same: a member that starts alone commits all its entries.)
//!
//! Invariants:
//! - The source is opened read-only, under a shared lock.
//! - The target gets its final name only when it is complete and durable.
//! - A position without a valid entry counts as the end of the log only if no valid entry follows it.
//! - Every record is validated when it is read, when it is relocated, and again when the consume queues are built.
//!
//! `protocol::dledger_entry`, `selection`, `relocate`, `stats` and `report` do no I/O. This module must not depend on
//! the broker that will serve the store.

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

pub use arguments::Arguments;
pub use error::ImportError;
pub use mqcontainer_protocol::dledger_entry::EntryCorruption;
pub use run::{ImportContext, run};
