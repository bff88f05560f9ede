//! What brokers do together: who is there, who leads a group, and messages that another one is to store.
//!
//! ```text
//! container (a broker's life) --registration--> NameServers --who is there--> the life, and from it the broker
//!                             --members-------> members of its DLedger group, in this process and in others
//!                             --masters-------> the masters of this process: whom a slave follows, who takes a message
//! broker --------------------- escape --------> another master
//! ```
//!
//! Invariants: a NameServer or member that does not answer holds up no other; nothing here decides for a broker, it only says what others said.
//! Must not know: the container's configuration file, ports and restarts; what a broker does with what it hears.

pub(crate) mod dledger_transport;
pub(crate) mod escape;
pub(crate) mod local_masters;
pub mod registration;
