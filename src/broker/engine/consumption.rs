//! How far consumers have come, and who waits for the next message.
//!
//! Must not know: who is connected, topics, delay levels, who leads, who waits for another answer.

use crate::broker::filter::sql::FilterCache;
use crate::broker::offsets::ConsumerOffsets;
use crate::broker::pop::request_modes::RequestModes;
use crate::broker::pull::long_poll::PendingPulls;

/// Offsets and held pulls.
#[derive(Debug, Default)]
pub struct Consumption {
    /// `consumerOffset.json`.
    pub offsets: ConsumerOffsets,
    /// Pulls that wait for a message.
    pub pending_pulls: PendingPulls,
    /// What consumers filter by.
    pub filters: FilterCache,
    /// `messageRequestMode.json`.
    pub request_modes: RequestModes,
}
