//! Access control and quotas on the Proxy's gRPC and remoting ports.
//!
//! ```text
//! request --authenticate--> Requester --authorize--> Requester --authorize_and_sign--> signed request to one broker
//!           (inbound)                    (inbound)                     (outbound)
//!
//! inbound       admits a request if the user table of at least one broker allows it
//! outbound      checks it against the users of its target broker, applies quotas, and signs it
//! revocation    ends long polls and streams whose user has lost a right
//! remote_users  caches the users of brokers in other processes
//! ```
//!
//! Each broker has its own users, and the target broker is not yet known when a request arrives. The request is
//! therefore admitted if at least one broker would allow it, and is checked again before it is sent to a broker.
//!
//! The Proxy or a broker is *closed* if its own settings require credentials, and otherwise *open*.
//!
//! Invariants:
//! - Every request to a broker is sent with a [`Requester`], the party on whose behalf it is made. A client's request
//!   is checked against that broker's users.
//! - An open Proxy refuses strangers (`mqcontainer_auth::trust`), because brokers see only its own address.
//! - A closed broker in this process applies its settings to the Proxy's clients, even if the Proxy is open.
//! - An open Proxy signs its clients' requests with its own credentials only if `enableAclRpcHookForClusterMode` is
//!   set.

mod decision;
mod inbound;
mod outbound;
mod remote_users;
mod requester;
mod revocation;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use mqcontainer_auth::audit::{AuditRecord, AuditVerdict, truncate_text};
use mqcontainer_auth::trust::{PortKind, PortTrust};
use mqcontainer_auth::{AuthenticationError, Credentials};
use mqcontainer_config::{BrokerAccess, Security};
use mqcontainer_env::{Clock, Env};
use mqcontainer_observe::catalogue as series;
use mqcontainer_observe::exposition::{Exposition, OwnerLabels, to_sample};
use mqcontainer_ports::access::{
    self as container_access, AclFiles, AuditLog, LocalBroker, LocalBrokers, Quotas, Rules,
};
use mqcontainer_remoting::Client;
use tokio::sync::watch;

use super::Error;
use super::api::Code;
use super::routes::{Master, Routes};
use decision::{Denial, Users};
use remote_users::{LOOKUP_TIMEOUT, RemoteUsers};
use requester::ClientRequester;

pub(super) use decision::RequestName;
pub(super) use outbound::{PendingQuotaCharges, Signing};
pub(super) use requester::Requester;

/// The Proxy's name in the audit log.
const AUDIT_NAME: &str = "proxy";

/// The maximum age of the cached list of masters from which the Proxy fetches users.
const MASTERS_MAX_AGE: Duration = Duration::from_secs(1);

/// The Proxy's access control.
pub(super) struct Access {
    settings: BrokerAccess,
    security: Arc<Security>,
    /// `None` if the Proxy is closed.
    trust: Option<PortTrust>,
    /// The credentials for brokers in other processes. An open Proxy has none unless `enableAclRpcHookForClusterMode`
    /// is set.
    credentials: Option<Credentials>,
    /// The Proxy's own ACL 1.0 files, if `enableACL` is set.
    acl_files: Option<Arc<AclFiles>>,
    local_brokers: LocalBrokers,
    remote_users: RemoteUsers,
    routes: Arc<Routes>,
    quotas: Arc<Quotas>,
    audit: AuditLog,
    /// The number of requests refused because authentication failed.
    unauthenticated: AtomicU64,
    /// The number of requests refused because their user lacks a right.
    unauthorized: AtomicU64,
    /// Notified when any users have changed.
    changes: watch::Sender<()>,
    clock: Arc<dyn Clock>,
}

impl Access {
    pub(super) fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// Creates the access control, and loads the Proxy's ACL 1.0 files if it uses them. The caller must spawn
    /// [`Access::watch_user_changes`].
    pub(super) async fn start(
        options: &mqcontainer_config::Proxy,
        container: &container_access::Access,
        routes: &Arc<Routes>,
        client: &Client,
        env: &Env,
    ) -> Result<Access, Error> {
        let (settings, security) = (options.access.clone(), Arc::clone(container.security()));
        let may_sign = settings.is_enabled() || options.signs_for_clients;
        let credentials = security.credentials_for_brokers(&settings).filter(|_| may_sign);
        if credentials.is_some() && !settings.is_enabled() {
            tracing::warn!(
                "enableAclRpcHookForClusterMode is set on a Proxy that authenticates no client, so every client has \
                 the Proxy's rights on the brokers of other processes; set authenticationEnabled and \
                 authorizationEnabled"
            );
        }
        let acl_files = match settings.uses_acl_v1 {
            true => Some(AclFiles::watch(&AUDIT_NAME.into(), &settings, env).await.map_err(Error::AclFiles)?),
            false => None,
        };
        container.set_proxy_remote_credentials(credentials.clone());
        Ok(Access {
            remote_users: RemoteUsers::new(
                client.with_credentials(credentials.clone()),
                settings.authorizes,
                &env.clock,
            ),
            quotas: Quotas::new(&settings.quotas, Arc::clone(&env.clock)),
            trust: (!settings.is_enabled()).then(|| container.port_trust(PortKind::Proxy)),
            settings,
            security,
            credentials,
            acl_files,
            local_brokers: container.local_brokers().clone(),
            routes: Arc::clone(routes),
            audit: container.audit().clone(),
            unauthenticated: AtomicU64::new(0),
            unauthorized: AtomicU64::new(0),
            changes: watch::Sender::default(),
            clock: Arc::clone(&env.clock),
        })
    }

