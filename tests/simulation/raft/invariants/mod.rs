//! Invariants of the Raft simulation. Each file checks one invariant, and has a test which shows that the check detects
//! a violation.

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
