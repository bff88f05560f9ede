//! Registers client connections with the broker's actor, and detects when they close.
//!
//! Close notifications reach the actor through its control queue, which is separate from the mailbox for requests. A
//! notification can therefore overtake the connection's first request. That request registers the connection only if it
//! is still open, because otherwise nothing would ever unregister it.
//!
//! A request of a closed connection is still handled, since it was sent before the close: its messages and offsets are
//! stored, but any client state it creates is removed at once.
//!
//! The close of a registered connection is always detected, either by its notification or, if the control queue was
//! full, by a sweep of all connections.

use std::sync::atomic::Ordering;

use hashbrown::hash_map::Entry;
use mqcontainer_remoting::{Connection, ConnectionId};

use super::{Actor, ActorHost};
use crate::engine::machine::Input;
use crate::messages::event::Event;

impl ActorHost {
    /// Registers the connection of a request and returns `None`. If the connection has closed and is not registered,
    /// returns its id instead, so that the caller can report the close.
    pub(super) fn register_or_return_closed(&mut self, connection: Connection) -> Option<ConnectionId> {
        let id = connection.id();
        match self.connections.entry(id) {
            // If the connection has closed, its notification is handled after this request.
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
    /// Unregisters closed connections and queues an event so that the core (the broker's logic) drops their state.
    pub(super) fn on_connections_closed(&mut self, connections: &[ConnectionId]) {
        for connection in connections {
            self.host.connections.remove(connection);
            self.host.relay.on_connection_closed(*connection);
            self.inputs.push(Input::Event(Event::ConnectionClosed(*connection)));
        }
    }

    /// Checks all connections if a close notification was dropped because the control queue was full.
    pub(super) fn sweep_closed_connections(&mut self) {
        let has_missed_closes = &self.host.resources.has_missed_closes;
        if !has_missed_closes.load(Ordering::Relaxed) || !has_missed_closes.swap(false, Ordering::Acquire) {
            return;
        }
        let closed = self.host.connections.iter().filter(|(_, connection)| connection.is_closed());
        let closed: Vec<ConnectionId> = closed.map(|(id, _)| *id).collect();
        tracing::info!(broker = %self.host.resources.broker_label, connections = closed.len(), "many connections have closed");
        self.on_connections_closed(&closed);
    }
}
