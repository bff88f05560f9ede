//! gRPC over HTTP/2, and its two standard services.
//!
//! ```text
//! port: accepts, a task for each connection --> methods: its calls, in that task --> service, health, reflection
//! wakes: which stay within it                   call: head, messages, trailers      frames: bytes <-> messages, pure
//! authority: a header that h2 would refuse      sieve: headers that need not pass h2  head: those that are read
//! wire: few reads and writes
//! ```
//!
//! Invariants: nothing is allocated by a length that a client has only announced; what waits to be read or written is on its connection's
//! account; a client that does not read loses its own call and holds up no other.

pub mod authority;
mod buffered_socket;
mod call;
pub mod frames;
mod header_filter;
mod health;
mod listener;
pub mod metadata;
mod methods;
mod reflection;
mod wake_coalescing;

pub(super) use call::{Call, Caller, GrpcFailure, Responses};
pub(super) use listener::{accept, spawn_connection};
