//! The brokers that were registered and are not any more. With them, the tools can tell a broker that is down from one
//! that never existed. They survive a restart (`saved.rs`).
//!
//! A replica is missing until it or a replacement registers, for at most `MISSING_TIME_MAX`. A broker name without a
//! registered replica can also be forgotten, and is not remembered if it unregisters after a drain.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::body::route::MissingBroker;
use mqcontainer_protocol::ids::BrokerId;

use super::networks::Addresses;
use super::{Member, Origin, Table};

/// How long a replica is remembered after its last heartbeat.
pub(super) const MISSING_TIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Maximum number of remembered replicas. Beyond it, those that have been missing longest are forgotten.
const MISSING_REPLICAS_MAX: usize = 10_000;

/// Maximum number of remembered pairs of topic and broker name. A name whose topics do not fit counts as having had
/// every topic.
const MISSING_TOPICS_MAX: usize = 1_000_000;

/// The missing replicas, by broker name.
#[derive(Clone, Debug, Default)]
pub(super) struct MissingBrokers(pub BTreeMap<Arc<str>, MissingGroup>);

#[derive(Clone, Debug, Default)]
pub(super) struct MissingGroup {
    pub cluster: String,
    /// Never empty. The replica that left last comes last.
    pub replicas: Vec<MissingReplica>,
    /// The sorted topics that the name had when its last replica left. It is `None` if a replica is registered, or if
    /// they did not fit.
    pub topics: Option<Vec<Arc<str>>>,
}

#[derive(Clone, Debug)]
pub(super) struct MissingReplica {
    pub id: BrokerId,
    pub addresses: Addresses,
    pub origin: Origin,
    /// When the replica is forgotten.
    pub expires_at: Duration,
    /// Until when a restarted NameServer holds its answers for this replica (`saved.rs`). Zero if it never did.
    pub awaited_until: Duration,
    /// Whether the replica was registered when this NameServer last stopped, and is still awaited.
    pub was_registered: bool,
}

impl MissingReplica {
    pub(super) fn new(id: BrokerId, member: &Member) -> MissingReplica {
        MissingReplica {
            id,
            addresses: member.addresses(),
            origin: member.origin,
            expires_at: member.last_seen.saturating_add(MISSING_TIME_MAX),
            awaited_until: Duration::ZERO,
            was_registered: false,
        }
    }
}

impl MissingBrokers {
    /// Remembers a replica that has left.
    pub(super) fn add(&mut self, cluster: &str, name: &Arc<str>, replica: MissingReplica) {
        let group = self.0.entry(Arc::clone(name)).or_default();
        cluster.clone_into(&mut group.cluster);
        group.replicas.push(replica);
    }

    /// Remembers the sorted topics of the names whose last replica has left.
    pub(super) fn set_topics(&mut self, topics_by_name: BTreeMap<&Arc<str>, Vec<Arc<str>>>) {
        let mut count: usize = self.0.values().filter_map(|group| group.topics.as_ref()).map(Vec::len).sum();
        for (name, topics) in topics_by_name {
            if let Some(group) = self.0.get_mut(name)
                && count + topics.len() <= MISSING_TOPICS_MAX
            {
                count += topics.len();
                group.topics = Some(topics);
            }
        }
    }

    /// Records that an address has joined the group `name`. An unknown address replaces one missing replica, because a
    /// broker can return at another address, and after an election also with another id.
    pub(super) fn on_joined(&mut self, name: &str, id: BrokerId, address: &str) {
        let Some(group) = self.0.get_mut(name) else { return };
        group.topics = None;
        let same_address = group.replicas.iter().find(|replica| replica.addresses.internal == address);
        let same_id = || group.replicas.iter().find(|replica| replica.id == id);
        if let Some(replaced) = same_address.or_else(same_id).or(group.replicas.first()) {
            let address = replaced.addresses.internal.clone();
            self.remove_address(name, &address);
        }
    }

