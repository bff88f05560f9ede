//! RocketMQ remoting transport: servers and clients that exchange frames over sockets.
//!
//! ```text
//!            ┌ driver: one task per connection ───────────────────┐
//!  socket ──>│ inbound: bytes -> frames, many per read            │──> Service::request(Request)
//!  socket <──│ outbound: one vectored write for all that is ready │<── ReplySlot::respond, Connection::{push, call}
//!            └────────────────────────────────────────────────────┘
//!   local        in-process connections, without encoding
//!   local_ports  registry of the ports that can be reached in-process
//!   listener     accepts incoming connections
//!   client       opens outgoing connections
//!   open_set     checks the connections of a listener or client for timeouts, and closes them at shutdown
//!   reservation  delays large requests until their service has memory for them
//!   transport    limits and memory budgets of the whole process
//!   security     TLS, cluster id and trusted load balancers of the whole process
//!   greeting     PROXY header and TLS handshake, on ports that also serve other protocols
//! ```
//!
//! A service handles incoming requests. A call is an outgoing request that awaits a response, and a push is an outgoing
//! one-way request.
//!
//! Invariants:
//! - Every dispatched request gets exactly one response, or its connection is closed. Every call completes.
//! - An idle connection holds no buffer. Requests in flight, partial frames and unwritten bytes each count against a
//!   limit per connection or per process, and each limit has a defined reaction (wait, refuse or close).
//! - A service sees no difference between a socket peer and an in-process peer: both are a [`Connection`].
//! - A peer that sends invalid data, sends too slowly or does not read loses its own connection and affects no other.
//! - A peer that reads steadily keeps its connection however much it requests, because the messages for a response are
//!   read from the store only once the peer has received earlier responses (`backpressure`).
//!
//! The design follows Java's `NettyRemotingServer`, `NettyRemotingClient` and `NettyRemotingAbstract`. Apart from
//! `lookup`, the client for queries to NameServers, this crate must not know about brokers, NameServers or the meaning
//! of request codes. If a service drops a request without responding, this crate responds with SYSTEM_ERROR.

#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

use std::time::Duration;

mod activity;
pub mod address_server;
mod backpressure;
mod budget;
mod client;
mod command_size;
mod connection;
mod counters;
mod driver;
mod greeting;
mod hedged;
mod inbound;
mod limits;
mod listener;
mod local;
mod local_ports;
pub mod lookup;
mod open_set;
mod outbound;
mod outgoing;
pub mod proxy_header;
mod request;
mod reservation;
mod security;
mod transport;

pub use client::Client;
pub use connection::{Connection, ConnectionId};
pub use connection::{OutboundCharge, PushFilter, ReadPermit};
pub use counters::{CloseReason, Counters};
pub use greeting::{Greeter, handshake};
pub use hedged::HedgedCalls;
pub use limits::Limits;
pub use listener::{BACKLOG, Listener, bind};
pub use local_ports::PortAlias;
pub use outgoing::LazyResponse;
pub use request::{Gate, ReplySlot, Request, RequestOutcome, Service, Ticket, UnsentResponse};
pub use request::{POLL_OVERHEAD_BYTES, Provenance};
pub use reservation::LARGE_REQUEST_BYTES;
pub use reservation::{PendingReservation, Reservation};
pub use security::TransportSecurity;
pub use transport::Transport;

pub use mqcontainer_env::{KeyPassword, TlsAlgorithms, TlsClient, TlsClientOptions, TlsError, TlsIdentity};

use std::net::SocketAddr;

/// Why a command could not be handed to a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// The connection is closed.
    #[error("the connection is closed ({})", .0.label())]
    Closed(CloseReason),
    /// The peer does not read fast enough.
    #[error(
        "{frames} frames of {bytes} bytes wait for {remote} to read, which reaches the limit of one connection \
         (limits.outbox_frames, or 64 MiB)"
    )]
    Full {
        /// The peer.
        remote: SocketAddr,
        /// The number of frames that wait to be written.
        frames: usize,
        /// The size of those frames in bytes.
        bytes: usize,
    },
    /// The command may exceed the maximum frame length, according to an upper bound on its encoded length.
    #[error("a command of {length} bytes exceeds the maximum frame length")]
    TooLong {
        /// That upper bound, in bytes.
        length: usize,
    },
}

/// The reason why a call got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request could not be sent.
    #[error(transparent)]
    Push(#[from] PushError),
    /// The connection closed before the response arrived; the peer may have executed the request.
    #[error("the connection was closed ({}) before the response arrived", .0.label())]
    Closed(CloseReason),
    /// No response arrived in time; the peer may have executed the request.
    #[error("no response from {remote} within {timeout:?}")]
    Timeout {
        /// The peer.
        remote: SocketAddr,
        /// The timeout that elapsed.
        timeout: Duration,
    },
    /// Too many calls wait for this peer.
    #[error("{limit} calls to {remote} are already waiting for a response, which is the limit of one connection")]
    TooManyCalls {
        /// The peer.
        remote: SocketAddr,
        /// [`Limits::calls_per_connection`].
        limit: usize,
    },
    /// No connection could be established, so the request was not sent.
    #[error("cannot connect to {address}: {reason}")]
    Connect {
        /// The address as given by the caller.
        address: String,
        /// The error text, usually from the operating system.
        reason: String,
    },
}

impl CallError {
    /// Returns whether the peer's machine has refused the connection. It is then reachable, and nothing listens there.
    #[doc(hidden)]
    #[must_use]
    pub fn is_refused(&self) -> bool {
        // The variant has only the text, which differs in case between the operating system and `io::ErrorKind`.
        let refused = std::io::ErrorKind::ConnectionRefused.to_string();
        matches!(self, CallError::Connect { reason, .. } if reason.to_lowercase().contains(&refused))
    }
}
