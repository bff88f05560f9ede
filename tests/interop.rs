//! Stock RocketMQ clients and tools against our container.
//!
//! The programs in `java/` and `go/` are ours, the client libraries are stock: Java 5.5.0 and 4.9.8 from Maven Central, Go
//! v2.1.2. Each prints `PASS name` or `FAIL name reason`; a test here starts servers, runs one program and reads that.
//!
//! ```text
//!   toolchain   finds java, mvn and go; builds both programs once per content
//!   server      our container, or with INTEROP_PEER=java the Java NameServer and brokers
//!   run         one program: start, deadline, verdict
//!   send consume sql92 order reply retry admin go java_namesrv store_swap replication acting controller dledger dledger_import first_example upgrade
//!               one family of scenarios each
//!   grpc        the gRPC clients of Java, Go, Python, Node and Rust through our Proxy; proxy_remoting: Java's older client through it
//!   prometheus  what a Prometheus makes of our metrics; promtool: what its linter reports
//! ```
//!
//! `INTEROP_PEER=java cargo test --test interop` runs the same scenarios against Java itself, which is how we know that they
//! are right. Without java, mvn, go or prometheus the tests print SKIPPED and pass; with CI=true they fail.

#![allow(clippy::disallowed_methods, reason = "tests start processes and poll them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed expectation is a failed test, in helpers too")]

mod support;

mod interop {
    pub mod acting_master;
    pub mod admin;
    pub mod consume;
    pub mod controller;
    pub mod dledger;
    pub mod dledger_import;
    pub mod first_example;
    pub mod go;
    pub mod grpc;
    pub mod java_namesrv;
    pub mod lite_topics;
    pub mod order;
    pub mod pending_state;
    pub mod pop;
    pub mod prometheus;
    pub mod promtool;
    pub mod proxy_remoting;
    pub mod replication;
    pub mod reply;
    pub mod retry;
    pub mod run;
    pub mod send;
    pub mod server;
    pub mod sql92;
    pub mod store_swap;
    pub mod timers;
    pub mod toolchain;
    pub mod transactions;
    pub mod upgrade;
}

use interop::*;
