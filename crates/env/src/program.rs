//! The program file from which this process was started, and the replacement of the process by that file.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, SystemTime};

use rustix::fs::{MemfdFlags, memfd_create};

/// Maximum number of bytes that are kept from the end of a trial's output.
const OUTPUT_BYTES_MAX: u64 = 4096;

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a trial may take to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// The path with which this process was started. Another file may have taken that path since.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    running: FileVersion,
}

/// Tells a file from its replacement without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    size: u64,
    modified_at: SystemTime,
}

impl FileVersion {
    fn of(path: &Path) -> io::Result<FileVersion> {
        let metadata = fs::metadata(path)?;
        Ok(FileVersion { inode: metadata.ino(), size: metadata.len(), modified_at: metadata.modified()? })
    }
}

impl Program {
    /// Finds the program of this process. Symbolic links stay unresolved, because an upgrade may redirect them.
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub fn current() -> io::Result<Program> {
        let started_as = Path::new(OsStr::from_bytes(rustix::param::linux_execfn().to_bytes()));
        let names_descriptor = started_as.starts_with("/dev/fd") || started_as.starts_with("/proc");
        let path = if names_descriptor { std::env::current_exe()? } else { std::path::absolute(started_as)? };
        let running = FileVersion::of(Path::new("/proc/self/exe")).or_else(|_| FileVersion::of(&path))?;
        Ok(Program { path, running })
    }

    /// Returns the absolute path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the path no longer leads to the file that is running.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        FileVersion::of(&self.path).ok() != Some(self.running)
    }

    /// Starts the file that is now at the path as a child process, with this process's environment and directory.
    ///
    /// # Errors
    /// The file cannot be executed.
    pub fn start_trial(&self, arguments: &[OsString]) -> io::Result<Trial> {
        // Unlike a pipe, a file needs no reader while the child runs.
        let output = File::from(memfd_create("trial-output", MemfdFlags::CLOEXEC)?);
        let mut command = Command::new(&self.path);
        command.args(arguments).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
        Ok(Trial { child: command.spawn()?, output })
    }

    /// Replaces this process with the file at the path, and keeps its id, arguments and environment. Descriptors that
    /// the process has opened are closed, which releases their locks. Returns only if it fails.
    #[must_use]
    pub fn exec(&self) -> io::Error {
        let mut arguments = std::env::args_os();
        let name = arguments.next().unwrap_or_else(|| self.path.clone().into());
        Command::new(&self.path).arg0(name).args(arguments).exec()
    }
}

/// A run of the program as a child process.
#[derive(Debug)]
pub struct Trial {
    child: Child,
    output: File,
}

/// How a [`Trial`] has ended.
#[derive(Debug)]
pub struct TrialResult {
    /// The exit status.
    pub status: ExitStatus,
    /// The end of what it has written to stdout and stderr.
    pub output: String,
}

impl Trial {
    /// Waits for the child to exit.
    ///
    /// # Errors
    /// The child has not exited within `timeout`, and was killed.
    pub async fn finish(mut self, timeout: Duration) -> io::Result<TrialResult> {
        let Ok(status) = tokio::time::timeout(timeout, self.exited()).await else {
            self.child.kill()?;
            drop(tokio::time::timeout(KILL_TIMEOUT, self.exited()).await);
            return Err(io::Error::new(io::ErrorKind::TimedOut, format!("it has not finished within {timeout:?}")));
        };
        let mut output = [0; OUTPUT_BYTES_MAX as usize];
        let start = self.output.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX);
        let length = self.output.read_at(&mut output, start)?;
        Ok(TrialResult { status: status?, output: String::from_utf8_lossy(&output[..length]).into_owned() })
    }

    async fn exited(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start_script(script: &str) -> Trial {
        let shell = Program { path: "/bin/sh".into(), ..Program::current().unwrap() };
        assert!(shell.has_changed());
        shell.start_trial(&["-c".into(), script.into()]).unwrap()
    }

    #[tokio::test]
    async fn a_trial_reports_its_status_and_the_end_of_its_output() {
        let trial = start_script("seq 50000; echo last >&2; exit 3");
        let result = trial.finish(Duration::from_secs(600)).await.unwrap();
        assert_eq!((result.status.code(), result.output.len() as u64), (Some(3), OUTPUT_BYTES_MAX));
        assert!(result.output.ends_with("50000\nlast\n"));
    }

    #[tokio::test]
    async fn a_trial_that_hangs_times_out() {
        let error = start_script("exec sleep 600").finish(Duration::from_millis(10)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
