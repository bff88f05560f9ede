//! The kinds of definitions, with the field names that a document uses, and their conversion from and to the wire
//! format. Every conversion yields a canonical form, so that definitions with the same effect are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mqcontainer_auth::{
    ADDRESSES_PER_ENTRY_MAX, Action, AddressList, ENTRIES_PER_USER_MAX, Effect, NAME_BYTES_MAX, PolicyType,
    ResourcePattern, SECRET_BYTES_MAX, Secret,
};
use mqcontainer_protocol::body::access::{PolicyEntryInfo, PolicyInfo};
use mqcontainer_protocol::body::assignment::MessageRequestMode;
use mqcontainer_protocol::body::group::{
    CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy, GroupRetryPolicyType, SimpleSubscriptionData,
    SubscriptionGroupConfig,
};
use mqcontainer_protocol::body::topic::{TopicConfig, TopicFilterType};
use mqcontainer_protocol::delivery_limit::{self, DeliveryLimit, RATE_MAX};
use mqcontainer_protocol::metadata_rules::apply_topic_attribute_changes;
use mqcontainer_protocol::retention::{FORMER_RETENTION, RETENTION_BYTES, RETENTION_MILLIS};
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::topic_name;
use mqcontainer_protocol::typed_text::keyword;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::topic_kind::MESSAGE_TYPE;
use crate::topics::DEFAULT_QUEUES;
use crate::{Broker, parse_max_size, parse_retention};

/// The message type of a topic without that attribute.
pub(super) const NORMAL: &str = "normal";
const MESSAGE_TYPES: [&str; 8] = [NORMAL, "fifo", "delay", "transaction", "priority", "lite", "mixed", "unspecified"];
/// The defaults of the attributes that brokers refuse to add or remove once a topic exists, and `BatchCQ`, which
/// mqcontainer does not store.
const IMPLIED_ATTRIBUTES: [(&str, &str); 3] =
    [("queue.type", "SimpleCQ"), ("queue.type", "BatchCQ"), ("cleanup.policy", "DELETE")];

/// The kind of a definition. A definition can depend only on those of earlier kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Topic,
    Group,
    RequestMode,
    ForbiddenTopic,
    User,
    Policy,
}

impl Kind {
    pub const ALL: [Kind; 6] =
        [Kind::Topic, Kind::Group, Kind::RequestMode, Kind::ForbiddenTopic, Kind::User, Kind::Policy];

    /// Returns the name of the kind's tables in a document.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Topic => "topic",
            Kind::Group => "group",
            Kind::RequestMode => "request_mode",
            Kind::ForbiddenTopic => "forbidden_topic",
            Kind::User => "user",
            Kind::Policy => "policy",
        }
    }

    /// Returns whether the kind belongs to access control, which a slave does not always copy from its master.
    pub fn is_access_control(self) -> bool {
        matches!(self, Kind::User | Kind::Policy)
    }
}

/// What identifies a definition on a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Key {
    pub kind: Kind,
    /// The topic, group or user.
    pub name: String,
    /// The topic to which a setting of a group applies, or the resource of a policy.
    pub resource: Option<String>,
}

impl Key {
    pub(super) fn named(kind: Kind, name: &str) -> Key {
        Key { kind, name: name.to_owned(), resource: None }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Key { kind, name, resource } = self;
        match (kind, resource) {
            (Kind::ForbiddenTopic, Some(topic)) => write!(f, "forbidden topic {topic} of {name}"),
            (_, Some(resource)) => write!(f, "{} of {name} for {resource}", kind.name().replace('_', " ")),
            (_, None) => write!(f, "{} {name}", kind.name()),
        }
    }
}

/// The definitions of one broker.
pub(crate) type Definitions = BTreeMap<Key, Definition>;

/// What one master or slave has reported.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub broker: Broker,
    /// The kinds that were requested and that the broker supports.
    pub kinds: BTreeSet<Kind>,
    pub definitions: Definitions,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Definition {
    Topic(Topic),
    Group(Group),
    RequestMode(RequestMode),
    ForbiddenTopic(ForbiddenTopic),
    User(User),
    Policy(Policy),
}

impl Definition {
    /// Returns a definition that has the default in every field.
    pub(super) fn default_of(kind: Kind) -> Definition {
        match kind {
            Kind::Topic => Definition::Topic(Topic::default()),
            Kind::Group => Definition::Group(Group::default()),
            Kind::RequestMode => Definition::RequestMode(RequestMode::default()),
            Kind::ForbiddenTopic => Definition::ForbiddenTopic(ForbiddenTopic::default()),
            Kind::User => Definition::User(User::default()),
            Kind::Policy => Definition::Policy(Policy::default()),
        }
    }

