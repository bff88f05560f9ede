//! RESTORE_ENTRIES (an mqcontainer extension), with which a replica returns to its master the topics and groups that
//! the master has lost, for example because it was started with older files.
//!
//! The replica repeats the request until it fetches a table that has the entries. Deletions are never offered: the
//! master may have accepted messages for the topic in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use mqcontainer_protocol::metadata_rules::check_group;
use serde::{Deserialize, Serialize};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{decode_body, ok};
use crate::features::ha::HaState;
use crate::messages::action::{Action, AfterCall};
use crate::tables::metadata::Metadata;
use crate::tables::metadata::change_records::Stamp;
use crate::tables::metadata::groups::GroupEntry;
use crate::tables::metadata::request_modes::GroupModes;
use crate::tables::metadata::table::Table as _;
use crate::tables::metadata::topic_checks::check_topic_settings;

/// The maximum number of topics, and of groups, in one request.
const ENTRIES_MAX: usize = 500;
/// The interval at which a replica repeats its request.
const REPEAT_INTERVAL_MILLIS: i64 = 1_000;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Offer {
    topics: Vec<OfferedTopic>,
    groups: Vec<OfferedGroup>,
}

#[derive(Serialize, Deserialize)]
struct OfferedTopic {
    stamp: Stamp,
    config: TopicConfig,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OfferedGroup {
    stamp: Stamp,
    config: SubscriptionGroupConfig,
    forbidden: BTreeMap<String, i32>,
    request_modes: GroupModes,
}

/// Offers the master the entries that it has lost, if a request is due.
pub(crate) fn offer_lost_entries(
    metadata: &mut Metadata,
    ha: &HaState,
    context: &BrokerContext,
    actions: &mut Vec<Action>,
) {
    let now = context.time.steady;
    if metadata.next_offer_at.is_none_or(|due| now < due) {
        return;
    }
    let offer = if context.is_slave() { lost_entries(metadata) } else { Offer::default() };
    if offer.topics.is_empty() && offer.groups.is_empty() {
        metadata.next_offer_at = None;
        return;
    }
    metadata.next_offer_at = Some(now.plus(REPEAT_INTERVAL_MILLIS));
    // Without a link, the master at that address may have an unrelated store.
    if ha.is_following() {
        let body = json::to_java(&offer).into();
        let command = Command { code: own::RESTORE_ENTRIES, body, ..Command::default() };
        actions.push(Action::CallUpstream { command, then: AfterCall::Ignore });
    }
}

fn lost_entries(metadata: &Metadata) -> Offer {
    let topics = &metadata.topics;
    let groups = &metadata.groups;
    let lost_topics = topics
        .version_state()
        .entries_ahead()
        .filter_map(|(name, stamp)| Some(OfferedTopic { stamp: *stamp, config: (**topics.get(name)?.1).clone() }));
    let lost_groups = groups.version_state().entries_ahead().filter_map(|(name, stamp)| {
        let GroupEntry { config, forbidden, request_modes } = groups.entry(name)?;
        Some(OfferedGroup { stamp: *stamp, config: (*config).clone(), forbidden, request_modes: request_modes? })
    });
    Offer { topics: lost_topics.take(ENTRIES_MAX).collect(), groups: lost_groups.take(ENTRIES_MAX).collect() }
}

/// Handles RESTORE_ENTRIES. Entries that an operator could not create are ignored.
pub(crate) fn restore_entries(
    metadata: &mut Metadata,
    context: &BrokerContext,
    command: &Command,
) -> Result<Command, Error> {
    let offer: Offer = decode_body(command)?;
    if offer.topics.len().max(offer.groups.len()) > ENTRIES_MAX {
        let reason = format!("one request may restore at most {ENTRIES_MAX} topics and {ENTRIES_MAX} groups");
        return Err(Error::InvalidParameter { reason });
    }
    // A DLedger leader's change gets its record only when it is committed.
    if !metadata.topics.is_fully_committed() || !metadata.groups.is_fully_committed() {
        return Err(Error::Busy { reason: "topics or groups are being changed, try again".to_owned() });
    }
    let now = context.time.wall;
    for OfferedTopic { stamp, config } in offer.topics {
        let topic = config.topic_name.clone();
        if check_topic_settings(metadata, context, &config).is_ok() && metadata.topics.restore(now, stamp, config) {
            tracing::warn!(broker = %context.label, topic, "restored a topic from a replica that had newer settings");
        }
    }
    for OfferedGroup { stamp, config, forbidden, request_modes } in offer.groups {
        let group = config.group_name.clone();
        let entry = GroupEntry { config: Arc::new(config), forbidden, request_modes: Some(request_modes) };
        if check_group(&entry.config).is_ok() && metadata.groups.restore(now, stamp, entry) {
            tracing::warn!(broker = %context.label, group, "restored a group from a replica that had newer settings");
        }
    }
    Ok(ok())
}
