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
//! are right. Without java, mvn, go or prometheus the tests say so and pass; with CI=true they fail.

#![allow(clippy::disallowed_methods, reason = "tests start processes and poll them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed expectation is a failed test, in helpers too")]

mod acting;
mod admin;
#[path = "../raft/chance.rs"]
mod chance;
mod consume;
mod controller;
mod dledger;
mod dledger_import;
mod first_example;
mod go;
mod grpc;
mod java_namesrv;
mod lite_topics;
mod order;
mod pending;
mod pop;
mod prometheus;
mod promtool;
mod proxy_remoting;
mod replication;
mod reply;
mod retry;
mod run;
mod send;
mod server;
mod sql92;
mod store_swap;
#[path = "../../examples/support/mod.rs"]
mod support;
mod timers;
mod toolchain;
mod transactions;
mod upgrade;

use support::ports;
