//! How a NameServer sends a stock client to another one, after a restart or while it cannot serve that client.
//!
//! After an error response, Java's and Go's clients keep their routes. Go's then asks the next NameServer, but Java's does
//! so only once its connection has closed. A close that meets a query makes the start of a Java consumer fail.

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{Connection, ConnectionId};

/// How long a client's connection stays open after its first refusal. A client asks for all of its topics in a row, and
/// the close must not meet one of these queries.
const CLOSE_DELAY: Duration = Duration::from_millis(500);

/// The connections of refused clients, with the time at which each is closed. `limits.connections` bounds them.
#[derive(Default)]
pub struct Refusals(BTreeMap<ConnectionId, (Connection, Duration)>);

impl Refusals {
    /// Returns the response to a refused request.
    #[must_use]
    pub fn response(remark: &str) -> Command {
        Command { code: response::SYSTEM_BUSY, remark: Some(remark.to_owned()), ..Command::default() }
    }

    /// Notes that the client on `connection` has been refused.
    pub fn add(&mut self, connection: Connection, now: Duration) {
        self.0.entry(connection.id()).or_insert((connection, now + CLOSE_DELAY));
    }

    /// Cancels the scheduled close of `connection`.
    pub fn remove(&mut self, connection: &Connection) {
        self.0.remove(&connection.id());
    }

    /// Removes and returns the connections that should be closed by now.
    pub fn take_due(&mut self, now: Duration) -> Vec<Connection> {
        self.0.extract_if(.., |_, (_, closes_at)| *closes_at <= now).map(|(_, (connection, _))| connection).collect()
    }

    pub(crate) fn contains(&self, connection: &Connection) -> bool {
        self.0.contains_key(&connection.id())
    }

    /// Iterates over the times at which connections become due.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Duration> {
        self.0.values().map(|(_, closes_at)| *closes_at)
    }
}
