//! A shared cell (a watch channel) through which a broker publishes its users and policies to the tasks that check
//! requests.

use std::sync::Arc;

use tokio::sync::watch;

use super::AccessTable;

/// The current [`AccessTable`] of one broker. Clones share the cell.
#[derive(Clone, Debug, Default)]
pub struct SharedAccessTable(watch::Sender<Arc<AccessTable>>);

impl SharedAccessTable {
    /// Creates a cell whose table has no users.
    #[must_use]
    pub fn new() -> SharedAccessTable {
        SharedAccessTable::default()
    }

    /// Returns the current table.
    #[must_use]
    pub fn get(&self) -> Arc<AccessTable> {
        Arc::clone(&self.0.borrow())
    }

    /// Replaces the table and notifies the subscribers.
    pub fn publish(&self, table: impl Into<Arc<AccessTable>>) {
        self.0.send_replace(table.into());
    }

    /// Returns a receiver that is notified of each later table.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<AccessTable>> {
        self.0.subscribe()
    }
}
