//! Child processes that are killed on drop and log to a file, with temporary directories and ports for them.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use rustix::process::{Pid, Resource, Rlimit, Signal, geteuid, getrlimit, kill_process, setrlimit};
use socket2::{Domain, Socket, Type};

/// A child process that is killed when this handle is dropped.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    log_path: PathBuf,
    /// Whether the exit status was collected, after which another process may get the same pid.
    is_reaped: bool,
}

impl ChildProcess {
    /// Starts the command with no stdin, and with stdout and stderr redirected to the file `log`.
    ///
    /// # Errors
    /// The program does not exist, or the file cannot be written.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn start(command: &mut Command, log: &Path) -> io::Result<ChildProcess> {
        let output = File::create(log)?;
        let child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn()?;
        Ok(ChildProcess { child, log_path: log.to_owned(), is_reaped: false })
    }

    /// Returns the process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        self.is_reaped = !matches!(self.child.try_wait(), Ok(None));
        self.is_reaped
    }

    /// Returns the pid, or `None` once the child has been reaped and another process may have reused the pid.
    fn unreaped_pid(&self) -> Option<Pid> {
        (!self.is_reaped).then(|| Pid::from_child(&self.child))
    }

    /// Sends a signal. Has no effect if the process has exited.
    fn signal(&self, signal: Signal) {
        if let Some(Err(error)) = self.unreaped_pid().map(|pid| kill_process(pid, signal)) {
            tracing::debug!(%error, "cannot signal the child process");
        }
    }

    /// Requests a graceful shutdown with SIGTERM.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Suspends the process with SIGSTOP. Data from clients queues up in its sockets until it is resumed.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Continues the process after [`ChildProcess::pause`].
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Kills the process with SIGKILL, as in a crash, and waits for it to exit.
    pub fn kill(&mut self) {
        if !self.has_exited() {
            let killed = self.child.kill().and_then(|()| self.child.wait());
            self.is_reaped = killed.is_ok();
            if let Err(error) = killed {
                tracing::debug!(%error, "cannot kill the child process");
            }
        }
    }

    /// Returns everything that the process has printed so far.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log_path).unwrap_or_default()).into_owned()
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The scheduling priority with which a child process starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildPriority {
    /// The priority of this process.
    Inherited,
    /// `SCHED_FIFO`: the child gets a core at once, ahead of all ordinary processes.
    RealTime,
}

impl ChildPriority {
    /// Returns `RealTime` if `chrt` is installed and the system grants that priority, as it usually does only to root.
    #[must_use]
    pub fn highest_allowed() -> ChildPriority {
        let trial = ChildPriority::RealTime.command(Path::new("true")).output();
        if trial.is_ok_and(|trial| trial.status.success()) { ChildPriority::RealTime } else { ChildPriority::Inherited }
    }

    /// Returns a command that runs `program` with this priority. It uses `chrt`, because the system call needs unsafe
    /// code.
    #[must_use]
    pub fn command(self, program: &Path) -> Command {
        match self {
            ChildPriority::Inherited => Command::new(program),
            ChildPriority::RealTime => {
                let mut chrt = Command::new("chrt");
                chrt.args(["-f", "1"]).arg(program);
                chrt
            }
        }
    }
}

/// A new directory under `TMPDIR` that is removed with its contents on drop.
#[derive(Debug)]
pub struct TemporaryDir(PathBuf);

impl TemporaryDir {
    /// Creates a directory whose name begins with `name`.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn new(name: &str) -> io::Result<TemporaryDir> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        loop {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let path = std::env::temp_dir().join(format!("{name}-{}-{number}", std::process::id()));
            match super::file_modes::dir_builder().create(&path) {
                Ok(()) => return Ok(TemporaryDir(path)),
                // Left over from a killed process that had the same pid.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
            }
        }
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove a temporary directory");
        }
    }
}

/// Raises this process's open file limit to the hard limit. A process that runs many children needs file descriptors
/// for the connections of each.
pub fn raise_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // Raising the soft limit needs no privileges. If it fails anyway, the lower limit stays in force.
    let _ignored_result = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// The lowest port that `claim_port` can reserve. All blocks lie below the ephemeral range, from which the kernel picks
/// the ports of outgoing connections.
const FIRST_PORT: u16 = 12_000;
/// Ports are locked in blocks, because a test process needs more ports than it may open files.
const PORTS_PER_BLOCK: u16 = 200;
const BLOCK_COUNT: u16 = 100;

/// Consecutive ports that belong to this process until it exits.
struct PortBlock {
    _lock_file: File,
    unused: Range<u16>,
}

static PORT_BLOCKS: Mutex<Vec<PortBlock>> = Mutex::new(Vec::new());

