//! Tests of the NameServer and the registrar over real loopback sockets.
//!
//! - `requests`: request codes, fields and bodies as admin tools send them.
//! - `registrar`: registration while brokers and NameServers start and stop.
//! - `duplicate_master`: two masters with the same broker name.
//! - `restarts`: what a NameServer answers before its brokers have registered again.
//! - `lookup`: how long the client for NameServers waits.
//!
//! The registrar is the part of a container that registers its brokers with the NameServers.

mod duplicate_master;
pub mod harness;
mod lookup;
mod missing_brokers;
mod registrar;
mod requests;
mod restarts;
