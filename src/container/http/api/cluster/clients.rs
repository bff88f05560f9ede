//! `/api/v1/cluster/clients`: the producers and consumers of all brokers.

use std::collections::BTreeMap;

use mqcontainer_admin::ClientConnection;
use mqcontainer_broker::runtime::inventory::ClientRole;
use mqcontainer_protocol::host_port::HostPort;

use super::InventoryRequest;
use crate::container::http::api::clients::{Client, ClientRow};
use crate::container::http::api::{ApiError, encode, truncate_name};

pub(super) fn identify(connection: &ClientConnection) -> Client {
    let ClientConnection { client_id, address, language, version, .. } = connection;
    let host = HostPort::split(address).host_text;
    Client { id: truncate_name(client_id), host: truncate_name(host), language, version: version.clone() }
}

pub(super) fn list(request: &InventoryRequest<'_>) -> Result<String, ApiError> {
    let mut rows: BTreeMap<Client, ClientRow> = BTreeMap::new();
    let mut add = |role, connection: &ClientConnection| {
        let row = rows.entry(identify(connection)).or_insert_with_key(|client| ClientRow::new(client.clone()));
        row.add_group(role, &connection.group);
    };
    for producer in &request.inventory.producers {
        add(ClientRole::Producer, producer);
    }
    for consumer in request.inventory.groups.values().flat_map(|group| &group.consumers) {
        add(ClientRole::Consumer, consumer);
    }
    encode(&request.page(&Vec::from_iter(rows.into_values()))?)
}
