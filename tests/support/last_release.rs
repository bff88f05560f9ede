//! The program of the last release, for the tests of upgrades.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::paths;
use super::shell::Exited;

pub const REVISION: &str = "3b15a70b";
pub const VERSION: &str = "0.1.5";

/// Returns the program that `UPGRADE_FROM` names, or else a debug build of [`REVISION`]. The first build takes minutes,
/// and needs a clone that has that revision.
pub fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    // The path must be absolute, because servers run in directories of their own.
    let named = || Some(std::path::absolute(std::env::var_os("UPGRADE_FROM")?).unwrap());
    PROGRAM.get_or_init(|| named().unwrap_or_else(build))
}

fn build() -> PathBuf {
    let source = paths::target_tmp_dir().join(format!("release-{REVISION}"));
    fs::create_dir_all(&source).unwrap();
    let archive = tempfile::NamedTempFile::new().unwrap();
    let run = |command: &mut Command| drop(Exited::run(command, b"").ok());
    run(Command::new("git").args(["archive", REVISION, "-o"]).arg(archive.path()).current_dir(paths::repository()));
    // The files get the date of the commit, so Cargo finds an earlier build up to date.
    run(Command::new("tar").arg("-xf").arg(archive.path()).current_dir(&source));
    run(Command::new("cargo").args(["build", "--locked", "--target-dir", "target"]).current_dir(&source));
    source.join("target/debug/mqcontainer")
}
