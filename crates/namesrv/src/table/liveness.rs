//! Heartbeats, and the removal of a broker from the route table when it unregisters, its connection closes or its
//! heartbeats time out. (Another broker's registration can also replace it.) A group is the set of brokers that share a
//! broker name.
//!
//! The Java NameServer decides in one thread that a broker is dead and removes it in another, so a broker that
//! registers again in between loses its new registration. When a connection that several brokers share closes, Java
//! also removes only one of them. In this table, the decision and the removal are one step, and a closed connection
//! removes exactly the brokers whose latest registration arrived over it.

use std::collections::BTreeMap;
use std::ops::Bound::Included;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::body::data_version::DataVersion;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};

use super::missing::MissingReplica;
use super::{ConnectionId, Group, Member, Rules, Table};

/// A NOTIFY_MIN_BROKER_ID_CHANGE notification to the members of a group whose lowest broker id has changed (Java:
/// `NotifyMinBrokerIdChangeRequestHeader`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MinBrokerChanged {
    /// The addresses of the brokers to notify.
    pub to: Vec<String>,
    /// The group's broker name.
    pub name: String,
    /// The lowest id now.
    pub min_id: BrokerId,
    /// The address of the broker with the lowest id.
    pub min_address: String,
    /// The address of the broker that went offline.
    pub offline_address: Option<String>,
    /// The HA address of the broker that came online.
    pub ha_address: Option<String>,
}

impl MinBrokerChanged {
    /// Builds the notification that a broker has come online and now has the lowest id. It goes to the other members,
    /// or to that broker if it is alone.
    pub(super) fn online(name: &str, group: &Group, ha_address: &str) -> Option<MinBrokerChanged> {
        let (min_id, lowest) = group.members.iter().next()?;
        let recipients = group.members.iter().filter(|(id, _)| group.members.len() == 1 || *id != min_id);
        Some(MinBrokerChanged {
            to: recipients.map(|(_, member)| member.address.clone()).collect(),
            name: name.to_owned(),
            min_id: *min_id,
            min_address: lowest.address.clone(),
            offline_address: None,
            ha_address: Some(ha_address.to_owned()),
        })
    }

    /// Builds the notification that the broker with the lowest id, at the address `offline`, has left. It goes to all
    /// remaining members.
    fn offline(name: &str, group: &Group, offline: String) -> Option<MinBrokerChanged> {
        let (min_id, lowest) = group.members.iter().next()?;
        Some(MinBrokerChanged {
            to: group.members.values().map(|member| member.address.clone()).collect(),
            name: name.to_owned(),
            min_id: *min_id,
            min_address: lowest.address.clone(),
            offline_address: Some(offline),
            ha_address: None,
        })
    }
}

/// The result of removing brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovedBrokers {
    /// The brokers that were removed, with their addresses.
    pub brokers: Vec<(BrokerIdentity, String)>,
    /// Notifications for groups whose lowest id has changed.
    pub notifications: Vec<MinBrokerChanged>,
}

impl Table {
    /// Records that a broker is alive (BROKER_HEARTBEAT or QUERY_DATA_VERSION). Unregistered brokers are ignored.
    pub(crate) fn record_heartbeat(&mut self, cluster: &str, name: &str, address: &str, now: Duration) {
        if let Some(group) = self.groups.get_mut(name).filter(|group| group.cluster == cluster) {
            let member = group.members.values_mut().find(|member| member.address == address);
            if let Some(member) = member {
                member.last_seen = now;
            }
        }
    }

    /// Returns the name of the broker that is registered at this address.
    pub(crate) fn broker_name_at(&self, cluster: &str, address: &str) -> Option<&str> {
        let mut groups = self.groups.iter().filter(|(_, group)| group.cluster == cluster);
        groups
            .find(|(_, group)| group.members.values().any(|member| member.address == address))
            .map(|(name, _)| &**name)
    }

    /// Returns the version of the topics that this broker last registered (QUERY_DATA_VERSION).
    #[must_use]
    pub fn version(&self, cluster: &str, name: &str, address: &str) -> Option<DataVersion> {
        let group = self.groups.get(name).filter(|group| group.cluster == cluster)?;
        group.members.values().find(|member| member.address == address).map(|member| member.version)
    }

    /// Unregisters a broker (UNREGISTER_BROKER). As in Java, it is matched by address, because a Controller may have
    /// changed its id. A drained broker name whose last replica leaves like this has been retired, and is not missing.
    pub fn unregister(&mut self, cluster: &str, name: &str, address: &str, rules: &Rules) -> RemovedBrokers {
        let names = (Included(name), Included(name));
        let removed =
            self.remove(names, rules, |its_cluster, member| its_cluster == cluster && member.address == address);
        if self.is_unwritable(name) && !removed.brokers.is_empty() {
            self.forget_missing(name);
        }
        removed
    }

