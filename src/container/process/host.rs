//! The machine under a container: what the configuration asks of it, and the environment everything runs in.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;

use crate::config::{self, HostEnv};
use crate::env::{Disk, Env, IoPool, SystemClock, SystemDisk, SystemEntropy, Tasks};

/// Jobs of all brokers together that may wait for a thread of the pool.
const POOL_QUEUE_MAX: usize = 4_096;

/// The machine as the configuration sees it.
#[must_use]
pub fn outside() -> HostEnv {
    HostEnv {
        read: Box::new(|path| SystemDisk.read(path)),
        var: Box::new(|name| std::env::var(name).ok()),
        local_address: local_address(),
        current_dir: std::env::current_dir().unwrap_or_default(),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
    }
}

/// The machine's clocks, files and chance, and a pool of the size the configuration gives.
///
/// # Errors
/// The kernel's, when a thread cannot be started.
pub fn environment(config: &config::Container) -> io::Result<Env> {
    Ok(Env {
        clock: Arc::new(SystemClock::new()),
        disk: Arc::new(SystemDisk),
        entropy: Arc::new(SystemEntropy),
        pool: IoPool::start(config.limits.io_threads, POOL_QUEUE_MAX)?,
        tasks: Tasks::new(),
    })
}

/// The address this machine would send from to reach others; loopback when it has no route. Connecting a UDP socket sends nothing.
fn local_address() -> IpAddr {
    let routed = || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9))?;
        Ok::<IpAddr, io::Error>(socket.local_addr()?.ip())
    };
    routed().unwrap_or(Ipv4Addr::LOCALHOST.into())
}
