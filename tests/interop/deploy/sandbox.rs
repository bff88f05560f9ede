//! Isolation of a test from the machine. The test binary runs the test again in new network, mount, PID and UTS
//! namespaces. When the test exits, the kernel removes all its processes, interfaces and mounts.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::debian_root::debian_root;
use super::network::{HOST_NAME, Network};
use super::{clients, run};
use crate::support::skip;

/// The environment variable that names the scratch directory. It is set only in the run inside the namespaces.
const SCRATCH_ENV_VAR: &str = "DEPLOY_TEST_SCRATCH";

const UNSHARE_FLAGS: [&str; 6] = ["--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// The machine as a test sees it. It plays the Docker host or the Kubernetes node.
pub struct Sandbox {
    pub network: Network,
    pub debian_root: PathBuf,
    scratch: PathBuf,
    directory_count: Cell<u32>,
}

/// Runs `body` in a sandbox. The test is skipped unless it runs as root, because the Linux containers that the tests
/// start need several user ids.
pub fn run_in_sandbox(body: impl FnOnce(&Sandbox)) {
    if let Some(scratch) = std::env::var_os(SCRATCH_ENV_VAR) {
        return body(&Sandbox::create(scratch.into()));
    }
    let probe = Command::new("unshare").args(UNSHARE_FLAGS).args(["ip", "link", "add", "type", "veth"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("needs `unshare`, `ip` and the rights of root");
    }
    // Downloads must happen here, because the sandbox has no route to the outside.
    if debian_root().is_none() || !clients::build() {
        return;
    }
    let scratch = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    // The harness names a test's thread after the test.
    let test = std::thread::current().name().unwrap().to_owned();
    let mut unshare = Command::new("unshare");
    unshare.args(UNSHARE_FLAGS).arg(std::env::current_exe().unwrap()).args(["--exact", &test, "--nocapture"]);
    let output = unshare.env(SCRATCH_ENV_VAR, scratch.path()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    // A wrong test name would run no test and still succeed.
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{test}: {}", output.status);
}

impl Sandbox {
    fn create(scratch: PathBuf) -> Sandbox {
        run(Command::new("hostname").arg(HOST_NAME));
        let network = Network::create(&scratch);
        Sandbox { network, debian_root: debian_root().unwrap(), scratch, directory_count: Cell::new(0) }
    }

    /// Creates an empty directory that is deleted after the test.
    pub fn new_directory(&self, purpose: &str) -> PathBuf {
        let number = self.directory_count.replace(self.directory_count.get() + 1);
        let directory = self.scratch.join(format!("{number}-{purpose}"));
        fs::create_dir(&directory).unwrap();
        directory
    }

    /// Creates a directory with one file, and returns the directory.
    pub fn directory_with_file(&self, name: &str, contents: &str) -> PathBuf {
        let directory = self.new_directory("files");
        fs::write(directory.join(name), contents).unwrap();
        directory
    }

    /// Mounts a writable copy of the file system `base`, and returns the copy. `base` itself never changes.
    pub fn overlay(&self, base: &Path) -> PathBuf {
        let [changes, work, merged] = ["changes", "work", "root"].map(|purpose| self.new_directory(purpose));
        let options = format!("lowerdir={},upperdir={},workdir={}", base.display(), changes.display(), work.display());
        run(Command::new("mount").args(["-t", "overlay", "-o", &options, "overlay"]).arg(&merged));
        merged
    }
}

/// Makes the file or directory `source` appear at `target`, which is created if it is missing.
pub fn bind_mount(source: &Path, target: &Path, is_read_only: bool) {
    if source.is_dir() {
        fs::create_dir_all(target).unwrap();
    } else if !target.exists() {
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::write(target, "").unwrap();
    }
    run(Command::new("mount").args(["-o", if is_read_only { "bind,ro" } else { "bind" }]).args([source, target]));
}
