//! Finds the messages that a broker has accepted for a topic, but that wait for a delay or a commit.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::trace::Search;
use mqcontainer_protocol::properties::key;
use serde::Serialize;

use super::Selector;
use super::verdict::{self, Evidence, State};
use crate::client::concurrently;
use crate::error::split_off_errors;
use crate::{AdminClient, Broker, MessageFilter, Partial};

/// A message that is not in its topic yet.
#[derive(Serialize)]
pub struct WaitingMessage {
    id: String,
    /// What it waits for.
    detail: String,
    /// When its delay ends.
    until: Option<i64>,
}

impl AdminClient {
    /// Returns the waiting messages with the id or key of `filter`. A caller who may not trace messages gets none.
    pub(crate) async fn waiting_messages(
        &self,
        brokers: &[Broker],
        topic: &str,
        filter: &MessageFilter,
    ) -> Partial<Vec<WaitingMessage>> {
        let unique_id;
        let selector = match (&filter.id, &filter.key) {
            (Some(id), _) => {
                unique_id = self.unique_id(topic, id).await;
                Selector::Id(&unique_id)
            }
            (None, Some(key)) => Selector::Key(key),
            (None, None) => return Partial::default(),
        };
        let queries = brokers.iter().map(|broker| self.trace_facts(broker, Search { topic, group: None }, selector));
        let mut errors = Vec::new();
        let facts = split_off_errors(concurrently(queries.collect()).await, &mut errors);
        errors.retain(|error| !error.is_denial());
        let mut by_id: BTreeMap<String, Evidence> = BTreeMap::new();
        for copy in facts.into_iter().flat_map(|facts| facts.copies) {
            by_id.entry(copy.property(key::UNIQ_KEY).unwrap_or_default().to_owned()).or_default().copies.push(copy);
        }
        let waiting = by_id.into_iter().filter_map(|(id, evidence)| {
            let verdict = verdict::of_message(&evidence);
            let is_waiting = matches!(verdict.state, State::Scheduled | State::Uncommitted);
            is_waiting.then_some(WaitingMessage { id, detail: verdict.detail, until: verdict.until })
        });
        Partial { value: waiting.collect(), errors }
    }
}
