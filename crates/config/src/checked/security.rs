//! Options of `[security]`. A field's comment begins with the configuration key that sets it.

use mqcontainer_auth::trust::{PortKind, PortRule, PortTrust, Trust};
use mqcontainer_auth::{AddressList, Credentials, Secret};

use super::access::BrokerAccess;
use super::container::LogFile;
use crate::values::Values;

/// `[security]`: the container's credentials, and access to the ports that belong to no broker. The default has no
/// credentials and requires none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Security {
    /// `access_key` and `secret_key`. They must be set if any port other than HTTP requires credentials.
    pub credentials: Option<Credentials>,
    /// `alternate_access_key` and `alternate_secret_key`: accepted like `credentials`, and sent only in the
    /// check before a restart.
    /// Both pairs may have the same access key.
    pub alternate_credentials: Option<Credentials>,
    /// `namesrv`: the embedded NameServer's port.
    pub namesrv: PortAccess,
    /// `namesrv.close_routes`: whether route and cluster queries, which are otherwise open to all, need credentials
    /// too. It can be set only together with `namesrv.require_credentials`.
    pub routes_require_credentials: bool,
    /// `controller`: the embedded Controller's port.
    pub controller: PortAccess,
    /// `admin`: the container's admin ports.
    pub admin: PortAccess,
    /// `ha`: the brokers' replication ports.
    pub ha: PortAccess,
    /// `raft`: the Raft links of DLedger groups and Controllers.
    pub raft: PortAccess,
    /// `http`: the HTTP endpoint.
    pub http: PortAccess,
    /// `http.user` and `http.password`: valid only on the HTTP endpoint.
    pub http_user: Option<Credentials>,
    /// `http.user` and `http.alternate_password`: accepted like `http_user`.
    pub alternate_http_user: Option<Credentials>,
    /// `trusted_proxies`: the peers that may act on behalf of a client. They may report the
    /// client's address in a header of HAProxy's PROXY protocol, or forward the client's identity.
    pub trusted_proxies: AddressList,
    /// `audit`: the audit log's file, or `None` to write audit records to the ordinary log.
    pub audit: Option<LogFile>,
    /// `allow_open_access`: whether a store may start with less access control than it last ran with.
    pub allows_open_access: bool,
}

/// Access to one kind of port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PortAccess {
    /// `require_credentials`: whether peers must present credentials on this port.
    pub requires_credentials: bool,
    /// `unsigned_addresses`: the peers that are admitted without credentials. An empty list admits none.
    pub unsigned_addresses: AddressList,
}

impl Security {
    /// Returns `trust` as it applies to a kind of port. Brokers and the Proxy consult it only if they have no users.
    pub fn port_trust(&self, trust: &Trust, kind: PortKind) -> PortTrust {
        let access = match kind {
            PortKind::Broker | PortKind::Proxy => &PortAccess::default(),
            PortKind::NameServer => &self.namesrv,
            PortKind::Controller => &self.controller,
            PortKind::Admin => &self.admin,
            PortKind::Ha => &self.ha,
            PortKind::Raft => &self.raft,
            PortKind::Http => &self.http,
        };
        let PortAccess { requires_credentials, unsigned_addresses } = access.clone();
        trust.port(kind, PortRule { requires_credentials, unsigned_addresses })
    }

    /// Returns the credentials that identify a container of this cluster: the current pair, then the alternate one.
    pub fn accepted_credentials(&self) -> impl Iterator<Item = &Credentials> {
        self.credentials.iter().chain(&self.alternate_credentials)
    }

    /// Returns the secrets of the accepted credentials that have this access key.
    pub fn accepted_secrets(&self, access_key: &str) -> impl Iterator<Item = &Secret> {
        self.accepted_credentials().filter(move |it| it.access_key == access_key).map(|it| &it.secret_key)
    }

    /// Returns the credentials with which a broker or the Proxy signs its requests to brokers: the sender's
    /// `innerClientAuthenticationCredentials` if set, otherwise the container's.
    #[must_use]
    pub fn credentials_for_brokers(&self, sender: &BrokerAccess) -> Option<Credentials> {
        sender.inner_credentials.clone().or_else(|| self.credentials.clone())
    }

    /// Returns the credentials with which a broker or the Proxy signs its requests to NameServers and Controllers: the
    /// container's if set, otherwise the sender's `innerClientAuthenticationCredentials`.
    #[must_use]
    pub fn credentials_for_namesrv_and_controller(&self, sender: &BrokerAccess) -> Option<Credentials> {
        self.credentials.clone().or_else(|| sender.inner_credentials.clone())
    }

    /// Returns the credentials with which the NameServer or Controller on `port` signs its requests to brokers. Returns
    /// `None` if the port requires no credentials, because anyone could then register an address and receive a signed
    /// request. RocketMQ's signature does not cover the request code, so the recipient could reuse the signature for
    /// other requests.
    #[must_use]
    pub fn credentials_for_registered_brokers(&self, port: &PortAccess) -> Option<Credentials> {
        self.credentials.clone().filter(|_| port.requires_credentials)
    }

    pub(crate) fn from_values(values: &Values) -> Security {
        let credentials = |name: &str, secret: &str| {
            let secret_key = values.secret(secret)?.clone();
            Some(Credentials { access_key: values.text(name).to_owned(), secret_key })
        };
        let port = |require_key: &str, addresses_key: &str| PortAccess {
            requires_credentials: values.bool(require_key),
            unsigned_addresses: values.networks(addresses_key),
        };
        Security {
            credentials: credentials("access_key", "secret_key"),
            alternate_credentials: credentials("alternate_access_key", "alternate_secret_key"),
            namesrv: port("namesrv.require_credentials", "namesrv.unsigned_addresses"),
            routes_require_credentials: values.bool("namesrv.close_routes"),
            controller: port("controller.require_credentials", "controller.unsigned_addresses"),
            admin: port("admin.require_credentials", "admin.unsigned_addresses"),
            ha: port("ha.require_credentials", "ha.unsigned_addresses"),
            raft: port("raft.require_credentials", "raft.unsigned_addresses"),
            http: port("http.require_credentials", "http.unsigned_addresses"),
            http_user: credentials("http.user", "http.password"),
            alternate_http_user: credentials("http.user", "http.alternate_password"),
            trusted_proxies: values.networks("trusted_proxies"),
            allows_open_access: values.bool("allow_open_access"),
            audit: values.optional_path("audit.file").map(|path| LogFile {
                path,
                size: values.number("audit.size"),
                files: values.number("audit.files"),
            }),
        }
    }
}
