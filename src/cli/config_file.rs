//! The configuration that `-c` and `--host` select, and how a command reaches the cluster that it describes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use mqcontainer_config::{ClusterFile, Config, HostChoice, HostEnv, Warnings};
use mqcontainer_env::TlsMode;
use mqcontainer_tools::connection::LocalCluster;

use crate::container::Configuration;

/// Configuration file used without `-c`. If it does not exist, the built-in configuration is used.
const DEFAULT_CONFIG_FILE: &str = "container.toml";

/// The configuration that `-c` and `--host` select.
#[derive(Clone, Copy)]
pub(super) struct ConfigFile<'a> {
    pub(super) path: Option<&'a Path>,
    pub(super) host: HostChoice<'a>,
}

impl<'a> ConfigFile<'a> {
    pub(super) fn path(self) -> &'a Path {
        self.path.unwrap_or(Path::new(DEFAULT_CONFIG_FILE))
    }

    /// Lets a command that only needs to reach the cluster run on a machine that is none of its hosts.
    pub(super) fn or_any_host(self) -> Self {
        if matches!(self.host, HostChoice::Local) { Self { host: HostChoice::Any, ..self } } else { self }
    }
}

/// Loads the given configuration file, or else `DEFAULT_CONFIG_FILE`, or else the built-in configuration.
pub(super) fn load_config(
    file: ConfigFile<'_>,
    host_env: &HostEnv,
) -> Result<(Config, Warnings), mqcontainer_config::Errors> {
    let path = file.path();
    let Configuration { config, warnings } = match (host_env.read)(path) {
        Err(error) if file.path.is_none() && error.kind() == io::ErrorKind::NotFound => Configuration::read(
            Path::new(mqcontainer_config::BUILT_IN_NAME),
            crate::config::BUILT_IN.as_bytes(),
            file.host,
            host_env,
        )?,
        read => Configuration::read(
            path,
            &read.map_err(|error| mqcontainer_config::Errors::unreadable(path, &error))?,
            file.host,
            host_env,
        )?,
    };
    if matches!(file.host, HostChoice::Named(_)) && config.cluster_host.is_none() {
        let place = mqcontainer_config::SourceLocation { file: config.main_file().into(), line: 1 };
        let what = "--host needs a cluster file, which has a table [hosts]; name one with -c".to_owned();
        return Err(mqcontainer_config::Errors(vec![mqcontainer_config::Error::Contradiction { place, what }]));
    }
    Ok((config, warnings))
}

pub(super) fn read_cluster_file(file: ConfigFile<'_>, host_env: &HostEnv) -> Option<ClusterFile> {
    let path = file.path();
    ClusterFile::read(path, &(host_env.read)(path).ok()?, host_env)
}

/// Returns the settings with which the container of `config` reaches its own cluster.
pub(super) fn cluster_of(config: &Config) -> LocalCluster {
    let inner_credentials = || config.brokers.iter().find_map(|broker| broker.access.inner_credentials.clone());
    let uses_tls = config.tls.is_enabled || config.tls.mode == TlsMode::Enforcing;
    LocalCluster {
        namesrv: namesrv_address(config),
        credentials: config.security.credentials.clone().or_else(inner_credentials),
        tls: uses_tls.then(|| config.tls.client.clone()),
    }
}

/// Returns the address at which local clients reach the embedded NameServer or, without one, the addresses of the
/// external NameServers or the URL of their address server. A cluster file yields all its NameServers, because
/// the chosen host may be down or on another machine.
fn namesrv_address(config: &Config) -> Option<String> {
    let embedded = config.namesrv.as_ref().map(|namesrv| local_address(namesrv.bind, namesrv.port));
    let external = &config.container.namesrv_addrs;
    let address_server = config.container.address_server.as_ref().map(|server| server.url.clone());
    embedded
        .filter(|_| config.cluster_host.is_none())
        .map(|address| address.to_string())
        .or_else(|| (!external.is_empty()).then(|| external.join(";")))
        .or(address_server)
}

/// Returns the address at which this machine reaches a port that listens on `bind`.
pub(super) fn local_address(bind: IpAddr, port: u16) -> SocketAddr {
    match bind {
        IpAddr::V4(ip) if ip.is_unspecified() => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        IpAddr::V6(ip) if ip.is_unspecified() => SocketAddr::from((Ipv6Addr::LOCALHOST, port)),
        ip => SocketAddr::from((ip, port)),
    }
}
