//! Metadata records of a DLedger group. Each is a message of the topic [`topic_name::DLEDGER_TABLES`] that describes a
//! change to one topic or consumer group.
//!
//! The body is JSON, such as `{"name":"orders","table":"TOPIC","topicConfig":{...}}` with Java's `TopicConfig`. A body
//! without a configuration deletes the topic or group. A topic deletion also has the property `MQC_GONE_TOPIC=orders`,
//! which makes the store remove the topic's queues whenever it dispatches the record.
//!
//! A record contains the complete configuration of one topic or group, never a partial update. The newest record for a
//! name therefore defines that topic or group: applying it alone gives the same result as replaying all records for
//! that name.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::{json, topic_name};
use mqcontainer_store::NewMessage;
use serde::{Deserialize, Serialize};

use crate::basics::internal_messages::system_message;
use crate::tables::metadata::groups::GroupEntry;
use crate::tables::metadata::request_modes::GroupModes;
use crate::tables::metadata::undo_log::EntryChange;

/// The maximum size of a record body. A larger change is rejected. A topic takes a few hundred bytes unless it has
/// many attributes.
pub(crate) const RECORD_BYTES_MAX: usize = 64 << 10;

/// The new value of a topic or group. `None` means that it was deleted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MetadataChange {
    Topic { name: Arc<str>, config: Option<TopicConfig> },
    Group { name: Arc<str>, entry: Option<GroupEntry> },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum TableKind {
    #[default]
    Topic,
    Group,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RecordBody {
    /// For a group, the topics that it may not read, with Java's permission bits.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    forbidden: BTreeMap<String, i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_config: Option<SubscriptionGroupConfig>,
    name: String,
    /// For a group, its request modes by topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    request_modes: Option<GroupModes>,
    table: TableKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic_config: Option<TopicConfig>,
}

impl MetadataChange {
    /// Converts a change of the group table. Most groups never have request modes, and their records leave them out.
    pub(crate) fn of_group(change: EntryChange<GroupEntry>) -> MetadataChange {
        let had_modes = change.before.and_then(|entry| entry.request_modes).is_some_and(|modes| !modes.is_empty());
        let entry = change.after.map(|entry| GroupEntry {
            request_modes: entry.request_modes.filter(|modes| had_modes || !modes.is_empty()),
            ..entry
        });
        MetadataChange::Group { name: change.name, entry }
    }

    /// Parses the body of a record.
    ///
    /// # Errors
    /// Fails if the body is not a metadata change.
    pub(crate) fn from_body(body: &[u8]) -> Result<MetadataChange, json::JsonError> {
        let RecordBody { forbidden, group_config, name, request_modes, table, topic_config } = json::from_java(body)?;
        let name: Arc<str> = name.into();
        Ok(match table {
            TableKind::Topic => {
                let config = topic_config.map(|config| TopicConfig { topic_name: name.to_string(), ..config });
                MetadataChange::Topic { name, config }
            }
            TableKind::Group => {
                let entry = |config| {
                    let config = SubscriptionGroupConfig { group_name: name.to_string(), ..config };
                    GroupEntry { config: Arc::new(config), forbidden, request_modes }
                };
                MetadataChange::Group { entry: group_config.map(entry), name }
            }
        })
    }

    /// Serializes the change as the body of a record.
    pub(crate) fn to_body(&self) -> Vec<u8> {
        json::to_java(&match self {
            MetadataChange::Topic { name, config } => RecordBody {
                name: name.to_string(),
                table: TableKind::Topic,
                topic_config: config.clone(),
                ..RecordBody::default()
            },
            MetadataChange::Group { name, entry } => RecordBody {
                forbidden: entry.as_ref().map(|entry| entry.forbidden.clone()).unwrap_or_default(),
                group_config: entry.as_ref().map(|entry| (*entry.config).clone()),
                name: name.to_string(),
                request_modes: entry.as_ref().and_then(|entry| entry.request_modes.clone()),
                table: TableKind::Group,
                ..RecordBody::default()
            },
        })
    }

    /// Returns the topic that this change deletes, if any.
    pub(crate) fn deleted_topic(&self) -> Option<&Arc<str>> {
        match self {
            MetadataChange::Topic { name, config: None } => Some(name),
            _ => None,
        }
    }

    /// Returns the group that this change deletes, if any.
    pub(crate) fn deleted_group(&self) -> Option<&Arc<str>> {
        match self {
            MetadataChange::Group { name, entry: None } => Some(name),
            _ => None,
        }
    }

    /// Builds the message that stores this change in the log. `body` is the result of `to_body`.
    pub(crate) fn to_message(&self, now: Millis, host: SocketAddr, body: Vec<u8>) -> NewMessage {
        let mut properties = String::new();
        // Omit the property if the name has a control character, which could be taken for a property separator. No
        // consume queue has such a name, so there are no queues to remove.
        if let Some(name) = self.deleted_topic().filter(|name| !name.contains(char::is_control)) {
            properties::append(&mut properties, key::DELETED_TOPIC, name);
        }
        system_message(topic_name::DLEDGER_TABLES, now, host, properties, body.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_round_trip(change: &MetadataChange, body: &str) {
        assert_eq!(String::from_utf8(change.to_body()).unwrap(), body);
        assert_eq!(MetadataChange::from_body(body.as_bytes()).unwrap(), *change);
    }

    #[test]
    fn record_round_trips_the_complete_entry() {
        let config = TopicConfig { topic_name: "t".to_owned(), perm: 4, ..TopicConfig::default() };
        let topic = |config| MetadataChange::Topic { name: "t".into(), config };
        check_round_trip(
            &topic(Some(config)),
            r#"{"name":"t","table":"TOPIC","topicConfig":{"attributes":{},"order":false,"perm":4,"readQueueNums":16,"topicFilterType":"SINGLE_TAG","topicName":"t","topicSysFlag":0,"writeQueueNums":16}}"#,
        );
        check_round_trip(&topic(None), r#"{"name":"t","table":"TOPIC"}"#);
        let config = SubscriptionGroupConfig { group_name: "g".to_owned(), ..SubscriptionGroupConfig::default() };
        let text = String::from_utf8(json::to_java(&config)).unwrap();
        let forbidden = BTreeMap::from([("t".to_owned(), 4)]);
        let entry = Some(GroupEntry { config: Arc::new(config), forbidden, request_modes: None });
        check_round_trip(
            &MetadataChange::Group { name: "g".into(), entry },
            &format!(r#"{{"forbidden":{{"t":4}},"groupConfig":{text},"name":"g","table":"GROUP"}}"#),
        );
        check_round_trip(&MetadataChange::Group { name: "g".into(), entry: None }, r#"{"name":"g","table":"GROUP"}"#);
        assert!(MetadataChange::from_body(b"term 7 of g: n0 leads").is_err());
    }

    #[test]
    fn only_topic_deletion_sets_the_deletion_property() {
        let check = |change: MetadataChange, properties: &str| {
            let message = change.to_message(Millis(1), ([127, 0, 0, 1], 1).into(), change.to_body());
            assert_eq!(message.properties, properties.as_bytes());
        };
        check(MetadataChange::Topic { name: "t".into(), config: None }, "MQC_GONE_TOPIC\u{1}t\u{2}");
        check(MetadataChange::Topic { name: "t\u{2}x".into(), config: None }, "");
        check(MetadataChange::Topic { name: "t".into(), config: Some(TopicConfig::default()) }, "");
        check(MetadataChange::Group { name: "t".into(), entry: None }, "");
    }
}
