//! Broker registration (REGISTER_BROKER) in the route table, and its validation. A group is the set of brokers that
//! share a broker name, and the holder of a broker id is the address that is registered under it. A state version is
//! the part of a broker's `DataVersion` that grows with each election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::data_version::DataVersion;
use mqcontainer_protocol::body::static_topic::TopicQueueMappingInfo;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::networks::NetworkAddresses;
use serde::{Deserialize, Serialize};

use super::liveness::MinBrokerChanged;
use super::missing::MissingReplica;
use super::{ConnectionId, Group, MASTER, Member, NAME_BYTES_MAX, Queues, Rules, Table};

/// The heartbeat timeout of a broker whose registration states no timeout (Java:
/// `RouteInfoManager.DEFAULT_BROKER_CHANNEL_EXPIRED_TIME`).
pub(super) const DEFAULT_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(120);

/// The start of the error text when a registration is refused because the table is full. Brokers recognize this refusal
/// by the prefix.
pub const TABLE_FULL: &str = "register broker failed: this NameServer";

/// The data that a broker registers (`RegisterBrokerRequestHeader` and its body).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Registration {
    /// `clusterName`.
    pub cluster: String,
    /// `brokerName`.
    pub name: String,
    /// `brokerId`.
    pub id: BrokerId,
    /// `brokerAddr`, `ip:port`.
    pub address: String,
    /// `haServerAddr`, `ip:port`.
    pub ha_address: String,
    /// The addresses for clients of other networks. Only mqcontainer brokers send them.
    pub network_addresses: NetworkAddresses,
    /// The `__ZONE_NAME` field.
    pub zone: Option<String>,
    /// `heartbeatTimeoutMillis`; 120 s when absent.
    pub heartbeat_timeout: Option<Duration>,
    /// `enableActingMaster`. `None` for brokers before 5.0, which do not send it; if such a broker is a slave, the
    /// topics in its registration are ignored.
    pub acting_master: Option<bool>,
    /// The version of the broker's topic table.
    pub version: DataVersion,
    /// All of the broker's topics or, in an incremental registration, only those that changed.
    pub topics: BTreeMap<String, TopicConfig>,
    /// Whether `topics` is known to be complete. Only mqcontainer brokers say so.
    pub lists_all_topics: bool,
    /// Set if `topics` has only those that changed since an earlier registration.
    pub increment: Option<Increment>,
    /// The queue mappings of static topics, by topic.
    pub mappings: BTreeMap<String, TopicQueueMappingInfo>,
    /// The addresses of filter servers, an obsolete feature of old brokers.
    pub filter_servers: Vec<String>,
    /// Whether the group elects its master.
    pub uses_elections: bool,
    /// Whether the broker reports that it has data.
    pub holds_data: bool,
    /// Whether this master reports that it was a slave since its last registration.
    pub was_slave: bool,
    /// The generation of the broker's store.
    pub generation: Generation,
    /// The kind of process that the broker runs in.
    pub origin: Origin,
}

/// What an mqcontainer broker adds to a registration that lists only its changed topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Increment {
    /// The version of the earlier registration.
    pub base_version: DataVersion,
    /// The topics that were deleted since.
    pub deleted: BTreeSet<String>,
}

/// The kind of process that a broker runs in, which decides how the broker returns to a restarted NameServer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Origin {
    /// The NameServer's own process. The broker returns only if it is still configured.
    Embedded,
    /// Another process of mqcontainer, which registers again at once.
    Container,
    /// Java, which may take a whole registration period.
    #[default]
    Other,
}

/// The result of a registration that gets a success response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// For slaves: the master's address and HA address.
    pub master: Option<(String, String)>,
    /// The NOTIFY_MIN_BROKER_ID_CHANGE notification for the group, if this registration has lowered the group's lowest
    /// broker id and `notifyMinBrokerIdChanged` is set.
    pub notification: Option<MinBrokerChanged>,
    /// Whether no broker was registered under this broker name and id before.
    pub is_new: bool,
    /// Whether the registration was ignored because another address holds this id with a newer state version. Any
    /// earlier registration of the sender's address in the group is removed. The response is still success, as in Java.
    pub outdated: bool,
}

