//! Admin operations on topics: listing, deletion, registration of a single topic, and write permission.
//!
//! A group here is the set of brokers that share a broker name, and a member is one of those brokers.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::route::{BrokerData, QueueData};
use mqcontainer_protocol::sys_flag::perm;

use super::{Queues, Table, Topic};

/// Bit 0 of a topic's system flag: the topic belongs to a unit, one site in RocketMQ's unit mode for multi-site
/// deployments (`TopicSysFlag.FLAG_UNIT`).
const FLAG_UNIT: i32 = 1;
/// Bit 1 of a topic's system flag: units subscribe to the topic (`TopicSysFlag.FLAG_UNIT_SUB`).
const FLAG_UNIT_SUB: i32 = 2;

/// The filter of a request for unit topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitTopicFilter {
    /// Topics that belong to a unit (GET_UNIT_TOPIC_LIST).
    Unit,
    /// Topics that units subscribe to (GET_HAS_UNIT_SUB_TOPIC_LIST).
    Subscribed,
    /// Topics that units subscribe to but that belong to no unit (GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST).
    SubscribedNonUnit,
}

/// A change to a broker's write permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePermission {
    /// WIPE_WRITE_PERM_OF_BROKER: clear the write bit.
    Wipe,
    /// ADD_WRITE_PERM_OF_BROKER: set the permission to read and write.
    Add,
}

/// The reason why the registration of a single topic was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicRefused {
    /// A queue's broker is not registered.
    #[error("topic {topic} names broker {broker}, which is not registered")]
    UnknownBroker {
        /// The topic.
        topic: String,
        /// The broker name.
        broker: String,
    },
    /// The topic's name is empty or too long, or the table is full.
    #[error("topic {topic} was refused: its name is empty or too long, or this NameServer's route table is full")]
    InvalidOrFull {
        /// The topic.
        topic: String,
    },
}

impl Table {
    /// Returns the names of all topics (GET_ALL_TOPIC_LIST_FROM_NAMESERVER).
    #[must_use]
    pub fn topic_names(&self) -> BTreeSet<String> {
        self.topics.keys().map(ToString::to_string).collect()
    }

    /// Whether any broker has queues of this topic.
    #[must_use]
    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Returns the topics that have queues on a broker of this cluster (GET_TOPICS_BY_CLUSTER).
    #[must_use]
    pub(crate) fn topics_of_cluster(&self, cluster: &str) -> BTreeSet<String> {
        let in_cluster = |name: &str| self.groups.get(name).is_some_and(|group| group.cluster == cluster);
        self.topics_where(|topic| topic.queues.keys().any(|name| in_cluster(name)))
    }

    /// Returns the system topics that the NameServer knows, which are the names of all clusters and brokers
    /// (GET_SYSTEM_TOPIC_LIST_FROM_NS). Also returns the address of a broker to query for further system topics.
    /// `network` names the client's network, for which the broker may advertise a separate address.
    #[must_use]
    pub(crate) fn system_topics(&self, network: Option<&str>) -> (BTreeSet<String>, Option<String>) {
        let names: BTreeSet<String> =
            self.groups.iter().flat_map(|(name, group)| [group.cluster.clone(), name.to_string()]).collect();
        let first_member = self.groups.values().next().and_then(|group| group.members.values().next());
        (names, first_member.map(|member| member.address_for(network).to_owned()))
    }

    /// Returns the unit topics that match `filter`. As in Java, only the topic's system flag on its first broker is
    /// checked.
    #[must_use]
    pub(crate) fn unit_topics(&self, filter: UnitTopicFilter) -> BTreeSet<String> {
        self.topics_where(|topic| {
            let flag = topic.queues.values().next().map_or(0, |queues| queues.sys_flag);
            let (belongs_to_unit, has_unit_subscription) = (flag & FLAG_UNIT != 0, flag & FLAG_UNIT_SUB != 0);
            match filter {
                UnitTopicFilter::Unit => belongs_to_unit,
                UnitTopicFilter::Subscribed => has_unit_subscription,
                UnitTopicFilter::SubscribedNonUnit => has_unit_subscription && !belongs_to_unit,
            }
        })
    }

    fn topics_where(&self, matches: impl Fn(&Topic) -> bool) -> BTreeSet<String> {
        self.topics.iter().filter(|(_, topic)| matches(topic)).map(|(name, _)| name.to_string()).collect()
    }

