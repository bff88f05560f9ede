//! `/api/v1/clients`: the producers and consumers that send heartbeats to the container's brokers.
//!
//! A `Member` is one client in one producer or consumer group, as one broker knows it. `CollectionCost` counts the
//! brokers and members visited, which determines how long the list is cached.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mqcontainer_broker::runtime::inventory::{ClientRole, Membership};
use mqcontainer_broker::tables::clients::registry::Member;
use mqcontainer_protocol::codes::{language, version};
use serde::Serialize;

use super::cache::CollectionCost;
use super::list::{Row, Rows, SortOrder};
use super::{Components, truncate_name};
use crate::container::supervisor::status::State;

/// Maximum number of clients that are collected. At the limit, the list is marked as incomplete.
const CLIENTS_MAX: usize = 100_000;

/// Maximum number of producer groups, and of consumer groups, that are listed for one client.
const GROUPS_PER_CLIENT_MAX: usize = 16;

/// The producer group that every Java client registers for its own use.
const INNER_PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";

/// Clients on different hosts may have the same id, so all fields together identify a client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Client {
    pub(super) id: String,
    pub(super) host: String,
    pub(super) language: &'static str,
    pub(super) version: String,
}

/// A client in the list of the container or of the cluster.
#[derive(Serialize)]
pub(super) struct ClientRow {
    #[serde(flatten)]
    client: Client,
    /// Number of brokers to which the client is connected. Only the container's list has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    brokers: Option<usize>,
    producer_groups: BTreeSet<String>,
    consumer_groups: BTreeSet<String>,
    /// The index of the last broker that was counted in `brokers`.
    #[serde(skip)]
    last_broker_index: Option<usize>,
}

impl Row for ClientRow {
    const SORT_ORDERS: &'static [SortOrder<ClientRow>] = &[];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        let groups = self.producer_groups.iter().chain(&self.consumer_groups);
        [&*self.client.id, &*self.client.host].into_iter().chain(groups.map(|group| &**group))
    }
}

impl Client {
    fn from_member(id: String, member: &Member) -> Client {
        Client {
            id,
            host: member.remote.ip().to_string(),
            language: language::name(member.language),
            version: version::name(member.version),
        }
    }
}

impl ClientRow {
    pub(super) fn new(client: Client) -> ClientRow {
        ClientRow {
            client,
            brokers: None,
            producer_groups: BTreeSet::new(),
            consumer_groups: BTreeSet::new(),
            last_broker_index: None,
        }
    }

    /// Counts a broker that knows the client. Consecutive calls for the same broker count once.
    fn count_broker(&mut self, broker_index: usize) {
        if self.last_broker_index.replace(broker_index) != Some(broker_index) {
            *self.brokers.get_or_insert(0) += 1;
        }
    }

    pub(super) fn add_group(&mut self, role: ClientRole, group: &str) {
        let groups = match role {
            ClientRole::Producer => &mut self.producer_groups,
            ClientRole::Consumer => &mut self.consumer_groups,
        };
        if groups.len() < GROUPS_PER_CLIENT_MAX && group != INNER_PRODUCER_GROUP {
            groups.insert(truncate_name(group));
        }
    }
}

pub(super) async fn collect(components: &Components) -> (Rows<ClientRow>, CollectionCost) {
    // Clients on different hosts may have the same id. That breaks rebalancing, so the key includes the host to let an
    // operator see both clients.
    let mut clients: BTreeMap<(String, IpAddr), ClientRow> = BTreeMap::new();
    let (mut is_complete, mut cost) = (true, CollectionCost::default());
    for broker in components.supervisor.brokers() {
        let State::Serving(serving) = &broker.state else { continue };
        // This count also serves as the index of the current broker.
        cost.brokers += 1;
        for role in [ClientRole::Producer, ClientRole::Consumer] {
            let add = |Membership { group, member, .. }| {
                cost.entries += 1;
                let id = truncate_name(&member.client_id);
                let key = (id.clone(), member.remote.ip());
                if clients.len() < CLIENTS_MAX || clients.contains_key(&key) {
                    let row = clients.entry(key).or_insert_with(|| ClientRow::new(Client::from_member(id, &member)));
                    row.count_broker(cost.brokers);
                    row.add_group(role, &group);
                }
            };
            is_complete &= serving.handle.list_clients(&components.env, role, add).await.is_some();
        }
    }
    is_complete &= clients.len() < CLIENTS_MAX;
    (Rows { rows: clients.into_values().collect(), is_complete }, cost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_a_number_of_brokers_only_if_they_were_counted() {
        let mut row = ClientRow::new(Client { id: "i".into(), host: "h".into(), language: "GO", version: "V3".into() });
        row.add_group(ClientRole::Producer, INNER_PRODUCER_GROUP);
        row.add_group(ClientRole::Consumer, "g");
        let client = r#""id":"i","host":"h","language":"GO","version":"V3""#;
        let groups = r#""producer_groups":[],"consumer_groups":["g"]"#;
        assert_eq!(serde_json::to_string(&row).unwrap(), format!("{{{client},{groups}}}"));
        [1, 1, 2].into_iter().for_each(|index| row.count_broker(index));
        assert_eq!(serde_json::to_string(&row).unwrap(), format!(r#"{{{client},"brokers":2,{groups}}}"#));
    }
}
