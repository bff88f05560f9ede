//! The server's processes, looked at every second: one that ends in a run leaves what it needed until then.

use std::time::Duration;

use super::Error;
use crate::env::Usage;

/// The processes of `--server-pid`.
pub(super) struct Servers(Vec<Process>);

struct Process {
    pid: u32,
    /// Of the last look. Nothing but CPU when it has ended.
    usage: Usage,
    ended: bool,
}

/// What they need together.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ResourceUsage {
    pub(super) usage: Usage,
    /// Pages that they share count once; `None` where the kernel does not tell.
    pub(super) pss_bytes: Option<u64>,
    /// Processes that have ended.
    pub(super) ended: Vec<u32>,
}

impl Servers {
    /// All of them must be there when a run begins.
    pub(super) fn find(pids: &[u32]) -> Result<Servers, Error> {
        let find = |pid: &u32| match Usage::from_pid(*pid) {
            Ok(_) if Usage::has_exited(*pid) => Err(ended(*pid)),
            Ok(usage) => Ok(Process { pid: *pid, usage, ended: false }),
            Err(source) => Err(Error::Server { pid: *pid, source }),
        };
        pids.iter().map(find).collect::<Result<_, _>>().map(Servers)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// CPU of all since their starts, those that have ended included; memory and threads of those that live.
    pub(super) fn sample(&mut self) -> Usage {
        self.0.iter_mut().map(Process::sample).fold(Usage::default(), Usage::plus)
    }

    /// A look that takes longer, for memory.
    pub(super) fn resource_usage(&mut self) -> ResourceUsage {
        let usage = self.sample();
        let running = self.0.iter().filter(|process| !process.ended);
        let pss = running.map(|process| Usage::proportional_bytes(process.pid).ok()).sum::<Option<u64>>();
        let ended = self.0.iter().filter(|process| process.ended).map(|process| process.pid).collect();
        ResourceUsage { usage, pss_bytes: pss, ended }
    }
}

impl Process {
    fn sample(&mut self) -> Usage {
        let sampled = if self.ended { None } else { Usage::from_pid(self.pid).ok() };
        let cpu = sampled.map_or(Duration::ZERO, |usage| usage.cpu).max(self.usage.cpu);
        self.ended = sampled.is_none() || Usage::has_exited(self.pid);
        self.usage = match sampled {
            Some(usage) if !self.ended => usage,
            _ => Usage { cpu, ..Usage::default() },
        };
        self.usage
    }
}

/// Of a process that is not there any more.
pub(super) fn ended(pid: u32) -> Error {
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
        let both = servers.resource_usage();
        assert!(both.usage.threads == 2 && both.ended.is_empty() && both.pss_bytes.is_some());
        child.kill().unwrap();
        // Its parent has not looked yet, so the kernel still has a line for it.
        while !Usage::has_exited(child.id()) {
            std::thread::yield_now();
        }
        let one = servers.resource_usage();
        assert_eq!(one.ended, [child.id()]);
        assert!(one.usage.cpu >= both.usage.cpu && one.usage.threads == 1);
        child.wait().unwrap();
        assert_eq!(servers.resource_usage().ended, [child.id()]);
        assert!(Servers::find(&[child.id()]).is_err());
        other.kill().and_then(|()| other.wait()).unwrap();
    }
}
