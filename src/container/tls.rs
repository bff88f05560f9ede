//! The container's TLS servers and client: loading, reloading and metrics.
//!
//! "Links" are the replication connections between brokers, on their HA and DLedger ports.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_config::Config;
use mqcontainer_env::{Disk, Env, HandshakeLimiter, TlsClient, TlsError, TlsFiles, TlsServer, TlsServerOptions};
use mqcontainer_observe::catalogue as series;
use mqcontainer_observe::exposition::{MetricsSource, to_sample};
use mqcontainer_ports::access::Access;
use mqcontainer_remoting::{Transport, TransportSecurity};
use mqcontainer_replication::link::security::LinkSecurity;

/// The TLS servers and the TLS client that `[tls]` configures. The Proxy's ports are not included.
pub(crate) struct ContainerTls {
    /// Serves the remoting ports.
    pub(super) remoting_server: TlsServer,
    /// Serves the HA and DLedger ports. It has its own `HandshakeLimiter`, so that a flood of client handshakes
    /// cannot delay the connections that a failover needs.
    link_server: TlsServer,
    /// Serves the HTTP port.
    pub(super) http_server: TlsServer,
    /// `None` if no outgoing connection uses TLS.
    pub(super) client: Option<TlsClient>,
    /// Limits and counts the TLS handshakes of `remoting_server` and `http_server`.
    pub(super) handshakes: Arc<HandshakeLimiter>,
}

impl ContainerTls {
    /// Reads and validates the configured files.
    pub(crate) fn load(config: &Config, disk: &dyn Disk) -> Result<ContainerTls, mqcontainer_ports::Error> {
        ContainerTls::read(config, disk).map_err(mqcontainer_ports::Error::Tls)
    }

    fn read(config: &Config, disk: &dyn Disk) -> Result<ContainerTls, TlsError> {
        let (tls, handshakes) = (&config.tls, HandshakeLimiter::for_tls());
        let remoting_server = TlsServer::load(&tls.server, disk, &handshakes)?;
        let http_options = TlsServerOptions { client_auth: tls.http_client_auth, ..tls.server.clone() };
        let http_server = match http_options == tls.server {
            true => remoting_server.clone(),
            false => TlsServer::load(&http_options, disk, &handshakes)?,
        };
        let client = (tls.is_enabled || tls.is_ha_enabled).then(|| TlsClient::load(&tls.client, disk)).transpose()?;
        let link_server = remoting_server.with_handshakes(HandshakeLimiter::for_tls());
        Ok(ContainerTls { remoting_server, link_server, http_server, client, handshakes })
    }

    /// Returns the TLS settings of incoming and outgoing remoting connections.
    pub(super) fn remoting_security(&self, config: &Config) -> TransportSecurity {
        let client = self.client.clone().filter(|_| config.tls.is_enabled);
        TransportSecurity::new(Some((config.tls.mode, self.remoting_server.clone())), client)
    }

    pub(super) fn link_security(
        &self,
        config: &Config,
        env: &Env,
        transport: &Transport,
        access: &Access,
    ) -> LinkSecurity {
        let client = self.client.clone().filter(|_| config.tls.is_ha_enabled);
        let server = Some((config.tls.ha_mode, self.link_server.clone()));
        let security = LinkSecurity::new(env, &config.security, access.trust(), server, client);
        let audit = access.audit().clone();
        security.set_audit_sink(move |record| audit.record(record));
        if let Some(id) = transport.security.cluster_id() {
            security.set_cluster_id(id);
        }
        security
    }

    /// Reloads the certificate and key files when they change, until the tasks of `env` are cancelled.
    pub(super) fn watch(&self, config: &Config, env: &Env) {
        self.files().iter().for_each(|files| files.watch(config.tls.reload_interval, env));
    }

    pub(super) fn files(&self) -> Vec<Arc<TlsFiles>> {
        let client = self.client.as_ref().map(TlsClient::files);
        let mut files: Vec<_> =
            [self.remoting_server.files(), self.http_server.files()].into_iter().chain(client).cloned().collect();
        files.dedup_by(|a, b| Arc::ptr_eq(a, b));
        files
    }

    /// Returns a callback that adds the TLS metrics to a `/metrics` response: certificate expiry times, failed reloads
    /// and handshake outcomes. The metrics also cover `proxy_files`, the Proxy's certificate files.
    pub(super) fn metrics(&self, proxy_files: Vec<Arc<TlsFiles>>) -> MetricsSource {
        let all_files = [self.files(), proxy_files].concat();
        let mut expiry_times = BTreeMap::new();
        for (path, time) in all_files.iter().flat_map(|files| files.expiry_times()) {
            let earliest = expiry_times.entry(path.display().to_string()).or_insert(time);
            *earliest = time.min(*earliest);
        }
        let has_reload_failed = all_files.iter().any(|files| files.has_reload_failed());
        let mut outcomes = self.handshakes.outcomes();
        for ((_, count), (_, link_count)) in outcomes.iter_mut().zip(self.link_server.handshakes().outcomes()) {
            *count += link_count;
        }
        Box::new(move |out| {
            for (file, time) in &expiry_times {
                out.add(&series::TLS_CERTIFICATE_EXPIRY, None, &[file], to_sample(u64::try_from(*time).unwrap_or(0)));
            }
            out.add(&series::TLS_RELOAD_FAILED, None, &[], to_sample(u64::from(has_reload_failed)));
            for (outcome, count) in outcomes {
                out.add(&series::TLS_HANDSHAKES, None, &[outcome], to_sample(count));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use mqcontainer_env::SystemDisk;

    #[test]
    fn replication_and_remoting_ports_share_the_certificate_but_not_the_handshake_limiter() {
        let (config, _) =
            Config::load(Path::new("container.toml"), b"[namesrv]", &crate::container::host_env()).unwrap();
        let tls = ContainerTls::read(&config, &SystemDisk).unwrap();
        assert!(Arc::ptr_eq(tls.link_server.files(), tls.remoting_server.files()));
        assert!(Arc::ptr_eq(tls.remoting_server.handshakes(), &tls.handshakes));
        assert!(!Arc::ptr_eq(tls.link_server.handshakes(), &tls.handshakes));
    }
}
