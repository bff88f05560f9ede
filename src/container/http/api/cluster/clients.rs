//! `/api/v1/cluster/clients`: the producers and consumers of all brokers.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::InventoryRequest;
use crate::admin::ClientConnection;
use crate::container::http::api::clients::{GROUPS_PER_CLIENT_MAX, INNER_PRODUCER_GROUP};
use crate::container::http::api::list::{Row, SortOrder};
use crate::container::http::api::{ApiError, encode, truncate_name};

/// Clients on different hosts may have the same id, so all fields together identify a client.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Client {
    id: String,
    host: String,
    language: &'static str,
    version: String,
}

impl Client {
    pub(super) fn new(connection: &ClientConnection) -> Client {
        let ClientConnection { client_id, address, language, version, .. } = connection;
        let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _port)| host);
        Client { id: truncate_name(client_id), host: truncate_name(host), language, version: version.clone() }
    }
}

#[derive(Default, Serialize)]
struct Memberships {
    producer_groups: BTreeSet<String>,
    consumer_groups: BTreeSet<String>,
}

#[derive(Serialize)]
struct ClientRow {
    #[serde(flatten)]
    client: Client,
    #[serde(flatten)]
    memberships: Memberships,
}

impl Row for ClientRow {
    const SORT_ORDERS: &'static [SortOrder<Self>] = &[];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        let groups = self.memberships.producer_groups.iter().chain(&self.memberships.consumer_groups);
        [&self.client.id, &self.client.host].into_iter().chain(groups).map(String::as_str)
    }
}

pub(super) fn list(request: &InventoryRequest<'_>) -> Result<String, ApiError> {
    let mut clients: BTreeMap<Client, Memberships> = BTreeMap::new();
    let join = |groups: &mut BTreeSet<String>, group: &str| {
        if groups.len() < GROUPS_PER_CLIENT_MAX && group != INNER_PRODUCER_GROUP {
            groups.insert(truncate_name(group));
        }
    };
    for producer in &request.inventory.producers {
        join(&mut clients.entry(Client::new(producer)).or_default().producer_groups, &producer.group);
    }
    for consumer in request.inventory.groups.values().flat_map(|group| &group.consumers) {
        join(&mut clients.entry(Client::new(consumer)).or_default().consumer_groups, &consumer.group);
    }
    let rows: Vec<_> = clients.into_iter().map(|(client, memberships)| ClientRow { client, memberships }).collect();
    encode(&request.page(&rows)?)
}