    pub fn key(&self) -> Key {
        let key = |kind, name: &str, resource| Key { resource: Some(resource), ..Key::named(kind, name) };
        match self {
            Definition::Topic(topic) => Key::named(Kind::Topic, &topic.name),
            Definition::Group(group) => Key::named(Kind::Group, &group.name),
            Definition::RequestMode(mode) => key(Kind::RequestMode, &mode.group, mode.topic.clone()),
            Definition::ForbiddenTopic(entry) => key(Kind::ForbiddenTopic, &entry.group, entry.topic.clone()),
            Definition::User(user) => Key::named(Kind::User, &user.name),
            Definition::Policy(policy) if policy.is_default => {
                key(Kind::Policy, &policy.user, format!("{} (Default)", policy.resource))
            }
            Definition::Policy(policy) => key(Kind::Policy, &policy.user, policy.resource.clone()),
        }
    }

    /// Returns all fields except the password.
    pub(super) fn fields(&self) -> Map<String, Value> {
        match serde_json::to_value(self) {
            Ok(Value::Object(fields)) => fields,
            _ => unreachable!("every definition is a struct whose maps have string keys"),
        }
    }

    pub(super) fn password(&self) -> Option<&Secret> {
        match self {
            Definition::User(user) => user.password.as_ref(),
            _ => None,
        }
    }

    /// Returns whether brokers or Proxies maintain the definition themselves.
    pub(super) fn is_internal(&self) -> bool {
        /// The topic through which Java's Proxies exchange heartbeats. Their group has the same name after `CID_`.
        const PROXY_TOPIC: &str = "DefaultHeartBeatSyncerTopic";
        match self {
            Definition::Topic(Topic { name, .. }) => {
                let tests = [topic_name::is_system, topic_name::is_retry, topic_name::is_dlq, topic_name::is_lmq];
                tests.iter().any(|test| test(name)) || name == PROXY_TOPIC
            }
            Definition::Group(Group { name, .. }) => {
                crate::is_system_group(name)
                    || topic_name::is_lmq(name)
                    || name.strip_prefix("CID_") == Some(PROXY_TOPIC)
            }
            _ => false,
        }
    }

