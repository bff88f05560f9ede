//! The gRPC server over HTTP/2, with the standard health and reflection services.
//!
//! ```text
//! Path of a call: listener --> methods --> the Proxy's service, health or reflection
//!
//! listener         accepts connections and runs one task for each
//! methods          dispatches a connection's calls, which run in that task
//! call             the headers, messages and trailers of one call
//! frames           converts between bytes and messages, without I/O
//! gzip             decompresses a request
//! authority        overwrites the :authority header, because the h2 crate might reject the client's value
//! header_filter    removes headers that h2 need not decode
//! metadata         the headers that the Proxy uses
//! buffered_socket  batches reads and writes
//! wake_coalescing  lets a connection and its calls wake each other without involving the runtime
//! ```
//!
//! Invariants:
//! - No memory is allocated for a length that a client has only announced.
//! - Data that waits to be read or written counts against its connection's share of the Proxy's memory budget.
//! - If a client does not read the responses of a call, only that call fails, and no other call is delayed.

pub mod authority;
mod buffered_socket;
mod call;
pub mod frames;
mod gzip;
mod header_filter;
mod health;
mod listener;
pub mod metadata;
mod methods;
mod reflection;
mod wake_coalescing;

pub(super) use call::{Call, Caller, GrpcFailure, Responses};
pub(super) use listener::{accept, spawn_connection};
