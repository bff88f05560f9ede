//! Simulated network. Each host is a network namespace with one interface, and this process relays the packets between
//! them.
//!
//! ```text
//!  the test 198.18.0.1        host 1 198.18.0.2        host 2 198.18.0.3 ...
//!        |                        |                        |
//!       TUN ------- PacketRelay: drop? delay? ----------- TUN     one LinkCondition per pair and direction
//! ```
//!
//! The kernel's netem is not used, because some machines lack it and its randomness cannot be seeded. Use this module
//! only inside `namespaces::run_isolated`.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tun_tap::{Iface, Mode};

use crate::TestResult;
use crate::rng::SeededRng;

/// The IP address and network namespace in which a process runs.
#[derive(Clone, Copy)]
pub struct NetworkHost {
    pub ip: Ipv4Addr,
    /// PID of a process in the network namespace, or `None` for the test's own namespace.
    pub namespace_pid: Option<u32>,
}

impl NetworkHost {
    pub const LOOPBACK: NetworkHost = NetworkHost { ip: Ipv4Addr::LOCALHOST, namespace_pid: None };
}

/// A host of the simulated network, identified by its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host(pub usize);

impl Host {
    /// The host of the test itself and of all processes that are never subjected to faults.
    pub const TEST: Host = Host(0);
}

/// The network prefix. It is reserved for network benchmarks (RFC 2544) and is not routed.
const PREFIX: [u8; 3] = [198, 18, 0];
/// That network, and the address of [`Host::TEST`], as values of `trusted_networks`.
pub(crate) const ALL_ADDRESSES: &str = "198.18.0.0/24";
pub(crate) const TEST_ADDRESS: &str = "198.18.0.1";
/// The last octet of the first host's address.
const FIRST_HOST_OCTET: u8 = 1;
/// The size of the buffer for one packet.
const PACKET_BYTES: usize = 65_536;

/// Packet loss and delay in one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCondition {
    /// Percentage of packets that are dropped.
    pub loss_percent: usize,
    /// Minimum and maximum delay in milliseconds. Each packet gets a random delay, so packets can be reordered.
    pub delay_millis: (usize, usize),
}

impl LinkCondition {
    pub const BLOCKED: LinkCondition = LinkCondition { loss_percent: 100, delay_millis: (0, 0) };
}

/// The hosts' network namespaces and the packet relay between them.
pub struct Network {
    relay: Arc<PacketRelay>,
    /// Processes that keep the namespaces of the other hosts alive.
    namespace_holders: Vec<Child>,
}

impl Network {
    /// Creates the test's host and `extra_hosts` more, connected by healthy links. Tokio tasks relay the packets.
    pub fn create(seed: u64, extra_hosts: usize) -> TestResult<Network> {
        let hosts = || (0..=extra_hosts).map(Host);
        let mut interfaces = Vec::new();
        let mut namespace_holders = Vec::new();
        for host in hosts() {
            let interface = Iface::without_packet_info(&host.interface(), Mode::Tun)?;
            interface.set_non_blocking()?;
            #[expect(deprecated, reason = "the replacement is unsafe, and `Iface` owns its descriptor as required")]
            interfaces.push(AsyncFd::new(interface)?);
            let namespace = if host == Host::TEST { None } else { Some(spawn_namespace_holder()?) };
            host.configure(namespace.as_ref().map(Child::id))?;
            namespace_holders.extend(namespace);
        }
        let rng = Mutex::new(SeededRng::new(seed));
        let conditions = Mutex::new(vec![vec![LinkCondition::default(); interfaces.len()]; interfaces.len()]);
        let relay = Arc::new(PacketRelay { interfaces, conditions, rng, affected_packets: AtomicUsize::new(0) });
        for host in hosts() {
            tokio::spawn(Arc::clone(&relay).forward_from(host));
        }
        Ok(Network { relay, namespace_holders })
    }

    /// Returns the address and namespace for processes that run on `host`.
    pub fn network_host(&self, host: Host) -> NetworkHost {
        let namespace_pid = host.0.checked_sub(1).map(|holder| self.namespace_holders[holder].id());
        NetworkHost { ip: host.ip(), namespace_pid }
    }

    /// Runs `body` in a thread whose sockets and child processes are on `host`.
    pub fn run_on(&self, host: Host, body: impl FnOnce() + Send) {
        let pid = self.network_host(host).namespace_pid.unwrap_or(std::process::id());
        let namespace = File::open(format!("/proc/{pid}/ns/net")).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
                body();
            });
        });
    }

    /// Sets the condition of the link from `from` to `to`. The opposite direction is unchanged.
    pub fn set_link(&self, from: Host, to: Host, condition: LinkCondition) {
        self.relay.conditions.lock().unwrap()[from.0][to.0] = condition;
    }

    /// Restores all links. Returns the number of packets that were dropped or delayed since the previous call.
    pub fn heal(&self) -> usize {
        self.relay
            .conditions
            .lock()
            .unwrap()
            .iter_mut()
            .for_each(|conditions| conditions.fill(LinkCondition::default()));
        self.relay.affected_packets.swap(0, Ordering::Relaxed)
    }

    pub fn has_affected_packets(&self) -> bool {
        self.relay.affected_packets.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for holder in &mut self.namespace_holders {
            let _ = holder.kill();
            let _ = holder.wait();
        }
    }
}

