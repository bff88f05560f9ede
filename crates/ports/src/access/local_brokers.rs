//! The registry of this container's running brokers. The container's Proxy uses it to authenticate and authorize a
//! client against the users of the broker that the client wants to reach.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mqcontainer_auth::SharedAccessTable;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::BrokerPolicy;

/// A running broker of this container.
pub struct LocalBroker {
    pub(super) name: String,
    /// The address that the broker registered with the NameServers when it started.
    pub(super) address: String,
    /// The broker's new address, if it was changed at run time. Cached routes may list either address.
    pub(super) changed_address: Mutex<Option<String>>,
    /// The broker's stored users, which exist even if its access control is disabled.
    pub users: SharedAccessTable,
    /// The broker's access rules and quotas, or `None` if the broker does not require credentials.
    pub(super) policy: Option<Arc<BrokerPolicy>>,
}

impl LocalBroker {
    fn has_address(&self, address: &str) -> bool {
        self.address == address || self.changed_address.lock().as_deref() == Some(address)
    }

    /// Returns the broker's access rules and quotas if the broker requires credentials.
    #[must_use]
    pub fn enforced_policy(&self) -> Option<&BrokerPolicy> {
        self.policy.as_deref()
    }

    /// Completes at the first change of the broker's users or ACL 1.0 files after this call.
    pub fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let (users, mut rule_changes) = (self.users.clone(), self.policy.as_ref().map(|policy| policy.subscribe()));
        let mut user_changes = users.subscribe();
        async move {
            match &mut rule_changes {
                Some(rule_changes) => rule_changes.next().await,
                None => _ = user_changes.changed().await,
            }
            // `users` holds the sending side of the watch channel, so it must live until the wait is over.
            drop(users);
        }
    }
}

/// The running brokers of this container. Cloning is cheap.
#[derive(Clone, Default)]
pub struct LocalBrokers(Arc<Shared>);

#[derive(Default)]
struct Shared {
    brokers: watch::Sender<Arc<Vec<Arc<LocalBroker>>>>,
    /// Whether any broker requires credentials. It is cached so that a Proxy without access control need not scan the
    /// list for each call.
    any_requires_credentials: AtomicBool,
}

/// Keeps a broker in `LocalBrokers` until this guard is dropped.
#[must_use = "dropping it unregisters the broker"]
pub struct LocalBrokerRegistration {
    registry: LocalBrokers,
    broker: Arc<LocalBroker>,
}

impl LocalBrokers {
    /// Returns all brokers.
    #[must_use]
    pub fn all(&self) -> Arc<Vec<Arc<LocalBroker>>> {
        Arc::clone(&self.0.brokers.borrow())
    }

    /// Returns the broker that a route lists under this name and address.
    #[must_use]
    pub fn find(&self, name: &str, address: &str) -> Option<Arc<LocalBroker>> {
        self.0.brokers.borrow().iter().rfind(|broker| broker.name == name && broker.has_address(address)).cloned()
    }

    /// Returns whether any broker requires credentials.
    #[must_use]
    pub fn any_requires_credentials(&self) -> bool {
        self.0.any_requires_credentials.load(Ordering::Acquire)
    }

    /// Completes when a broker starts or stops after this call.
    pub fn next_change(&self) -> impl Future<Output = ()> + Send + '_ {
        let mut brokers = self.0.brokers.subscribe();
        async move { _ = brokers.changed().await }
    }

    pub(super) fn register(&self, broker: LocalBroker) -> LocalBrokerRegistration {
        let broker = Arc::new(broker);
        self.update(|brokers| brokers.push(Arc::clone(&broker)));
        LocalBrokerRegistration { registry: self.clone(), broker }
    }

    fn update(&self, change: impl FnOnce(&mut Vec<Arc<LocalBroker>>)) {
        self.0.brokers.send_modify(|brokers| {
            change(Arc::make_mut(brokers));
            self.0
                .any_requires_credentials
                .store(brokers.iter().any(|broker| broker.policy.is_some()), Ordering::Release);
        });
    }
}

impl LocalBrokerRegistration {
    /// Records the address that the broker registers with the NameServers from now on.
    pub fn set_address(&self, address: String) {
        *self.broker.changed_address.lock() = Some(address);
    }
}

impl Drop for LocalBrokerRegistration {
    fn drop(&mut self) {
        self.registry.update(|brokers| brokers.retain(|broker| !Arc::ptr_eq(broker, &self.broker)));
    }
}