    /// Forgets the replica at `address`, and returns whether it was missing.
    pub(super) fn remove_address(&mut self, name: &str, address: &str) -> bool {
        let Some(group) = self.0.get_mut(name) else { return false };
        let count_before = group.replicas.len();
        group.replicas.retain(|replica| replica.addresses.internal != address);
        let was_missing = group.replicas.len() < count_before;
        if group.replicas.is_empty() {
            self.0.remove(name);
        }
        was_missing
    }

    /// Forgets all replicas of a name, and returns whether there were any.
    pub(super) fn forget(&mut self, name: &str) -> bool {
        self.0.remove(name).is_some()
    }

    /// Forgets the replicas that have been missing for `MISSING_TIME_MAX`.
    pub(super) fn expire(&mut self, now: Duration) {
        self.retain(|replica| now < replica.expires_at);
    }

    /// Forgets the oldest replicas beyond `MISSING_REPLICAS_MAX`.
    pub(super) fn enforce_limit(&mut self) {
        let replicas = self.0.values().flat_map(|group| &group.replicas);
        let mut times: Vec<_> = replicas.map(|replica| Reverse(replica.expires_at)).collect();
        if times.len() > MISSING_REPLICAS_MAX {
            let Reverse(newest_to_forget) = *times.select_nth_unstable(MISSING_REPLICAS_MAX).1;
            self.retain(|replica| replica.expires_at > newest_to_forget);
        }
    }

    fn retain(&mut self, should_keep: impl Fn(&MissingReplica) -> bool) {
        self.0.retain(|_, group| {
            group.replicas.retain(&should_keep);
            !group.replicas.is_empty()
        });
    }
}

impl Table {
    /// Returns the missing replicas with their addresses for clients of `network`. With `topic`, it returns only those
    /// of the names that have no registered replica and may have that topic.
    pub(crate) fn missing_brokers(&self, topic: Option<&str>, network: Option<&str>) -> Vec<MissingBroker> {
        let mut brokers = Vec::new();
        for (name, group) in &self.missing.0 {
            let may_have = |topic: &str| {
                group.topics.as_ref().is_none_or(|topics| topics.binary_search_by(|known| (**known).cmp(topic)).is_ok())
            };
            if topic.is_some_and(|topic| self.groups.contains_key(name) || !may_have(topic)) {
                continue;
            }
            brokers.extend(group.replicas.iter().rev().map(|replica| MissingBroker {
                broker_addr: replica.addresses.for_network(network).to_owned(),
                broker_id: replica.id.0,
                broker_name: name.to_string(),
                cluster: group.cluster.clone(),
            }));
        }
        brokers
    }

    /// Forgets a missing replica (FORGET_REPLICA), and returns whether it did. The last trace of a name stays, because
    /// only FORGET_BROKER may end the report that its messages are unavailable.
    pub(crate) fn forget_replica(&mut self, name: &str, address: &str) -> bool {
        let has_others =
            self.groups.contains_key(name) || self.missing.0.get(name).is_some_and(|group| group.replicas.len() > 1);
        let is_forgotten = has_others && self.missing.remove_address(name, address);
        self.brokers_revision += u64::from(is_forgotten);
        is_forgotten
    }

