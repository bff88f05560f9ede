//! What the Proxy does while its host cannot reach some brokers, or is cut off altogether. The container decides both.
//!
//! A cut-off Proxy closes its clients' connections, and closes new ones before it responds to anything. An error would
//! not move a client: gRPC channels try their next address only if a connection ends, and so do load balancers that
//! forward TCP.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_env::Tasks;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Shared;

/// A handle through which the container tells the Proxy what the host reaches.
pub struct ProxyReachability(pub(super) Arc<Shared>);

impl ProxyReachability {
    /// Sets whether the Proxy turns its clients away.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.0.client_gate.set_closed(is_cut_off);
    }

    /// Sets the addresses of the brokers whose host is silent. The Proxy avoids them, and fails requests for them at once,
    /// so that a producer has time to try another broker.
    pub fn set_silent_brokers(&self, addresses: &BTreeSet<String>) {
        for address in self.0.routes.replace_silent_brokers(addresses) {
            self.0.brokers.disconnect(&address);
        }
    }

    /// Sets the addresses of the brokers that miss their probes although their host responds. The Proxy avoids them for
    /// messages that may go anywhere, but other requests may still succeed.
    pub fn set_slow_brokers(&self, addresses: &BTreeSet<String>) {
        self.0.routes.set_slow_brokers(addresses);
    }
}

/// Whether the Proxy serves clients.
pub(super) struct ClientGate {
    serving_tasks: Tasks,
    /// A child of `serving_tasks` that is cancelled while the gate is closed.
    open_period: Mutex<Tasks>,
    is_closed: watch::Sender<bool>,
}

impl ClientGate {
    pub(super) fn new(serving_tasks: &Tasks) -> ClientGate {
        ClientGate {
            serving_tasks: serving_tasks.clone(),
            open_period: Mutex::new(serving_tasks.child()),
            is_closed: watch::Sender::new(false),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }

    /// Returns a receiver that sees a change whenever the gate closes or opens.
    pub(super) fn subscribe(&self) -> watch::Receiver<bool> {
        self.is_closed.subscribe()
    }

    /// Returns a task group that is cancelled when the gate closes or the Proxy stops.
    pub(super) fn connection_scope(&self) -> Tasks {
        self.open_period.lock().child()
    }

    fn set_closed(&self, is_closed: bool) {
        let mut open_period = self.open_period.lock();
        if is_closed == self.is_closed() {
            return;
        }
        if is_closed {
            open_period.cancel();
        } else {
            *open_period = self.serving_tasks.child();
        }
        self.is_closed.send_replace(is_closed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_ends_when_the_gate_closes_or_the_proxy_stops() {
        let serving_tasks = Tasks::new();
        let gate = ClientGate::new(&serving_tasks);
        let before = gate.connection_scope();
        gate.set_closed(false);
        assert!(!before.is_cancelled());
        gate.set_closed(true);
        assert!(gate.is_closed() && before.is_cancelled() && gate.connection_scope().is_cancelled());
        gate.set_closed(false);
        let after = gate.connection_scope();
        assert!(!gate.is_closed() && !after.is_cancelled());
        serving_tasks.cancel();
        assert!(after.is_cancelled());
    }
}
