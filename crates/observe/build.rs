//! Finds the revision of a program that is built from the source archive or from the packaged crates.
//!
//! It does not ask git, because most crates would then be recompiled after every commit.
#![allow(clippy::disallowed_methods, reason = "a build script does not run in the simulator")]

use std::fs;

/// `git archive` replaces this placeholder with the commit (see `.gitattributes`).
const ARCHIVED_COMMIT: &str = "$Format:%H$";

/// Exists only in the packaged crate.
const VCS_INFO: &str = ".cargo_vcs_info.json";

fn main() {
    // Without this line, Cargo would run the script again after a change to any file.
    println!("cargo::rerun-if-changed=build.rs");
    if let Some(commit) = archived_commit().or_else(packaged_commit) {
        println!("cargo::rustc-env=MQCONTAINER_CRATE_REVISION={commit:.8}");
    }
}

fn archived_commit() -> Option<String> {
    (!ARCHIVED_COMMIT.starts_with('$')).then(|| ARCHIVED_COMMIT.to_owned())
}

/// Returns the commit that `cargo package` recorded as `{"git": {"sha1": "..."}}`.
fn packaged_commit() -> Option<String> {
    let info = fs::read_to_string(VCS_INFO).ok()?;
    println!("cargo::rerun-if-changed={VCS_INFO}");
    let (_, after_key) = info.split_once("\"sha1\"")?;
    after_key.split('"').nth(1).map(str::to_owned)
}
