//! A bridge network like Docker's. The test is the host, with the gateway's address. Each container is a network
//! namespace on the bridge, and one shared hosts file stands in for DNS.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::run;
use super::sandbox::bind_mount;

pub const HOST_NAME: &str = "test-host";

pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 30, 99, 1);

/// The hosts file is padded to this size and overwritten in place, so that a reader never finds it truncated.
const HOSTS_FILE_BYTES: usize = 2048;

/// How long a published port waits for a container that may have crashed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Network {
    pub hosts_file: PathBuf,
    namespace_dir: PathBuf,
    addresses: RefCell<BTreeMap<String, Ipv4Addr>>,
    last_address: Cell<Ipv4Addr>,
}

/// The network and UTS namespaces of one container.
pub struct Endpoint {
    pub address: Ipv4Addr,
    /// The name of the interface on the bridge's side.
    interface: String,
    /// The `nsenter` flags that enter the namespaces.
    nsenter_flags: [String; 2],
}

/// Runs `command`, which starts the `ip` program in some namespace, with the space-separated `arguments`.
fn ip(mut command: Command, arguments: &str) {
    run(command.args(arguments.split(' ')));
}

impl Network {
    pub fn create(scratch: &Path) -> Network {
        ip(Command::new("ip"), "link set dev lo up");
        ip(Command::new("ip"), "link add name bridge0 address 02:00:00:00:00:01 up type bridge");
        ip(Command::new("ip"), &format!("address add {GATEWAY}/24 dev bridge0"));
        // Nothing is connected to this bridge, so a route through it makes an address unreachable.
        ip(Command::new("ip"), "link add name dead-end up type bridge");
        let network = Network {
            hosts_file: scratch.join("hosts"),
            namespace_dir: scratch.to_owned(),
            addresses: RefCell::default(),
            last_address: Cell::new(GATEWAY),
        };
        fs::write(&network.hosts_file, "").unwrap();
        network.publish_name("localhost", Ipv4Addr::LOCALHOST);
        network.publish_name(HOST_NAME, GATEWAY);
        bind_mount(&network.hosts_file, Path::new("/etc/hosts"), true);
        network
    }

    /// Makes `name` resolve to `address` everywhere, in place of any previous address.
    pub fn publish_name(&self, name: &str, address: Ipv4Addr) {
        self.addresses.borrow_mut().insert(name.to_owned(), address);
        let lines: String = self.addresses.borrow().iter().map(|(name, ip)| format!("{ip} {name}\n")).collect();
        let mut file = OpenOptions::new().write(true).open(&self.hosts_file).unwrap();
        file.write_all(format!("{lines:\n<HOSTS_FILE_BYTES$}").as_bytes()).unwrap();
    }

    /// Creates the namespaces of a container named `host_name` and connects them to the bridge. The container gets an
    /// address that was never used before.
    pub fn connect(&self, host_name: &str) -> Endpoint {
        let address = Ipv4Addr::from_bits(self.last_address.get().to_bits() + 1);
        self.last_address.set(address);
        let interface = format!("veth{}", address.octets()[3]);
        let [net, uts] = ["net", "uts"].map(|kind| self.namespace_dir.join(format!("{interface}.{kind}")));
        for file in [&net, &uts] {
            fs::write(file, "").unwrap();
        }
        // Both `unshare` and `nsenter` take the file that keeps a namespace alive in this form.
        let nsenter_flags = [format!("--net={}", net.display()), format!("--uts={}", uts.display())];
        run(Command::new("unshare").args(&nsenter_flags).args(["hostname", host_name]));
        let endpoint = Endpoint { address, interface, nsenter_flags };
        // The test is PID 1, so `netns 1` moves one end of the pair to the host.
        ip(endpoint.command("ip"), &format!("link add name eth0 type veth peer name {} netns 1", endpoint.interface));
        ip(Command::new("ip"), &format!("link set dev {} master bridge0 up", endpoint.interface));
        ip(endpoint.command("ip"), "link set dev lo up");
        ip(endpoint.command("ip"), "link set dev eth0 up");
        ip(endpoint.command("ip"), &format!("address add {address}/24 dev eth0"));
        ip(endpoint.command("ip"), &format!("route add default via {GATEWAY}"));
        self.publish_name(host_name, address);
        endpoint
    }
}

impl Endpoint {
    /// Returns a command that runs a program from the host's file system in these namespaces.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut nsenter = Command::new("nsenter");
        nsenter.args(&self.nsenter_flags).arg(program);
        nsenter
    }

    /// Drops all packets from now on, as the loss of a machine does.
    pub fn disconnect(&self) {
        ip(Command::new("ip"), &format!("link set dev {} nomaster", self.interface));
    }

    /// Lets the host reach this endpoint only through published ports, as on Docker Desktop.
    pub fn block_direct_access_from_host(&self) {
        ip(Command::new("ip"), &format!("route add {} dev dead-end", self.address));
    }

    /// Forwards a port of the host's loopback interface to this endpoint. As with Docker's published ports, the
    /// connections arrive from the gateway's address.
    pub fn publish_port(&self, host_port: u16, container_port: u16) {
        PortForwarder::start((Ipv4Addr::LOCALHOST, host_port).into(), (self.address, container_port).into());
    }
}

/// Accepts connections on a port of the host and forwards them to a container, until the test ends.
pub struct PortForwarder {
    target: Arc<Mutex<SocketAddr>>,
}

impl PortForwarder {
    pub fn start(listen: SocketAddr, target: SocketAddr) -> PortForwarder {
        let listener = TcpListener::bind(listen).unwrap();
        let target = Arc::new(Mutex::new(target));
        let forwarder = PortForwarder { target: Arc::clone(&target) };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let target = *target.lock().unwrap();
                let Ok(server) = connect_through_bridge(target) else { continue };
                forward(client.try_clone().unwrap(), server.try_clone().unwrap());
                forward(server, client);
            }
        });
        forwarder
    }

    /// Sends new connections to the same port of another endpoint.
    pub fn redirect_to(&self, endpoint: &Endpoint) {
        self.target.lock().unwrap().set_ip(endpoint.address.into());
    }
}

/// Connects from the host to a container. The socket is bound to the bridge, so that the kernel ignores the routes that
/// `block_direct_access_from_host` has added.
fn connect_through_bridge(target: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind_device(Some(b"bridge0"))?;
    socket.connect_timeout(&target.into(), CONNECT_TIMEOUT)?;
    Ok(socket.into())
}

fn forward(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || {
        let _ends_with_either_connection = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
        let _is_already_closed = to.shutdown(Shutdown::Both);
    });
}
