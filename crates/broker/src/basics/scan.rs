//! Scans: store reads that a feature defines for its own use. Every read whose result returns to the core is a scan,
//! except for a pull.
//!
//! The feature requests one with `Action::Scan`. A reader task tries it from the page cache and, if that would block,
//! on the I/O pool. The result returns as one `Event` to the core (the broker's state and logic), in a later turn
//! (batch of events). At low load, the actor may run a short scan itself (`Scan::messages_max`).

use std::fmt::Debug;

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{ReadError, ReadMode, View};

/// A store read that runs outside the broker's actor. Scans may finish out of order, and after the broker's role has
/// changed.
///
/// `E` is the event. A feature knows only its own result type, so its scans accept any `E` that can hold that result.
pub trait Scan<E>: Debug + Send + Sync {
    /// Reads the store and returns the event for the core. After [`ReadError::WouldBlock`] it is called again in
    /// blocking mode, and if necessary once more with a view that reads the archive.
    ///
    /// # Errors
    /// [`ReadError`].
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError>;

    /// Returns the commit log offset of a message that a request names. The read waits briefly for its dispatch,
    /// because a send can be acknowledged before the message can be looked up.
    fn message_to_await(&self) -> Option<PhysicalOffset> {
        None
    }

    /// Returns whether the read evaluates SQL92 expressions. Many such reads may follow one another, so the reader task
    /// yields after each, which lets the runtime poll the sockets.
    fn is_filtering(&self) -> bool {
        false
    }

    /// Returns the most messages that the read can visit, if the actor may run it itself when they are few. The event
    /// then returns in the same turn.
    fn messages_max(&self) -> Option<usize> {
        None
    }

    /// Returns the event that reports a failed read.
    fn failure_event(&self, reason: String) -> E;

    /// Returns the connections whose responses will carry the data, without duplicates. The read starts only when all
    /// of them have outbound capacity, that is, space for more responses. `Event::scanned_bytes_for` on the resulting
    /// event gives the number of bytes read for each connection.
    fn recipients(&self) -> Vec<ConnectionId> {
        Vec::new()
    }

    /// Returns the event that tells the feature that the read was skipped, because the `_congested` recipients have no
    /// outbound capacity. `Event::CongestionCleared` follows later for each of them. If this returns `None`, the read
    /// is not skipped but waits for capacity.
    fn postponed_event(&self, _congested: Vec<ConnectionId>) -> Option<E> {
        None
    }

    /// Runs the scan on the caller's thread, blocking if necessary. Like a reader task, it tries the page cache first.
    fn run(&self, view: &View) -> E {
        let read = match self.read(view, ReadMode::CacheOnly) {
            Err(ReadError::WouldBlock) => self.read(&view.with_archive_reads(), ReadMode::Blocking),
            read => read,
        };
        read.unwrap_or_else(|error| self.failure_event(error.to_string()))
    }
}
