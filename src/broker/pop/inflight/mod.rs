//! Messages that were popped and are not acknowledged yet. Pure.
//!
//! ```text
//! Cursor of a group in a queue:   0  1  2  3  4  5  6  7  8          a lease: one message in flight
//!                                    |     |  |        ^ next
//! Checkpoint: leases that end together   [1]   [3  4]
//!
//! Hidden --its time is over--> Expired --copied to the retry topic--> gone
//!    |                            '--ordered, or no copy can be written--> Visible --popped again from its place--> another checkpoint
//!    '--acknowledged--> gone
//! ```
//!
//! The table is what the records of the revive topic (`records.rs`) add up to, from any place before its oldest checkpoint on.
//!
//! Invariants: a message has one lease at most; no checkpoint is empty; a group's committed offset passes a message in flight only when its
//! checkpoint is safe in the log (`commits.rs`).

mod checkpoint;
pub mod offset_commit;
pub mod order_info;
pub mod records;
mod table;

pub use checkpoint::{Checkpoint, CheckpointId, GroupQueue, Lease, Phase, RevivePlace, Stamp};
pub use table::{Cursor, Leases};
