//! Commands that do not run a broker service: `bench` measures any cluster, and `import` converts a Java DLedger
//! directory into a store.
//!
//! This module must not depend on the container, and brokers must not depend on it.

pub mod bench;
pub mod import;