/// Reserves a set of ports until this process exits, and returns their base port. Each port is the base port plus one
/// of the `distances`, so `[0, 1]` reserves the base port and the next one.
///
/// It is not enough to test whether a port can be bound: while a server restarts, another process could find its port
/// free and take it. Each block of ports therefore has a lock file that its owner keeps locked.
///
/// # Errors
/// No ports are free, the distances span more than 200 ports, or the lock files cannot be created.
pub fn claim_port(distances: &[i32]) -> io::Result<u16> {
    let mut blocks = PORT_BLOCKS.lock();
    loop {
        if let Some(port) = blocks.last_mut().and_then(|block| block.take(distances)) {
            return Ok(port);
        }
        blocks.push(PortBlock::lock_any()?);
    }
}

impl PortBlock {
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    fn lock_any() -> io::Result<PortBlock> {
        // One user cannot create files in another's directory, as after a run with sudo.
        let dir = std::env::temp_dir().join(format!("mqcontainer-ports-{}", geteuid()));
        std::fs::create_dir_all(&dir)?;
        // Different users do not see each other's locks, so processes start their search at different blocks.
        let first_block = u16::try_from(std::process::id() % u32::from(BLOCK_COUNT)).unwrap_or(0);
        for step in 0..BLOCK_COUNT {
            let start = FIRST_PORT + (first_block + step) % BLOCK_COUNT * PORTS_PER_BLOCK;
            let file = File::options().create(true).append(true).open(dir.join(start.to_string()))?;
            if file.try_lock().is_ok() {
                return Ok(PortBlock { _lock_file: file, unused: start..start + PORTS_PER_BLOCK });
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrInUse, "no free ports"))
    }

    /// Takes the first unused ports at these distances that can be bound, and returns their base port.
    fn take(&mut self, distances: &[i32]) -> Option<u16> {
        let port_at = |base: u16, distance: i32| u16::try_from(i32::from(base) + distance).ok();
        let is_free = |port: u16| self.unused.contains(&port) && probe_port(port).is_ok();
        let fits = |base: &u16| distances.iter().all(|distance| port_at(*base, *distance).is_some_and(is_free));
        let base = self.unused.clone().find(fits)?;
        self.unused.start = port_at(base, distances.iter().copied().fold(0, i32::max) + 1)?;
        Some(base)
    }
}

/// Binds `port` without listening. A child process that another thread is spawning shares the socket until its `exec`,
/// and a socket that listens would keep the port from its owner for that long.
fn probe_port(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_logs_to_a_file_and_is_killed_on_drop() {
        let dir = TemporaryDir::new("mqcontainer-test").unwrap();
        let log = dir.path().join("log");
        let mut child = ChildProcess::start(Command::new("sh").args(["-c", "echo said; exec sleep 60"]), &log).unwrap();
        while child.output() != "said\n" {
            std::thread::yield_now();
        }
        assert!(!child.has_exited());
        child.terminate();
        while !child.has_exited() {
            std::thread::yield_now();
        }
        assert_eq!(child.unreaped_pid(), None, "a reaped child gets no signals");
        let other = ChildProcess::start(Command::new("sleep").arg("60"), &log).unwrap();
        let pid = Pid::from_child(&other.child);
        drop(other);
        assert!(kill_process(pid, Signal::CONT).is_err(), "there is no such process any more");
        let path = dir.path().to_owned();
        drop(dir);
        assert!(!path.exists());
    }

    #[test]
    fn a_child_runs_with_the_priority_that_was_reported_as_allowed() {
        const SCHED_FIFO: &str = "1";
        let priority = ChildPriority::highest_allowed();
        let output = priority.command(Path::new("cat")).arg("/proc/self/stat").output().unwrap();
        let stat = String::from_utf8(output.stdout).unwrap();
        let policy = stat.split(' ').nth(40).unwrap();
        assert_eq!(policy == SCHED_FIFO, priority == ChildPriority::RealTime, "{stat}");
    }

    #[test]
    fn a_probe_detects_a_listener_but_does_not_block_one() {
        let port = claim_port(&[0]).unwrap();
        let _probe = probe_port(port).unwrap();
        let _listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert_eq!(probe_port(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn many_ports_need_few_lock_files() {
        let bases: Vec<u16> = (0..100).map(|_| claim_port(&[-2, 0, 1]).unwrap()).collect();
        let ports: std::collections::BTreeSet<u16> =
            bases.iter().flat_map(|base| [base - 2, *base, base + 1]).collect();
        assert_eq!(ports.len(), 300);
        assert!(PORT_BLOCKS.lock().len() < 10);
    }

    #[test]
    fn claimed_port_ranges_do_not_overlap() {
        let (one, other) = (claim_port(&[0, 1]).unwrap(), claim_port(&[-1, 0]).unwrap());
        assert!(other < one || other > one + 2, "{one} {other}");
    }
}
