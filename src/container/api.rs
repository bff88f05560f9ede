//! API for embedding a container in another program. The crate root re-exports it.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use mqcontainer_config::{Config, Errors, HostChoice, HostEnv, MainFile, Warning, Warnings};

use super::process::fd_budget;
use super::{BrokerStatus, Container, NameServer, StartError, State, environment, host_env};

/// Interval at which [`Container::ready`] checks the brokers.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A validated configuration from which a container can be started.
pub struct Configuration {
    pub(crate) config: Config,
    pub(crate) warnings: Warnings,
}

/// Omits the settings, because some of them are passwords.
impl fmt::Debug for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let brokers: Vec<_> = self.config.brokers.iter().map(|broker| &broker.identity).collect();
        f.debug_struct("Configuration")
            .field("brokers", &brokers)
            .field("warnings", &self.warnings)
            .finish_non_exhaustive()
    }
}

impl Configuration {
    /// Reads a `container.toml`, or the properties file of a Java container, broker, NameServer or Controller, and the
    /// files that it refers to.
    ///
    /// # Errors
    /// Returns every problem found, with file and line.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Configuration, Errors> {
        let (path, host_env) = (path.as_ref(), host_env());
        let file = MainFile::read(path, &host_env).map_err(|error| Errors::unreadable(path, &error))?;
        let configuration = Configuration::load(&file, HostChoice::Local, &host_env)?;
        configuration.config.check_exposure()?;
        Ok(configuration)
    }

    /// Parses a configuration from text in the format of `container.toml`.
    ///
    /// # Errors
    /// Returns every problem found, with its line.
    pub fn from_text(text: &str) -> Result<Configuration, Errors> {
        let file = MainFile::parse(Path::new("container.toml"), text.as_bytes());
        let mut configuration = Configuration::load(&file, HostChoice::Local, &host_env())?;
        configuration.config.check_exposure()?;
        configuration.config.mark_as_text();
        Ok(configuration)
    }

    /// Loads `file`, and also warns about brokers without a NameServer and about ports that access control does not
    /// cover.
    pub(crate) fn load(file: &MainFile, host: HostChoice<'_>, host_env: &HostEnv) -> Result<Configuration, Errors> {
        let (config, mut warnings) = file.load(host, host_env)?;
        config.warn_unregistered(&mut warnings);
        config.warn_unauthenticated_ports(&mut warnings);
        Ok(Configuration { config, warnings })
    }

    /// Returns warnings about settings that are accepted but may not do what was intended.
    pub fn warnings(&self) -> impl Iterator<Item = &Warning> {
        self.warnings.0.iter()
    }
}

/// The addresses on which a container listens, with the ports actually bound. A broker's address is in its
/// [`BrokerStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Addresses {
    /// The embedded NameServer.
    pub name_server: Option<SocketAddr>,
    /// The embedded Controller.
    pub controller: Option<SocketAddr>,
    /// The HTTP endpoint, which serves `/metrics`, `/readyz`, `/livez` and `/brokers`.
    pub http: Option<SocketAddr>,
    /// The container's admin port, which accepts requests to add and remove brokers.
    pub container: Option<SocketAddr>,
    /// The Proxy's gRPC port.
    pub grpc: Option<SocketAddr>,
}

/// Error that lists the brokers that failed to start. The container keeps retrying them while it runs.
#[derive(Debug)]
pub struct NotReady(Vec<String>);

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("; "))
    }
}

impl std::error::Error for NotReady {}

impl Container {
    /// Starts the container on the caller's tokio runtime, with its own threads for disk I/O. The brokers may still be
    /// starting when this returns. Raises the process's open file limit as far as permitted.
    ///
    /// Commit log appends run on the runtime's worker threads. The `mqcontainer` binary keeps a spare worker thread in
    /// case an append blocks. An embedded container has no spare, so a hung disk may block all tasks of the runtime.
    ///
    /// # Errors
    /// Returns [`StartError`] if the container itself cannot run; everything already started is then stopped. A broker
    /// that fails to start is not an error here; `ready` reports it.
    pub async fn launch(configuration: Configuration) -> Result<Container, StartError> {
        let config = configuration.config;
        fd_budget::raise_limit(config.brokers.len(), config.container.limits.connections);
        // Create the clock, disk access and I/O threads that the container uses.
        let env = environment(&config.container).map_err(StartError::Threads)?;
        Container::start(config, host_env(), &env).await
    }

    /// Waits until every broker serves clients and every replica has caught up with its master or leader. A slave whose
    /// master is unreachable need not catch up.
    ///
    /// # Errors
    /// Returns [`NotReady`] with the reason as soon as a broker has failed.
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

    /// Returns the current status of every broker.
    #[must_use]
    pub fn brokers(&self) -> Vec<BrokerStatus> {
        self.supervisor.brokers()
    }

    /// Returns the addresses on which the container listens.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        Addresses {
            name_server: self.namesrv.as_ref().map(|NameServer { port, .. }| port.address()),
            controller: self.controller.as_ref().map(|(_, port)| port.address()),
            http: self.http_address(),
            grpc: self.proxy.as_ref().map(mqcontainer_proxy::Proxy::grpc_address),
            container: self.ports.as_ref().map(|[main_port, _]| main_port.address()),
        }
    }
}
