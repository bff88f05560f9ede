//! The NameServer and the registrar over real sockets on the loopback address.
//!
//! `requests`: codes, fields and bodies as tools send them. `registrar`: brokers and NameServers that come and go.
//! `rivals`: two masters of one name.

mod duplicate_master;
mod harness;
mod registrar;
mod requests;