impl Host {
    fn ip(self) -> Ipv4Addr {
        let [a, b, c] = PREFIX;
        Ipv4Addr::new(a, b, c, FIRST_HOST_OCTET + self.0 as u8)
    }

    fn interface(self) -> String {
        format!("host{}", self.0)
    }

    /// Configures the host's interface, first moving it into the network namespace of `namespace_pid` if one is given.
    fn configure(self, namespace_pid: Option<u32>) -> TestResult<()> {
        let (name, address) = (&*self.interface(), format!("{}/24", self.ip()));
        let mut nsenter_prefix: Vec<String> = Vec::new();
        if let Some(pid) = namespace_pid {
            run(&["ip", "link", "set", "dev", name, "netns", &pid.to_string()])?;
            nsenter_prefix = vec!["nsenter".into(), format!("--net=/proc/{pid}/ns/net")];
        }
        for command in [
            ["ip", "address", "add", &address, "dev", name].as_slice(),
            &["ip", "link", "set", "dev", name, "up"],
            &["ip", "link", "set", "dev", "lo", "up"],
        ] {
            let full_command: Vec<&str> =
                nsenter_prefix.iter().map(String::as_str).chain(command.iter().copied()).collect();
            run(&full_command)?;
        }
        Ok(())
    }

    /// Returns the destination host of a packet, or `None` for other traffic, such as the kernel's router discovery.
    fn from_destination(packet: &[u8], hosts: usize) -> Option<Host> {
        // An IPv4 header has the version in its first four bits and the destination address in bytes 16 to 19.
        let header = packet.first_chunk::<20>()?;
        let host = usize::from(header[19].checked_sub(FIRST_HOST_OCTET)?);
        (header[0] >> 4 == 4 && header[16..19] == PREFIX && host < hosts).then_some(Host(host))
    }
}

/// Spawns `cat` in a new network namespace. It exits together with this process, because its stdin is then closed.
fn spawn_namespace_holder() -> TestResult<Child> {
    let mut holder =
        Command::new("unshare").args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // Once `cat` echoes the line, the namespace exists.
    holder.stdin.as_mut().ok_or("no stdin")?.write_all(b"there?\n")?;
    BufReader::new(holder.stdout.as_mut().ok_or("no stdout")?).read_line(&mut String::new())?;
    Ok(holder)
}

fn run(command: &[&str]) -> TestResult<()> {
    let status = Command::new(command[0]).args(&command[1..]).status()?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

struct PacketRelay {
    interfaces: Vec<AsyncFd<Iface>>,
    /// Link conditions, indexed by source host and then by destination host.
    conditions: Mutex<Vec<Vec<LinkCondition>>>,
    rng: Mutex<SeededRng>,
    /// The number of packets that were dropped or delayed.
    affected_packets: AtomicUsize,
}

impl PacketRelay {
    /// Forwards every packet that `from` sends, subject to the link conditions.
    async fn forward_from(self: Arc<Self>, from: Host) {
        let mut packet = vec![0; PACKET_BYTES];
        loop {
            let received = self.interfaces[from.0].async_io(Interest::READABLE, |tun| tun.recv(&mut packet)).await;
            // Receiving fails at the end of the test, because the namespaces are destroyed before this task ends.
            let Ok(length) = received else { return };
            let Some(to) = Host::from_destination(&packet[..length], self.interfaces.len()) else { continue };
            match self.pick_delay(from, to) {
                None => {}
                Some(Duration::ZERO) => self.deliver(to, &packet[..length]).await,
                Some(delay) => {
                    let (relay, packet) = (Arc::clone(&self), packet[..length].to_vec());
                    tokio::spawn(async move {
                        tokio::time::sleep(delay).await;
                        relay.deliver(to, &packet).await;
                    });
                }
            }
        }
    }

    /// Picks the delay of one packet. Returns `None` if the packet is dropped.
    fn pick_delay(&self, from: Host, to: Host) -> Option<Duration> {
        let condition = self.conditions.lock().unwrap()[from.0][to.0];
        let mut rng = self.rng.lock().unwrap();
        let lost = rng.within(0..=99) < condition.loss_percent;
        let millis = rng.within(condition.delay_millis.0..=condition.delay_millis.1) as u64;
        self.affected_packets.fetch_add(usize::from(lost || millis > 0), Ordering::Relaxed);
        (!lost).then_some(Duration::from_millis(millis))
    }

    async fn deliver(&self, to: Host, packet: &[u8]) {
        let _ignored = self.interfaces[to.0].async_io(Interest::WRITABLE, |tun| tun.send(packet)).await;
    }
}
