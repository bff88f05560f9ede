//! Invariants of the broker simulations. Each file holds one invariant and a test with a violation that it must detect.

pub mod acknowledged;
pub mod converged;
pub mod delay_bounds;
pub mod delayed_delivery;
pub mod durable_hard_state;
pub mod durable_metadata;
pub mod epochs;
pub mod follower_admission;
pub mod lease;
pub mod log_agreement;
pub mod master_completeness;
pub mod offset_continuity;
pub mod ordered;
pub mod prefix;
pub mod quorum;
pub mod ready;
pub mod replicated;
pub mod safe_truncation;
pub mod single_leader;
pub mod single_response;
pub mod single_vote;
pub mod stable_offsets;
pub mod store_ownership;
pub mod unique_offsets;
pub mod visibility;
