//! Registry of connected producers and consumers, by group (Java: `ProducerManager`, `ConsumerManager`,
//! `ConsumerGroupInfo`).
//!
//! Members are identified by connection, so two connections with the same client id are two members, as in Java. A
//! member is removed when it unregisters, when its connection closes, or after 120 s without a heartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use crate::protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel, SubscriptionData};
use crate::protocol::ids::{Moment, Now};
use crate::remoting::ConnectionId;

/// A member is removed after this long without a heartbeat (Java: `CHANNEL_EXPIRED_TIMEOUT`).
pub const HEARTBEAT_TIMEOUT_MILLIS: i64 = 120_000;

/// Maximum number of registered groups. The limit applies separately to producer groups and consumer groups.
pub const GROUPS_MAX: usize = 100_000;

/// One client in one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The client id, `ip@instance`.
    pub client_id: Arc<str>,
    /// The user whose signature the heartbeat had, or `None` if none was verified.
    pub user: Option<Arc<str>>,
    /// The client's `LanguageCode`.
    pub language: u8,
    /// The client's `MQVersion` ordinal.
    pub version: i32,
    /// The remote address of the connection.
    pub remote: SocketAddr,
    /// The time of the last heartbeat.
    pub last_heartbeat: Now,
}

/// Members by connection.
pub type Members = BTreeMap<ConnectionId, Member>;

/// Producer groups.
#[derive(Debug, Default)]
pub struct Producers {
    groups: BTreeMap<String, Members>,
    /// Index of all members as (client id, connection, group). In request-reply messaging, it finds the connection of
    /// the producer to which a reply is addressed.
    by_client: BTreeSet<(Arc<str>, ConnectionId, String)>,
}

impl Producers {
    /// Adds or refreshes a producer on its heartbeat. A new group is ignored once `GROUPS_MAX` is reached.
    pub fn register(&mut self, group: &str, connection: ConnectionId, member: Member) {
        let client = Arc::clone(&member.client_id);
        let before = if let Some(members) = self.groups.get_mut(group) {
            members.insert(connection, member)
        } else if self.groups.len() < GROUPS_MAX {
            self.groups.insert(group.to_owned(), Members::from([(connection, member)]));
            None
        } else {
            return;
        };
        if before.as_ref().is_some_and(|before| before.client_id == client) {
            return;
        }
        if let Some(before) = before {
            self.by_client.remove(&(before.client_id, connection, group.to_owned()));
        }
        self.by_client.insert((client, connection, group.to_owned()));
    }

    /// Returns the newest connection on which this client is registered as a producer (Java: `findChannel`).
    #[must_use]
    pub fn connection_of(&self, client_id: &str) -> Option<ConnectionId> {
        self.registrations(client_id).last().map(|(connection, _)| connection)
    }

    /// Returns whether different users have registered this client id. Clients choose their ids freely, so the broker
    /// cannot tell which of these users owns it.
    #[must_use]
    pub fn is_claimed_by_several_users(&self, client_id: &str) -> bool {
        let mut users = self
            .registrations(client_id)
            .filter_map(|(connection, group)| Some(&self.groups.get(group)?.get(&connection)?.user));
        let first = users.next();
        users.any(|user| Some(user) != first)
    }

    /// Iterates over the connections and groups of a client id, oldest connection first.
    fn registrations<'a>(&'a self, client_id: &'a str) -> impl Iterator<Item = (ConnectionId, &'a str)> {
        let members = self.by_client.range((Arc::from(client_id), ConnectionId(0), String::new())..);
        members.take_while(move |member| *member.0 == *client_id).map(|member| (member.1, member.2.as_str()))
    }

    /// Removes a connection from one producer group.
    pub fn unregister(&mut self, group: &str, connection: ConnectionId) {
        self.retain(|name, id, _| name != group || *id != connection);
    }

    /// Removes a closed connection from all producer groups.
    pub fn on_connection_closed(&mut self, connection: ConnectionId) {
        self.retain(|_, id, _| *id != connection);
    }

    /// Removes producers whose heartbeats have timed out and returns their connections.
    pub fn expire(&mut self, now: Moment) -> Vec<ConnectionId> {
        let mut expired = Vec::new();
        self.retain(|_, id, member| {
            let live = now.since(member.last_heartbeat.steady) <= HEARTBEAT_TIMEOUT_MILLIS;
            if !live {
                expired.push(*id);
            }
            live
        });
        expired
    }

    /// Returns the members of a group.
    #[must_use]
    pub fn members(&self, group: &str) -> Option<&Members> {
        self.groups.get(group)
    }

    /// Iterates over all groups and their members.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Members)> {
        self.groups.iter().map(|(group, members)| (group.as_str(), members))
    }

    /// Iterates in name order over the groups from `first` on, and their members.
    pub fn members_from(&self, first: &str) -> impl Iterator<Item = (&str, &Members)> + use<'_> {
        self.groups.range::<str, _>((Included(first), Unbounded)).map(|(group, members)| (group.as_str(), members))
    }

    fn retain(&mut self, mut keep: impl FnMut(&str, &ConnectionId, &Member) -> bool) {
        let Producers { groups, by_client } = self;
        groups.retain(|group, members| {
            members.retain(|id, member| {
                let stays = keep(group, id, member);
                if !stays {
                    by_client.remove(&(Arc::clone(&member.client_id), *id, group.clone()));
                }
                stays
            });
            !members.is_empty()
        });
    }
}

