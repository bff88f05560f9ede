//! Access control on the remoting ports: authentication, authorization, quotas and the audit log.
//!
//! ```text
//! connection --> Guard --> admission control --> service
//!                  |-- broker_policy, server_policy: who the caller is, and whether the request is allowed
//!                  |-- session: the rights that a connection relies on, checked again when the rules change
//!                  |-- quotas
//!                  '-- audit_log
//! ```
//!
//! A guard checks every request on its ports. It runs in the connection's task, so a refused request counts against no
//! admission limit and never enters a broker's mailbox. If a port requires no credentials, its guard
//! refuses strangers (`mqcontainer_auth::trust`).
//!
//! Invariants:
//! - On a port that requires credentials, an in-process connection is checked like a socket connection.
//! - Behind a guard that authenticates, a request has an `AccessKey` field only if its signature was verified.
//! - Once new rules are published, a client receives no data that the rules forbid. This includes responses to long
//!   polls that began earlier, and requests that the broker sends to the client.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_auth::trust::{PortKind, PortTrust, Trust};
use mqcontainer_auth::{Credentials, SharedAccessTable};
use mqcontainer_config::{LogFile, Security, access_remedies};
use mqcontainer_env::{Env, RotatedFile, TaskKind, Tasks};
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_protocol::requests::Port;
use parking_lot::Mutex;

mod acl_files;
mod audit_log;
mod broker_policy;
mod decision;
mod explain;
mod guard;
mod local_brokers;
mod quotas;
mod request_kind;
mod server_policy;
mod session;

pub use acl_files::AclFiles;
pub use audit_log::AuditLog;
pub use broker_policy::BrokerPolicy;
pub use broker_policy::Rules;
pub use decision::verified_access_key;
pub use explain::explain_without_access_control;
pub use guard::Guard;
pub(super) use guard::GuardedService;
use guard::Policy;
pub use local_brokers::LocalBrokerRegistration;
pub use local_brokers::{LocalBroker, LocalBrokers};
pub use quotas::{PendingCharge, Quotas};
use server_policy::ServerPolicy;
pub use session::WRONG_SIGNATURES_MAX;

/// The credentials with which the container's Proxy signs for brokers in other processes, if it does.
type ProxyRemoteCredentials = Arc<Mutex<Option<Arc<Credentials>>>>;

/// The access control of one container: its audit log and its guards. Cloning is cheap.
#[derive(Clone)]
pub struct Access {
    security: Arc<Security>,
    trust: Trust,
    audit: AuditLog,
    guards: GuardRegistry,
    local_brokers: LocalBrokers,
    proxy_remote_credentials: ProxyRemoteCredentials,
    env: Env,
}

/// The guards of the ports that are currently listening.
#[derive(Clone, Default)]
struct GuardRegistry(Arc<Mutex<Guards>>);

#[derive(Default)]
struct Guards {
    /// A newer guard has a higher number.
    by_number: BTreeMap<u64, Arc<Guard>>,
    /// The numbers of the brokers' guards. A restarting broker can have two for a moment.
    of_brokers: BTreeSet<(BrokerIdentity, u64)>,
}

impl GuardRegistry {
    /// Returns all guards, oldest first.
    fn snapshot(&self) -> Vec<Arc<Guard>> {
        self.0.lock().by_number.values().cloned().collect()
    }

    fn newest_of(&self, identity: &BrokerIdentity) -> Option<Arc<Guard>> {
        let guards = self.0.lock();
        let (_, number) = guards.of_brokers.range((identity.clone(), 0)..=(identity.clone(), u64::MAX)).next_back()?;
        guards.by_number.get(number).cloned()
    }

    /// Adds a guard and returns its number.
    fn insert(&self, guard: &Arc<Guard>) -> u64 {
        let mut guards = self.0.lock();
        let number = guards.by_number.last_key_value().map_or(0, |(last, _)| last + 1);
        guards.by_number.insert(number, Arc::clone(guard));
        guards.of_brokers.extend(guard.broker_policy().map(|broker| (broker.identity().clone(), number)));
        number
    }

    fn remove(&self, number: u64) {
        let mut guards = self.0.lock();
        let guard = guards.by_number.remove(&number);
        if let Some(broker) = guard.as_deref().and_then(Guard::broker_policy) {
            guards.of_brokers.remove(&(broker.identity().clone(), number));
        }
    }
}

/// A guard's entry in the registry. Dropping this value unregisters the guard and cancels the guard's tasks.
#[must_use = "dropping it unregisters the guard"]
pub struct RegisteredGuard {
    guard: Arc<Guard>,
    registry: GuardRegistry,
    number: u64,
    tasks: Tasks,
}

impl RegisteredGuard {
    /// Returns the guard.
    #[must_use]
    pub(crate) fn guard(&self) -> &Arc<Guard> {
        &self.guard
    }
}

impl Drop for RegisteredGuard {
    fn drop(&mut self) {
        self.tasks.cancel();
        self.registry.remove(self.number);
    }
}

impl Access {
    /// Creates the access control, without guards yet, and starts its audit log.
    ///
    /// # Errors
    /// The audit log's file cannot be opened.
    pub fn start(security: &Security, env: &Env) -> io::Result<Access> {
        let file = security.audit.as_ref().map(|LogFile { path, size, files }| RotatedFile::new(path, *size, *files));
        let audit = AuditLog::start(file, env)?;
        Ok(Access {
            security: Arc::new(security.clone()),
            trust: Trust::new(access_remedies()),
            audit,
            guards: GuardRegistry::default(),
            local_brokers: LocalBrokers::default(),
            proxy_remote_credentials: Arc::default(),
            env: env.clone(),
        })
    }

