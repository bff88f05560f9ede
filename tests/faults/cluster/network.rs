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

use crate::cluster::member::Place;
use crate::draws::Draws;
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
const FIRST: u8 = 1;
const PACKET_BYTES: usize = 65_536;

/// What happens to packets in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Way {
    /// Of a hundred, how many are lost.
    pub loss: usize,
    /// Shortest and longest delay in milliseconds; who draws less overtakes.
    pub delay: (usize, usize),
}

impl Way {
    pub const CUT: Way = Way { loss: 100, delay: (0, 0) };
}

/// Namespaces and the wire between them.
pub struct Network {
    wire: Arc<Wire>,
    /// Processes that keep the namespaces of the other hosts alive.
    keepers: Vec<Child>,
}

impl Network {
    /// So many hosts beside that of the test, and whole ways. Tasks of the runtime carry the packets.
    pub fn create(seed: u64, others: usize) -> Outcome<Network> {
        let hosts = || (0..=others).map(Host);
        let mut interfaces = Vec::new();
        let mut keepers = Vec::new();
        for host in hosts() {
            interfaces.extend(Tun::builder().name(&host.interface()).build()?);
            let namespace = if host == Host::TEST { None } else { Some(keep_namespace()?) };
            host.configure(namespace.as_ref().map(Child::id))?;
            keepers.extend(namespace);
        }
        let draws = Mutex::new(Draws::from_seed(seed));
        let ways = Mutex::new(vec![vec![Way::default(); interfaces.len()]; interfaces.len()]);
        let wire = Arc::new(Wire { interfaces, ways, draws, harmed: AtomicUsize::new(0) });
        for host in hosts() {
            tokio::spawn(Arc::clone(&wire).carry(host));
        }
        Ok(Network { wire, keepers })
    }

    /// Where processes of a host run.
    pub fn place(&self, host: Host) -> Place {
        let namespace_of = host.0.checked_sub(1).map(|keeper| self.keepers[keeper].id());
        Place { ip: host.ip(), namespace_of }
    }

    /// Changes one direction.
    pub fn set(&self, from: Host, to: Host, way: Way) {
        self.wire.ways.lock().unwrap()[from.0][to.0] = way;
    }

    /// Makes all ways whole; returns how many packets were lost or delayed since the last time.
    pub fn heal(&self) -> usize {
        self.wire.ways.lock().unwrap().iter_mut().for_each(|ways| ways.fill(Way::default()));
        self.wire.harmed.swap(0, Ordering::Relaxed)
    }

    pub fn has_harmed(&self) -> bool {
        self.wire.harmed.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for keeper in &mut self.keepers {
            let _ = keeper.kill();
            let _ = keeper.wait();
        }
    }
}

impl Host {
    fn ip(self) -> Ipv4Addr {
        let [a, b, c] = PREFIX;
        Ipv4Addr::new(a, b, c, FIRST + self.0 as u8)
    }

    fn interface(self) -> String {
        format!("host{}", self.0)
    }

    /// Gives the interface its address, in the namespace of this process or of another one.
    fn configure(self, namespace_of: Option<u32>) -> Outcome<()> {
        let (name, address) = (&*self.interface(), format!("{}/24", self.ip()));
        let mut inside: Vec<String> = Vec::new();
        if let Some(process) = namespace_of {
            run(&["ip", "link", "set", "dev", name, "netns", &process.to_string()])?;
            inside = vec!["nsenter".into(), format!("--net=/proc/{process}/ns/net")];
        }
        for command in [
            ["ip", "address", "add", &address, "dev", name].as_slice(),
            &["ip", "link", "set", "dev", name, "up"],
            &["ip", "link", "set", "dev", "lo", "up"],
        ] {
            let whole: Vec<&str> = inside.iter().map(String::as_str).chain(command.iter().copied()).collect();
            run(&whole)?;
        }
        Ok(())
    }

    /// The host a packet is for; other packets are the kernel's own attempts to find routers.
    fn addressed_by(packet: &[u8], hosts: usize) -> Option<Host> {
        let header = packet.first_chunk::<20>()?;
        let host = usize::from(header[19].checked_sub(FIRST)?);
        (header[0] >> 4 == 4 && header[16..19] == PREFIX && host < hosts).then_some(Host(host))
    }
}

/// A process in a new namespace, which ends with this one because its input does.
fn keep_namespace() -> Outcome<Child> {
    let mut keeper =
        Command::new("unshare").args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // An echo comes from cat, when the namespace is there.
    keeper.stdin.as_mut().ok_or("no stdin")?.write_all(b"there?\n")?;
    BufReader::new(keeper.stdout.as_mut().ok_or("no stdout")?).read_line(&mut String::new())?;
    Ok(keeper)
}

fn run(command: &[&str]) -> Outcome<()> {
    let status = Command::new(command[0]).args(&command[1..]).status()?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

struct Wire {
    interfaces: Vec<Tun>,
    /// By where a packet comes from, then by where it goes.
    ways: Mutex<Vec<Vec<Way>>>,
    draws: Mutex<Draws>,
    harmed: AtomicUsize,
}

impl Wire {
    /// Everything a host sends.
    async fn carry(self: Arc<Self>, from: Host) {
        let mut packet = vec![0; PACKET_BYTES];
        loop {
            // The namespaces end before this task.
            let Ok(length) = self.interfaces[from.0].recv(&mut packet).await else { return };
            let Some(to) = Host::addressed_by(&packet[..length], self.interfaces.len()) else { continue };
            match self.delay(from, to) {
                None => {}
                Some(Duration::ZERO) => self.deliver(to, &packet[..length]).await,
                Some(delay) => {
                    let (wire, packet) = (Arc::clone(&self), packet[..length].to_vec());
                    tokio::spawn(async move {
                        tokio::time::sleep(delay).await;
                        wire.deliver(to, &packet).await;
                    });
                }
            }
        }
    }

    /// How long a packet takes; `None` when it is lost.
    fn delay(&self, from: Host, to: Host) -> Option<Duration> {
        let way = self.ways.lock().unwrap()[from.0][to.0];
        let mut draws = self.draws.lock().unwrap();
        let lost = draws.between(0, 99) < way.loss;
        let millis = draws.between(way.delay.0, way.delay.1) as u64;
        self.harmed.fetch_add(usize::from(lost || millis > 0), Ordering::Relaxed);
        (!lost).then_some(Duration::from_millis(millis))
    }

    async fn deliver(&self, to: Host, packet: &[u8]) {
        let _gone = self.interfaces[to.0].send_all(packet).await;
    }
}
