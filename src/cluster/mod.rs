//! Cooperation between brokers: NameServer registration, DLedger messaging, and forwarding of messages to other
//! masters.
//!
//! ```text
//! broker's lifecycle task --registration-------> NameServers --group members--> lifecycle task --> broker
//!                         --dledger_transport--> members of its DLedger group, in this process and in others
//!                         --local_masters------> masters of this process, for replication and escape
//! broker -------------------escape-------------> another master
//! ```
//!
//! The arrows `registration`, `dledger_transport`, `local_masters` and `escape` are the submodules. A broker's
//! lifecycle task is the container's task that starts, supervises and stops that broker. To escape is to forward a
//! message that an acting master may not store (Java: `EscapeBridge`).
//!
//! Invariants: an unresponsive NameServer or member does not delay communication with the others. This module only
//! relays information and makes no decisions for a broker. It does not depend on the container's configuration file,
//! ports or restarts, or on what a broker does with the information.

pub(crate) mod dledger_transport;
pub(crate) mod escape;
pub(crate) mod local_masters;
pub mod registration;
pub(crate) mod subscribers;
