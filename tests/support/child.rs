//! Runs the `mqcontainer` binary as a child process.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child as Process, ChildStdout, Command, ExitStatus, Stdio};

use tempfile::TempDir;

use super::simulation::require_real_time;
use super::watchdog::Watchdog;
use super::{TestResult, broker_table, configuration, free_port, paths};

pub struct Child {
    process: Process,
    stdout: BufReader<ChildStdout>,
    dir: TempDir,
}

impl Child {
    /// Starts `mqcontainer` with the given number of brokers.
    pub fn start(brokers: usize) -> TestResult<Child> {
        let tables: String = (0..brokers).map(|number| broker_table(&format!("b{number}"), free_port())).collect();
        Child::start_with(&tables)
    }

    /// Starts `mqcontainer` with these TOML tables added to its configuration.
    pub fn start_with(tables: &str) -> TestResult<Child> {
        Child::spawn("", tables)
    }

    /// Like `start_with`, but the brokers register with another container's NameServer.
    pub fn start_peer(namesrv: &str, tables: &str) -> TestResult<Child> {
        Child::spawn(&format!("namesrvAddr = \"{namesrv}\"\n"), tables)
    }

    fn spawn(container_keys: &str, tables: &str) -> TestResult<Child> {
        require_real_time("a container in another process");
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("container.toml");
        let text = configuration(dir.path(), free_port(), free_port(), tables);
        std::fs::write(&file, text.replace("[container]\n", &format!("[container]\n{container_keys}")))?;
        let mut process =
            Command::new(paths::program()).args(["--log", "warn", "-c"]).arg(&file).stdout(Stdio::piped()).spawn()?;
        let stdout = process.stdout.take().ok_or("no stdout")?;
        Ok(Child { process, stdout: BufReader::new(stdout), dir })
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the directory that holds `container.toml` and all data.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Reads and returns the startup banner. If the process fails to start, returns its output up to its exit.
    pub fn wait_until_ready(&mut self) -> TestResult<String> {
        let _watchdog = Watchdog::start(&self.process);
        let mut banner = String::new();
        while self.stdout.read_line(&mut banner)? > 0 {
            if banner.lines().last().is_some_and(|line| line.contains(" brokers serve after ")) {
                break;
            }
        }
        Ok(banner)
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(self) -> TestResult<ExitStatus> {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
        self.wait_for_exit()
    }

    /// Waits for the process to exit, without sending it a signal.
    pub fn wait_for_exit(mut self) -> TestResult<ExitStatus> {
        let _watchdog = Watchdog::start(&self.process);
        Ok(self.process.wait()?)
    }
}

impl Drop for Child {
    /// Kills the process, so that a failed test does not leave it running.
    fn drop(&mut self) {
        if !matches!(self.process.try_wait(), Ok(Some(_))) {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }
}