/// One group of consumers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Whether the group uses pull, push or POP consumption.
    pub consume_type: ConsumeType,
    /// Clustering (members share the messages) or broadcasting (each member receives all of them).
    pub message_model: MessageModel,
    /// Where the group starts in a queue for which it has no consumer offset.
    pub consume_from_where: ConsumeFromWhere,
    /// The group's subscriptions by topic.
    pub subscriptions: BTreeMap<String, SubscriptionData>,
    /// The connected members.
    pub members: Members,
    /// The fingerprint (the client's hash of its heartbeat data) of the group's last heartbeat, or 0 for a version 1
    /// heartbeat.
    pub fingerprint: i32,
}

impl ConsumerGroup {
    /// Returns whether members are notified when the group changes. Broadcasting consumers and POP consumers (such as
    /// clients of a Proxy) do not need to know the other members.
    fn needs_change_notifications(&self) -> bool {
        self.message_model != MessageModel::Broadcasting && self.consume_type != ConsumeType::ConsumePop
    }
}

/// Consumer groups.
#[derive(Debug, Default)]
pub struct Consumers {
    groups: BTreeMap<Arc<str>, ConsumerGroup>,
    /// The last state of groups whose members have all left. It is kept so that the metrics can go on reporting the lag
    /// in the topics to which they subscribed.
    offline: BTreeMap<Arc<str>, ConsumerGroup>,
}

/// The consumers to notify that their group has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedGroups {
    /// Each changed group with the connections of its members, in order.
    pub to_notify: Vec<(Arc<str>, Vec<ConnectionId>)>,
}

/// The data that a heartbeat carries for one consumer group.
#[derive(Clone, Debug)]
pub struct GroupHeartbeat<'a> {
    /// The group's part of the heartbeat.
    pub data: &'a ConsumerData,
    /// The heartbeat's fingerprint, 0 for version 1.
    pub fingerprint: i32,
    /// Set for a version 2 heartbeat that omits the subscriptions. The broker keeps the ones that it already has.
    pub without_subscriptions: bool,
}

impl Consumers {
    /// Adds or refreshes a consumer on its heartbeat. Returns the members to notify, and whether the heartbeat's
    /// fingerprint differs from that of the group's previous heartbeat.
    pub fn register(
        &mut self,
        group: &Arc<str>,
        heartbeat: &GroupHeartbeat<'_>,
        connection: ConnectionId,
        member: Member,
    ) -> (ChangedGroups, bool) {
        if !self.groups.contains_key(group) && self.groups.len() >= GROUPS_MAX {
            return (ChangedGroups::default(), false);
        }
        self.offline.remove(group);
        let data = heartbeat.data;
        let known = self.groups.entry(Arc::clone(group)).or_insert_with(|| ConsumerGroup {
            consume_type: data.consume_type,
            message_model: data.message_model,
            consume_from_where: data.consume_from_where,
            subscriptions: BTreeMap::new(),
            members: Members::new(),
            fingerprint: heartbeat.fingerprint,
        });
        known.consume_type = data.consume_type;
        known.message_model = data.message_model;
        known.consume_from_where = data.consume_from_where;
        let fingerprint_changed =
            std::mem::replace(&mut known.fingerprint, heartbeat.fingerprint) != heartbeat.fingerprint;
        let joined = known.members.insert(connection, member).is_none();
        let resubscribed = !heartbeat.without_subscriptions && update_subscriptions(known, &data.subscription_data_set);
        let changed = if joined || resubscribed { self.members_to_notify([group]) } else { ChangedGroups::default() };
        (changed, fingerprint_changed)
    }

    /// Removes a connection from one consumer group and returns the members to notify.
    pub fn unregister(&mut self, group: &str, connection: ConnectionId) -> ChangedGroups {
        self.remove_members(|name, id, _| &**name == group && id == connection)
    }

    /// Removes a closed connection from all consumer groups and returns the members to notify.
    pub fn on_connection_closed(&mut self, connection: ConnectionId) -> ChangedGroups {
        self.remove_members(|_, id, _| id == connection)
    }

