//! Hosts, each a network namespace with one interface, and the wire between them, which is this process.
//!
//! ```text
//!  the test 198.18.0.1        host 1 198.18.0.2        host 2 198.18.0.3 ...
//!        |                        |                        |
//!       TUN ------- Wire::carry: lost? delayed? --------- TUN         one Way for each direction of each pair
//! ```
//!
//! The kernel's own netem is not on every machine, and its chance has no seed. Only to be used in a [`crate::world`].

use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_tun::Tun;

use crate::cluster::member::NetworkHost;
use crate::rng::SeededRng;
use crate::support::Outcome;

/// A host by its number, and the end of a way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host(pub usize);

impl Host {
    /// That of the test and of whatever is never at fault.
    pub const TEST: Host = Host(0);
}

/// Of the network: addresses for benchmarks of networks (RFC 2544), which nobody routes.
const PREFIX: [u8; 3] = [198, 18, 0];
/// The first host's last byte.
const FIRST_HOST_OCTET: u8 = 1;
const PACKET_BYTES: usize = 65_536;

/// What happens to packets in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCondition {
    /// Of a hundred, how many are lost.
    pub loss_percent: usize,
    /// Shortest and longest delay in milliseconds; who draws less overtakes.
    pub delay_millis: (usize, usize),
}

impl LinkCondition {
    pub const BLOCKED: LinkCondition = LinkCondition { loss_percent: 100, delay_millis: (0, 0) };
}

/// Namespaces and the wire between them.
pub struct Network {
    relay: Arc<PacketRelay>,
    /// Processes that keep the namespaces of the other hosts alive.
    namespace_holders: Vec<Child>,
}

impl Network {
    /// So many hosts beside that of the test, and whole ways. Tasks of the runtime carry the packets.
    pub fn create(seed: u64, extra_hosts: usize) -> Outcome<Network> {
        let hosts = || (0..=extra_hosts).map(Host);
        let mut interfaces = Vec::new();
        let mut namespace_holders = Vec::new();
        for host in hosts() {
            interfaces.extend(Tun::builder().name(&host.interface()).build()?);
            let namespace = if host == Host::TEST { None } else { Some(spawn_namespace_holder()?) };
            host.configure(namespace.as_ref().map(Child::id))?;
            namespace_holders.extend(namespace);
        }
        let rng = Mutex::new(SeededRng::from_seed(seed));
        let conditions = Mutex::new(vec![vec![LinkCondition::default(); interfaces.len()]; interfaces.len()]);
        let relay = Arc::new(PacketRelay { interfaces, conditions, rng, affected_packets: AtomicUsize::new(0) });
        for host in hosts() {
            tokio::spawn(Arc::clone(&relay).forward_from(host));
        }
        Ok(Network { relay, namespace_holders })
    }

    /// Where processes of a host run.
    pub fn network_host(&self, host: Host) -> NetworkHost {
        let namespace_pid = host.0.checked_sub(1).map(|holder| self.namespace_holders[holder].id());
        NetworkHost { ip: host.ip(), namespace_pid }
    }

    /// Changes one direction.
    pub fn set_link(&self, from: Host, to: Host, condition: LinkCondition) {
        self.relay.conditions.lock().unwrap()[from.0][to.0] = condition;
    }

    /// Makes all ways whole; returns how many packets were lost or delayed since the last time.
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

    /// Gives the interface its address, in the namespace of this process or of another one.
    fn configure(self, namespace_pid: Option<u32>) -> Outcome<()> {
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

    /// The host a packet is for; other packets are the kernel's own attempts to find routers.
    fn from_destination(packet: &[u8], hosts: usize) -> Option<Host> {
        let header = packet.first_chunk::<20>()?;
        let host = usize::from(header[19].checked_sub(FIRST_HOST_OCTET)?);
        (header[0] >> 4 == 4 && header[16..19] == PREFIX && host < hosts).then_some(Host(host))
    }
}

/// A process in a new namespace, which ends with this one because its input does.
fn spawn_namespace_holder() -> Outcome<Child> {
    let mut holder =
        Command::new("unshare").args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // An echo comes from cat, when the namespace is there.
    holder.stdin.as_mut().ok_or("no stdin")?.write_all(b"there?\n")?;
    BufReader::new(holder.stdout.as_mut().ok_or("no stdout")?).read_line(&mut String::new())?;
    Ok(holder)
}

fn run(command: &[&str]) -> Outcome<()> {
    let status = Command::new(command[0]).args(&command[1..]).status()?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

struct PacketRelay {
    interfaces: Vec<Tun>,
    /// By where a packet comes from, then by where it goes.
    conditions: Mutex<Vec<Vec<LinkCondition>>>,
    rng: Mutex<SeededRng>,
    affected_packets: AtomicUsize,
}

impl PacketRelay {
    /// Everything a host sends.
    async fn forward_from(self: Arc<Self>, from: Host) {
        let mut packet = vec![0; PACKET_BYTES];
        loop {
            // The namespaces end before this task.
            let Ok(length) = self.interfaces[from.0].recv(&mut packet).await else { return };
            let Some(to) = Host::from_destination(&packet[..length], self.interfaces.len()) else { continue };
            match self.delay(from, to) {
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

    /// How long a packet takes; `None` when it is lost.
    fn delay(&self, from: Host, to: Host) -> Option<Duration> {
        let condition = self.conditions.lock().unwrap()[from.0][to.0];
        let mut rng = self.rng.lock().unwrap();
        let lost = rng.between(0, 99) < condition.loss_percent;
        let millis = rng.between(condition.delay_millis.0, condition.delay_millis.1) as u64;
        self.affected_packets.fetch_add(usize::from(lost || millis > 0), Ordering::Relaxed);
        (!lost).then_some(Duration::from_millis(millis))
    }

    async fn deliver(&self, to: Host, packet: &[u8]) {
        let _ignored = self.interfaces[to.0].send_all(packet).await;
    }
}
