//! The load generator of `mqcontainer bench`: a client that measures any RocketMQ cluster, mqcontainer or Java.
//!
//! ```text
//! arguments --validated--> Workload    cluster (routes, topic creation, heartbeats) --> targets: a topic's queues
//!                          |
//!      workers (one per connection to a broker): send | consume ---pipeline---> brokers
//!                          |      schedule: when the next request is due
//!                          v
//!  recorders, at least one per broker --every second--> progress --> report: table, JSON
//!                                        env::ProcessUsage of the server processes
//! ```
//!
//! A worker is a task that owns one connection (called its pipeline) and handles all requests on it. The connection has
//! a fixed number of slots, each for one request in flight. A recorder collects the counts and latencies of one or more
//! workers of the same broker.
//!
//! Invariants:
//! - In an open loop (a fixed request rate), latency is measured from the time a request was due, however long it
//!   waited for a free slot. Otherwise the requests that a stalled server delayed would be missing from the latencies
//!   (coordinated omission). Delay caused by the generator itself while slots were free is not counted.
//! - The warm-up appears only in the progress output. The servers' CPU time is read at the start and end of the
//!   measurement.
//! - Memory does not grow with the number of messages: only histograms, counts by response code and one sample per
//!   second are kept.
//!
//! The module `colocated` starts its own brokers. It uses the send and consume workloads to compare brokers that share
//! a process with brokers that each have their own.
//!
//! The modules `schedule`, `interval`, `steady_state`, `message` and `report` do no I/O. Nothing in `bench` may depend
//! on broker internals, stores or the container.

mod arguments;
#[doc(hidden)]
pub mod chart;
mod cluster;
mod colocated;
mod completion;
mod consume;
#[doc(hidden)]
pub mod deployment;
mod interval;
mod machine;
mod message;
mod pipeline;
mod progress;
mod report;
mod run;
mod schedule;
mod send;
mod servers;
#[doc(hidden)]
pub mod stats;
mod steady_state;
mod stored_count;

pub use arguments::Arguments;
pub use run::run;

/// The reasons why a benchmark can fail.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options are invalid or conflict with each other, or a signal ended the run that they ask for.
    #[error("{0}")]
    Arguments(String),
    /// The load generator could not set up its threads, signal handlers or server processes.
    #[error("cannot start: {0}")]
    Start(#[source] std::io::Error),
    /// A request that must succeed before the load can start got no response.
    #[error("{what} at {address}: {source}")]
    Call {
        /// The purpose of the request.
        what: &'static str,
        /// The server's address.
        address: String,
        /// The reason why there was no response.
        #[source]
        source: mqcontainer_remoting::CallError,
    },
    /// A server responded with an error code.
    #[error("{what} at {address}: code {code} {}: {remark}", mqcontainer_protocol::codes::response_name(*.code).unwrap_or("unknown"))]
    Refused {
        /// The purpose of the request.
        what: &'static str,
        /// The server's address.
        address: String,
        /// The response code.
        code: i32,
        /// The response's remark.
        remark: String,
    },
    /// A response could not be decoded.
    #[error("{what} at {address}: {reason}")]
    Malformed {
        /// The purpose of the request.
        what: &'static str,
        /// The server's address.
        address: String,
        /// The decoding error.
        reason: String,
    },
    /// The NameServer knows no master on which the topic could be created.
    #[error("the NameServer {namesrv} knows no master broker")]
    NoBroker {
        /// The NameServer's address.
        namesrv: String,
    },
    /// The topic's route has no usable queue, or did not appear in time after the topic was created.
    #[error("topic {topic} has no {access} queue at {namesrv} after {waited_s} s")]
    NoQueue {
        /// The topic.
        topic: String,
        /// "writable" or "readable".
        access: &'static str,
        /// The NameServer.
        namesrv: String,
        /// The time spent waiting for the route, in seconds.
        waited_s: u64,
    },
    /// A process given with `--server-pid` cannot be inspected.
    #[error("--server-pid {pid}: {source}")]
    Server {
        /// The process ID.
        pid: u32,
        /// The operating system error.
        #[source]
        source: std::io::Error,
    },
    /// A file could not be written.
    #[error("cannot write {path}: {source}")]
    Write {
        /// The file.
        path: String,
        /// The operating system error.
        #[source]
        source: std::io::Error,
    },
    /// No request succeeded.
    #[error("no request succeeded: {reasons}")]
    NothingDone {
        /// Errors with their counts.
        reasons: String,
    },
}
