//! What must hold, one file each, every one with a history that it must catch.

pub mod committed;
pub mod convergence;
pub mod election;
pub mod leader_completeness;
pub mod lease;
pub mod matching;
pub mod members;
pub mod monotone;
pub mod persistence;
pub mod quorum;
pub mod votes;
