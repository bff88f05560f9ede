//! Resource usage of processes, read from `/proc`.

use std::io;
use std::time::Duration;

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
    #[doc(hidden)]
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
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn proportional_bytes(pid: u32) -> io::Result<u64> {
        let path = format!("/proc/{pid}/smaps_rollup");
        let rollup = std::fs::read_to_string(&path)?;
        parse_pss(&rollup).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, path))
    }

    /// Returns the CPU time of the threads that a process has now. Unlike `cpu`, it is not rounded down to clock ticks,
    /// but it omits the threads that have exited. It is zero if the kernel does not report it.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn cpu_of_live_threads(pid: u32) -> Duration {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let schedstats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
        schedstats.filter_map(|schedstat| parse_run_time(&schedstat)).sum()
    }

    /// Returns whether a process has exited, even if its parent has not reaped it yet.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn has_exited(pid: u32) -> bool {
        std::fs::read_to_string(format!("/proc/{pid}/stat")).map_or(true, |stat| is_zombie_or_dead(&stat))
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

    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    fn read(path: &str) -> io::Result<ProcessUsage> {
        let stat = std::fs::read_to_string(path)?;
        let ticks_per_sec = rustix::param::clock_ticks_per_second();
        let page_size_bytes = rustix::param::page_size() as u64;
        parse_usage(&stat, ticks_per_sec, page_size_bytes)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, path.to_owned()))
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
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn of_this_process() -> io::Result<ProcessInfo> {
        let (process_stat, system_stat) =
            (std::fs::read_to_string("/proc/self/stat")?, std::fs::read_to_string("/proc/stat")?);
        let parse_error = || io::Error::new(io::ErrorKind::InvalidData, "/proc/self/stat");
        let (start_time_seconds, virtual_bytes) =
            parse_start_and_vsize(&process_stat, &system_stat, rustix::param::clock_ticks_per_second())
                .ok_or_else(parse_error)?;
        // Subtract the descriptor that is used to list the directory.
        let open_files = (std::fs::read_dir("/proc/self/fd")?.count() as u64).saturating_sub(1);
        let open_files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        Ok(ProcessInfo { start_time_seconds, virtual_bytes, open_files, open_files_max })
    }
}

/// Returns the start time and the size of the address space. In proc_pid_stat(5), field 22 is the start time in ticks
/// since boot and field 23 is the size. `btime` in /proc/stat is the boot time.
fn parse_start_and_vsize(process_stat: &str, system_stat: &str, ticks_per_second: u64) -> Option<(f64, u64)> {
    let (_, after_name) = process_stat.rsplit_once(") ")?;
    // The first field after the name is field 3.
    let mut fields = after_name.split_ascii_whitespace().skip(22 - 3);
    let ticks: u64 = fields.next()?.parse().ok()?;
    let boot_time_seconds: u64 =
        system_stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    let time_since_boot = Duration::from_millis(ticks.saturating_mul(1_000).checked_div(ticks_per_second)?);
    Some(((Duration::from_secs(boot_time_seconds) + time_since_boot).as_secs_f64(), fields.next()?.parse().ok()?))
}

/// Parses proc_pid_stat(5). Fields 14 and 15 are user and system time, field 20 is the number of threads, and field 24
/// is the number of resident pages. The name in field 2 may contain spaces.
fn parse_usage(stat: &str, ticks_per_second: u64, page_bytes: u64) -> Option<ProcessUsage> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split_ascii_whitespace().collect();
    // The first field after the name is field 3.
    let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
    let ticks = number(14)? + number(15)?;
    Some(ProcessUsage {
        cpu: Duration::from_millis(ticks.saturating_mul(1_000).checked_div(ticks_per_second)?),
        resident_bytes: number(24)? * page_bytes,
        threads: number(20)?,
    })
}

/// Returns the first field of a thread's `schedstat`, which is its time on a CPU in nanoseconds.
fn parse_run_time(schedstat: &str) -> Option<Duration> {
    schedstat.split_ascii_whitespace().next()?.parse().ok().map(Duration::from_nanos)
}

