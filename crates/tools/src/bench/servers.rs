//! Resource usage of the server processes. It is sampled every second, so the CPU time of a process that exits during a
//! run still counts, up to its last sample.

use std::time::Duration;

use mqcontainer_env::{ProcessUsage, combined_memory_bytes};

use super::Error;

/// The server processes given with `--server-pid`.
pub(super) struct Servers(Vec<Process>);

struct Process {
    pid: u32,
    /// The latest sample. Only the CPU time is kept after the process exits.
    usage: ProcessUsage,
    has_exited: bool,
}

/// Total resource usage of the server processes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ResourceUsage {
    pub(super) usage: ProcessUsage,
    /// Memory with shared pages counted once (PSS, the proportional set size); `None` if the kernel does not report it.
    pub(super) pss_bytes: Option<u64>,
    /// Memory with the program counted once, regardless of other processes that run it.
    pub(super) combined_bytes: Option<u64>,
    /// IDs of the processes that have exited.
    pub(super) exited_pids: Vec<u32>,
}

impl Servers {
    /// Looks up the processes. Fails unless all of them are running.
    pub(super) fn find(pids: &[u32]) -> Result<Servers, Error> {
        let find = |pid: &u32| match ProcessUsage::from_pid(*pid) {
            Ok(_) if ProcessUsage::has_exited(*pid) => Err(exited_error(*pid)),
            Ok(usage) => Ok(Process { pid: *pid, usage, has_exited: false }),
            Err(source) => Err(Error::Server { pid: *pid, source }),
        };
        pids.iter().map(find).collect::<Result<_, _>>().map(Servers)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the total CPU time of all processes since they started, including exited ones, and the memory and
    /// threads of those still running.
    pub(super) fn sample(&mut self) -> ProcessUsage {
        self.0.iter_mut().map(Process::sample).fold(ProcessUsage::default(), ProcessUsage::plus)
    }

    /// Takes a sample with a more precise CPU time, which is slower to read. A process's total is rounded down to steps
    /// of 10 ms, and each of many lightly loaded processes uses only a few steps during a whole run.
    pub(super) fn sample_precisely(&mut self) -> ProcessUsage {
        self.0.iter_mut().map(Process::sample_precisely).fold(ProcessUsage::default(), ProcessUsage::plus)
    }

    /// Takes a precise sample that also includes PSS.
    pub(super) fn sample_with_pss(&mut self) -> ResourceUsage {
        let usage = self.sample_precisely();
        let running = self.0.iter().filter(|process| !process.has_exited);
        let combined_bytes = combined_memory_bytes(running.clone().map(|process| process.pid));
        let pss_bytes = running.map(|process| ProcessUsage::proportional_bytes(process.pid).ok()).sum::<Option<u64>>();
        let exited_pids = self.0.iter().filter(|process| process.has_exited).map(|process| process.pid).collect();
        ResourceUsage { usage, pss_bytes, combined_bytes, exited_pids }
    }
}

impl Process {
    fn sample(&mut self) -> ProcessUsage {
        let sampled = if self.has_exited { None } else { ProcessUsage::from_pid(self.pid).ok() };
        let cpu = sampled.map_or(Duration::ZERO, |usage| usage.cpu).max(self.usage.cpu);
        self.has_exited = sampled.is_none() || ProcessUsage::has_exited(self.pid);
        self.usage = match sampled {
            Some(usage) if !self.has_exited => usage,
            _ => ProcessUsage { cpu, ..ProcessUsage::default() },
        };
        self.usage
    }

    fn sample_precisely(&mut self) -> ProcessUsage {
        self.sample();
        if !self.has_exited {
            // Each of the two can only be too low, so the higher one is closer to the truth.
            self.usage.cpu = self.usage.cpu.max(ProcessUsage::cpu_of_live_threads(self.pid));
        }
        self.usage
    }
}

/// Returns the error for a server process that has exited.
pub(super) fn exited_error(pid: u32) -> Error {
    Error::Server { pid, source: std::io::Error::new(std::io::ErrorKind::NotFound, "the process has ended") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_ended_keeps_its_cpu_time() {
        let sleep = || std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let (mut child, mut other) = (sleep(), sleep());
        let mut servers = Servers::find(&[child.id(), other.id()]).unwrap();
        let both_running = servers.sample_with_pss();
        assert!(
            both_running.usage.threads == 2 && both_running.exited_pids.is_empty() && both_running.pss_bytes.is_some()
        );
        child.kill().unwrap();
        // The parent has not reaped the child yet, so it remains in `/proc` as a zombie.
        while !ProcessUsage::has_exited(child.id()) {
            std::thread::yield_now();
        }
        let one_running = servers.sample_with_pss();
        assert_eq!(one_running.exited_pids, [child.id()]);
        assert!(one_running.usage.cpu >= both_running.usage.cpu && one_running.usage.threads == 1);
        child.wait().unwrap();
        assert_eq!(servers.sample_with_pss().exited_pids, [child.id()]);
        assert!(Servers::find(&[child.id()]).is_err());
        other.kill().and_then(|()| other.wait()).unwrap();
    }
}
