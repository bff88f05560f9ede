//! A host's own program file, which a test can replace while the host runs.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Host;
use crate::shell::Exited;

impl Host {
    /// Makes the host start its program through a path of its own.
    pub(super) fn install_link(&mut self) {
        symlink(&self.program, self.installed_path()).unwrap();
        self.program = self.installed_path();
    }

    /// Replaces the program file of a host that was built with `installed()`.
    pub fn install_copy(&self, program: &Path) {
        self.install(program, "");
    }

    /// Like [`Host::install_copy`], with the text of a script.
    pub fn install_script(&self, text: &str) {
        self.install(Path::new("/dev/stdin"), text);
    }

    /// A child writes the file. A descriptor of this process could leak into another test's child and keep it busy.
    fn install(&self, source: &Path, input: &str) {
        fs::remove_file(self.installed_path()).unwrap();
        Exited::run(Command::new("install").arg(source).arg(self.installed_path()), input.as_bytes()).ok();
    }

    /// Returns whether the process that the test has started now runs the host's program file.
    pub fn runs_installed_program(&self) -> bool {
        let running = fs::metadata(format!("/proc/{}/exe", self.pid())).unwrap();
        running.ino() == fs::metadata(self.installed_path()).unwrap().ino()
    }

    /// Returns how often the container has accepted a restart.
    pub fn restarts(&self) -> usize {
        self.log().matches("restarting program=").count()
    }

    fn installed_path(&self) -> PathBuf {
        self.file.path().with_extension("bin")
    }
}