    /// Returns the container's credentials and trusted proxies.
    #[must_use]
    pub fn security(&self) -> &Arc<Security> {
        &self.security
    }

    /// Returns the peers that need no credentials. It knows only loopback until the container publishes others.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Returns that trust as it applies to a kind of port.
    #[must_use]
    pub fn port_trust(&self, kind: PortKind) -> PortTrust {
        self.security.port_trust(&self.trust, kind)
    }

    /// Returns the running brokers of this container.
    #[must_use]
    pub fn local_brokers(&self) -> &LocalBrokers {
        &self.local_brokers
    }

    /// Records how the Proxy signs for brokers in other processes. A former master relays its requests in that form.
    pub fn set_proxy_remote_credentials(&self, credentials: Option<Credentials>) {
        *self.proxy_remote_credentials.lock() = credentials.map(Arc::new);
    }

    /// Returns the audit log.
    #[must_use]
    pub fn audit(&self) -> &AuditLog {
        &self.audit
    }

    /// Writes the audit log's pending lines. Called at shutdown.
    pub async fn flush_audit_log(&self) {
        self.audit.flush(&self.env).await;
    }

    /// Returns the guards of all listening ports, oldest first.
    #[must_use]
    pub fn guards(&self) -> Vec<Arc<Guard>> {
        self.guards.snapshot()
    }

    /// Returns the guard of a broker in this container, if it is running.
    #[must_use]
    pub fn broker_guard(&self, identity: &BrokerIdentity) -> Option<Arc<Guard>> {
        self.guards.newest_of(identity)
    }

    /// Creates the guard of the NameServer, the Controller or the container's admin ports. `owner` is that service's
    /// name in logs.
    pub fn create_server_guard(&self, port: Port, kind: PortKind, owner: &str) -> RegisteredGuard {
        let policy = Policy::Server(ServerPolicy::new(port, &self.security, &self.guards));
        self.register(Guard::new(owner, policy, self.port_trust(kind), &self.audit), &self.env.tasks)
    }

    /// Creates the guard of a broker. With ACL 2.0, the guard rejects the users in the broker's user table until
    /// [`Access::set_users_loaded`] is called. `env` is the broker's environment.
    ///
    /// # Errors
    /// The broker uses ACL 1.0, and its files cannot be loaded.
    pub async fn create_broker_guard(
        &self,
        owner: &Arc<str>,
        config: &mqcontainer_config::Broker,
        users: &SharedAccessTable,
        env: &Env,
    ) -> Result<RegisteredGuard, String> {
        let policy = BrokerPolicy::new(config, users, &self.security, &self.proxy_remote_credentials, env);
        let acl_files = match config.access.uses_acl_v1 {
            true => {
                let loaded = acl_files::Watcher::load(owner, &config.access, &policy.acl_files, env).await;
                Some(loaded.map_err(|reason| format!("aclEnable is set, but {reason}"))?)
            }
            false => None,
        };
        let guard =
            Guard::new(owner, Policy::Broker(Arc::clone(&policy)), self.port_trust(PortKind::Broker), &self.audit);
        let registered = self.register(guard, &env.tasks);
        let (guard, tasks) = (Arc::clone(&registered.guard), registered.tasks.clone());
        let reload_acl_files = async move {
            match acl_files {
                Some(acl_files) => acl_files.run().await,
                None => std::future::pending().await,
            }
        };
        let mut rule_changes = policy.subscribe();
        let close_revoked_connections = async move {
            loop {
                rule_changes.next().await;
                guard.sessions().close_revoked().await;
            }
        };
        drop(registered.tasks.spawn(TaskKind::Access, owner, async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = reload_acl_files => {}
                () = close_revoked_connections => {}
            }
        }));
        Ok(registered)
    }

    /// Makes a starting broker and its users known to the container's Proxy. `guard` is the result of
    /// `Access::create_broker_guard`.
    pub fn register_broker(
        &self,
        config: &mqcontainer_config::Broker,
        users: &SharedAccessTable,
        guard: &RegisteredGuard,
    ) -> LocalBrokerRegistration {
        let policy = guard.guard.broker_policy().filter(|_| config.access.is_enabled()).cloned();
        let (name, address) = (config.identity.name.to_string(), config.client_endpoint());
        let changed_address = Mutex::default();
        self.local_brokers.register(LocalBroker { name, address, changed_address, users: users.clone(), policy })
    }

    /// Records that a broker has loaded its users into its `SharedAccessTable`, so that its guard can admit them.
    pub fn set_users_loaded(&self, identity: &BrokerIdentity) {
        if let Some(broker) = self.broker_guard(identity).as_deref().and_then(Guard::broker_policy) {
            broker.has_loaded_users.store(true, Ordering::Release);
        }
    }

    fn register(&self, guard: Guard, tasks: &Tasks) -> RegisteredGuard {
        let guard = Arc::new(guard);
        let number = self.guards.insert(&guard);
        RegisteredGuard { guard, registry: self.guards.clone(), number, tasks: tasks.child() }
    }
}
