//! Client management requests: heartbeats, unregistration, filter validation and consumer lists. This module also
//! notifies consumers when their group changes.
//!
//! `catalogue` holds the topic and group tables, and `turn` is the context that all handlers share: time, configuration
//! and role.
//!
//! Java: `ClientManageProcessor`, `ConsumerManageProcessor`, `DefaultConsumerIdsChangeListener`.

pub(crate) mod broker_to_client;
pub mod lock;

use std::sync::Arc;

use crate::auth::ACCESS_KEY_FIELD;
use crate::broker::clients::Clients;
use crate::broker::clients::registry::{ChangedGroups, GroupHeartbeat, Member};
use crate::broker::engine::action::Action;
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::error::Error;
use crate::broker::metadata::Catalogue;
use crate::protocol::body::heartbeat::{CheckClientRequest, ConsumerData, ConsumerIdList, HeartbeatData};
use crate::protocol::codes::request;
use crate::protocol::command::{Command, FLAG_ONEWAY};
use crate::protocol::headers::client::{ConsumerGroupRequest, HeartbeatResponse, UnregisterClientRequest};
use crate::protocol::sys_flag;
use crate::protocol::topic_name;

use crate::broker::engine::request::{Client, ok, ok_json};
use crate::broker::requests::body::decode_body;

/// Handles HEART_BEAT, versions 1 and 2.
pub(crate) fn heartbeat(
    catalogue: &mut Catalogue,
    clients: &mut Clients,
    turn: &Turn,
    client: &Client,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Command, Error> {
    let heartbeat_data: HeartbeatData = decode_body(command)?;
    let member = Member {
        client_id: heartbeat_data.client_id.as_str().into(),
        // Trust the access key field only with access control, where it is present only if the signature was verified.
        user: command.ext.get(ACCESS_KEY_FIELD).filter(|_| turn.config.access.is_enabled()).map(Arc::from),
        language: command.language,
        version: command.version,
        remote: client.remote,
        last_heartbeat: turn.time,
    };
    // A version 1 heartbeat has fingerprint 0 and always counts as changed.
    let mut subscriptions_changed = heartbeat_data.heartbeat_fingerprint == 0;
    for data in &heartbeat_data.consumer_data_set {
        subscriptions_changed |=
            register_consumer(catalogue, clients, turn, client, &heartbeat_data, data, &member, actions);
    }
    for data in &heartbeat_data.producer_data_set {
        clients.producers.register(&data.group_name, client.connection, member.clone());
    }
    let mut response = ok();
    HeartbeatResponse { supports_v2: true, subscriptions_changed }.encode(&mut response.ext);
    Ok(response)
}

/// Registers the client in one consumer group of its heartbeat, and creates the group's retry topic if necessary.
/// Returns whether the heartbeat's fingerprint (the client's hash of its heartbeat data) differs from the group's
/// previous one, which means that the subscriptions have changed.
fn register_consumer(
    catalogue: &mut Catalogue,
    clients: &mut Clients,
    turn: &Turn,
    client: &Client,
    heartbeat_data: &HeartbeatData,
    data: &ConsumerData,
    member: &Member,
    actions: &mut Vec<Action>,
) -> bool {
    let found = catalogue.find_or_create_group(turn, &data.group_name);
    let Some((group, settings)) = found else { return false };
    let ordered = data
        .subscription_data_set
        .iter()
        .any(|subscription| catalogue.topics.get(&subscription.topic).is_some_and(|(_, topic)| topic.order));
    let sys_flag = if data.unit_mode { sys_flag::topic::UNIT_SUB } else { 0 };
    let retry_topic = topic_name::retry_topic(&group);
    // `uncommitted` holds the metadata changes that the DLedger group has not committed yet. Do not create the retry
    // topic while too many are pending; the next heartbeat tries again.
    let may_create =
        !turn.is_slave() && !catalogue.uncommitted.is_full() && !catalogue.is_being_deleted(turn, &retry_topic);
    // A `%LMQ%` group gets no retry topic if its name contains characters that are illegal in a topic name.
    if may_create && (!turn.serves_light_group(&group) || topic_name::check_group(&group).is_ok()) {
        catalogue.topics.get_or_create(turn.time.wall, &retry_topic, settings.retry_queue_nums, ordered, sys_flag);
    }
    let group_heartbeat = GroupHeartbeat {
        data,
        fingerprint: heartbeat_data.heartbeat_fingerprint,
        without_subscriptions: heartbeat_data.without_sub && heartbeat_data.heartbeat_fingerprint != 0,
    };
    // `changed` holds the members to notify of a change in the group.
    let (changed, subscriptions_changed) =
        clients.consumers.register(&group, &group_heartbeat, client.connection, member.clone());
    notify_consumer_ids_changed(catalogue, turn, &changed, actions);
    subscriptions_changed
}

/// Handles UNREGISTER_CLIENT: removes the client from the named producer and consumer groups.
pub(crate) fn unregister_client(
    catalogue: &Catalogue,
    clients: &mut Clients,
    turn: &Turn,
    client: &Client,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Command, Error> {
    let header = UnregisterClientRequest::decode(&command.ext)?;
    if let Some(group) = header.producer_group {
        clients.producers.unregister(group, client.connection);
    }
    if let Some(group) = header.consumer_group {
        let changed = clients.consumers.unregister(group, client.connection);
        notify_consumer_ids_changed(catalogue, turn, &changed, actions);
    }
    Ok(ok())
}

/// Handles CHECK_CLIENT_CONFIG: checks that the broker supports the client's filter expression.
pub(crate) fn check_client_config(
    consumption: &mut Consumption,
    turn: &Turn,
    command: &Command,
) -> Result<Command, Error> {
    let CheckClientRequest { subscription_data: subscription, .. } = decode_body(command)?;
    consumption.filters.get_or_parse_filter(
        turn.config.requests.property_filter,
        &subscription.expression_type,
        &subscription.sub_string,
    )?;
    Ok(ok())
}

/// Handles GET_CONSUMER_LIST_BY_GROUP: returns the client ids among which the group's queues are rebalanced.
pub(crate) fn consumer_list(clients: &Clients, command: &Command) -> Result<Command, Error> {
    let header = ConsumerGroupRequest::decode(&command.ext)?;
    let group = clients
        .consumers
        .get(header.consumer_group)
        .ok_or_else(|| Error::Failed { reason: format!("no consumer for this group, {}", header.consumer_group) })?;
    let consumer_id_list = group.members.values().map(|member| member.client_id.to_string()).collect();
    Ok(ok_json(&ConsumerIdList { consumer_id_list }))
}

/// Sends NOTIFY_CONSUMER_IDS_CHANGED to the members of changed groups, unless it is disabled for the broker or the
/// group.
pub(in crate::broker) fn notify_consumer_ids_changed(
    catalogue: &Catalogue,
    turn: &Turn,
    changed: &ChangedGroups,
    actions: &mut Vec<Action>,
) {
    if !turn.config.requests.notify_consumer_ids_changed {
        return;
    }
    for (group, members) in &changed.to_notify {
        if catalogue.groups.get(group).is_some_and(|(_, settings)| !settings.notify_consumer_ids_changed_enable) {
            continue;
        }
        for member in members {
            actions.push(Action::NotifyClient { to: *member, command: ids_changed_request(group) });
        }
    }
}

fn ids_changed_request(group: &Arc<str>) -> Command {
    let mut command = Command { code: request::NOTIFY_CONSUMER_IDS_CHANGED, flag: FLAG_ONEWAY, ..Command::default() };
    ConsumerGroupRequest { consumer_group: group }.encode(&mut command.ext);
    command
}
