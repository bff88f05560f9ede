//! An empty crate that depends on all external crates of the workspace.
//!
//! Cargo enables only the features that the selected packages need, so `cargo test -p` would compile many dependencies
//! again. Every crate therefore has this one as a development dependency. `.ci/run` checks that the features agree.
