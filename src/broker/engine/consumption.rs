//! Consumption state: consumer offsets, suspended pulls, filters and request modes.
//!
//! This state must not depend on connected clients, topics, delay levels, leadership or other pending responses.

use crate::broker::filter::sql::FilterCache;
use crate::broker::offsets::ConsumerOffsets;
use crate::broker::pop::request_modes::RequestModes;
use crate::broker::pull::long_poll::PendingPulls;

/// Consumer offsets, suspended pulls, filters and request modes.
#[derive(Debug, Default)]
pub struct Consumption {
    /// `consumerOffset.json`.
    pub offsets: ConsumerOffsets,
    /// Pulls that wait for a message.
    pub pending_pulls: PendingPulls,
    /// The parsed SQL92 expressions of subscriptions.
    pub filters: FilterCache,
    /// `messageRequestMode.json`.
    pub request_modes: RequestModes,
}
