//! The shortcut by which a few responses reach a client in this process without the task of their local connection
//! (`remoting/local.rs`). That task would be the fourth in a chain of wake-ups, for which the runtime wakes a second thread.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use super::{Connection, Outbox, wake_to_write};
use crate::outgoing::Outgoing;
use crate::request::ResponseBatch;
use crate::reservation::LARGE_REQUEST_BYTES;

impl Connection {
    /// Records that `client` is the other end of this local connection.
    pub(crate) fn set_local_client(&self, client: &Connection) {
        let _set_result = self.shared.local_client.set(Arc::downgrade(&client.shared));
    }

    pub(super) fn local_client(&self) -> Option<Connection> {
        self.shared.local_client.get().and_then(Weak::upgrade).map(|shared| Connection { shared })
    }

    /// Passes the queued responses to the calls of `client`, or wakes the connection's task if that has more to do.
    pub(super) fn respond_directly(&self, client: &Connection) {
        let mut outbox = self.shared.outbox.lock();
        if !self.may_bypass_task(&outbox) {
            return wake_to_write(outbox);
        }
        let responses = std::mem::take(&mut outbox.commands);
        let bytes = outbox.bytes;
        self.release_written(&mut outbox, bytes);
        let mut forwarded = ResponseBatch::default();
        // The outbox stays locked, or a task that begins to drain could close the connection before these calls end.
        for response in responses {
            // The caller may have stopped waiting.
            client.complete_call(response.build(), &mut forwarded);
        }
        drop(outbox);
        forwarded.send();
        for end in [self, client] {
            end.activity().io_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn may_bypass_task(&self, outbox: &Outbox) -> bool {
        let commands = &outbox.commands;
        // The responses must not overtake commands that the task has already taken.
        let is_all_queued = outbox.bytes == commands.iter().map(Outgoing::charged_bytes).sum::<usize>();
        // The task waits for these responses if the connection was at its limit of requests.
        let limit = self.shared.transport.limits().inflight_per_connection as usize;
        let had_capacity = self.in_flight() + commands.len() < limit;
        is_all_queued
            && had_capacity
            && outbox.bytes < LARGE_REQUEST_BYTES
            && commands.iter().all(Outgoing::is_response)
            && outbox.closing.is_none()
            && !outbox.draining
            && !outbox.throttle.has_waiters()
    }
}
