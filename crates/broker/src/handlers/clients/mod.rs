//! Client management requests: heartbeats, unregistration, filter validation and consumer lists. This module also
//! notifies consumers when their group changes.
//!
//! Java: `ClientManageProcessor`, `ConsumerManageProcessor`, `DefaultConsumerIdsChangeListener`.

pub(crate) mod broker_to_client;
pub(crate) mod heartbeat;
pub(crate) mod lock;

use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::CheckClientRequest;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY};
use mqcontainer_protocol::headers::client::{ConsumerGroupRequest, UnregisterClientRequest};
use mqcontainer_protocol::headers::pop::PollingInfoResponse;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{Client, decode_body, ok};
use crate::features::pull::consumer_state::ConsumerState;
use crate::messages::action::Action;
use crate::messages::turn_budget::TurnBudget;
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;

/// Handles UNREGISTER_CLIENT: removes the client from the named producer and consumer groups.
fn unregister_client(
    metadata: &Metadata,
    clients: &mut Clients,
    context: &BrokerContext,
    client: &Client,
    command: &Command,
) -> Result<Command, Error> {
    let header = UnregisterClientRequest::decode(&command.ext)?;
    let mut response = ok();
    if let Some(group) = header.producer_group {
        clients.producers.unregister(group, client.connection);
    }
    if let Some(group) = header.consumer_group {
        let changed = clients.consumers.unregister(group, client.connection);
        clients.notifier.on_changed(changed, context.time.steady);
        // A replayed heartbeat may have named a deleted group, of which nothing must remain.
        if clients.consumers.is_relayed(client.connection) && metadata.group_or_lmq_group(context, group).is_err() {
            clients.consumers.remove_offline_group(group);
        }
        // Tell a Proxy that `Core::end_polls` has left no poll waiting, so that it can wait for its last responses.
        PollingInfoResponse { polling_num: 0 }.encode(&mut response.ext);
    }
    Ok(response)
}

/// Handles an OPEN_RELAY that the runtime has accepted.
pub(crate) fn open_relay(clients: &mut Clients, client: &Client) -> Command {
    clients.consumers.mark_as_relayed(client.connection);
    ok()
}

/// Handles CHECK_CLIENT_CONFIG: checks that the broker supports the client's filter expression.
pub(crate) fn check_client_config(
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    command: &Command,
) -> Result<Command, Error> {
    let CheckClientRequest { subscription_data: subscription, .. } = decode_body(command)?;
    consumer_state.filters.get_or_parse_filter(
        context.config.requests.property_filter,
        &subscription.expression_type,
        &subscription.sub_string,
    )?;
    Ok(ok())
}

/// Handles GET_CONSUMER_LIST_BY_GROUP: returns the client ids among which the group's queues are rebalanced.
pub(crate) fn consumer_list(
    clients: &mut Clients,
    budget: &mut TurnBudget,
    command: &Command,
) -> Result<Command, Error> {
    let header = ConsumerGroupRequest::decode(&command.ext)?;
    let client_ids = clients
        .consumers
        .client_ids_mut(header.consumer_group)
        .ok_or_else(|| Error::Failed { reason: format!("no consumer for this group, {}", header.consumer_group) })?;
    let was_cached = client_ids.is_json_cached();
    let body = client_ids.json_body();
    // Only serializing the list counts against the work allowed in this turn. Reusing the cached JSON is free.
    if !was_cached {
        budget.charge_bytes(body.len());
    }
    Ok(Command { body: body.into(), ..ok() })
}

/// Sends the NOTIFY_CONSUMER_IDS_CHANGED requests that are due, unless they are disabled for the broker or the group.
pub(crate) fn notify_changed_groups(
    metadata: &Metadata,
    clients: &mut Clients,
    context: &BrokerContext,
    actions: &mut Vec<Action>,
) {
    let Clients { consumers, notifier, .. } = clients;
    let members_of = |name: &str| {
        let is_enabled = context.config.requests.notify_consumer_ids_changed
            && metadata.groups.get(name).is_none_or(|(_, settings)| settings.notify_consumer_ids_changed_enable);
        consumers.get(name).filter(|group| is_enabled && group.needs_change_notifications()).map(|group| &group.members)
    };
    for (group, member) in notifier.take_due(context.time.steady, members_of) {
        actions.push(Action::NotifyClient { to: member, command: ids_changed_request(&group) });
    }
}

fn ids_changed_request(group: &Arc<str>) -> Command {
    let mut command = Command { code: request::NOTIFY_CONSUMER_IDS_CHANGED, flag: FLAG_ONEWAY, ..Command::default() };
    ConsumerGroupRequest { consumer_group: group }.encode(&mut command.ext);
    command
}