    /// Returns whether a broker has registered over one of these connections.
    #[must_use]
    pub(crate) fn has_broker_on(&self, connections: &[ConnectionId]) -> bool {
        connections.iter().any(|connection| self.broker_connections.contains(connection))
    }

    /// Removes every broker whose last registration arrived over a connection that has now closed.
    pub(crate) fn on_connection_closed(&mut self, connection: ConnectionId, rules: &Rules) -> RemovedBrokers {
        if !self.broker_connections.remove(&connection) {
            return RemovedBrokers::default();
        }
        self.remove(.., rules, |_, member| member.connection == connection)
    }

    /// Removes the brokers whose heartbeat timeout has passed. Their connections stay open, because other brokers may
    /// share them.
    pub(crate) fn expire(&mut self, now: Duration, rules: &Rules) -> RemovedBrokers {
        self.missing.expire(now);
        self.drop_forgotten_data_holders();
        self.remove(.., rules, |_, member| member.last_seen.saturating_add(member.timeout) < now)
    }

    /// Returns the earliest time at which a broker expires if no heartbeat arrives.
    #[must_use]
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        let members = self.groups.values().flat_map(|group| group.members.values());
        members.map(|member| member.last_seen.saturating_add(member.timeout)).min()
    }

    /// Removes the members of the groups in `names` that `should_remove` selects, and then the groups that are left
    /// empty. `should_remove` also receives the member's cluster. A group with `enableActingMaster` that is left
    /// without a master becomes read-only.
    fn remove(
        &mut self,
        names: impl RangeBounds<str>,
        rules: &Rules,
        should_remove: impl Fn(&str, &Member) -> bool,
    ) -> RemovedBrokers {
        let mut removed = RemovedBrokers::default();
        let mut empty_groups: Vec<Arc<str>> = Vec::new();
        let mut masterless_groups: Vec<Arc<str>> = Vec::new();
        for (name, group) in self.groups.range_mut::<str, _>(names) {
            let previous_lowest_id = group.lowest_id();
            let mut departed: Vec<(BrokerId, String)> = Vec::new();
            group.members.retain(|id, member| {
                let is_leaving = should_remove(&group.cluster, member);
                if is_leaving {
                    departed.push((*id, member.address.clone()));
                    self.missing.add(&group.cluster, name, MissingReplica::new(*id, member));
                }
                !is_leaving
            });
            let Some((lowest_departed_id, lowest_departed_address)) = departed.first().cloned() else { continue };
            self.member_count -= departed.len();
            for (id, address) in departed {
                let identity = BrokerIdentity { cluster: group.cluster.clone(), name: (**name).to_owned(), id };
                removed.brokers.push((identity, address));
            }
            if group.members.is_empty() {
                empty_groups.push(Arc::clone(name));
            } else if group.is_acting_master_enabled {
                let should_notify =
                    Some(lowest_departed_id) == previous_lowest_id && rules.notify_min_broker_id_changed;
                removed.notifications.extend(
                    should_notify.then(|| MinBrokerChanged::offline(name, group, lowest_departed_address)).flatten(),
                );
                if !group.has_master() {
                    masterless_groups.push(Arc::clone(name));
                }
            }
        }
        if !removed.brokers.is_empty() {
            self.revision += 1;
            self.brokers_revision += 1;
            self.missing.enforce_limit();
        }
        self.remove_groups(&empty_groups);
        self.wipe_write_permission(&masterless_groups);
        removed
    }

    /// Removes groups without members, together with their queues.
    fn remove_groups(&mut self, empty_groups: &[Arc<str>]) {
        if empty_groups.is_empty() {
            return;
        }
        let mut topics_by_name = BTreeMap::new();
        for name in empty_groups {
            let Some(group) = self.groups.remove(name) else { continue };
            self.elected_masters.remove(name);
            for topic in &group.topics {
                self.remove_queues(topic, name);
            }
            topics_by_name.insert(name, Vec::from_iter(group.topics));
        }
        self.missing.set_topics(topics_by_name);
    }

    /// Makes the queues of masterless groups read-only. This is also a precondition for a route to show a slave as
    /// acting master.
    fn wipe_write_permission(&mut self, masterless_groups: &[Arc<str>]) {
        for name in masterless_groups {
            for topic in &self.groups[name].topics {
                if let Some(queues) = self.topics.get_mut(topic).and_then(|entry| entry.queues.get_mut(name)) {
                    queues.suspend_writes();
                }
            }
        }
    }

    /// Returns the ids and addresses of a group's members (GET_BROKER_MEMBER_GROUP). The group is looked up by broker
    /// name alone, regardless of the cluster.
    #[must_use]
    pub fn members(&self, name: &str) -> Vec<(BrokerId, String)> {
        let members = self.groups.get(name).into_iter().flat_map(|group| &group.members);
        members.map(|(id, member)| (*id, member.address.clone())).collect()
    }
}
