//! Which groups pop which topics instead of pulling them (Java: `MessageRequestModeManager`, `messageRequestMode.json`).

use crate::broker::engine::change_counter::ChangeCounter;
use crate::protocol::body::assignment::{MessageRequestModeTable, SetMessageRequestMode};
use crate::protocol::json;

/// Pairs of topic and group with a mode of their own.
pub const MODES_MAX: usize = 100_000;

/// What operators have set.
#[derive(Debug, Default)]
pub struct RequestModes {
    table: MessageRequestModeTable,
    changes: ChangeCounter,
}

impl RequestModes {
    /// Reads the file, if there is one.
    ///
    /// # Errors
    /// When it is not such JSON.
    pub fn load(content: Option<&[u8]>) -> Result<RequestModes, json::JsonError> {
        let table = content.map(json::from_java).transpose()?.unwrap_or_default();
        Ok(RequestModes { table, changes: ChangeCounter::default() })
    }

    /// All of them.
    #[must_use]
    pub fn table(&self) -> &MessageRequestModeTable {
        &self.table
    }

    /// That of a group for a topic.
    #[must_use]
    pub fn get(&self, topic: &str, group: &str) -> Option<&SetMessageRequestMode> {
        self.table.message_request_mode_map.get(topic)?.get(group)
    }

    /// Sets one; `false` when there is no room for it.
    pub fn set(&mut self, mode: SetMessageRequestMode) -> bool {
        let mode_count: usize = self.table.message_request_mode_map.values().map(|groups| groups.len()).sum();
        if mode_count >= MODES_MAX && self.get(&mode.topic, &mode.consumer_group).is_none() {
            return false;
        }
        self.table
            .message_request_mode_map
            .entry(mode.topic.clone())
            .or_default()
            .insert(mode.consumer_group.clone(), mode);
        self.changes.record_change();
        true
    }

    /// Takes the table of the master over. Modes are never deleted, so an empty one is of a master that has lost its own.
    pub fn adopt(&mut self, master: MessageRequestModeTable) {
        if !master.message_request_mode_map.is_empty() && master != self.table {
            self.table = master;
            self.changes.record_change();
        }
    }

    /// Whether something changed since the last [`RequestModes::begin_save`].
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.changes.is_dirty()
    }

    /// The file's content, which is about to be written.
    pub fn begin_save(&mut self) -> Vec<u8> {
        self.changes.begin_save();
        json::to_java(&self.table)
    }
}
