//! Saves the differing filters of a group for the next master (`groups.rs`).
//!
//! They are an attribute of the group's retry topic, and so are saved and replicated with the topic table in every HA
//! mode. The value is JSON in Base64, because Java's text form of a topic cannot hold spaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use mqcontainer_protocol::topic_name::{self, RETRY_PREFIX};

use super::selector::{Expression, Selector};
use crate::basics::context::BrokerContext;
use crate::tables::metadata::topics::Topics;

const ATTRIBUTE: &str = "filters.in.use";

/// The maximum size of the attribute. A DLedger group writes the topic's settings to the commit log as one message.
const VALUE_BYTES_MAX: usize = 2 << 10;

/// Stands for all topics of a group. No topic has this name.
pub(super) const ANY_TOPIC: &str = "*";

/// Filters by topic.
pub(crate) type SavedFilters<S> = BTreeMap<String, Vec<S>>;

/// Replaces filters that are too large or cannot be read, so that no message is skipped.
fn everything() -> SavedFilters<Selector> {
    BTreeMap::from([(ANY_TOPIC.to_owned(), vec![Selector::new(Expression::ALL)])])
}

fn encode(filters: &SavedFilters<impl serde::Serialize>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(filters).unwrap_or_default())
}

fn decode(value: &str) -> SavedFilters<Selector> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(value).ok();
    json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_else(everything)
}

/// Iterates over the groups that have saved filters.
pub(crate) fn load(topics: &Topics) -> impl Iterator<Item = (Arc<str>, SavedFilters<Selector>)> {
    let retry_topics = topics.names_from(RETRY_PREFIX.into()).take_while(|name| topic_name::is_retry(name));
    retry_topics.filter_map(|name| {
        let value = topics.get(name)?.1.attributes.get(ATTRIBUTE)?;
        Some((name.strip_prefix(RETRY_PREFIX)?.into(), decode(value)))
    })
}

/// Saves the filters of a group if they have changed. Empty `filters` remove the attribute.
pub(crate) fn save(topics: &mut Topics, context: &BrokerContext, group: &str, filters: &SavedFilters<&Selector>) {
    let Some((_, current)) = topics.get(&topic_name::retry_topic(group)) else { return };
    let bytes_max = VALUE_BYTES_MAX.min(context.config.store.max_message_bytes / 4);
    let value = (!filters.is_empty()).then(|| encode(filters));
    let value = value.map(|value| if value.len() <= bytes_max { value } else { encode(&everything()) });
    if current.attributes.get(ATTRIBUTE) == value.as_ref() {
        return;
    }
    let mut config = (**current).clone();
    if config.attributes.remove(ATTRIBUTE).is_none() {
        tracing::info!(broker = %context.label, group,
            "the consumers of a group have different filters; a message may wait for one that subscribes to it");
    }
    config.attributes.extend(value.map(|value| (ATTRIBUTE.to_owned(), value)));
    topics.put(context.time.wall, config);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(7), ..Default::default() })]

        #[test]
        fn saved_filters_are_read_back(topic in ".*", kind in "TAG|SQL92", text in ".*") {
            let filters = BTreeMap::from([(topic, vec![Selector::new(Expression::new(Some(&kind), &text))])]);
            prop_assert_eq!(decode(&encode(&filters)), filters);
        }
    }

    #[test]
    fn a_malformed_value_selects_everything() {
        for value in ["", "no Base64", &BASE64_URL_SAFE_NO_PAD.encode(r#"{"t":[{}]}"#)] {
            assert_eq!(decode(value), everything());
        }
    }
}
