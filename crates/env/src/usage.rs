//! Resource usage of processes, read from `/proc`.

use std::io;
use std::time::Duration;

use procfs::process::{Process, SmapsRollup, Stat, Status};
use procfs::{CurrentSI, FromRead, KernelStats};

/// Resource usage of one process, or the sum for several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// CPU time, user and system.
    pub cpu: Duration,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Number of threads.
    pub threads: u64,
}

impl ProcessUsage {
    /// Returns the current usage of this process.
    ///
    /// # Errors
    /// `/proc` is not available.
    pub fn of_this_process() -> io::Result<ProcessUsage> {
        ProcessUsage::read("/proc/self/stat")
    }

    /// Returns the CPU time of this process. Unlike `cpu`, it is exact and needs no `/proc`.
    #[must_use]
    pub fn cpu_of_this_process() -> Duration {
        Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)).unwrap_or_default()
    }

    /// Returns the current usage of another process.
    ///
    /// # Errors
    /// The process does not exist, or `/proc` is not available.
    pub fn from_pid(pid: u32) -> io::Result<ProcessUsage> {
        ProcessUsage::read(&format!("/proc/{pid}/stat"))
    }

    /// Returns a process's proportional set size (PSS) in bytes. A shared page is divided among the processes that map
    /// it, so the sum over processes is their combined memory use.
    ///
    /// # Errors
    /// The process does not exist or belongs to another user, or the kernel does not report PSS.
    pub fn proportional_bytes(pid: u32) -> io::Result<u64> {
        let rollup = SmapsRollup::from_file(format!("/proc/{pid}/smaps_rollup")).map_err(io::Error::other)?;
        let pss = rollup.memory_map_rollup.iter().find_map(|map| map.extension.map.get("Pss").copied());
        pss.ok_or_else(|| io::Error::other("the kernel does not report PSS"))
    }

    /// Returns the CPU time of the threads that a process has now. Unlike `cpu`, it is not rounded down to clock ticks,
    /// but it omits the threads that have exited. It is zero if the kernel does not report it.
    #[must_use]
    pub fn cpu_of_live_threads(pid: u32) -> Duration {
        let threads = Process::new(pid.cast_signed()).and_then(|process| process.tasks()).into_iter().flatten();
        let times = threads.filter_map(|thread| thread.ok()?.schedstat().ok());
        times.map(|times| Duration::from_nanos(times.sum_exec_runtime)).sum()
    }

    /// Returns whether a process has exited, even if its parent has not reaped it yet.
    #[must_use]
    pub fn has_exited(pid: u32) -> bool {
        !Process::new(pid.cast_signed()).is_ok_and(|process| process.is_alive())
    }

    /// Returns the sum of both usages.
    #[must_use]
    pub fn plus(self, other: ProcessUsage) -> ProcessUsage {
        ProcessUsage {
            cpu: self.cpu + other.cpu,
            resident_bytes: self.resident_bytes + other.resident_bytes,
            threads: self.threads + other.threads,
        }
    }

    fn read(path: &str) -> io::Result<ProcessUsage> {
        let stat = Stat::from_file(path).map_err(io::Error::other)?;
        Ok(ProcessUsage {
            cpu: ticks_to_duration(stat.utime + stat.stime),
            resident_bytes: stat.rss * procfs::page_size(),
            threads: stat.num_threads.unsigned_abs(),
        })
    }
}

/// Start time, address space and file descriptor usage of this process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProcessInfo {
    /// The start time in seconds since the Unix epoch.
    pub start_time_seconds: f64,
    /// The size of the virtual address space in bytes.
    pub virtual_bytes: u64,
    /// File descriptors in use.
    pub open_files: u64,
    /// Maximum number of file descriptors, or `None` if there is no limit.
    pub open_files_max: Option<u64>,
}

impl ProcessInfo {
    /// Reads the current values for this process.
    ///
    /// # Errors
    /// `/proc` is not available.
    pub fn of_this_process() -> io::Result<ProcessInfo> {
        let stat = Stat::from_file("/proc/self/stat").map_err(io::Error::other)?;
        // `procfs::boot_time_secs` has a cache in each thread, and these would disagree after the clock is set.
        let boot_time = Duration::from_secs(KernelStats::current().map_err(io::Error::other)?.btime);
        Ok(ProcessInfo {
            start_time_seconds: (boot_time + ticks_to_duration(stat.starttime)).as_secs_f64(),
            virtual_bytes: stat.vsize,
            // Subtract the descriptor that is used to list the directory.
            open_files: (std::fs::read_dir("/proc/self/fd")?.count() as u64).saturating_sub(1),
            open_files_max: rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
        })
    }
}

fn ticks_to_duration(ticks: u64) -> Duration {
    Duration::from_millis(ticks.saturating_mul(1_000).checked_div(procfs::ticks_per_second()).unwrap_or_default())
}

/// Returns the resident memory of this process that the kernel cannot reclaim without swap, or `None` if it is unknown.
#[must_use]
pub(super) fn anonymous_memory_bytes() -> Option<u64> {
    Some(Status::from_file("/proc/self/status").ok()?.rssanon? << 10)
}

/// Returns the resident memory of processes that run the same program, whose pages count once. Unlike PSS, it does not
/// shrink when unrelated processes map that program too.
pub fn combined_memory_bytes(pids: impl Iterator<Item = u32>) -> Option<u64> {
    let statuses = pids.map(|pid| Status::from_file(format!("/proc/{pid}/status")).ok());
    combine_memory(&statuses.collect::<Option<Vec<Status>>>()?)
}

fn combine_memory(statuses: &[Status]) -> Option<u64> {
    let mut anonymous_kib = 0;
    let mut mapped_kib = 0;
    for status in statuses {
        anonymous_kib += status.rssanon?;
        // A program on tmpfs counts as shared memory.
        mapped_kib = u64::max(mapped_kib, status.rssfile? + status.rssshmem?);
    }
    Some((anonymous_kib + mapped_kib) << 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, SystemClock};

    #[test]
    fn the_memory_of_this_process_is_in_bytes() {
        let block = std::hint::black_box(vec![1_u8; 8 << 20]);
        let usage = ProcessUsage::of_this_process().unwrap();
        let proportional = ProcessUsage::proportional_bytes(std::process::id()).unwrap();
        for bytes in [usage.resident_bytes, proportional, anonymous_memory_bytes().unwrap()] {
            assert!((4 << 20..4 << 30).contains(&bytes), "{bytes}");
        }
        drop(block);
        assert!(usage.threads > 0);
    }

    #[test]
    fn only_a_running_process_has_not_exited() {
        assert!(!ProcessUsage::has_exited(std::process::id()));
        assert!(ProcessUsage::has_exited(i32::MAX.cast_unsigned()));
    }

    #[test]
    fn start_time_is_relative_to_the_epoch() {
        let info = ProcessInfo::of_this_process().unwrap();
        let age_seconds = SystemClock::new().now_millis() as f64 / 1e3 - info.start_time_seconds;
        assert!((-2.0..3_600.0).contains(&age_seconds), "{age_seconds}");
        assert!(info.open_files > 2);
    }

    #[test]
    fn combined_memory_counts_the_program_once_and_in_full() {
        let status = |anonymous: u64, file: u64| {
            let mut status = Status::from_file("/proc/self/status").unwrap();
            (status.rssanon, status.rssfile, status.rssshmem) = (Some(anonymous), Some(file), Some(0));
            status
        };
        assert_eq!(combine_memory(&[status(1, 100), status(2, 90)]), Some(103 << 10));
        assert!(combined_memory_bytes(std::iter::once(std::process::id())) > Some(0));
    }
}
