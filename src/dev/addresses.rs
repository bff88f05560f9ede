//! How users and their commands learn where the container is.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;

use serde::Serialize;

use super::preset::Ports;

/// Names the container's configuration file. It replaces `./container.toml` for commands such as `reload` and `bench`,
/// which do not follow `NAMESRV_ADDR`.
const CONFIG_VARIABLE: &str = "MQCONTAINER_DEV_CONFIG";

/// The variables with which the user's shell selects another cluster, or logs in to it.
const OTHER_CLUSTER_VARIABLES: [&str; 9] = [
    "MQCONTAINER_ACCESS_KEY",
    "MQCONTAINER_CONNECTION",
    "MQCONTAINER_SECRET_KEY",
    "MQCONTAINER_TLS",
    "MQCONTAINER_TLS_ACCEPT_ANY_SERVER",
    "MQCONTAINER_TLS_CA",
    "MQCONTAINER_TLS_CERT",
    "MQCONTAINER_TLS_KEY",
    "MQCONTAINER_TLS_KEY_PASSWORD",
];

/// Returns the configuration file of the `mqcontainer dev` under which this process runs, if any.
pub(crate) fn enclosing_config() -> Option<PathBuf> {
    std::env::var_os(CONFIG_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The output of `--json`.
#[derive(Serialize)]
pub(super) struct Addresses {
    pub namesrv: String,
    grpc: String,
    url: String,
    broker: String,
    container: String,
    pub config: PathBuf,
}

impl Addresses {
    pub fn new(ports: &Ports, config: PathBuf) -> Addresses {
        let address = |port: u16| format!("127.0.0.1:{port}");
        Addresses {
            namesrv: address(ports.namesrv),
            grpc: address(ports.grpc),
            url: format!("http://{}", address(ports.http)),
            broker: address(ports.broker),
            container: address(ports.container),
            config,
        }
    }

    /// Directs `command` to this container.
    pub fn set_environment(&self, command: &mut Command) {
        for name in OTHER_CLUSTER_VARIABLES {
            command.env_remove(name);
        }
        command
            .env("NAMESRV_ADDR", &self.namesrv)
            .env("ROCKETMQ_ENDPOINTS", &self.grpc)
            .env("MQCONTAINER_URL", &self.url)
            .env(CONFIG_VARIABLE, &self.config);
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Addresses { namesrv, grpc, url, .. } = self;
        writeln!(f, "NameServer   {namesrv}")?;
        writeln!(f, "Proxy        {grpc} (gRPC)")?;
        writeln!(f, "status page  {url}/ui\n")?;
        writeln!(f, "export NAMESRV_ADDR={namesrv} ROCKETMQ_ENDPOINTS={grpc}\n")?;
        write!(f, "The broker is ready. Ctrl-C stops it and deletes its messages.")
    }
}
