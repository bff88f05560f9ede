//! Escape bridge (Java: `EscapeBridge`). A slave that acts as master may not store messages itself, so the bridge
//! forwards them to another master.
//!
//! ```text
//! broker --EscapeRequest--> mailbox --> one task per message --send (310)--> each candidate in order:
//!                                         1. masters of this process with the same cluster and another name
//!                                         2. with enableRemoteEscape, the masters in the topic's route
//!                                       Ok once a candidate stores it; Err with the cause or remedy if all fail
//! ```
//!
//! Local and remote masters both get an ordinary producer send over a socket. A master therefore stores the message
//! only if it has the topic or may create it automatically, and a pre-online master (one that is still catching up)
//! accepts nothing. In contrast, Java writes directly into the store of another broker in the container, regardless of
//! that broker's topics, cluster and state, so consumers may never find the message.
//!
//! Invariants: per broker, at most 256 messages are queued and 16 are in flight. Each master is tried once per message.
//! A message may be duplicated if a master stored it and the response was lost, but it is never reported as stored when
//! it is not. The caller decides which messages to forward.

mod bridge;
mod candidates;
mod message;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub(crate) use bridge::{EscapeContext, start};