/// The reason why a registration was refused without changing the table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistrationError {
    /// An unknown broker sent a single topic. Java treats that as an incremental registration and refuses it too.
    #[error(
        "register broker failed: broker {name}:{id} is not registered yet and sent a single topic; its first \
         registration must carry all its topics, of which every broker has several"
    )]
    SingleTopic {
        /// Broker name.
        name: String,
        /// Broker id.
        id: BrokerId,
    },
    /// A broker sent only its changes, but the table lacks the registration that they follow.
    #[error("register broker failed: the earlier topics of broker {name} are unknown, so it must send all of them")]
    UnknownBase {
        /// Broker name.
        name: String,
    },
    /// A name is empty or too long.
    #[error("register broker failed: {what} has {len} bytes, 1 to {NAME_BYTES_MAX} are allowed")]
    BadName {
        /// The name of the invalid field.
        what: &'static str,
        /// Its length in bytes.
        len: usize,
    },
    /// A broker id below 0.
    #[error("register broker failed: broker id {id} is negative")]
    BadId {
        /// The id.
        id: BrokerId,
    },
    /// The name belongs to another generation.
    #[error(
        "register broker failed: this replica has generation {refused} of {name}, but generation {present} has that \
         name here; choose the log to keep with {}",
        Advice::keep_log(name)
    )]
    OtherGeneration {
        /// Broker name.
        name: String,
        /// The generation that has the name.
        present: Generation,
        /// The generation of the registration.
        refused: Generation,
    },
    /// The table has reached its limit of brokers.
    #[error("{TABLE_FULL} holds {limit} brokers and takes no more")]
    TooManyBrokers {
        /// The limit.
        limit: usize,
    },
    /// The table has reached its limit of queue entries. It has one entry for each pair of topic and broker name.
    #[error("{TABLE_FULL} would hold more than {limit} pairs of topic and broker")]
    TooManyQueues {
        /// The limit.
        limit: usize,
    },
}

impl RegistrationError {
    /// Whether the refusal is due to a full table, so that a retry may succeed, rather than to an invalid request.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, RegistrationError::TooManyBrokers { .. } | RegistrationError::TooManyQueues { .. })
    }
}

impl Table {
    /// Adds or refreshes a broker and its topics.
    ///
    /// The results match Java's, with two exceptions: a refused registration leaves no partial state, and a broker name
    /// that registers under another cluster moves there instead of belonging to both.
    ///
    /// # Errors
    /// [`RegistrationError`]; the routes are unchanged.
    pub fn register(
        &mut self,
        mut registration: Registration,
        connection: ConnectionId,
        now: Duration,
        rules: &Rules,
    ) -> Result<Registered, RegistrationError> {
        // Brokers derive retry topic names without a length limit. Skip overlong names, because refusing the whole
        // registration would leave the other topics without routes.
        registration.topics.retain(|topic, config| topic_name(topic, config).len() <= NAME_BYTES_MAX);
        self.check_increment(&registration, connection)?;
        self.validate(&registration)?;
        self.admit_generation(&registration, now)?;
        if self.is_outdated(&registration) {
            self.remove_address(&registration.name, &registration.address);
            return Ok(Registered { outdated: true, ..Registered::default() });
        }

        let previous_lowest_id = self.groups.get(registration.name.as_str()).and_then(Group::lowest_id);
        let known_version = self.known_version(&registration);
        let (name, is_new) = self.put_member(&registration, connection, now);
        self.record_master(&name, &registration);
        self.record_data_holder(&name, &registration);
        let group = &self.groups[&name];
        // A group's topics come from its master or, if it has none, from the slave with the lowest id. Slaves before
        // 5.0 (`acting_master` is `None`) are excluded.
        let provides_topics = registration.id == MASTER
            || (registration.acting_master.is_some() && group.lowest_id() == Some(registration.id));
        if provides_topics {
            let replaces_existing =
                is_new || known_version != Some(registration.version) || registration.increment.is_some();
            self.remove_deleted_topics(&name, &registration, replaces_existing, rules);
            self.put_topics(&name, &registration, replaces_existing);
        }

        let group = &self.groups[&name];
        let has_lowest_id_changed = previous_lowest_id.is_some_and(|lowest| registration.id < lowest);
        let min_id_change = (has_lowest_id_changed && rules.notify_min_broker_id_changed)
            .then(|| MinBrokerChanged::online(&name, group, &registration.ha_address))
            .flatten();
        let master = (registration.id != MASTER)
            .then(|| group.members.get(&MASTER))
            .flatten()
            .map(|master| (master.address.clone(), master.ha_address.clone()));
        Ok(Registered { master, notification: min_id_change, is_new, outdated: false })
    }

