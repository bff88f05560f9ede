//! Request modes, which say whether a group pops or pulls a topic (Java: `MessageRequestModeManager`,
//! `messageRequestMode.json`).

use std::sync::Arc;

use crate::broker::engine::change_counter::ChangeCounter;
use crate::env::Computation;
use crate::protocol::body::assignment::{MessageRequestModeTable, SetMessageRequestMode};
use crate::protocol::json;

/// Maximum number of topic and group pairs with a configured mode.
pub const MODES_MAX: usize = 100_000;

/// The request modes that operators have configured.
#[derive(Debug, Default)]
pub struct RequestModes {
    /// Shared with the computations that serialize it, and copied if it changes while one of them runs.
    table: Arc<MessageRequestModeTable>,
    mode_count: usize,
    changes: ChangeCounter,
}

impl RequestModes {
    /// Parses the content of `messageRequestMode.json`, if the file exists.
    ///
    /// # Errors
    /// If the content is not JSON of the expected form.
    pub fn load(content: Option<&[u8]>) -> Result<RequestModes, json::JsonError> {
        let table = content.map(json::from_java).transpose()?.unwrap_or_default();
        Ok(RequestModes { mode_count: count_modes(&table), table: Arc::new(table), changes: ChangeCounter::default() })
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

    /// Sets a mode. Returns `false` if the table is full.
    pub fn set(&mut self, mode: SetMessageRequestMode) -> bool {
        let is_new = self.get(&mode.topic, &mode.consumer_group).is_none();
        if self.mode_count >= MODES_MAX && is_new {
            return false;
        }
        self.mode_count += usize::from(is_new);
        Arc::make_mut(&mut self.table)
            .message_request_mode_map
            .entry(mode.topic.clone())
            .or_default()
            .insert(mode.consumer_group.clone(), mode);
        self.changes.record_change();
        true
    }

    /// Replaces the table with the master's. Modes are never deleted, so an empty table is taken to mean that the
    /// master lost its data, and is ignored.
    pub fn adopt(&mut self, master: MessageRequestModeTable) {
        if !master.message_request_mode_map.is_empty() && master != *self.table {
            (self.mode_count, self.table) = (count_modes(&master), Arc::new(master));
            self.changes.record_change();
        }
    }

    /// Whether something changed since the last [`RequestModes::begin_persist`].
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.changes.is_dirty()
    }

    /// Marks the start of a save and returns the computation of the content to write.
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

fn count_modes(table: &MessageRequestModeTable) -> usize {
    table.message_request_mode_map.values().map(|groups| groups.len()).sum()
}
