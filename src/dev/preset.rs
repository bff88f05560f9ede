//! The ports and the configuration file of a throw-away container.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use mqcontainer_config::{HostChoice, HostEnv};
use mqcontainer_env::{create_private_dir, create_private_file};
use mqcontainer_protocol::topic_name::{self, NameError};
use tokio::net::TcpSocket;

use super::{Arguments, Error};
use crate::container::{Configuration, host_env};

/// How many ports are tried in search of one whose VIP port is free too.
const PORT_ATTEMPTS_MAX: usize = 100;

/// The ports of one container.
pub(super) struct Ports {
    pub namesrv: u16,
    pub grpc: u16,
    pub http: u16,
    pub broker: u16,
    pub container: u16,
    ha: u16,
    _reservations: Reservations,
}

impl Ports {
    /// Chooses free ports where `arguments` name none, and reserves them until the result is dropped.
    pub fn reserve(arguments: &Arguments) -> io::Result<Ports> {
        let mut reservations = Reservations::default();
        Ok(Ports {
            namesrv: reservations.chosen_or_any("--namesrv-port", arguments.namesrv_port)?,
            grpc: reservations.chosen_or_any("--grpc-port", arguments.grpc_port)?,
            http: reservations.chosen_or_any("--http-port", arguments.http_port)?,
            broker: reservations.any_with_vip_port()?,
            container: reservations.any_with_vip_port()?,
            ha: reservations.any()?,
            _reservations: reservations,
        })
    }
}

/// Sockets that are bound but do not listen. The kernel offers their ports to no other process, while `SO_REUSEADDR`
/// lets the container listen on them. Unlike `claim_port`, this leaves no files and works across users.
#[derive(Default)]
struct Reservations(Vec<TcpSocket>);

impl Reservations {
    fn reserve(&mut self, port: u16) -> io::Result<u16> {
        let socket = TcpSocket::new_v4()?;
        // Binding first makes this fail on a port that another instance has reserved.
        socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
        socket.set_reuseaddr(true)?;
        let port = socket.local_addr()?.port();
        self.0.push(socket);
        Ok(port)
    }

    fn any(&mut self) -> io::Result<u16> {
        self.reserve(0)
    }

    /// Checks a port that the user has chosen with `option`. The container's own error would name a key instead.
    fn chosen_or_any(&mut self, option: &str, chosen: Option<u16>) -> io::Result<u16> {
        let Some(port) = chosen.filter(|port| *port != 0) else { return self.any() };
        let socket = TcpSocket::new_v4()?;
        // The closed connections of an earlier run may still have this port.
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into()).map_err(|error| {
            io::Error::new(error.kind(), format!("{option} {port}: {error}; omit the option to get a free port"))
        })?;
        self.0.push(socket);
        Ok(port)
    }

    /// Also reserves RocketMQ's VIP channel, which is two below the returned port.
    fn any_with_vip_port(&mut self) -> io::Result<u16> {
        for _ in 0..PORT_ATTEMPTS_MAX {
            let port = self.any()?;
            if port < u16::MAX && self.reserve(port - 2).is_ok() {
                return Ok(port);
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }
}

/// Parses a value of `--expiring-groups`.
pub(super) fn group_prefix(text: &str) -> Result<String, NameError> {
    topic_name::check_group(text).map(|()| text.to_owned())
}

/// Writes the configuration of a container whose files are all in the new directory `dir`, and returns its path.
pub(super) fn write(dir: &Path, ports: &Ports, arguments: &Arguments) -> io::Result<PathBuf> {
    // A JSON string is also a TOML string.
    let quoted = |name: &str| serde_json::to_string(&dir.join(name));
    let text = include_str!("preset.toml")
        .replace("@namesrv@", &ports.namesrv.to_string())
        .replace("@grpc@", &ports.grpc.to_string())
        .replace("@http@", &ports.http.to_string())
        .replace("@broker@", &ports.broker.to_string())
        .replace("@container@", &ports.container.to_string())
        .replace("@ha@", &ports.ha.to_string())
        .replace("@expiring_groups@", &serde_json::to_string(&arguments.expiring_groups)?)
        .replace("@kv_config@", &quoted("namesrv/kvConfig.json")?)
        .replace("@store@", &quoted("store")?);
    let file = dir.join("container.toml");
    create_private_dir(dir)?;
    create_private_file(&file, text.as_bytes())?;
    Ok(file)
}

/// Loads that file without the environment variables, which are meant for other servers.
pub(super) fn load(file: &Path) -> Result<Configuration, Error> {
    let host_env = HostEnv { var: Box::new(|_| None), ..host_env() };
    let file = mqcontainer_config::MainFile::read(file, &host_env).map_err(Error::Store)?;
    let mut configuration = Configuration::load(&file, HostChoice::Local, &host_env)?;
    if let Some(proxy) = &mut configuration.config.proxy {
        proxy.configures_on_first_use = true;
    }
    Ok(configuration)
}