    /// Refuses an increment unless it follows the last registration of the same broker on the same connection.
    fn check_increment(&self, registration: &Registration, connection: ConnectionId) -> Result<(), RegistrationError> {
        let Registration { increment: Some(increment), name, .. } = registration else { return Ok(()) };
        let member = self.groups.get(name.as_str()).and_then(|group| group.members.get(&registration.id));
        let has_base = member.is_some_and(|member| {
            member.address == registration.address
                && member.connection == connection
                && member.version == increment.base_version
        });
        match has_base && self.generation_of(name) == registration.generation {
            true => Ok(()),
            false => Err(RegistrationError::UnknownBase { name: name.clone() }),
        }
    }

    fn validate(&self, registration: &Registration) -> Result<(), RegistrationError> {
        let names = [
            ("clusterName", &registration.cluster),
            ("brokerName", &registration.name),
            ("brokerAddr", &registration.address),
        ];
        for (what, name) in names {
            check_name(what, name)?;
        }
        let optional = [("haServerAddr", Some(&registration.ha_address)), ("zone name", registration.zone.as_ref())];
        for (what, name) in optional {
            if let Some(name) = name.filter(|name| name.len() > NAME_BYTES_MAX) {
                return Err(RegistrationError::BadName { what, len: name.len() });
            }
        }
        for (topic, config) in &registration.topics {
            check_name("a topic", topic_name(topic, config))?;
        }
        if registration.id < MASTER {
            return Err(RegistrationError::BadId { id: registration.id });
        }
        let group = self.groups.get(registration.name.as_str());
        let is_known_member = group.is_some_and(|group| group.members.contains_key(&registration.id));
        if !is_known_member && registration.topics.len() == 1 {
            return Err(RegistrationError::SingleTopic { name: registration.name.clone(), id: registration.id });
        }
        if !is_known_member && self.member_count >= self.limits.members {
            return Err(RegistrationError::TooManyBrokers { limit: self.limits.members });
        }
        self.check_queue_limit(registration)
    }

    /// Fails if the registration's new topics would exceed the limit on pairs of topic and broker name.
    fn check_queue_limit(&self, registration: &Registration) -> Result<(), RegistrationError> {
        let remaining = self.limits.queues.saturating_sub(self.queue_data_count);
        if registration.topics.len() <= remaining {
            return Ok(());
        }
        let is_registered = |topic: &str| {
            self.topics.get(topic).is_some_and(|topic| topic.queues.contains_key(registration.name.as_str()))
        };
        let new_topics =
            registration.topics.iter().filter(|(topic, config)| !is_registered(topic_name(topic, config))).count();
        if new_topics > remaining {
            Err(RegistrationError::TooManyQueues { limit: self.limits.queues })
        } else {
            Ok(())
        }
    }

    /// Detects two brokers that both claim to be the group's master, and returns the address of the one that is already
    /// registered. A failover is not a conflict: the registering broker then has a different state version (term or
    /// epoch), or was a slave before it was elected or began to act as master.
    ///
    /// A master that changes its advertised address at run time does not conflict with its own earlier registration,
    /// because it is recognized by its `connection` and HA address.
    #[must_use]
    pub(crate) fn conflicting_master(&self, registration: &Registration, connection: ConnectionId) -> Option<&str> {
        let group = self.groups.get(registration.name.as_str())?;
        let holder = group.members.get(&MASTER).filter(|_| registration.id == MASTER)?;
        let was_slave = registration.was_slave
            || group.members.iter().any(|(id, member)| *id != MASTER && member.address == registration.address);
        let is_same_broker = holder.address == registration.address
            || holder.connection == connection && holder.ha_address == registration.ha_address;
        let is_conflict = self.generation_of(&registration.name) == registration.generation
            && !is_same_broker
            && holder.version.state_version == registration.version.state_version
            && !was_slave;
        is_conflict.then_some(&*holder.address)
    }

