//! Scans: store reads that a feature makes for its own use.
//!
//! ```text
//! feature --Action::Scan--> a reader: page cache, then the I/O pool --one Event--> a later turn
//! ```

use std::fmt::Debug;

use crate::remoting::ConnectionId;
use crate::store::{ReadError, ReadMode, View};

use super::event::Event;

/// A read that runs outside the turn. Scans may finish out of order, and after the broker's role has changed.
pub trait Scan: Debug + Send + Sync {
    /// Reads the store and returns the event for the core. After [`ReadError::WouldBlock`] it is called again in
    /// blocking mode.
    ///
    /// # Errors
    /// [`ReadError`].
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<Event, ReadError>;

    /// Whether the read evaluates SQL92 expressions, so that many like it may follow without a pause.
    fn is_filtering(&self) -> bool {
        false
    }

    /// Returns the event that reports a failed read.
    fn failure_event(&self, reason: String) -> Event;

    /// Returns the connections whose responses will carry the data, without duplicates. The read starts only when all
    /// have outbound capacity. [`Event::bytes_for`] gives the amount read for each.
    fn recipients(&self) -> Vec<ConnectionId> {
        Vec::new()
    }

    /// Returns the event to report instead of reading when these recipients are congested. [`Event::CongestionCleared`]
    /// follows for each. With `None` the read waits for them.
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
