//! Deterministic simulations: production code runs on simulated time, disks and networks. A seed chooses the faults.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a panic fails the test, also in shared helpers")]

use mqcontainer_test_support as support;

mod simulation {
    pub mod brokers;
    pub mod quorum;
    pub mod raft;
    pub mod store;

    // Code that several of the suites above share.
    pub mod disk;
    pub mod light_queues;
    pub mod runner;
}

use simulation::*;
