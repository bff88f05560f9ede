//! A container within another program: what the root of the crate offers of it.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::config::{Config, Errors, HostEnv, Warning, Warnings};

use super::process::fd_budget;
use super::{BrokerStatus, Container, NameServer, StartError, State, environment, outside};

/// How often [`Container::ready`] looks.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A configuration that can be started.
pub struct Configuration {
    pub(crate) config: Config,
    pub(crate) warnings: Warnings,
}

impl Configuration {
    /// Reads a `container.toml`, or the properties of a Java container, broker or NameServer, and the files that it names.
    ///
    /// # Errors
    /// Every problem found, with file and line.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Configuration, Errors> {
        let (path, outside) = (path.as_ref(), outside());
        let content = (outside.read)(path).map_err(|error| Errors::unreadable(path, &error))?;
        Configuration::read(path, &content, &outside)
    }

    /// The same from a text in TOML.
    ///
    /// # Errors
    /// Every problem found, with its line.
    pub fn from_text(text: &str) -> Result<Configuration, Errors> {
        Configuration::read(Path::new("container.toml"), text.as_bytes(), &outside())
    }

    /// The `content` of `path`, which is to run.
    pub(crate) fn read(path: &Path, content: &[u8], outside: &HostEnv) -> Result<Configuration, Errors> {
        let (config, mut warnings) = Config::load(path, content, outside)?;
        config.warn_unregistered(&mut warnings);
        Ok(Configuration { config, warnings })
    }

    /// What will run, but perhaps not as it was meant.
    pub fn warnings(&self) -> impl Iterator<Item = &Warning> {
        self.warnings.0.iter()
    }
}

/// Where a container listens, with the real ports. A broker's address is in its [`BrokerStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Addresses {
    /// The NameServer inside.
    pub name_server: Option<SocketAddr>,
    /// The Controller inside.
    pub controller: Option<SocketAddr>,
    /// `/metrics`, `/readyz`, `/livez` and `/brokers`.
    pub http: Option<SocketAddr>,
    /// The container's own port, where brokers are added and removed.
    pub container: Option<SocketAddr>,
    /// The Proxy's port for gRPC.
    pub grpc: Option<SocketAddr>,
}

/// Brokers that did not start; they are tried again while the container runs.
#[derive(Debug)]
pub struct NotReady(Vec<String>);

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("; "))
    }
}

impl std::error::Error for NotReady {}

impl Container {
    /// Starts everything on the tokio runtime of the caller, with threads for the disk of its own; the brokers go on starting when it returns.
    /// Raises the number of files that this process may open as far as it is allowed to.
    ///
    /// Appends are made on the runtime's threads, and unlike the program it keeps none of them in reserve: a disk that hangs may hold up all its tasks.
    ///
    /// # Errors
    /// [`StartError`] when the container itself cannot run; nothing of it is left then. A broker that fails is no error.
    pub async fn launch(configuration: Configuration) -> Result<Container, StartError> {
        let config = configuration.config;
        fd_budget::raise_limit(config.brokers.len(), config.container.limits.connections);
        let env = environment(&config.container).map_err(StartError::Threads)?;
        Container::start(config, outside(), &env).await
    }

    /// Waits until every broker serves clients and has what the broker has that it copies.
    ///
    /// # Errors
    /// [`NotReady`] as soon as a broker has failed, with its reason.
    pub async fn ready(&self) -> Result<(), NotReady> {
        loop {
            let (now, brokers) = (self.supervisor.now(), self.brokers());
            let failed = brokers.iter().filter(|broker| matches!(broker.state, State::Failed { .. }));
            let reasons: Vec<String> =
                failed.map(|broker| format!("{}: {}", broker.display_name(), broker.detail(now))).collect();
            if !reasons.is_empty() {
                return Err(NotReady(reasons));
            }
            if brokers.iter().all(|broker| broker.is_ready(now)) {
                return Ok(());
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    }

    /// Every broker with what it is doing.
    #[must_use]
    pub fn brokers(&self) -> Vec<BrokerStatus> {
        self.supervisor.brokers()
    }

    /// Where it listens.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        Addresses {
            name_server: self.namesrv.as_ref().map(|NameServer { port, .. }| port.address()),
            controller: self.controller.as_ref().map(|(_, port)| port.address()),
            http: self.http_address(),
            grpc: self.proxy.as_ref().map(crate::proxy::Proxy::grpc_address),
            container: self.ports.as_ref().map(|[main, _]| main.address()),
        }
    }
}