    /// Forgets a broker name, unless a replica of it is registered (FORGET_BROKER). Returns whether it was missing.
    pub(crate) fn forget_missing(&mut self, name: &str) -> bool {
        let was_missing = !self.groups.contains_key(name) && self.missing.forget(name);
        if was_missing {
            self.data_holders.remove(name);
            self.generations.remove(name);
            self.elected_masters.remove(name);
            self.brokers_revision += 1;
        }
        was_missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{Clocks, Embedding, Registration, Rules};
    use mqcontainer_protocol::ids::Millis;
    use mqcontainer_remoting::ConnectionId;

    /// Registers a broker at the address `connection`, over the connection with that number.
    fn register(table: &mut Table, name: &str, id: i64, connection: u64, now: Duration) {
        let registration = Registration {
            cluster: "c".into(),
            name: name.into(),
            id: BrokerId(id),
            address: connection.to_string(),
            ..Registration::default()
        };
        table.register(registration, ConnectionId(connection), now, &Rules::default()).unwrap();
    }

    fn close(table: &mut Table, connection: u64) {
        table.on_connection_closed(ConnectionId(connection), &Rules::default());
    }

    fn missing_addresses(table: &Table) -> Vec<String> {
        table.missing_brokers(None, None).into_iter().map(|broker| broker.broker_addr).collect()
    }

    #[test]
    fn a_replica_is_missing_until_it_returns_at_any_address() {
        let mut table = Table::default();
        for id in 0..3 {
            register(&mut table, "a", id, id.unsigned_abs(), Duration::ZERO);
        }
        // An election displaces the master, which hangs.
        register(&mut table, "a", 0, 1, Duration::ZERO);
        close(&mut table, 2);
        assert_eq!(missing_addresses(&table), ["2", "0"]);
        register(&mut table, "a", 1, 2, Duration::ZERO);
        register(&mut table, "a", 1, 2, Duration::ZERO);
        assert_eq!(missing_addresses(&table), ["0"]);
        assert!(!table.forget_missing("a"));
        register(&mut table, "a", 3, 9, Duration::ZERO);
        assert_eq!(missing_addresses(&table), [""; 0]);
    }

    #[test]
    fn routes_await_only_the_masters() {
        let mut table = Table::default();
        for id in 0..3 {
            register(&mut table, "a", id, id.unsigned_abs(), Duration::ZERO);
        }
        let now = Clocks { monotonic: Duration::ZERO, wall: Millis(0) };
        let mut restarted = Table::default();
        restarted.restore(table.saved_brokers(0, now), &Embedding::default(), now);
        for (id, awaits_a_master) in [(1, true), (0, false)] {
            register(&mut restarted, "a", id, id.unsigned_abs(), Duration::ZERO);
            assert_eq!(restarted.awaits_a_master(Duration::ZERO), awaits_a_master);
        }
        assert_eq!(restarted.awaited(Duration::ZERO).count(), 1);
    }

    #[test]
    fn a_forgotten_replica_does_not_return_in_an_outage() {
        let mut table = Table::default();
        for id in 0..2 {
            register(&mut table, "a", id, id.unsigned_abs(), Duration::ZERO);
        }
        assert!(!table.forget_replica("a", "1"), "it is registered");
        close(&mut table, 1);
        assert!(table.forget_replica("a", "1"));
        close(&mut table, 0);
        assert!(!table.forget_replica("a", "0"), "it is the last one");
        assert_eq!(missing_addresses(&table), ["0"]);
    }

    #[test]
    fn the_oldest_replicas_are_forgotten_at_the_limit() {
        let mut table = Table::default();
        register(&mut table, "oldest", 0, 1, Duration::ZERO);
        close(&mut table, 1);
        for number in 0..MISSING_REPLICAS_MAX {
            register(&mut table, &number.to_string(), 0, 2, Duration::from_secs(1));
        }
        close(&mut table, 2);
        assert_eq!(missing_addresses(&table), vec!["2"; MISSING_REPLICAS_MAX]);
    }

    #[test]
    fn a_name_whose_topics_do_not_fit_may_have_any_topic() {
        let mut table = Table::default();
        register(&mut table, "a", 0, 1, Duration::ZERO);
        close(&mut table, 1);
        assert_eq!(table.missing_brokers(Some("t"), None).len(), 0);
        table.missing.0.values_mut().for_each(|group| group.topics = None);
        let too_many = vec![Arc::from("u"); MISSING_TOPICS_MAX + 1];
        table.missing.set_topics([(&Arc::from("a"), too_many)].into());
        assert_eq!(table.missing_brokers(Some("t"), None).len(), 1);
    }
}
