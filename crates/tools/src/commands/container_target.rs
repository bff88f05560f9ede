//! The container on which `reload` or `maintenance` acts.

use std::fmt;

use clap::Args;
use mqcontainer_admin::AdminClient;
use mqcontainer_config::{ClusterHost, HostEnv};

use super::{Error, Outcome, Output, run_connected};
use crate::conflicts::is_same_cluster;
use crate::connection::{ConnectionOptions, ConnectionSettings, LocalCluster};

/// The options of a command that addresses one container.
#[derive(Args)]
pub struct ContainerOptions {
    /// The admin port of the container, such as 127.0.0.1:10811 [default: the one in the configuration]
    #[arg(long, value_name = "HOST:PORT")]
    container: Option<String>,
    /// Print JSON instead of text
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// How to reach the container of a local configuration file.
pub struct LocalContainer {
    /// The address of the admin port, if the container has one.
    pub address: Option<String>,
    /// The host of a cluster file on which the command must act.
    pub host: Option<ClusterHost>,
    /// Whether that host is a standby.
    pub is_standby: bool,
    /// The connection settings of the configuration, which are used unless the user gives others.
    pub cluster: LocalCluster,
}

/// The container that a command addresses. It is displayed as "host b" or "the container".
pub(super) struct Target {
    /// The address of the admin port.
    pub address: String,
    /// The container's name in its cluster file.
    pub host: Option<String>,
}

impl Target {
    /// Returns the text for the start of a sentence.
    pub(super) fn capitalized(&self) -> String {
        self.host.as_ref().map_or_else(|| "The container".to_owned(), |host| format!("Host {host}"))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Some(host) => write!(f, "host {host}"),
            None => f.write_str("the container"),
        }
    }
}

impl ContainerOptions {
    /// Returns whether `--container` is given.
    pub fn names_container(&self) -> bool {
        self.container.is_some()
    }

    /// Runs `command` on the container. `local` supplies the address, the credentials and the TLS
    /// settings that the user has not given.
    pub(super) fn run(
        &self,
        local: Option<LocalContainer>,
        host_env: &HostEnv,
        command: impl AsyncFnOnce(&Target, &AdminClient, &mut Output) -> Result<(), Error>,
    ) -> Result<Outcome, Error> {
        const NO_PORT: &str = "this configuration is for a single server, which has no admin port; restart it instead";
        let connection = self.settings(local.as_ref(), host_env)?;
        let host = local.as_ref().and_then(|local| Some(local.host.as_ref()?.name.clone()));
        let address = self.container.clone().or_else(|| local?.address);
        let target = Target { address: address.ok_or_else(|| Error::Failed(NO_PORT.to_owned()))?, host };
        run_connected(&connection, self.json, async |admin, out| {
            out.set_target(format!("{target} at {}", target.address));
            if let Some(host) = &target.host {
                out.note(format_args!("Using {target} at {}.", target.address));
                admin.expect_host(&target.address, host).await?;
            }
            command(&target, admin, out).await
        })
    }

    /// Combines the connection settings that the user has given with those of `local`.
    pub(super) fn settings(
        &self,
        local: Option<&LocalContainer>,
        host_env: &HostEnv,
    ) -> Result<ConnectionSettings, Error> {
        let mut connection = self.connection.resolve(host_env)?;
        let Some(local) = local else { return Ok(connection) };
        if let Some(warning) = self.describe_conflict(local, connection.namesrv.as_deref()) {
            connection.conflicts.warn(warning);
        }
        Ok(connection.or_local(&local.cluster)?)
    }

    /// Returns a warning if the user has named another container or cluster than that of the configuration.
    fn describe_conflict(&self, local: &LocalContainer, namesrv: Option<&str>) -> Option<String> {
        let configured = local.address.as_deref()?;
        if let Some(given) = &self.container {
            return (given != configured)
                .then(|| format!("using the container at {given}, not the one at {configured} (from -c)"));
        }
        let namesrv = namesrv?;
        (!is_same_cluster(namesrv, local.cluster.namesrv.as_deref()?)).then(|| {
            format!(
                "using the container at {configured} (from the configuration), which may not belong to the cluster at \
                 {namesrv}; name another with --container"
            )
        })
    }
}
