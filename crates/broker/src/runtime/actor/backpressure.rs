//! Backpressure for POP responses. The messages of a response count against the `outbound_bytes` limit. Capacity is
//! reserved before the messages are read from the store, and is released when they are written to the socket.
//!
//! A *scan* is a store read for POP. A *permit* reserves outbound capacity on a connection. A *charge* counts bytes
//! against the limit until it is dropped. A *turn* is the actor's current batch of inputs.
//!
//! Before a scan starts, it takes a permit from each receiving connection. After the read, the permit becomes a charge
//! for the bytes actually read, which lasts until the end of the turn. A response that must wait for durability has a
//! charge of its own until it is queued on its connection.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use mqcontainer_remoting::{Connection, ConnectionId, OutboundCharge, ReadPermit, ReplySlot};

use super::ActorHost;
use crate::basics::request::RequestId;
use crate::basics::scan::Scan;
use crate::messages::event::Event;

#[derive(Default)]
pub(super) struct Backpressure {
    /// The connections that have no outbound capacity left. For each of them, a task waits until capacity is free.
    congested: HashSet<ConnectionId>,
    /// Permits of connections whose congestion cleared in this turn. They are reserved for a scan that starts in the
    /// same turn, and are released at its end if unused. Pull requests compete for the same capacity, and could
    /// otherwise starve POP by always taking it first.
    permits: HashMap<ConnectionId, ReadPermit>,
    /// Charges for the messages that this turn puts into responses.
    turn_charges: Vec<OutboundCharge>,
    /// Charges for responses that wait for commit log durability.
    response_charges: HashMap<RequestId, OutboundCharge>,
}

impl Backpressure {
    pub(super) fn on_congestion_cleared(&mut self, connection: ConnectionId, permit: Option<ReadPermit>) {
        self.congested.remove(&connection);
        self.permits.extend(permit.map(|permit| (connection, permit)));
    }

    /// Keeps charges until the end of the current turn.
    pub(super) fn keep_for_turn(&mut self, charges: Vec<OutboundCharge>) {
        self.turn_charges.extend(charges);
    }

    pub(super) fn on_response_sent(&mut self, request: RequestId) {
        self.response_charges.remove(&request);
    }

    pub(super) fn end_turn(&mut self) {
        self.permits.clear();
        self.turn_charges.clear();
    }
}

impl ActorHost {
    /// Starts a scan, with the permits that were reserved for its receiving connections.
    pub(super) fn scan(&mut self, scan: Arc<dyn Scan<Event>>) {
        let recipients = scan.recipients();
        if self.backpressure.permits.is_empty() && self.try_scan_at_low_load(&*scan, &recipients) {
            return;
        }
        if recipients.is_empty() {
            return self.resources.readers.scan(scan);
        }
        let connection_and_permit =
            |id| Some((self.connections.get(&id)?.clone(), self.backpressure.permits.remove(&id)));
        let recipients = recipients.into_iter().filter_map(connection_and_permit).collect();
        self.resources.readers.scan_for_recipients(scan, recipients);
    }

    /// Asks to be notified when each of the `congested` connections has outbound capacity again, unless such a
    /// notification is already pending.
    pub(super) fn notify_when_congestion_clears(&mut self, congested: Vec<Connection>) {
        for connection in congested {
            if self.backpressure.congested.insert(connection.id()) {
                self.resources.readers.notify_when_congestion_clears(connection);
            }
        }
    }

    /// Counts the response to `request` against its connection's limit while the response waits for durability.
    pub(super) fn charge_response(&mut self, request: RequestId, bytes: usize) {
        if let Some(connection) = self.reply_slots.get(&request).and_then(ReplySlot::connection) {
            self.backpressure.response_charges.insert(request, connection.charge(bytes));
        }
    }
}