/// Checks the state in field 3 of proc_pid_stat(5), which is Z for a zombie and X for a dead process.
fn is_zombie_or_dead(stat: &str) -> bool {
    stat.rsplit_once(") ").is_none_or(|(_, after_name)| after_name.starts_with(['Z', 'X']))
}

/// Returns the value of the "Pss:" line of `smaps_rollup` (proc(5)), converted from kB to bytes.
fn parse_pss(rollup: &str) -> Option<u64> {
    let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the resident memory of this process that the kernel cannot reclaim without swap, or `None` if it is unknown.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub(super) fn anonymous_memory_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    parse_status_bytes(&status, "RssAnon:")
}

/// Returns the resident memory of processes that run the same program, whose pages count once. Unlike PSS, it does not
/// shrink when unrelated processes map that program too.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub fn combined_memory_bytes(pids: impl Iterator<Item = u32>) -> Option<u64> {
    let statuses = pids.map(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok());
    combine_memory(&statuses.collect::<Option<Vec<String>>>()?)
}

fn combine_memory(statuses: &[String]) -> Option<u64> {
    let mut anonymous = 0;
    let mut mapped = 0;
    for status in statuses {
        anonymous += parse_status_bytes(status, "RssAnon:")?;
        // A program on tmpfs counts as shared memory.
        mapped = u64::max(mapped, parse_status_bytes(status, "RssFile:")? + parse_status_bytes(status, "RssShmem:")?);
    }
    Some(anonymous + mapped)
}

/// Returns a size from proc_pid_status(5).
fn parse_status_bytes(status: &str, label: &str) -> Option<u64> {
    let field = status.lines().find_map(|line| line.strip_prefix(label))?;
    let kibibytes: u64 = field.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pss_is_parsed_from_smaps_rollup() {
        let rollup =
            "aaaa-ffff ---p 00000000 00:00 0    [rollup]\nRss:    5000 kB\nPss:    1234 kB\nPss_Dirty:  9 kB\n";
        assert_eq!(parse_pss(rollup), Some(1234 * 1024));
        assert_eq!(parse_pss("Rss:    5000 kB\n"), None);
    }

    #[test]
    fn the_run_time_of_a_thread_is_parsed_from_schedstat() {
        assert_eq!(parse_run_time("96435485 103230757 213\n"), Some(Duration::from_nanos(96_435_485)));
        assert_eq!(parse_run_time(""), None);
    }

    #[test]
    fn parses_proc_stat() {
        let line = "77 (a b) c) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 13 0 99 1000000 512 18446744073709551615 1";
        let expected = ProcessUsage { cpu: Duration::from_secs(2), resident_bytes: 512 * 4096, threads: 13 };
        assert_eq!(parse_usage(line, 100, 4096), Some(expected));
        assert!(!is_zombie_or_dead(line) && is_zombie_or_dead(&line.replace(") S ", ") Z ")) && is_zombie_or_dead(""));
        assert_eq!(parse_usage("", 100, 4096), None);
    }

    #[test]
    fn start_time_is_relative_to_boot_time() {
        let process_stat =
            "77 (a b) c) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 13 0 250 1000000 512 18446744073709551615 1";
        assert_eq!(
            parse_start_and_vsize(process_stat, "cpu 1 2\nbtime 1700000000\nprocesses 7\n", 100),
            Some((1_700_000_002.5, 1_000_000))
        );
        assert_eq!(parse_start_and_vsize(process_stat, "cpu 1 2\n", 100), None);
        assert!(ProcessInfo::of_this_process().unwrap().open_files > 2);
    }

    #[test]
    fn combined_memory_counts_the_program_once_and_in_full() {
        let status =
            |anonymous: u64, file: u64| format!("RssAnon:\t {anonymous} kB\nRssFile:\t {file} kB\nRssShmem:\t 0 kB\n");
        assert_eq!(combine_memory(&[status(1, 100), status(2, 90)]), Some(103 << 10));
        assert!(combined_memory_bytes(std::iter::once(std::process::id())) > Some(0));
    }
}