    /// Returns whether another address holds the id with a newer state version, which means that the registering broker
    /// has lost an election.
    fn is_outdated(&self, registration: &Registration) -> bool {
        let group = self.groups.get(registration.name.as_str());
        group.and_then(|group| group.members.get(&registration.id)).is_some_and(|holder| {
            holder.address != registration.address && holder.version.state_version > registration.version.state_version
        })
    }

    /// Returns the version of the topic table that was last registered from this address, under any id.
    fn known_version(&self, registration: &Registration) -> Option<DataVersion> {
        let group = self.groups.get(registration.name.as_str())?;
        let mut members = group.members.values();
        members.find(|member| member.address == registration.address).map(|member| member.version)
    }

    /// Removes the group's members that are registered under this address. The caller guarantees that a member with
    /// another address remains.
    fn remove_address(&mut self, name: &str, address: &str) {
        let Some(group) = self.groups.get_mut(name) else { return };
        let count_before = group.members.len();
        group.members.retain(|_, member| member.address != address);
        assert!(!group.members.is_empty(), "the holder of the newer version has another address");
        self.member_count -= count_before - group.members.len();
        self.revision += 1;
        self.brokers_revision += 1;
    }

    /// Inserts or replaces a group member. Returns the group's name and whether the member's id is new.
    fn put_member(&mut self, registration: &Registration, connection: ConnectionId, now: Duration) -> (Arc<str>, bool) {
        let member = Member {
            address: registration.address.clone(),
            ha_address: registration.ha_address.clone(),
            network_addresses: registration.network_addresses.clone(),
            version: registration.version,
            last_seen: now,
            timeout: registration.heartbeat_timeout.unwrap_or(DEFAULT_HEARTBEAT_TIMEOUT),
            connection,
            filter_servers: registration.filter_servers.clone(),
            origin: registration.origin,
        };
        self.broker_connections.insert(connection);
        let is_acting_master_enabled = registration.acting_master.unwrap_or(false);
        let name: Arc<str> = registration.name.as_str().into();
        let group = self.groups.entry(Arc::clone(&name)).or_insert_with(|| Group {
            cluster: registration.cluster.clone(),
            zone: registration.zone.clone(),
            is_acting_master_enabled,
            members: BTreeMap::new(),
            topics: BTreeSet::new(),
        });
        let mut has_route_changed = group.cluster != registration.cluster
            || group.zone != registration.zone
            || group.is_acting_master_enabled != is_acting_master_enabled;
        group.cluster.clone_from(&registration.cluster);
        group.zone.clone_from(&registration.zone);
        group.is_acting_master_enabled = is_acting_master_enabled;

        // A slave that became master registers the same address under another id.
        let was_member = group.members.values().any(|other| other.address == member.address);
        let count_before = group.members.len();
        group.members.retain(|id, other| other.address != member.address || *id == registration.id);
        has_route_changed |= count_before != group.members.len();
        self.member_count -= count_before - group.members.len();
        let previous = group.members.insert(registration.id, member);
        if previous.is_none() {
            self.member_count += 1;
        }
        has_route_changed |= previous.as_ref().is_none_or(|previous| {
            previous.address != registration.address
                || previous.network_addresses != registration.network_addresses
                || previous.filter_servers != registration.filter_servers
        });
        self.revision += u64::from(has_route_changed);
        self.brokers_revision += u64::from(has_route_changed);
        let is_new = previous.is_none();
        // A new address that takes over an id is the same broker after a move. A member that does so has won an
        // election, and the former holder is missing until it registers under its new id.
        match previous {
            None if !was_member => self.missing.on_joined(&name, registration.id, &registration.address),
            Some(holder) if holder.address != registration.address => {
                let has_returned = !was_member && self.missing.remove_address(&name, &registration.address);
                if was_member || has_returned {
                    self.missing.add(&registration.cluster, &name, MissingReplica::new(registration.id, &holder));
                    self.missing.enforce_limit();
                }
            }
            _ => {}
        }
        (name, is_new)
    }

