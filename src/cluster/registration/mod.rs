//! Registration of brokers with NameServers, through one registrar for the whole container (Java: `BrokerOuterAPI`,
//! `BrokerController.registerBrokerAll`).
//!
//! ```text
//! Registrar (handle) --mailbox--> registrar task: plan (pure) --calls--> one short task per call --> NameServer
//!                                      ^------- outcome, connection closed ------------------------------'
//! ```
//!
//! The plan and the requests are in `broker/registration/`.
//!
//! Invariants: per NameServer and broker, at most one registration, one heartbeat and one member query are in flight,
//! and none waits for another. No NameServer delays another. When a connection closes, the NameServer drops the brokers
//! that registered over it, so the registrar registers them again immediately. A pre-online broker (one that is still
//! catching up) is not registered anywhere.
//!
//! Every registration lists all topics, because a Java NameServer refuses an incremental registration of one topic from
//! a broker that it does not know. It says so in its header, and an mqcontainer NameServer then removes the routes of
//! the topics that a master no longer has. The body is JSON, or in Java's compressed form if the JSON would exceed a frame.

mod discovery;
mod dns_lookup;
mod registrar;

pub use mqcontainer_broker::registration::{ActingMasterOptions, NameServerStatus, Registration};
pub(crate) use mqcontainer_broker::registration::{DuplicateMaster, RegistrationUpdate};
pub use registrar::Registrar;
