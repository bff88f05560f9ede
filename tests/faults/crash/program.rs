//! An mqcontainer process that can be killed and restarted with the same stores.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::support::{TestResult, broker_table, configuration, free_port};

pub struct Program {
    dir: TempDir,
    config_file: PathBuf,
    running: Option<Child>,
    /// Addresses of the brokers.
    pub brokers: Vec<String>,
}

impl Program {
    /// Configures two brokers with small commit log files, so that files roll over and recovery has to read several.
    pub fn new(flush_disk_type: &str) -> TestResult<Program> {
        let dir = tempfile::tempdir()?;
        let config_file = dir.path().join("container.toml");
        let ports = [free_port(), free_port()];
        let table = |(index, port): (usize, &u16)| {
            let table = broker_table(&format!("b{index}"), *port);
            format!(
                "{table}flushDiskType = \"{flush_disk_type}\"\nmappedFileSizeCommitLog = \"2MiB\"\nmessageDelayLevel = \"1s 2s\"\n\
                 syncFlushTimeout = \"1h\"\n"
            )
        };
        let tables: String = ports.iter().enumerate().map(table).collect();
        let text = configuration(dir.path(), free_port(), free_port(), &tables);
        // The shared configuration also sets a file size under `[defaults]`, but the broker's own setting overrides it.
        std::fs::write(&config_file, text)?;
        let brokers = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        Ok(Program { dir, config_file, running: None, brokers })
    }

    /// Starts the process and waits until its brokers are serving.
    pub fn start(&mut self) -> TestResult<()> {
        let mut child = Command::new(env!("CARGO_BIN_EXE_mqcontainer"))
            .args(["--log", "error", "-c"])
            .arg(&self.config_file)
            .current_dir(self.dir.path())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().ok_or("no stdout")?);
        self.running = Some(child);
        let mut banner = String::new();
        while lines.read_line(&mut banner)? > 0 {
            if banner.lines().last().is_some_and(|line| line.contains(" brokers serve after ")) {
                assert!(banner.contains("2 of 2 brokers serve"), "{banner}");
                return Ok(());
            }
        }
        Err(format!("the process exited before its brokers were serving:\n{banner}").into())
    }

    /// Kills the process with SIGKILL, so that it cannot flush or log anything.
    pub fn kill(&mut self) -> TestResult<()> {
        let mut child = self.running.take().ok_or("not running")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Sends SIGTERM and requires a successful exit.
    pub fn stop(mut self) -> TestResult<()> {
        let mut child = self.running.take().ok_or("not running")?;
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
        assert!(child.wait()?.success(), "a graceful shutdown must exit with code 0");
        Ok(())
    }
}

impl Drop for Program {
    /// Kills the process, so that a failing test does not leave it running.
    fn drop(&mut self) {
        if let Some(mut child) = self.running.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
