//! The state by which `mqcontainer reload --all` orders the hosts, and waits for each of them.
//!
//! Hosts that are not ready or in maintenance come first, those that gain a broker late, and those that lose one last.
//! Otherwise, those with fewer masters come first.

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_protocol::body::restart::{Activity, HostState, Readiness};
use mqcontainer_protocol::ids::BrokerId;

use super::Reloader;
use crate::container::{BrokerStatus, State};

impl Reloader {
    /// Handles GET_HOST_STATE.
    pub(in crate::container) fn host_state(&self) -> HostState {
        // Read first, because the list of brokers is complete only once this is set.
        let components = self.components.get();
        let brokers = self.supervisor.brokers();
        let is_first_start = |it: &BrokerStatus| matches!(it.state, State::Starting { .. }) && it.restarts == 0;
        let activity = if self.restart.is_accepted() {
            Activity::Restarting
        } else if self.history.lock().active.is_some() {
            Activity::Reloading
        } else if components.is_none() || brokers.iter().any(is_first_start) {
            Activity::Starting
        } else {
            Activity::Serving
        };
        let now = self.supervisor.now();
        let mut servers = BTreeMap::from_iter(brokers.iter().map(|it| (it.identity.name.clone(), readiness(it, now))));
        if let Some(controller) = components.and_then(|it| it.controller.as_ref()) {
            let readiness = match controller.readiness() {
                (true, _) => Readiness::Ready,
                (false, description) if controller.handle.is_running() => Readiness::Waiting(description),
                (false, description) => Readiness::Failed(description),
            };
            servers.insert("[controller]".to_owned(), readiness);
        }
        HostState {
            incarnation: self.shared.process_status.incarnation(),
            activity,
            is_in_maintenance: self.shared.process_status.maintenance().is_on,
            masters: brokers.iter().filter(|it| it.state.is_ready() && it.id_for_clients() == BrokerId::MASTER).count(),
            servers,
            security: self.shared.process_status.security(),
        }
    }
}

fn readiness(broker: &BrokerStatus, now: Duration) -> Readiness {
    let name = broker.display_name();
    match &broker.state {
        _ if broker.is_ready(now) => Readiness::Ready,
        State::Failed { reason, .. } => Readiness::Failed(format!("{name} has failed: {reason}")),
        State::Starting { .. } if broker.restarts > 0 => Readiness::Failed(format!("{name} has failed and restarts")),
        _ => Readiness::Waiting(format!("{name} is not ready")),
    }
}
