//! In-flight messages: popped and not yet acknowledged (Java: `PopCheckPoint`). This module does no I/O.
//!
//! A *lease* is the record of one in-flight message. A *checkpoint* groups the leases that expire together. A *cursor*
//! holds a group's leases in one queue and the next offset to pop. The diagram shows one cursor, and below it the
//! phases of a checkpoint.
//!
//! ```text
//! Queue offsets:   0  1  2  3  4  5  6  7  8
//! Leases:             |     |  |        ^ the cursor's next offset
//! Checkpoints:       [1]   [3  4]
//!
//! Invisible --invisible time ends--> Expired --copied to the retry topic--> removed
//!    |                                  '--ordered POP, or copy fails--> Visible --popped again--> new checkpoint
//!    '--acknowledged--> removed
//! ```
//!
//! The revive topic stores checkpoints and acknowledgements (`records.rs`). Replaying it from any offset before the
//! oldest checkpoint rebuilds the `LeaseTable`.
//!
//! Invariants:
//! - A message has at most one lease, and no checkpoint is empty.
//! - The group's committed consumer offset moves past an in-flight message only after the message's checkpoint is
//!   durable. A crash could otherwise lose the checkpoint, and the message would never be redelivered
//!   (`offset_commit.rs`).

pub(crate) mod checkpoint;
pub(crate) mod offset_commit;
pub(crate) mod order_info;
pub(crate) mod records;
pub(crate) mod table;

pub(crate) use checkpoint::{Checkpoint, CheckpointId, CheckpointKey, GroupQueue, Lease, Phase, RevivePosition};
pub(crate) use table::{Cursor, LeaseTable};