    /// Removes consumers whose heartbeats have timed out. Returns the members to notify and the expired connections.
    pub fn expire(&mut self, now: Moment) -> (ChangedGroups, Vec<ConnectionId>) {
        let mut expired = Vec::new();
        let changed = self.remove_members(|_, id, member| {
            let is_expired = now.since(member.last_heartbeat.steady) > HEARTBEAT_TIMEOUT_MILLIS;
            if is_expired {
                expired.push(id);
            }
            is_expired
        });
        (changed, expired)
    }

    /// Returns a group if it is online.
    #[must_use]
    pub fn get(&self, group: &str) -> Option<&ConsumerGroup> {
        self.groups.get(group)
    }

    /// Iterates over all online groups.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &ConsumerGroup)> {
        self.groups.iter()
    }

    /// Iterates in name order over the online groups from `first` on, and their members.
    pub fn members_from(&self, first: &str) -> impl Iterator<Item = (&str, &Members)> + use<'_> {
        self.groups.range::<str, _>((Included(first), Unbounded)).map(|(name, group)| (&**name, &group.members))
    }

    /// Returns a group's current state or, if it is offline, its state when the last member left.
    #[must_use]
    pub fn last_known(&self, group: &str) -> Option<&ConsumerGroup> {
        self.groups.get(group).or_else(|| self.offline.get(group))
    }

    /// Iterates in name order over the online and offline groups that sort after `name`.
    pub fn last_known_after(&self, name: Option<&Arc<str>>) -> impl Iterator<Item = (&Arc<str>, &ConsumerGroup)> {
        let later = (name.map_or(Unbounded, Excluded), Unbounded);
        let (mut online, mut offline) =
            (self.groups.range::<Arc<str>, _>(later), self.offline.range::<Arc<str>, _>(later));
        let (mut next_online, mut next_offline) = (online.next(), offline.next());
        std::iter::from_fn(move || match (next_online, next_offline) {
            (Some((name, _)), Some((other, _))) if name > other => std::mem::replace(&mut next_offline, offline.next()),
            (None, _) => std::mem::replace(&mut next_offline, offline.next()),
            _ => std::mem::replace(&mut next_online, online.next()),
        })
    }

    /// Drops the offline state of a deleted group. If the group is used again, its next heartbeat registers it.
    pub fn remove_offline_group(&mut self, group: &str) {
        self.offline.remove(group);
    }

    /// Returns the online groups that subscribe to a topic.
    pub fn groups_subscribed_to<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        self.groups.iter().filter(move |(_, group)| group.subscriptions.contains_key(topic)).map(|(name, _)| name)
    }

    fn remove_members(
        &mut self,
        mut should_remove: impl FnMut(&Arc<str>, ConnectionId, &Member) -> bool,
    ) -> ChangedGroups {
        let mut shrunk = Vec::new();
        let free_slots = GROUPS_MAX.saturating_sub(self.offline.len());
        let emptied = self.groups.extract_if(.., |name, group| {
            let before = group.members.len();
            group.members.retain(|id, member| !should_remove(name, *id, member));
            if group.members.len() != before {
                shrunk.push(Arc::clone(name));
            }
            group.members.is_empty()
        });
        // `extract_if` is lazy, and every group has to be visited even when `offline` is full.
        let emptied: Vec<_> = emptied.collect();
        self.offline.extend(emptied.into_iter().take(free_slots));
        self.members_to_notify(&shrunk)
    }

    fn members_to_notify<'a>(&self, groups: impl IntoIterator<Item = &'a Arc<str>>) -> ChangedGroups {
        let mut notify = Vec::new();
        for name in groups {
            if let Some(group) = self.groups.get(name)
                && group.needs_change_notifications()
            {
                notify.push((Arc::clone(name), group.members.keys().copied().collect()));
            }
        }
        ChangedGroups { to_notify: notify }
    }
}

