//! The last master of each group that elects its master.
//!
//! Java's producer drops the queues of a broker name without id 0, and a queue selector then moves the keys of all other
//! brokers too. While such a group has registered replicas but no master, clients' routes therefore keep the former one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::networks::Addresses;
use super::{Group, MASTER, Registration, Table};

/// How long clients' routes keep a former master. An election that takes longer probably needs an operator.
pub(super) const FORMER_MASTER_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub(super) struct ElectedMasters {
    by_name: BTreeMap<Arc<str>, ElectedMaster>,
    /// The table's `brokers_revision` when `track_elections` last visited the groups.
    tracked_revision: u64,
    next_expiry: Option<Duration>,
}

#[derive(Clone, Debug)]
struct ElectedMaster {
    addresses: Addresses,
    /// When it leaves the routes. `None` while it is registered as master.
    expires_at: Option<Duration>,
}

impl ElectedMasters {
    pub(super) fn get(&self, name: &str) -> Option<&Addresses> {
        self.by_name.get(name).map(|master| &master.addresses)
    }

    pub(super) fn insert(&mut self, name: &Arc<str>, addresses: Addresses) {
        self.by_name.insert(Arc::clone(name), ElectedMaster { addresses, expires_at: None });
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }
}

impl Table {
    /// Remembers the broker of an accepted registration, if it is an elected master.
    pub(super) fn record_master(&mut self, name: &Arc<str>, registration: &Registration) {
        match (registration.id, registration.uses_elections) {
            (MASTER, true) => self.elected_masters.insert(name, self.groups[name].members[&MASTER].addresses()),
            (MASTER, false) => self.elected_masters.remove(name),
            _ => {}
        }
    }

    /// Starts the time of the masters that have just left, and drops those whose time has passed. It is cheap if there
    /// are none.
    pub(crate) fn track_elections(&mut self, now: Duration) {
        let masters = &mut self.elected_masters;
        if masters.tracked_revision == self.brokers_revision && masters.next_expiry.is_none_or(|expiry| now < expiry) {
            return;
        }
        let count_before = masters.by_name.len();
        masters.by_name.retain(|name, master| {
            self.groups.get(name).is_some_and(Group::has_master)
                || now < *master.expires_at.get_or_insert(now + FORMER_MASTER_TIME_MAX)
        });
        if masters.by_name.len() < count_before {
            self.revision += 1;
            self.brokers_revision += 1;
        }
        masters.tracked_revision = self.brokers_revision;
        masters.next_expiry = masters.by_name.values().filter_map(|master| master.expires_at).min();
    }

    /// Returns the former master of a group that is electing the next one.
    pub(super) fn former_master(&self, name: &str) -> Option<&Addresses> {
        self.elected_masters.get(name).filter(|_| self.groups.get(name).is_some_and(|group| !group.has_master()))
    }
}
