//! Sockets <-> frames, both directions.
//!
//! ```text
//!            ┌ driver: one task per connection ───────────────────┐
//!  socket ──>│ inbound: bytes -> frames, many per read            │──> Service::request(Request { command, reply, connection })
//!  socket <──│ outbound: one vectored write for all that is ready │<── ReplySlot::answer, Connection::push, Connection::call
//!            └────────────────────────────────────────────────────┘
//!   local ─ the same between two connections of this process, without bytes      own_ports ─ who can be reached so
//!   listener ─ accepts, sweeps and drains its open_set of connections       client ─ the same for outgoing ones
//!   transport ─ limits and budgets of the whole process                    greeting ─ PROXY header and TLS, on ports that ask for it
//! ```
//!
//! Invariants:
//! - Every request handed out is answered exactly once or its connection is closed; every call ends.
//! - A connection that waits holds no buffer. What it holds else is counted: requests without answer, parts of frames,
//!   bytes to be written, each against a limit per connection or process, each with a reaction (wait, refuse, close).
//! - Whether a peer has a socket or is in this process makes no difference to who serves it: both are a [`Connection`].
//! - A peer that sends nonsense, drips, or does not read loses its own connection and nothing else.
//! - A peer that reads steadily keeps its connection, however much it asked for: what it is to get is read when it has room (`pace`).
//!
//! Follows Java's `NettyRemotingServer`, `NettyRemotingClient` and `NettyRemotingAbstract`.
//! Must not know: what a code means (it only answers code 1 for a request that was given up), brokers, NameServers.

use std::time::Duration;

mod activity;
mod backpressure;
mod budget;
mod client;
mod connection;
mod counters;
mod driver;
mod greeting;
mod inbound;
mod limits;
mod listener;
mod local;
mod local_ports;
mod open_set;
mod outbound;
mod outgoing;
mod proxy_header;
mod request;
mod transport;
mod weight;

pub use client::Client;
pub use connection::{Connection, ConnectionId};
pub(crate) use connection::{OutboundCharge, ReadPermit};
pub use counters::{CloseReason, Counters};
pub use greeting::{Greeter, handshake};
pub use limits::Limits;
pub use listener::{BACKLOG, Listener, bind};
pub use outgoing::LazyResponse;
pub use request::{Gate, ReplySlot, Request, RequestOutcome, Service, Ticket, UnsentResponse};
pub use transport::Transport;

use std::net::SocketAddr;

/// Why a command could not be handed to a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// The connection is closed.
    #[error("the connection is closed ({})", .0.label())]
    Closed(CloseReason),
    /// The peer does not read fast enough.
    #[error("{frames} frames of {bytes} bytes wait for {remote} to read")]
    Full {
        /// The peer.
        remote: SocketAddr,
        /// Frames waiting.
        frames: usize,
        /// Their bytes.
        bytes: usize,
    },
    /// No frame can carry it.
    #[error("a command of {length} bytes is longer than a frame may be")]
    TooLong {
        /// Its bytes, about.
        length: usize,
    },
}

/// Why a call got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// It could not be sent.
    #[error(transparent)]
    Push(#[from] PushError),
    /// The connection ended before the answer came; the peer may have done what was asked.
    #[error("the connection was closed ({}) before the answer came", .0.label())]
    Closed(CloseReason),
    /// No answer in time; the peer may have done what was asked.
    #[error("no answer from {remote} within {timeout:?}")]
    Timeout {
        /// The peer.
        remote: SocketAddr,
        /// How long was waited.
        timeout: Duration,
    },
    /// Too many calls wait for this peer.
    #[error("{limit} calls wait for {remote} already")]
    TooManyCalls {
        /// The peer.
        remote: SocketAddr,
        /// [`Limits::calls_per_connection`].
        limit: usize,
    },
    /// There is no connection.
    #[error("cannot connect to {address}: {reason}")]
    Connect {
        /// As it was given.
        address: String,
        /// What the operating system says.
        reason: String,
    },
}