    /// Removes the topics that the registration no longer lists, if it proves their deletion or `rules` demand that.
    fn remove_deleted_topics(
        &mut self,
        name: &Arc<str>,
        registration: &Registration,
        replaces_existing: bool,
        rules: &Rules,
    ) {
        // A broker deletes some topics by itself, such as the retry topics of a deleted group, and no tool removes their
        // routes. A slave's table proves no deletion, because it may be out of date.
        let names_deletions = registration.lists_all_topics || registration.increment.is_some();
        let has_new_table = names_deletions && registration.id == MASTER && replaces_existing;
        if has_new_table || rules.delete_topic_with_registration && registration.mappings.is_empty() {
            match &registration.increment {
                Some(increment) => increment.deleted.iter().for_each(|topic| self.remove_topic_of(name, topic)),
                None => self.retain_topics(name, &registration.topics),
            }
        }
    }

    /// Stores the registration's topics under the broker name `name`. Existing entries are replaced only if
    /// `replaces_existing` is set, which is the case if the broker is new or its topic table has a new version.
    fn put_topics(&mut self, name: &Arc<str>, registration: &Registration, replaces_existing: bool) {
        // The slave with the lowest id acts for an absent master, so its queues are read-only.
        let read_only = registration.id != MASTER && self.groups[name].is_acting_master_enabled;
        for (key, config) in &registration.topics {
            let topic = topic_name(key, config);
            let mut queues = Queues {
                read_queue_count: config.read_queue_nums,
                write_queue_count: config.write_queue_nums,
                perm: config.perm,
                sys_flag: config.topic_sys_flag,
                is_write_suspended: false,
            };
            if read_only {
                queues.suspend_writes();
            }
            self.put_queues(topic, name, queues, replaces_existing);
        }
        for (topic, mapping) in &registration.mappings {
            let Some(entry) = self.topics.get_mut(topic.as_str()) else { continue };
            if replaces_existing || !entry.mappings.contains_key(name) {
                entry.mappings.insert(Arc::clone(name), mapping.clone());
                self.revision += 1;
            }
        }
    }

    /// Sets a topic's queues on a broker name. Existing queues are replaced only if `overwrite` is true.
    pub(super) fn put_queues(&mut self, topic: &str, broker: &Arc<str>, queues: Queues, overwrite: bool) {
        if let Some(existing) = self.topics.get_mut(topic).and_then(|entry| entry.queues.get_mut(broker)) {
            if overwrite && *existing != queues {
                *existing = queues;
                self.revision += 1;
            }
            return;
        }
        let Some(group) = self.groups.get_mut(broker) else { return };
        let entry = self.topics.entry(topic.into());
        group.topics.insert(Arc::clone(entry.key()));
        entry.or_default().queues.insert(Arc::clone(broker), queues);
        self.queue_data_count += 1;
        self.revision += 1;
    }

    /// Removes the broker name's queues from every topic that is not in `topics`.
    fn retain_topics(&mut self, name: &Arc<str>, topics: &BTreeMap<String, TopicConfig>) {
        let Some(group) = self.groups.get(name).filter(|group| !group.topics.is_empty()) else { return };
        let listed_topics: BTreeSet<&str> = topics.iter().map(|(key, config)| topic_name(key, config)).collect();
        let deleted_topics: Vec<Arc<str>> =
            group.topics.iter().filter(|topic| !listed_topics.contains(&***topic)).cloned().collect();
        for topic in &deleted_topics {
            self.remove_topic_of(name, topic);
        }
    }

    /// Removes the broker name's queues from one topic.
    fn remove_topic_of(&mut self, name: &str, topic: &str) {
        if self.groups.get_mut(name).is_some_and(|group| group.topics.remove(topic)) {
            if let Some(entry) = self.topics.get_mut(topic) {
                entry.mappings.remove(name);
            }
            self.remove_queues(topic, name);
            self.revision += 1;
        }
    }
}

/// Returns the topic name from the configuration, as Java does, or the map key if that name is empty.
fn topic_name<'a>(key: &'a str, config: &'a TopicConfig) -> &'a str {
    if config.topic_name.is_empty() { key } else { &config.topic_name }
}

fn check_name(field: &'static str, name: &str) -> Result<(), RegistrationError> {
    let len = name.len();
    if len == 0 || len > NAME_BYTES_MAX { Err(RegistrationError::BadName { what: field, len }) } else { Ok(()) }
}
