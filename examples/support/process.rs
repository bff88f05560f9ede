//! A container in a process of its own, which can be killed.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use mqcontainer::{Configuration, Container};

use super::{ExampleResult, shut_down};

/// The environment variable that makes an example run a container from the file that it names.
const FILE_VARIABLE: &str = "EXAMPLE_CONTAINER_FILE";

/// If this process was started by [`Process::start`], runs its container until the parent closes its input. Otherwise
/// runs `demonstration`.
pub async fn run_container_or(demonstration: impl Future<Output = ExampleResult<()>>) -> ExampleResult<()> {
    let Some(file) = std::env::var_os(FILE_VARIABLE) else { return demonstration.await };
    let container = Container::launch(Configuration::from_file(file)?).await?;
    tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await??;
    shut_down(container).await
}

/// A child process that runs a container. It is killed when dropped.
pub struct Process(Child);

impl Process {
    /// Starts this program again, as a container with the configuration `file`.
    pub fn start(file: &Path) -> ExampleResult<Process> {
        let child = Command::new(std::env::current_exe()?).env(FILE_VARIABLE, file).stdin(Stdio::piped()).spawn()?;
        Ok(Process(child))
    }

    /// Kills the process with SIGKILL, so it can neither flush data nor notify its peers.
    pub fn kill(mut self) -> ExampleResult<()> {
        self.0.kill()?;
        self.0.wait()?;
        Ok(())
    }

    /// Shuts the container down gracefully.
    pub fn stop(mut self) -> ExampleResult<()> {
        // Waiting closes the child's input.
        let status = self.0.wait()?;
        if status.success() { Ok(()) } else { Err(format!("the container ended with {status}").into()) }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
