//! A minimal Debian root file system with systemd. It stands in for the base of the Docker image, and for a machine
//! that installs the Debian package.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::run;
use crate::toolchain::is_installed;

/// Returns the root, which is downloaded once and then cached, or `None` if debootstrap is missing. It has this
/// machine's Debian release, so that it can run the programs that are built here.
pub fn debian_root() -> Option<PathBuf> {
    if !is_installed("debootstrap", "--version") {
        return None;
    }
    let release = run(Command::new("sh").args(["-c", ". /etc/os-release && printf %s \"$VERSION_CODENAME\""]));
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("interop-debian-{release}"));
    fs::create_dir_all(&cache).unwrap();
    let lock = File::create(cache.join("lock")).unwrap();
    lock.lock().unwrap();
    let (root, done_marker) = (cache.join("root"), cache.join("done"));
    if !done_marker.exists() {
        // debootstrap mounts /proc in the root. In its own mount namespace, an interrupted run leaves no mount behind.
        let mut debootstrap = Command::new("unshare");
        debootstrap.args(["--mount", "debootstrap", "--variant=minbase", "--include=systemd", &release]);
        if root.exists() {
            fs::remove_dir_all(&root).unwrap();
        }
        run(debootstrap.arg(&root).args(configured_mirror(&release)));
        fs::write(done_marker, "").unwrap();
    }
    Some(root)
}

/// Returns the mirror from which this machine's apt installs `release`.
fn configured_mirror(release: &str) -> Option<String> {
    let filter = format!("Release: {release}");
    let mirrors = run(Command::new("apt-get").args(["indextargets", "--format", "$(REPO_URI)", &filter]));
    mirrors.lines().next().map(str::to_owned)
}
