//! Access to the host machine: the files, environment variables and address that configuration loading needs
//! (`host_env`), and the production `Env` with the real clock, disk and randomness (`environment`).

use std::io;
use std::sync::Arc;

use mqcontainer_config::HostEnv;
use mqcontainer_env::{Disk, Env, IoPool, SystemClock, SystemDisk, SystemEntropy, Tasks, host_name, local_address};

/// Maximum number of jobs, across all brokers, that may wait for a thread of the I/O pool.
const POOL_QUEUE_MAX: usize = 4_096;

/// Returns what configuration loading needs from the host: its files, environment variables, IP address, current
/// directory and processor count.
#[must_use]
pub fn host_env() -> HostEnv {
    HostEnv {
        read: Box::new(|path| SystemDisk.read(path)),
        var: Box::new(|name| {
            std::env::var(name).ok().or_else(|| (name == mqcontainer_config::MACHINE_NAME_VARIABLE).then(host_name))
        }),
        local_address: local_address(),
        current_dir: std::env::current_dir().unwrap_or_default(),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
    }
}

/// Creates an environment with the system's clock, disk and randomness, and an I/O pool of the configured size.
///
/// # Errors
/// Returns the operating system's error if a thread cannot be started.
pub fn environment(config: &mqcontainer_config::Container) -> io::Result<Env> {
    Ok(Env {
        clock: Arc::new(SystemClock::new()),
        disk: Arc::new(SystemDisk),
        entropy: Arc::new(SystemEntropy),
        memory: Arc::default(),
        pool: IoPool::start(config.limits.io_threads, POOL_QUEUE_MAX)?,
        tasks: Tasks::new().with_saturated_runtime(config.worker_threads),
    })
}