/// Updates the group's subscriptions from a heartbeat. Returns whether a topic was added or removed (Java:
/// `ConsumerGroupInfo.updateSubscription`).
fn update_subscriptions(group: &mut ConsumerGroup, subscriptions: &[SubscriptionData]) -> bool {
    let before = group.subscriptions.len();
    group.subscriptions.retain(|topic, _| subscriptions.iter().any(|data| data.topic == *topic));
    let mut changed = group.subscriptions.len() != before;
    for data in subscriptions {
        match group.subscriptions.get(&data.topic) {
            Some(old) if old.sub_version >= data.sub_version => {}
            old => {
                changed |= old.is_none();
                group.subscriptions.insert(data.topic.clone(), data.clone());
            }
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(last_heartbeat: i64) -> Member {
        Member {
            client_id: "c".into(),
            user: None,
            language: 0,
            version: 0,
            remote: SocketAddr::from(([127, 0, 0, 1], 1)),
            last_heartbeat: Now::default().plus(last_heartbeat),
        }
    }

    fn data(model: MessageModel, topics: &[(&str, i64)]) -> ConsumerData {
        let subscription = |(topic, version): &(&str, i64)| SubscriptionData {
            topic: (*topic).to_owned(),
            sub_version: *version,
            ..SubscriptionData::default()
        };
        ConsumerData {
            group_name: "g".to_owned(),
            message_model: model,
            subscription_data_set: topics.iter().map(subscription).collect(),
            ..ConsumerData::default()
        }
    }

    fn heartbeat(consumers: &mut Consumers, connection: u64, now: i64, data: &ConsumerData) -> Vec<u64> {
        let heartbeat = GroupHeartbeat { data, fingerprint: 0, without_subscriptions: false };
        notified(consumers.register(&"g".into(), &heartbeat, ConnectionId(connection), member(now)).0)
    }

    fn notified(changed: ChangedGroups) -> Vec<u64> {
        changed.to_notify.into_iter().flat_map(|(_, connections)| connections).map(|id| id.0).collect()
    }

    #[test]
    fn members_are_notified_of_joins_changes_and_leaves() {
        let mut consumers = Consumers::default();
        let one = data(MessageModel::Clustering, &[("t", 1)]);
        let two = data(MessageModel::Clustering, &[("t", 1), ("u", 1)]);
        assert_eq!(heartbeat(&mut consumers, 1, 0, &one), [1]);
        assert_eq!(heartbeat(&mut consumers, 1, 1, &one), [] as [u64; 0]);
        assert_eq!(heartbeat(&mut consumers, 2, 1, &one), [1, 2]);
        assert_eq!(heartbeat(&mut consumers, 2, 2, &two), [1, 2]);
        assert_eq!(consumers.groups_subscribed_to("u").count(), 1);
        assert_eq!(notified(consumers.unregister("g", ConnectionId(1))), [2]);
        assert_eq!(notified(consumers.on_connection_closed(ConnectionId(2))), [] as [u64; 0]);
        assert!(consumers.get("g").is_none());
    }

    #[test]
    fn a_producer_is_found_by_client_id_while_registered_in_any_group() {
        let mut producers = Producers::default();
        let named = |client_id: &str| Member { client_id: client_id.into(), ..member(0) };
        for (group, connection, client) in [("g", 1, "a"), ("h", 1, "a"), ("g", 2, "ab"), ("g", 3, "a"), ("g", 3, "a")]
        {
            producers.register(group, ConnectionId(connection), named(client));
        }
        let found = |producers: &Producers, client: &str| producers.connection_of(client).map(|id| id.0);
        assert_eq!(["a", "ab", "b", ""].map(|client| found(&producers, client)), [Some(3), Some(2), None, None]);
        producers.on_connection_closed(ConnectionId(3));
        producers.unregister("g", ConnectionId(1));
        assert_eq!(found(&producers, "a"), Some(1));
        producers.register("h", ConnectionId(1), named("c"));
        assert_eq!(["a", "c"].map(|client| found(&producers, client)), [None, Some(1)]);
        producers.expire(Moment(HEARTBEAT_TIMEOUT_MILLIS + 1));
        assert_eq!((found(&producers, "c"), producers.by_client.len()), (None, 0));
    }

    #[test]
    fn proxy_clients_are_not_notified() {
        let data =
            ConsumerData { consume_type: ConsumeType::ConsumePop, ..data(MessageModel::Clustering, &[("t", 1)]) };
        assert_eq!(heartbeat(&mut Consumers::default(), 1, 0, &data), [] as [u64; 0]);
    }

    #[test]
    fn broadcasting_members_are_not_notified() {
        let mut consumers = Consumers::default();
        let data = data(MessageModel::Broadcasting, &[("t", 1)]);
        assert_eq!(heartbeat(&mut consumers, 1, 0, &data), [] as [u64; 0]);
        assert_eq!(heartbeat(&mut consumers, 2, 0, &data), [] as [u64; 0]);
    }

    #[test]
    fn a_member_without_heartbeats_expires() {
        let mut consumers = Consumers::default();
        let data = data(MessageModel::Clustering, &[("t", 1)]);
        heartbeat(&mut consumers, 1, 0, &data);
        heartbeat(&mut consumers, 2, 1, &data);
        let (changed, expired) = consumers.expire(Moment(HEARTBEAT_TIMEOUT_MILLIS + 1));
        assert_eq!((notified(changed), expired), (vec![2], vec![ConnectionId(1)]));
    }

    #[test]
    fn an_older_subscription_does_not_replace_a_newer() {
        let mut consumers = Consumers::default();
        heartbeat(&mut consumers, 1, 0, &data(MessageModel::Clustering, &[("t", 5)]));
        heartbeat(&mut consumers, 2, 0, &data(MessageModel::Clustering, &[("t", 4)]));
        assert_eq!(consumers.get("g").unwrap().subscriptions["t"].sub_version, 5);
    }
}
