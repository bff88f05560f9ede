//! The connections that this broker knows, and their end.
//!
//! News of an end overtakes the requests that still wait in the mailbox. So a connection is entered with its first request only while it
//! is open: what a later one enters is taken out again at once, and what it sends or commits counts, as it was sent before the end.
//! One that was entered is always found out: by the news, or, when there was no room for those, by a look at all of them.

use std::sync::atomic::Ordering;

use hashbrown::hash_map::Entry;

use super::{Actor, ActorHost};
use crate::broker::engine::event::Event;
use crate::broker::engine::machine::Input;
use crate::remoting::{Connection, ConnectionId};

impl ActorHost {
    /// Enters the connection of a request; says which it is when it has ended and is not entered.
    pub(super) fn register_or_report_closed(&mut self, connection: Connection) -> Option<ConnectionId> {
        let id = connection.id();
        match self.connections.entry(id) {
            // Should it have ended, the news come after this request.
            Entry::Occupied(_) => None,
            Entry::Vacant(_) if connection.is_closed() => Some(id),
            Entry::Vacant(entry) => {
                entry.insert(connection);
                None
            }
        }
    }
}

impl Actor {
    /// Nothing of these connections is left.
    pub(super) fn on_connections_closed(&mut self, connections: &[ConnectionId]) {
        for connection in connections {
            self.host.connections.remove(connection);
            self.inputs.push(Input::Event(Event::ConnectionClosed(*connection)));
        }
    }

    /// Finds the connections that have ended when their news had no room.
    pub(super) fn sweep_closed_connections(&mut self) {
        let missed_closes = &self.host.resources.missed_closes;
        if !missed_closes.load(Ordering::Relaxed) || !missed_closes.swap(false, Ordering::Acquire) {
            return;
        }
        let closed = self.host.connections.iter().filter(|(_, connection)| connection.is_closed());
        let closed: Vec<ConnectionId> = closed.map(|(id, _)| *id).collect();
        tracing::info!(broker = %self.host.resources.owner, connections = closed.len(), "many connections have closed");
        self.on_connections_closed(&closed);
    }
}
