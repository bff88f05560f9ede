//! Releases the keys of a retired broker. The Proxies cannot tell it from one that has failed, so they would refuse the
//! sends to its keys until `topics.broker_absence_timeout`.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::queue_layout::{PROXY_CACHE_MAX_AGE, QueueLayout};
use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::headers::namesrv::{KvListRequest, QUEUE_LAYOUT_NAMESPACE};
use serde_json::json;

use super::KeyMove;
use crate::client::{command, concurrently, decode_body, try_concurrently};
use crate::error::{none_if_rejected_with, split_off_errors};
use crate::{AdminClient, Error, Partial};

/// How often the broker is removed. A Proxy whose cached route still shows it as writable can add it again.
const REMOVALS_MAX: usize = 3;

impl AdminClient {
    /// Returns, by topic, the newest stored layout of each topic for which a NameServer lists the broker name.
    #[doc(hidden)]
    pub async fn layouts_with(&self, name: &str) -> Partial<BTreeMap<String, QueueLayout>> {
        let header = KvListRequest { namespace: QUEUE_LAYOUT_NAMESPACE };
        let query = &command(request::GET_KVLIST_BY_NAMESPACE, |ext| header.encode(ext));
        let tables = self.namesrvs().iter().map(|address| async move {
            let found =
                none_if_rejected_with(response::QUERY_NOT_FOUND, self.call_namesrv(address, query.clone()).await)?;
            found.map_or_else(|| Ok(KvTable::default()), |response| decode_body(address, &response))
        });
        let mut errors = Vec::new();
        let tables = split_off_errors(concurrently(tables.collect()).await, &mut errors);
        let mut copies: BTreeMap<String, Vec<QueueLayout>> = BTreeMap::new();
        for (topic, text) in tables.into_iter().flat_map(|list| list.table) {
            // The Proxies ignore a malformed layout too.
            copies.entry(topic).or_default().push(serde_json::from_str(&text).unwrap_or_default());
        }
        copies.retain(|_, layouts| layouts.iter().any(|layout| layout.brokers.contains_key(name)));
        let newest = copies
            .into_iter()
            .filter_map(|(topic, layouts)| Some((topic, layouts.into_iter().max_by_key(|layout| layout.version)?)));
        Partial { value: newest.collect(), errors }
    }

    /// Returns the key moves that [`AdminClient::release_keys_of`] would cause for a drained broker name.
    #[doc(hidden)]
    pub async fn key_moves_of_release(&self, name: &str) -> Result<Vec<KeyMove>, Error> {
        let layouts = self.layouts_with(name).await.value;
        if layouts.is_empty() {
            return Ok(Vec::new());
        }
        // The routes already show the broker as closed. Opening it would move the keys of the same topics.
        let is_writable = true;
        let mut moves = self.key_moves_of_broker(&self.replica_group(name).await?.primary, is_writable).await?;
        moves.retain(|moved| layouts.contains_key(&moved.topic));
        Ok(moves)
    }

    /// Moves the keys of a broker name that accepts no sends to the other brokers, and waits until the Proxies' cached
    /// layouts have expired. Producers that continue afterwards find each key on its final queue.
    ///
    /// # Errors
    /// A NameServer may still list the broker in a layout.
    #[doc(hidden)]
    pub async fn release_keys_of(&self, name: &str) -> Result<(), Error> {
        let mut layouts = self.layouts_with(name).await;
        let mut refusal = None;
        for _ in 0..REMOVALS_MAX {
            if layouts.value.is_empty() {
                break;
            }
            let updates = layouts.value.iter().map(|(topic, layout)| async move {
                let text = json!(layout.without(&[name.to_owned()], self.now())).to_string();
                self.put_kv_config(QUEUE_LAYOUT_NAMESPACE, topic, &text).await
            });
            refusal = try_concurrently(updates.collect()).await?.into_iter().flat_map(|update| update.errors).next();
            tokio::time::sleep(PROXY_CACHE_MAX_AGE).await;
            layouts = self.layouts_with(name).await;
        }
        let Some(topic) = layouts.into_complete()?.into_keys().next() else { return Ok(()) };
        Err(refusal.unwrap_or_else(|| Error::Unavailable(format!("a Proxy still finds {name} writable for {topic}"))))
    }
}
