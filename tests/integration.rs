//! Integration tests: the servers, with real sockets and real files.
//!
//! No test here may be skipped. One that needs another server, a privilege or more than 1,024 open files belongs in the
//! target `program` or `faults`.

#![allow(clippy::disallowed_methods, reason = "tests use real files, sockets, clocks and processes")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a panic fails the test, in shared code too")]

#[macro_use]
extern crate mqcontainer_test_support as support;

mod integration {
    pub mod access;
    pub mod container;
    pub mod dledger;
    pub mod log_names;
    pub mod namesrv;
    pub mod pasted_text;
    pub mod remoting;
    pub mod repair;
    pub mod store_compatibility;
    pub mod wire_format;

    // Code that several of the suites above share.
    pub mod application;
}

use integration::*;
