//! The Controller: watches the replicas of each broker name, and makes one that is in sync master when the master is gone.
//!
//! ```text
//! port --> service (the shell) --Input--> machine --Output--> answers, the file, other Controllers, notices, probes
//!                                            |
//!            heartbeats --> liveness ---.    |    every Controller hears them; they are in no log
//!            1001 .. 1013 --> requests --+-> election --> groups --> log (quorum::ReplicatedLog) <--> other Controllers
//! ```
//!
//! All that Controllers agree on is a few hundred bytes for each broker name and changes only when a broker comes or goes. So each entry of their log is
//! a snapshot of all of it, and only the newest entry is kept: one file that does not grow with time, nothing to replay, one way to catch up.
//!
//! Invariants: nobody hears of a change before a majority has it on disk; only a leader that is sure to be the only one decides; a master epoch has one
//! master; a master with a lease is replaced only when the lease is over, it has given up its epoch, or its process has ended for certain.
//! All is pure but `service`, `calls`, `folder` and `java_log`. Must not know: brokers' insides, stores.

mod election;
mod error;
mod groups;
mod java_log;
mod liveness;
mod log;
mod machine;
mod outbound;
mod peer;
mod requests;
mod service;
mod snapshot;
mod status;
mod storage;

pub use error::OpenError;
pub use machine::{Input, Machine, Output, ProbeId};
pub use service::{Handle, start};
pub use status::{AppendStats, COMMIT_BOUNDS_MILLIS, ElectionCounts, GroupStatus, Status};