    /// Validates a definition from a file, and brings it into the canonical form.
    pub(super) fn checked(self) -> Result<Definition, String> {
        let check_pair = |group: &str, topic: &str| {
            topic_name::check_group(group).and(topic_name::check_topic(topic)).map_err(|error| error.to_string())
        };
        match self {
            _ if self.is_internal() => Err("the brokers maintain it themselves; remove it from the file".to_owned()),
            Definition::Topic(topic) => topic.checked().map(Definition::Topic),
            Definition::Group(group) => group.checked().map(Definition::Group),
            Definition::RequestMode(ref mode) if topic_name::is_retry(&mode.topic) => {
                Err("a retry topic is always pulled, and has no request mode".to_owned())
            }
            Definition::RequestMode(ref mode) => check_pair(&mode.group, &mode.topic).map(|()| self),
            Definition::ForbiddenTopic(ref entry) => check_pair(&entry.group, &entry.topic).map(|()| self),
            Definition::User(ref user) => user.check().map(|()| self),
            Definition::Policy(policy) => policy.checked().map(Definition::Policy),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Topic {
    pub name: String,
    /// The number of queues that consumers read.
    pub queues: i32,
    /// The number of queues that producers write, unless it equals `queues`.
    pub write_queues: Option<i32>,
    #[serde(rename = "type")]
    pub message_type: String,
    pub readable: bool,
    pub writable: bool,
    pub inheritable: bool,
    pub order: bool,
    pub multi_tag: bool,
    pub sys_flag: i32,
    /// This and `max_size` are only read from a document. The canonical form has them as attributes.
    #[serde(skip_serializing)]
    retention: Option<String>,
    #[serde(skip_serializing)]
    max_size: Option<String>,
    /// The attributes other than the message type.
    pub attributes: BTreeMap<String, String>,
}

impl Default for Topic {
    fn default() -> Topic {
        let queues = DEFAULT_QUEUES;
        Topic::from(TopicConfig { read_queue_nums: queues, write_queue_nums: queues, ..TopicConfig::default() })
    }
}

impl From<TopicConfig> for Topic {
    fn from(mut config: TopicConfig) -> Topic {
        let message_type = config.attributes.remove(MESSAGE_TYPE);
        config.attributes.remove(FORMER_RETENTION);
        config.attributes.retain(|name, value| !IMPLIED_ATTRIBUTES.contains(&(name.as_str(), value.as_str())));
        Topic {
            name: config.topic_name,
            queues: config.read_queue_nums,
            write_queues: Some(config.write_queue_nums).filter(|count| *count != config.read_queue_nums),
            message_type: message_type.as_deref().unwrap_or(NORMAL).to_lowercase(),
            readable: perm::is_readable(config.perm),
            writable: perm::is_writable(config.perm),
            inheritable: perm::is_inheritable(config.perm),
            order: config.order,
            multi_tag: config.topic_filter_type == TopicFilterType::MultiTag,
            sys_flag: config.topic_sys_flag,
            retention: None,
            max_size: None,
            attributes: config.attributes,
        }
    }
}

impl Topic {
    pub(super) fn write_queue_count(&self) -> i32 {
        self.write_queues.unwrap_or(self.queues)
    }

    pub(super) fn to_config(&self) -> TopicConfig {
        let bits = [(self.readable, perm::READ), (self.writable, perm::WRITE), (self.inheritable, perm::INHERIT)];
        let mut attributes = self.attributes.clone();
        attributes.insert(MESSAGE_TYPE.to_owned(), self.message_type.to_uppercase());
        TopicConfig {
            attributes,
            order: self.order,
            perm: bits.iter().filter(|(is_set, _)| *is_set).map(|(_, bit)| bit).sum(),
            read_queue_nums: self.queues,
            topic_filter_type: if self.multi_tag { TopicFilterType::MultiTag } else { TopicFilterType::SingleTag },
            topic_name: self.name.clone(),
            topic_sys_flag: self.sys_flag,
            write_queue_nums: self.write_queue_count(),
        }
    }

    fn checked(mut self) -> Result<Topic, String> {
        topic_name::check_topic(&self.name).map_err(|error| error.to_string())?;
        if self.queues < 0 || self.write_queue_count() < 0 {
            return Err("the number of queues is negative".to_owned());
        }
        let Some(message_type) = keyword(&self.message_type, &MESSAGE_TYPES) else {
            return Err(format!("type is {:?}, expected one of {}", self.message_type, MESSAGE_TYPES.join(", ")));
        };
        message_type.clone_into(&mut self.message_type);
        if self.attributes.contains_key(MESSAGE_TYPE) {
            return Err(format!("set type instead of the attribute {MESSAGE_TYPE}"));
        }
        self.set_limit("retention", RETENTION_MILLIS, self.retention.as_deref().map(parse_retention))?;
        self.set_limit("max_size", RETENTION_BYTES, self.max_size.as_deref().map(parse_max_size))?;
        Ok(Topic::from(self.to_config()))
    }

    /// Moves the parsed value of a field, if the document has one, to its attribute, and validates the attribute.
    fn set_limit(
        &mut self,
        field: &str,
        attribute: &str,
        parsed: Option<Result<String, String>>,
    ) -> Result<(), String> {
        if let Some(value) = parsed.transpose().map_err(|reason| format!("{field}: {reason}"))? {
            if self.attributes.contains_key(attribute) {
                return Err(format!("set either {field} or the attribute {attribute}"));
            }
            self.attributes.extend((!value.is_empty()).then(|| (attribute.to_owned(), value)));
        }
        let change = self.attributes.get(attribute).map(|value| (format!("+{attribute}"), value.clone()));
        let checked = apply_topic_attribute_changes(None, &change.into_iter().collect());
        checked.map(drop).map_err(|error| format!("{field}: {error}"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Group {
    pub name: String,
    pub ordered: bool,
    pub max_retries: i32,
    /// The messages per second that each broker delivers at most.
    pub max_rate: Option<u32>,
    pub paused: bool,
    pub retry_queues: i32,
    /// The delays of a customized retry policy.
    pub retry_delays_ms: Vec<i64>,
    /// The exponential retry policy.
    pub retry_backoff: Option<Backoff>,
    pub consume_enabled: bool,
    pub broadcast_enabled: bool,
    pub consume_from_min_enabled: bool,
    pub consume_timeout_minutes: i32,
    pub notify_consumers: bool,
    pub broker_id: i64,
    pub broker_id_when_slow: i64,
    pub sys_flag: i32,
    pub subscriptions: BTreeSet<Subscription>,
    /// The attributes other than those of `max_rate` and `paused`.
    pub attributes: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backoff {
    initial_ms: i64,
    max_ms: i64,
    multiplier: i64,
}

/// A subscription that an administrator has stored with a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subscription {
    topic: String,
    expression: String,
    expression_type: String,
}

impl Default for Group {
    fn default() -> Group {
        Group::from(SubscriptionGroupConfig::default())
    }
}

impl From<SubscriptionGroupConfig> for Group {
    fn from(mut config: SubscriptionGroupConfig) -> Group {
        let DeliveryLimit { paused, max_rate } = DeliveryLimit::of(&config.attributes);
        DeliveryLimit::default().write_to(&mut config.attributes);
        let GroupRetryPolicy { customized_retry_policy, exponential_retry_policy, kind } = config.group_retry_policy;
        let is_exponential = kind == GroupRetryPolicyType::Exponential;
        let ExponentialRetryPolicy { initial, max, multiplier } = exponential_retry_policy.unwrap_or_default();
        let subscriptions = config.subscription_data_set.into_iter().flatten().map(|data| Subscription {
            topic: data.topic,
            expression: data.expression,
            expression_type: data.expression_type,
        });
        Group {
            name: config.group_name,
            ordered: config.consume_message_orderly,
            max_retries: config.retry_max_times,
            max_rate,
            paused,
            retry_queues: config.retry_queue_nums,
            retry_delays_ms: customized_retry_policy.filter(|_| !is_exponential).unwrap_or_default().next,
            retry_backoff: is_exponential.then_some(Backoff { initial_ms: initial, max_ms: max, multiplier }),
            consume_enabled: config.consume_enable,
            broadcast_enabled: config.consume_broadcast_enable,
            consume_from_min_enabled: config.consume_from_min_enable,
            consume_timeout_minutes: config.consume_timeout_minute,
            notify_consumers: config.notify_consumer_ids_changed_enable,
            broker_id: config.broker_id,
            broker_id_when_slow: config.which_broker_when_consume_slowly,
            sys_flag: config.group_sys_flag,
            subscriptions: subscriptions.collect(),
            attributes: config.attributes,
        }
    }
}

impl Group {
    pub(super) fn limit(&self) -> DeliveryLimit {
        DeliveryLimit { paused: self.paused, max_rate: self.max_rate }
    }

    pub(super) fn to_config(&self) -> SubscriptionGroupConfig {
        let group_retry_policy = match self.retry_backoff {
            Some(Backoff { initial_ms: initial, max_ms: max, multiplier }) => GroupRetryPolicy {
                customized_retry_policy: None,
                exponential_retry_policy: Some(ExponentialRetryPolicy { initial, max, multiplier }),
                kind: GroupRetryPolicyType::Exponential,
            },
            None => GroupRetryPolicy {
                customized_retry_policy: (!self.retry_delays_ms.is_empty())
                    .then(|| CustomizedRetryPolicy { next: self.retry_delays_ms.clone() }),
                ..GroupRetryPolicy::default()
            },
        };
        let subscriptions = self.subscriptions.iter().cloned().map(|subscription| SimpleSubscriptionData {
            expression: subscription.expression,
            expression_type: subscription.expression_type,
            topic: subscription.topic,
            version: 0,
        });
        let mut attributes = self.attributes.clone();
        self.limit().write_to(&mut attributes);
        SubscriptionGroupConfig {
            attributes,
            broker_id: self.broker_id,
            consume_broadcast_enable: self.broadcast_enabled,
            consume_enable: self.consume_enabled,
            consume_from_min_enable: self.consume_from_min_enabled,
            consume_message_orderly: self.ordered,
            consume_timeout_minute: self.consume_timeout_minutes,
            group_name: self.name.clone(),
            group_retry_policy,
            group_sys_flag: self.sys_flag,
            notify_consumer_ids_changed_enable: self.notify_consumers,
            retry_max_times: self.max_retries,
            retry_queue_nums: self.retry_queues,
            subscription_data_set: (!self.subscriptions.is_empty()).then(|| subscriptions.collect()),
            which_broker_when_consume_slowly: self.broker_id_when_slow,
        }
    }

    fn checked(self) -> Result<Group, String> {
        topic_name::check_group(&self.name).map_err(|error| error.to_string())?;
        if self.retry_backoff.is_some() && !self.retry_delays_ms.is_empty() {
            return Err("set either retry_delays_ms or retry_backoff".to_owned());
        }
        if let Some(name) = delivery_limit::ATTRIBUTES.into_iter().find(|name| self.attributes.contains_key(*name)) {
            return Err(format!("set max_rate or paused instead of the attribute {name}"));
        }
        if self.max_rate.is_some_and(|rate| !(1..=RATE_MAX).contains(&rate)) {
            return Err(format!("max_rate must be from 1 to {RATE_MAX}; to deliver nothing, set paused = true"));
        }
        Ok(self)
    }
}

/// Whether a group pulls or pops a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequestMode {
    pub group: String,
    pub topic: String,
    #[serde(with = "LowercaseMode")]
    pub mode: MessageRequestMode,
    #[serde(default)]
    pub pop_share_queues: i32,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "MessageRequestMode", rename_all = "lowercase")]
enum LowercaseMode {
    Pull,
    Pop,
}

/// A topic that a group may not read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForbiddenTopic {
    pub group: String,
    pub topic: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct User {
    pub name: String,
    #[serde(rename = "super")]
    pub is_super: bool,
    pub enabled: bool,
    /// `None` if the document has no password or the broker does not reveal it. It bypasses serde, whose errors quote
    /// values.
    #[serde(skip)]
    pub password: Option<Secret>,
}

impl Default for User {
    fn default() -> User {
        User { name: String::new(), is_super: false, enabled: true, password: None }
    }
}

impl User {
    fn check(&self) -> Result<(), String> {
        let is_invalid = |password: &str| password.trim().is_empty() || password.len() > SECRET_BYTES_MAX;
        if self.name.trim().is_empty() || self.name.contains(char::is_control) {
            Err("the name is blank or has control characters".to_owned())
        } else if self.name.len() > NAME_BYTES_MAX {
            Err(format!("the name is longer than {NAME_BYTES_MAX} bytes"))
        } else if self.password.as_ref().is_some_and(|password| is_invalid(password.expose())) {
            Err(format!("the password is blank or longer than {SECRET_BYTES_MAX} bytes"))
        } else {
            Ok(())
        }
    }
}

/// The entries of one of a user's policies for one resource. Brokers replace and delete them together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    pub user: String,
    pub resource: String,
    /// Whether the entries belong to the Default policy instead of the Custom one.
    #[serde(rename = "default", default)]
    pub is_default: bool,
    pub entries: BTreeSet<PolicyEntry>,
}

/// Entries that deny sort last, because a later entry for a resource overwrites an earlier one when a Java broker
/// updates a policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyEntry {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deny: bool,
    pub actions: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub source_ips: BTreeSet<String>,
}

impl Policy {
    pub(super) fn policy_type(&self) -> PolicyType {
        if self.is_default { PolicyType::Default } else { PolicyType::Custom }
    }

    pub(super) fn denies(&self) -> bool {
        self.entries.iter().any(|entry| entry.deny)
    }

    pub(super) fn to_info(&self) -> PolicyInfo {
        let entries = self.entries.iter().map(|entry| PolicyEntryInfo {
            actions: entry.actions.iter().cloned().collect(),
            decision: if entry.deny { Effect::Deny } else { Effect::Allow }.to_string(),
            resource: self.resource.clone(),
            source_ips: entry.source_ips.iter().cloned().collect(),
        });
        PolicyInfo { entries: entries.collect(), policy_type: Some(self.policy_type().to_string()) }
    }

    pub(super) fn checked(&self) -> Result<Policy, String> {
        if self.entries.is_empty() || self.entries.iter().any(|entry| entry.actions.is_empty()) {
            return Err("it needs at least one entry, and each entry needs an action".to_owned());
        }
        if self.resource.len() > NAME_BYTES_MAX
            || self.entries.len() > ENTRIES_PER_USER_MAX
            || self.entries.iter().any(|entry| entry.source_ips.len() > ADDRESSES_PER_ENTRY_MAX)
        {
            return Err(format!(
                "it may have a resource of {NAME_BYTES_MAX} bytes, {ENTRIES_PER_USER_MAX} entries, and \
                 {ADDRESSES_PER_ENTRY_MAX} source_ips in each"
            ));
        }
        let resource = self.resource.parse::<ResourcePattern>().map_err(|error| error.to_string())?;
        let mut entries = BTreeSet::new();
        for entry in &self.entries {
            let actions = entry.actions.iter().map(|action| action.parse().map(|action: Action| action.to_string()));
            let sources = AddressList::parse(&entry.source_ips).map_err(|error| error.to_string())?;
            entries.insert(PolicyEntry {
                deny: entry.deny,
                actions: actions.collect::<Result<_, _>>().map_err(|error| error.to_string())?,
                source_ips: sources.to_strings().into_iter().collect(),
            });
        }
        Ok(Policy { user: self.user.clone(), resource: resource.to_string(), is_default: self.is_default, entries })
    }
}
