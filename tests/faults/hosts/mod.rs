//! Tests of mqcontainer under the conditions that platforms such as Docker and Kubernetes create: port mappings,
//! changing names and addresses, cgroup limits, and restricted file systems. Each test runs in namespaces of its own,
//! so it can use fixed ports.

mod host_names;
mod memory_limit;
mod named_hosts;
mod port_mapping;
mod sandbox;

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::TestResult;
use crate::support::network::{Host, Network};
use crate::support::process::Process;

const PROGRAM: &str = env!("CARGO_BIN_EXE_mqcontainer");

/// Returns the command that runs mqcontainer on a simulated `host`.
fn program_on(network: &Network, host: Host) -> Command {
    let pid = network.network_host(host).namespace_pid.unwrap_or(std::process::id());
    let mut command = Command::new("nsenter");
    // With RESOLV_MULTI, glibc returns every address that /etc/hosts lists for a name, as DNS does.
    command.arg(format!("--net=/proc/{pid}/ns/net")).arg(PROGRAM).env("RESOLV_MULTI", "on");
    command
}

/// Starts a container on `host` with the configuration `text`. Its working directory is `dir`.
fn start_on(network: &Network, host: Host, dir: &Path, text: &str) -> TestResult<Process> {
    fs::create_dir_all(dir)?;
    fs::write(dir.join("container.toml"), text)?;
    let log = std::env::var("FAULTS_LOG").unwrap_or_else(|_| "error".to_owned());
    Ok(Process::start_until_banner(program_on(network, host).args(["--log", &log]).current_dir(dir).env("HOME", dir))?
        .0)
}

/// The `[defaults]` of the brokers in these tests.
const DEFAULTS: &str = "[defaults]\nmappedFileSizeCommitLog = \"2MiB\"\nmaxMessageSize = \"64KiB\"\n\
                        storePathRootDir = \"${brokerName}-${brokerId}\"\ncleanFileForciblyEnable = false\n\
                        waitTimeMillsInSendQueue = \"1h\"\nosPageCacheBusyTimeOutMills = \"1h\"\n";
