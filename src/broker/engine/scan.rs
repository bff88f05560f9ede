//! Reads of the store that a part of the broker wants for itself.
//!
//! ```text
//! part --Action::Scan--> a reader: page cache, then the I/O pool --one Event--> a later turn
//! ```

use std::fmt::Debug;

use crate::remoting::ConnectionId;
use crate::store::{ReadError, ReadMode, View};

use super::event::Event;

/// A read beside the turn. Scans may overtake each other, and end after the broker's role has changed.
pub trait Scan: Debug + Send + Sync {
    /// Reads, and says what the core is to hear. After [`ReadError::WouldBlock`] it is called again, with patience.
    ///
    /// # Errors
    /// [`ReadError`].
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<Event, ReadError>;

    /// Whether the read evaluates SQL92 expressions, so that many like it may follow without a pause.
    fn is_filtering(&self) -> bool {
        false
    }

    /// What the core hears when the read has failed.
    fn failure_event(&self, reason: String) -> Event;

    /// The connections whose responses will carry what is read, each named once. The read begins only when all of them
    /// have room; [`Event::bytes_for`] says how much of it they got.
    fn recipients(&self) -> Vec<ConnectionId> {
        Vec::new()
    }

    /// What the core hears instead of a read when these recipients have no room. [`Event::CongestionCleared`] follows for each.
    /// With `None` the read waits for them.
    fn postponed_event(&self, _congested: Vec<ConnectionId>) -> Option<Event> {
        None
    }

    /// Reads on the caller's thread, however long it takes. Like a reader, it tries the page cache first.
    fn run(&self, view: &View) -> Event {
        let read = match self.read(view, ReadMode::CacheOnly) {
            Err(ReadError::WouldBlock) => self.read(view, ReadMode::Blocking),
            read => read,
        };
        read.unwrap_or_else(|error| self.failure_event(error.to_string()))
    }
}
