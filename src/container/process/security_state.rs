//! How the process is secured, as it reports that to `status` and `reload --all`.

use std::sync::Arc;

use mqcontainer_config::Config;
use mqcontainer_env::{TlsFiles, TlsMode};
use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::body::security::{SecurityState, SharedCertificate};

use crate::container::tls::ContainerTls;

pub(crate) struct SecuritySource {
    /// The part that only a restart changes.
    settings: SecurityState,
    server_files: Arc<TlsFiles>,
    client_files: Option<Arc<TlsFiles>>,
}

impl SecuritySource {
    pub(crate) fn new(config: &Config, tls: &ContainerTls) -> SecuritySource {
        let security = &config.security;
        let stage = match (security.raft.requires_credentials, config.tls.mode) {
            (false, _) => "prepare",
            (true, TlsMode::Enforcing) => "complete",
            (true, _) => "servers",
        };
        SecuritySource {
            settings: SecurityState {
                stage: security.credentials.as_ref().map(|_| stage.to_owned()),
                has_alternate_secret: security.alternate_credentials.is_some(),
                has_alternate_http_password: security.alternate_http_user.is_some(),
                ..SecurityState::default()
            },
            server_files: Arc::clone(tls.remoting_server.files()),
            client_files: tls.client.as_ref().map(|client| Arc::clone(client.files())),
        }
    }

    /// `own_name` is this host's name among `hosts`.
    pub(super) fn state(&self, own_name: Option<&str>, hosts: &[ListedHost]) -> SecurityState {
        let certificates = self.server_files.certificates();
        let own_address = hosts.iter().find(|host| Some(host.name.as_str()) == own_name).map(|host| &host.address);
        let is_shared =
            hosts.iter().any(|host| Some(&host.address) != own_address && certificates.names(&host.address));
        let shared_certificate = certificates.own_digest().filter(|_| is_shared).map(|digest| SharedCertificate {
            digest,
            missing_address: own_address.filter(|address| !certificates.names(address)).cloned(),
        });
        let trust_digest = self.client_files.as_ref().and_then(|files| files.certificates().trust_digest());
        SecurityState { trust_digest, shared_certificate, ..self.settings.clone() }
    }
}
