//! A shared cell (a watch channel) through which a broker publishes its users and policies to the tasks that check
//! requests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use tokio::sync::watch;

use super::AccessTable;

/// Fills a [`SharedAccessTable`].
pub trait AccessTableOwner: Send + Sync {
    /// Returns whether the broker is a new master that still waits for the changes that only its replicas have.
    fn awaits_replicas(&self) -> bool;
}

/// The current [`AccessTable`] of one broker. Clones share the cell.
#[derive(Clone, Debug, Default)]
pub struct SharedAccessTable {
    table: watch::Sender<Arc<AccessTable>>,
    generation: Arc<AtomicU64>,
    owner: Arc<OnceLock<Weak<dyn AccessTableOwner>>>,
}

impl SharedAccessTable {
    /// Creates a cell whose table has no users.
    #[must_use]
    pub fn new() -> SharedAccessTable {
        SharedAccessTable::default()
    }

    /// Returns the current table.
    #[must_use]
    pub fn get(&self) -> Arc<AccessTable> {
        Arc::clone(&self.table.borrow())
    }

    /// Returns how many tables have been published. A later [`Self::get`] returns a table that is at least as new.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Names the owner. A table belongs to one run of a broker, so only the first call has an effect.
    pub fn set_owner(&self, owner: Weak<dyn AccessTableOwner>) {
        self.owner.get_or_init(|| owner);
    }

    /// Returns whether the table has a running owner that does not [await its replicas](AccessTableOwner).
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.owner.get().and_then(Weak::upgrade).is_some_and(|owner| !owner.awaits_replicas())
    }

    /// Replaces the table and notifies the subscribers.
    pub fn publish(&self, table: impl Into<Arc<AccessTable>>) {
        self.table.send_replace(table.into());
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Returns a receiver that is notified of each later table.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<AccessTable>> {
        self.table.subscribe()
    }
}
