//! Gives a program that is built from the packaged crate the revision that `cargo package` recorded.
//!
//! It does not ask git, because the whole crate would then be recompiled after every commit.
#![allow(clippy::disallowed_methods, reason = "a build script does not run in the simulator")]

use std::fs;

/// Exists only in the packaged crate.
const VCS_INFO: &str = ".cargo_vcs_info.json";

fn main() {
    // Without this line, Cargo would run the script again after a change to any file.
    println!("cargo::rerun-if-changed=build.rs");
    let Ok(info) = fs::read_to_string(VCS_INFO) else { return };
    println!("cargo::rerun-if-changed={VCS_INFO}");
    if let Some(revision) = short_revision(&info) {
        println!("cargo::rustc-env=MQCONTAINER_CRATE_REVISION={revision}");
    }
}

/// Returns the first eight digits of the commit in `{"git": {"sha1": "..."}}`.
fn short_revision(info: &str) -> Option<&str> {
    let (_, after_key) = info.split_once("\"sha1\"")?;
    after_key.split('"').nth(1)?.get(..8)
}
