//! Receipt handles, which identify a popped message until it is acknowledged (Java: `ExtraInfoUtil`, `KeyBuilder`).
//!
//! 1. The broker builds the offset fields of a pop response with `OffsetInfos`.
//! 2. The consumer parses the response into `Receipts`, from which it derives a `Handle` for each message.
//! 3. To acknowledge a message, the consumer sends its handle to the broker in the `extraInfo` field.
//!
//! Invariant: encoding and then parsing gives the original value.

mod handle;
mod receipts;
#[cfg(test)]
mod tests;

pub use handle::{Handle, Source};
pub use receipts::{OffsetInfos, Receipts};

use super::ids::QueueId;

/// Maximum number of messages in one pop. The broker records each pop in a checkpoint, which tracks the
/// acknowledgements in a 32-bit mask.
pub const BATCH_MAX: usize = 32;

/// Part of the remark with which a broker rejects a pop that arrives after its long-polling timeout has already
/// expired. The response code is that of an empty poll, so only this text distinguishes the two.
pub const LATE_POP_REMARK: &str = "pop message is timeout too much";

/// The revive queue id that marks the handle of an ordered pop. No queue with this id exists.
pub const ORDERED_REVIVE_QUEUE: QueueId = QueueId(999);

/// The error for a malformed handle or field of a pop response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {text:?}, expected {expected}")]
pub struct ReceiptError {
    field: &'static str,
    text: String,
    expected: &'static str,
}

impl ReceiptError {
    fn new(field: &'static str, text: &str, expected: &'static str) -> ReceiptError {
        ReceiptError { field, text: text.chars().take(128).collect(), expected }
    }
}
