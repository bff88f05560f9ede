//! The only door to the operating system: time, disk, chance, threads, tasks, queues, ports.
//!
//! ```text
//! pure machines  --jobs, actions-->  shells  --env-->  kernel
//!                                      ^
//!                    tests/simulation/brokers replaces env, never the machines
//! ```
//!
//! Everything here can be replaced: [`Clock`], [`Disk`] and [`Entropy`] are traits; [`IoPool`] and [`Tasks`] run closures
//! and futures that the simulator runs itself. Nothing outside this folder may call the banned functions of clippy.toml.
//! Must not know: RocketMQ.

use std::sync::Arc;

mod acceptor;
mod calendar;
mod child_process;
mod clock;
mod disk;
mod entropy;
pub mod mailbox;
mod output;
mod pool;
mod rotated_file;
mod signals;
mod stream;
mod system_disk;
mod tasks;
mod tls;
mod usage;

pub use acceptor::{AcceptError, AcceptedConnection, Acceptor, ConnectionLimit, Permit, WhenFull, listen};
pub use calendar::{local_day, local_hour, local_timestamp};
pub use child_process::{ChildProcess, TemporaryDir, claim_port, raise_file_limit};
pub(crate) use clock::sleep_or_pending;
pub use clock::{Clock, SystemClock};
pub use disk::{DeviceId, DirEntry, Disk, DiskSpace, File, Inodes, LockGuard, OpenMode, Volume, is_disk_full};
pub use entropy::{Entropy, SystemEntropy};
pub use output::Output;
pub use pool::{Device, IoPool, Job, PoolFull, PoolShare, RejectedJob};
pub use rotated_file::RotatedFile;
pub use signals::ignores_hangup;
pub use stream::{ReadHalf, Stream, WriteHalf};
pub use system_disk::SystemDisk;
pub use tasks::{Panicked, TaskKind, Tasks, let_others_run, let_sockets_be_polled};
pub use tls::{Certificate, CertificateError, Tls, TlsMode};
pub use usage::{ProcessInfo, Usage};

/// The environment handed to every shell at start.
#[derive(Clone)]
pub struct Env {
    /// Wall-clock and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// Files.
    pub disk: Arc<dyn Disk>,
    /// Random bytes.
    pub entropy: Arc<dyn Entropy>,
    /// Threads for work that may block.
    pub pool: IoPool,
    /// Tasks of the shared runtime.
    pub tasks: Tasks,
}
