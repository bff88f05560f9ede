//! How far consumers have come, and who waits for the next message.
//!
//! Must not know: who is connected, topics, delay levels, who leads, who waits for another answer.

pub mod filter_budget;
pub mod leases;
pub mod modes;
pub mod offsets;
pub mod pending_pulls;
pub mod reset;
pub mod retry_filter;
pub mod rewinds;
pub mod search;

use modes::RequestModes;
use offsets::ConsumerOffsets;
use pending_pulls::PendingPulls;
use search::Filters;

/// Offsets and held pulls.
#[derive(Debug, Default)]
pub struct Consumption {
    /// `consumerOffset.json`.
    pub offsets: ConsumerOffsets,
    /// Pulls that wait for a message.
    pub pending_pulls: PendingPulls,
    /// What consumers filter by.
    pub filters: Filters,
    /// `messageRequestMode.json`.
    pub modes: RequestModes,
}
