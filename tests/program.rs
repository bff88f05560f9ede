//! Tests of what users run from a shell: the commands, Java's start scripts, the load generator and the examples.
//! The tests of the archive and of load balancers are here too, because they need MinIO, nginx and HAProxy.

#![allow(clippy::disallowed_methods, reason = "tests use real files, sockets, clocks and processes")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a panic fails the test, in shared code too")]

use mqcontainer_test_support as support;

mod program {
    pub mod accepted_messages;
    pub mod archive;
    pub mod cluster_file;
    pub mod commands;
    pub mod consumer_rollouts;
    pub mod dev;
    pub mod example_files;
    pub mod examples;
    pub mod first_steps;
    pub mod java_commands;
    pub mod load_balancers;
    pub mod load_generator;
    pub mod log_targets;
    pub mod order;
    pub mod progress;
    pub mod typed_input;
}
