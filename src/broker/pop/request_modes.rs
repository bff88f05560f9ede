//! Request modes, which say whether a group pops or pulls a topic (Java: `MessageRequestModeManager`,
//! `messageRequestMode.json`).

use std::sync::Arc;

use crate::broker::engine::change_counter::ChangeCounter;
use crate::env::Computation;
use crate::protocol::body::assignment::{MessageRequestModeTable, ParsedRequestModes, SetMessageRequestMode};
use crate::protocol::json;

/// Maximum number of topic and group pairs with a configured mode.
pub const MODES_MAX: usize = 100_000;

/// The request modes that operators have configured.
#[derive(Debug, Default)]
pub struct RequestModes {
    /// Shared with the computations that serialize it, and copied if it changes while one of them runs. A `Computation`
    /// is CPU work that runs on another thread if it is large.
    table: Arc<MessageRequestModeTable>,
    mode_count: usize,
    /// The hash of the JSON that the table was parsed from, or `None` if a mode has been set since.
    content_hash: Option<u64>,
    changes: ChangeCounter,
}

impl RequestModes {
    /// Parses the content of `messageRequestMode.json`, if the file exists.
    ///
    /// # Errors
    /// If the content is not JSON of the expected form.
    pub fn load(content: Option<&[u8]>) -> Result<RequestModes, json::JsonError> {
        let Some(content) = content else { return Ok(RequestModes::default()) };
        let ParsedRequestModes { table, mode_count, content_hash } = ParsedRequestModes::parse(content)?;
        Ok(RequestModes {
            table: Arc::new(table),
            mode_count,
            content_hash: Some(content_hash),
            changes: ChangeCounter::default(),
        })
    }

    /// Returns all configured modes.
    #[must_use]
    pub fn table(&self) -> &MessageRequestModeTable {
        &self.table
    }

    /// Returns the mode configured for a topic and group.
    #[must_use]
    pub fn get(&self, topic: &str, group: &str) -> Option<&SetMessageRequestMode> {
        self.table.message_request_mode_map.get(topic)?.get(group)
    }

    /// Sets a mode. Returns `false` if the table is full and has no mode for this topic and group yet.
    pub fn set(&mut self, mode: SetMessageRequestMode) -> bool {
        let is_new = self.get(&mode.topic, &mode.consumer_group).is_none();
        if self.mode_count >= MODES_MAX && is_new {
            return false;
        }
        self.mode_count += usize::from(is_new);
        self.content_hash = None;
        Arc::make_mut(&mut self.table)
            .message_request_mode_map
            .entry(mode.topic.clone())
            .or_default()
            .insert(mode.consumer_group.clone(), mode);
        self.changes.record_change();
        true
    }

    /// Replaces the table with the master's. Modes are never deleted, so an empty table is taken to mean that the
    /// master lost its data, and is ignored. Freeing a large table is slow, so the returned computation drops the
    /// table that is no longer needed: the replaced one, or the master's if it is ignored or equal to the current one.
    pub fn adopt(&mut self, master: ParsedRequestModes) -> Computation<()> {
        if master.mode_count == 0 || self.content_hash == Some(master.content_hash) {
            return Computation::new(master.mode_count, move || drop(master));
        }
        let replaced = std::mem::replace(&mut self.table, Arc::new(master.table));
        let replaced_count = std::mem::replace(&mut self.mode_count, master.mode_count);
        self.content_hash = Some(master.content_hash);
        self.changes.record_change();
        Computation::new(replaced_count, move || drop(replaced))
    }

    /// Whether something changed since the last [`RequestModes::begin_persist`].
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.changes.is_dirty()
    }

    /// Marks the start of a save and returns the computation that produces the file's content.
    pub fn begin_persist(&mut self) -> Computation<Vec<u8>> {
        self.changes.begin_save();
        self.to_json()
    }

    /// Returns the computation that serializes the table as it is now.
    #[must_use]
    pub fn to_json(&self) -> Computation<Vec<u8>> {
        let table = Arc::clone(&self.table);
        Computation::new(self.mode_count, move || json::to_java(&*table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::INLINE_ITEMS_MAX;

    #[test]
    fn only_a_differing_table_is_adopted_and_the_unused_one_is_freed_later() {
        let mode = |topic: &str| SetMessageRequestMode { topic: topic.to_owned(), ..SetMessageRequestMode::default() };
        let fetch = |modes: &RequestModes| ParsedRequestModes::parse(&modes.to_json().run()).unwrap();
        let mut master = RequestModes::default();
        for number in 0..=INLINE_ITEMS_MAX {
            master.set(mode(&format!("t{number}")));
        }
        let mut slave = RequestModes::load(Some(master.to_json().run().as_slice())).unwrap();
        assert!(!slave.adopt(fetch(&master)).is_short(), "a large table is not freed within the turn");
        slave.adopt(fetch(&RequestModes::default())).run();
        assert!(!slave.is_dirty(), "equal and empty tables change nothing");

        master.set(mode("new"));
        assert!(!slave.adopt(fetch(&master)).is_short(), "a large table is not freed within the turn");
        assert!(slave.is_dirty() && slave.table() == master.table());

        slave.set(mode("local"));
        slave.adopt(fetch(&master)).run();
        assert_eq!((slave.table(), slave.mode_count), (master.table(), master.mode_count));
    }
}