    /// Returns the brokers by broker name, and the broker names by cluster (GET_BROKER_CLUSTER_INFO).
    #[must_use]
    pub fn clusters(&self) -> (BTreeMap<String, BrokerData>, BTreeMap<String, BTreeSet<String>>) {
        let mut clusters: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, group) in &self.groups {
            clusters.entry(group.cluster.clone()).or_default().insert(name.to_string());
        }
        let may_show_acting_master = false;
        let brokers = self
            .groups
            .keys()
            .filter_map(|name| Some((name.to_string(), self.broker_data(name, may_show_acting_master)?)))
            .collect();
        (brokers, clusters)
    }

    /// Removes a topic from all brokers or from those of one cluster (DELETE_TOPIC_IN_NAMESRV). The topic reappears if
    /// a broker registers it again.
    pub fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        let Some(entry) = self.topics.get_mut(topic) else { return };
        let count_before = entry.queues.len();
        entry.queues.retain(|name, _| {
            let Some(group) = self.groups.get_mut(name) else { return false };
            let is_kept = cluster.is_some_and(|cluster| group.cluster != cluster);
            if !is_kept {
                group.topics.remove(topic);
            }
            is_kept
        });
        let queues = &entry.queues;
        // `mappings` holds a static topic's queue mappings, by broker name.
        entry.mappings.retain(|name, _| queues.contains_key(name));
        let count_after = entry.queues.len();
        if count_after == count_before {
            return;
        }
        self.queue_data_count -= count_before - count_after;
        self.revision += 1;
        if count_after == 0 {
            self.topics.remove(topic);
        }
    }

    /// Adds or replaces one topic's queues (REGISTER_TOPIC_IN_NAMESRV), either all of them or none.
    ///
    /// # Errors
    /// Returns [`TopicRefused`] if the topic cannot be registered. Java ignores such a request and responds with
    /// success, so the caller only logs the error.
    pub fn register_topic(&mut self, topic: &str, queue_datas: &[QueueData]) -> Result<(), TopicRefused> {
        let free_entries = self.limits.queues.saturating_sub(self.queue_data_count);
        if topic.is_empty() || topic.len() > super::NAME_BYTES_MAX || queue_datas.len() > free_entries {
            return Err(TopicRefused::InvalidOrFull { topic: topic.to_owned() });
        }
        let mut validated = Vec::with_capacity(queue_datas.len());
        for data in queue_datas {
            let Some((name, _)) = self.groups.get_key_value(data.broker_name.as_str()) else {
                return Err(TopicRefused::UnknownBroker { topic: topic.to_owned(), broker: data.broker_name.clone() });
            };
            let queues = Queues {
                read_queue_count: data.read_queue_nums,
                write_queue_count: data.write_queue_nums,
                perm: data.perm,
                sys_flag: data.topic_sys_flag,
                is_write_suspended: false,
            };
            validated.push((name.clone(), queues));
        }
        let overwrite = true;
        for (name, queues) in validated {
            self.put_queues(topic, &name, queues, overwrite);
        }
        Ok(())
    }

    /// Returns the broker names whose write permission an operator has removed with `mqadmin wipeWritePerm`.
    #[must_use]
    pub(crate) fn unwritable(&self) -> BTreeSet<&str> {
        self.unwritable.iter().map(|name| &**name).collect()
    }

    /// Returns whether an operator has wiped the write permission of a broker name.
    #[must_use]
    pub(crate) fn is_unwritable(&self, broker: &str) -> bool {
        self.unwritable.contains(broker)
    }

    /// Returns the permission that clients see for the queues of a broker name.
    pub(super) fn permission(&self, broker: &str, queues: &Queues) -> i32 {
        if self.is_unwritable(broker) { queues.perm & !perm::WRITE } else { queues.perm }
    }

    /// Changes the write permission of all topics of a broker name and returns the number of those topics. A wiped
    /// permission stays wiped until `mqadmin addWritePerm`, even if the broker registers other topics or restarts. (A
    /// Java NameServer restores it as soon as the broker creates a topic or subscription group.) Afterwards, each topic
    /// has the permission that its broker registered, whereas Java makes read-only topics writable too.
    pub(crate) fn set_write_permission(&mut self, broker: &str, permission: WritePermission) -> usize {
        match permission {
            WritePermission::Wipe => {
                self.unwritable.extend(self.groups.get_key_value(broker).map(|(name, _)| name.clone()))
            }
            WritePermission::Add => drop(self.unwritable.remove(broker)),
        }
        // Names stay in `unwritable` after their brokers are gone, so limit the set to the maximum number of registered
        // brokers.
        while self.unwritable.len() > self.limits.members {
            self.unwritable.pop_first();
        }
        let count = self.topic_count_of(broker);
        self.revision += u64::from(count > 0);
        count
    }
}
