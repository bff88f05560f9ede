//! The connection settings that Java's `mqadmin` takes from its environment.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use mqcontainer_config::{HostEnv, Tls, address_server_of_tools};
use mqcontainer_remoting::TlsClient;

use crate::commands::Error;
use crate::connection::{AccessOptions, ConnectionSettings, env_var};

/// Returns the connection settings, and warnings about options that have no effect. `namesrv` is the value of `-n`.
/// The variables of `host` already reflect the `-D` options that override them.
///
/// The `MQCONTAINER_*` environment variables, which configure commands such as `mqcontainer topic`, apply too and
/// override `conf/tools.yml`.
pub(super) fn connection(
    namesrv: Option<String>,
    timeout: Duration,
    host: &HostEnv,
) -> Result<(ConnectionSettings, Vec<String>), Error> {
    let file = env_var(host, "MQCONTAINER_CONNECTION").map(PathBuf::from).or_else(|| tools_file(host));
    let mut connection = AccessOptions::for_mqadmin(file).resolve(host)?.with_namesrv(namesrv, host);
    connection.timeout = timeout;
    connection.namesrv = connection.namesrv.or_else(|| address_server_of_tools(host));
    let mut warnings = socks_warnings(host);
    if host.system_property("tls.enable").is_none_or(|value| value.eq_ignore_ascii_case("false")) {
        return Ok((connection, warnings));
    }
    let (tls, tls_warnings) = Tls::from_java_options(host).map_err(|errors| Error::Failed(errors.to_string()))?;
    // Keep only the warnings about client options. When `mqadmin` runs in a broker's environment, such as the broker's
    // Docker container, JAVA_OPT and JAVA_OPT_EXT also hold the broker's TLS options.
    warnings.extend(tls_warnings.0.iter().filter(|it| it.key.starts_with("tls.client.")).map(ToString::to_string));
    // Java's TLS options replace those of the connection file (`MQCONTAINER_CONNECTION` or `conf/tools.yml`) only if
    // they name trusted certificates. Otherwise they could switch off the file's verification.
    if connection.tls.is_none() || tls.client.trusted.is_some() {
        let client =
            TlsClient::new(&tls.client).map_err(|error| Error::Failed(format!("cannot set up TLS: {error}")))?;
        connection.tls = Some(client);
    }
    Ok((connection, warnings))
}

/// Returns a warning for each setting with which Java's tool would connect through a SOCKS proxy.
fn socks_warnings(host: &HostEnv) -> Vec<String> {
    const VARIABLE: &str = "socksProxyJson";
    const PROPERTY: &str = "com.rocketmq.socks.proxy.config";
    let settings = [env_var(host, VARIABLE).and(Some(VARIABLE)), host.system_property(PROPERTY).and(Some(PROPERTY))];
    let warning = |name| format!("{name} is ignored: SOCKS proxies are not supported, so connections are direct");
    settings.into_iter().flatten().map(warning).collect()
}

/// Returns the path of `conf/tools.yml`, unless there is no such file.
fn tools_file(host: &HostEnv) -> Option<PathBuf> {
    let home = env_var(host, "ROCKETMQ_HOME")?;
    let path = PathBuf::from(home).join("conf/tools.yml");
    let is_missing = (host.read)(&path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    (!is_missing).then_some(path)
}
