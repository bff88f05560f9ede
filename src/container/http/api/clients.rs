//! `/api/v1/clients`: the producers and consumers that send heartbeats to the container's brokers.
//!
//! A `Member` is one client in one producer or consumer group, as one broker knows it. `CollectionCost` counts the
//! brokers and members visited, which determines how long the list is cached.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Serialize;

use super::cache::CollectionCost;
use super::list::{Row, Rows, SortOrder};
use super::{Components, truncate_name};
use crate::broker::clients::registry::Member;
use crate::broker::runtime::inventory::{ClientRole, Membership};
use crate::container::supervisor::status::State;
use crate::protocol::codes::{language, version};

/// Maximum number of clients that are collected. At the limit, the list is marked as incomplete.
const CLIENTS_MAX: usize = 100_000;

/// Maximum number of producer groups, and of consumer groups, that are listed for one client.
pub(super) const GROUPS_PER_CLIENT_MAX: usize = 16;

/// The producer group that every Java client registers for its own use.
pub(super) const INNER_PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";

#[derive(Serialize)]
pub(super) struct ClientRow {
    id: String,
    host: String,
    language: &'static str,
    version: String,
    /// Number of brokers to which the client is connected.
    brokers: usize,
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
        [&*self.id, &*self.host].into_iter().chain(groups.map(|group| &**group))
    }
}

impl ClientRow {
    fn new(id: String, member: &Member) -> ClientRow {
        ClientRow {
            id,
            host: member.remote.ip().to_string(),
            language: language::name(member.language),
            version: version::name(member.version),
            brokers: 0,
            producer_groups: BTreeSet::new(),
            consumer_groups: BTreeSet::new(),
            last_broker_index: None,
        }
    }

    /// Records that the client is a member of `group` at the given broker. All memberships at one broker must be added
    /// consecutively, so that the broker is counted once.
    fn add(&mut self, broker_index: usize, role: ClientRole, group: &str) {
        self.brokers += usize::from(self.last_broker_index.replace(broker_index) != Some(broker_index));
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
                    clients.entry(key).or_insert_with(|| ClientRow::new(id, &member)).add(cost.brokers, role, &group);
                }
            };
            is_complete &= serving.handle.list_clients(&components.env, role, add).await.is_some();
        }
    }
    is_complete &= clients.len() < CLIENTS_MAX;
    (Rows { rows: clients.into_values().collect(), is_complete }, cost)
}