    /// Returns whether the Proxy itself requires credentials.
    pub(super) fn requires_credentials(&self) -> bool {
        self.settings.is_enabled()
    }

    /// Returns whether the Proxy or a broker in this process requires credentials.
    pub(super) fn any_requires_credentials(&self) -> bool {
        self.requires_credentials() || self.local_brokers.any_requires_credentials()
    }

    /// Returns the trust by which an open Proxy judges its clients.
    pub(super) fn trust(&self) -> Option<&PortTrust> {
        self.trust.as_ref()
    }

    pub(super) fn security(&self) -> &Security {
        &self.security
    }

    /// Adds the refusals and the usage of the Proxy's quotas to a `/metrics` response.
    pub(super) fn add_metrics(&self, out: &mut Exposition, owner: &OwnerLabels) {
        if self.any_requires_credentials() {
            for (cause, count) in [("unauthenticated", &self.unauthenticated), ("unauthorized", &self.unauthorized)] {
                out.add(&series::ACCESS_REFUSED, Some(owner), &[cause], to_sample(count.load(Relaxed)));
            }
        }
        if let Some(files) = &self.acl_files {
            out.add(&series::ACL_FILES_VALID, Some(owner), &[], to_sample(files.is_valid().into()));
        }
        self.quotas.add_metrics(out, owner);
    }

    /// Returns the broker that `master` names, if that broker runs in this process.
    fn local_broker(&self, master: &Master) -> Option<Arc<LocalBroker>> {
        self.local_brokers.find(&master.name, &master.address)
    }

    /// Returns the masters in other processes, or `None` if the NameServers do not respond in time.
    async fn remote_masters(&self) -> Option<Vec<Master>> {
        let masters = tokio::time::timeout(LOOKUP_TIMEOUT, self.routes.all_masters(MASTERS_MAX_AGE));
        let mut masters = masters.await.ok()?.ok()?;
        masters.retain(|master| self.local_broker(master).is_none());
        Some(masters)
    }

    /// Returns the accounts in the Proxy's own ACL 1.0 files, if it uses such files.
    fn proxy_acl_v1_users(&self) -> Option<Users> {
        self.acl_files.as_ref().map(|files| Users::AclV1(files.get()))
    }

    /// Returns the error for the client. Also counts the refusal and writes it to the audit log, unless its cause is
    /// that the users are unavailable.
    fn refuse(&self, client: &ClientRequester, denial: Denial) -> Error {
        // An unknown user name is not logged. It may be a secret, if the client has swapped its access key and secret
        // key.
        let is_unknown_user = matches!(denial, Denial::Unauthenticated(AuthenticationError::UnknownUser));
        let (remark, reason, resource, authenticated) = match denial {
            Denial::Unauthenticated(error) => (error.to_string(), error.reason().to_owned(), None, false),
            Denial::Unauthorized { remark, reason, resource } => {
                (remark, reason, resource, client.identity.secret.is_ok())
            }
            Denial::UsersUnavailable => return users_unavailable(),
        };
        let count = if authenticated { &self.unauthorized } else { &self.unauthenticated };
        count.fetch_add(1, Relaxed);
        self.audit.record(AuditRecord {
            user: client.identity.name.as_deref().filter(|_| !is_unknown_user).map(truncate_text),
            authenticated,
            request: Some(client.request.to_string()),
            resources: Vec::from_iter(resource),
            reason: Some(reason),
            ..AuditRecord::new(AUDIT_NAME, client.identity.source, AuditVerdict::Refused)
        });
        Error::Refused(Code::Unauthorized, remark)
    }
}

fn users_unavailable() -> Error {
    Error::Unreachable("the Proxy cannot get the users from the brokers; try again, or see the Proxy's log".to_owned())
}

/// Returns the users of a broker in this process, or `None` while it is loading them. For a broker that authenticates
/// no one itself, the result is its ACL 2.0 user table.
fn users_of(broker: &LocalBroker) -> Option<Users> {
    match broker.enforced_policy().map_or(Rules::Disabled, |policy| policy.rules()) {
        Rules::AclV2(table) => Some(Users::AclV2(table)),
        Rules::AclV1(acl) => Some(Users::AclV1(acl)),
        Rules::Disabled => Some(Users::AclV2(broker.users.get())),
        Rules::Loading => None,
    }
}
