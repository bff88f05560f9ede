//! The status that a running server publishes for other processes of the same user, and the search for such servers.
//!
//! A server keeps its status in an anonymous file (`memfd_create`), which other processes open through
//! `/proc/PID/fd`. This needs neither a port nor a writable directory, the kernel checks the reader's permission, and
//! nothing is left behind after a crash. The file's name identifies the process as a server and lists its roles.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use rustix::time::{ClockId, clock_gettime};

/// The start of the file's name. The roles follow, separated by commas.
const NAME_PREFIX: &str = "mqcontainer-status:";

/// Size of the file. Every update writes all of it in one call, and a longer summary is truncated.
const STATUS_BYTES: usize = 4096;

/// Maximum number of times that the status is read. A read may see half of an update, so the reader repeats it until
/// two consecutive results are equal.
const READS_MAX: usize = 10;

/// The status file of this process.
#[derive(Debug)]
pub struct StatusFile(File);

impl StatusFile {
    /// Creates the file, which makes this process visible to [`ServerProcess::find_all`] until it is dropped.
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub fn create(roles: &[&str]) -> io::Result<StatusFile> {
        let name = format!("{NAME_PREFIX}{}", roles.join(","));
        let file = StatusFile(memfd_create(name, MemfdFlags::CLOEXEC)?.into());
        let is_ready = false;
        file.publish(is_ready, "starting")?;
        Ok(file)
    }

    /// Replaces the status and records the current time with it.
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub fn publish(&self, is_ready: bool, summary: &str) -> io::Result<()> {
        let mut record = format!("{} {is_ready} {summary}", system_uptime().as_millis()).into_bytes();
        record.resize(STATUS_BYTES, b' ');
        self.0.write_all_at(&record, 0)
    }
}

/// The status that a server published last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedStatus {
    /// Whether the server was ready.
    pub is_ready: bool,
    /// A description for operators.
    pub summary: String,
    /// Time since the server published this status.
    pub age: Duration,
}

/// A process that has a [`StatusFile`].
#[derive(Clone, Debug)]
pub struct ServerProcess {
    /// The process id.
    pub pid: i32,
    /// The roles with which the process created its file.
    pub roles: Vec<String>,
    status_path: PathBuf,
}

impl ServerProcess {
    /// Returns the servers of this user in this PID namespace, ordered by process id.
    ///
    /// # Errors
    /// Fails if `/proc` is missing or belongs to another PID namespace, whose process ids are not valid here.
    pub fn find_all() -> io::Result<Vec<ServerProcess>> {
        if fs::read_link("/proc/self")? != Path::new(&std::process::id().to_string()) {
            return Err(io::Error::other("/proc belongs to another PID namespace"));
        }
        let own_namespace = fs::read_link("/proc/self/ns/pid")?;
        let has_same_user_and_namespace = |dir: &Path| {
            fs::metadata(dir).is_ok_and(|metadata| metadata.uid() == geteuid().as_raw())
                && fs::read_link(dir.join("ns/pid")).is_ok_and(|namespace| namespace == own_namespace)
        };
        let processes = fs::read_dir("/proc")?.flatten().filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            has_same_user_and_namespace(&entry.path()).then(|| ServerProcess::inspect(pid, &entry.path()))?
        });
        let mut servers: Vec<ServerProcess> = processes.collect();
        servers.sort_by_key(|server| server.pid);
        Ok(servers)
    }

    /// Looks for a status file among the descriptors of the process whose `/proc` directory is `dir`.
    fn inspect(pid: i32, dir: &Path) -> Option<ServerProcess> {
        fs::read_dir(dir.join("fd")).ok()?.flatten().find_map(|descriptor| {
            let target = fs::read_link(descriptor.path()).ok()?;
            let name = target.to_str()?.strip_prefix("/memfd:")?.trim_end_matches(" (deleted)");
            let roles = name.strip_prefix(NAME_PREFIX)?.split_terminator(',').map(str::to_owned).collect();
            Some(ServerProcess { pid, roles, status_path: descriptor.path() })
        })
    }

    /// Reads the server's status.
    ///
    /// # Errors
    /// Fails if the process has exited or has not published a status yet.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn status(&self) -> io::Result<PublishedStatus> {
        let file = File::open(&self.status_path)?;
        let (mut record, mut previous) = ([0; STATUS_BYTES], [0; STATUS_BYTES]);
        for _ in 0..READS_MAX {
            file.read_exact_at(&mut record, 0)?;
            if std::mem::replace(&mut previous, record) == record {
                break;
            }
        }
        parse_record(&String::from_utf8_lossy(&record), system_uptime())
            .ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Requests a graceful shutdown with SIGTERM. It is not an error if the process has just exited.
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub fn terminate(&self) -> io::Result<()> {
        let pid = Pid::from_raw(self.pid).ok_or(io::ErrorKind::InvalidInput)?;
        match kill_process(pid, Signal::TERM) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Parses the text that `StatusFile::publish` writes: `<uptime in milliseconds> <is_ready> <summary>`.
fn parse_record(record: &str, now: Duration) -> Option<PublishedStatus> {
    let (published_at, rest) = record.split_once(' ')?;
    let (is_ready, summary) = rest.split_once(' ')?;
    Some(PublishedStatus {
        is_ready: is_ready.parse().ok()?,
        summary: summary.trim_end().to_owned(),
        age: now.saturating_sub(Duration::from_millis(published_at.parse().ok()?)),
    })
}

/// Returns a monotonic time that, unlike `Clock::monotonic`, is comparable between processes.
fn system_uptime() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_status_is_found_and_read_back() {
        let file = StatusFile::create(&["first", "second"]).unwrap();
        let find = || ServerProcess::inspect(1, Path::new("/proc/self"));
        let server = find().unwrap();
        assert_eq!(server.roles, ["first", "second"]);
        assert!(!server.status().unwrap().is_ready);

        file.publish(false, &"é".repeat(STATUS_BYTES)).unwrap();
        assert!(server.status().unwrap().summary.starts_with("éé"));
        file.publish(true, "all is well").unwrap();
        let status = server.status().unwrap();
        assert_eq!((status.is_ready, status.summary.as_str()), (true, "all is well"));

        drop(file);
        assert!(find().is_none());
    }

    #[test]
    fn age_is_the_time_since_publication() {
        let status = parse_record("1000 true fine  ", Duration::from_secs(8)).unwrap();
        assert_eq!(status.age, Duration::from_secs(7));
        assert_eq!(parse_record("1000 maybe fine", Duration::ZERO), None);
    }
}
