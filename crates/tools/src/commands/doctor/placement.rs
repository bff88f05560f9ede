//! The check that the replicas of a broker name cannot all fail with one process or host.

use mqcontainer_admin::{BrokerHealth, Finding, Health};

use super::rules::is_local_only;
use super::{Check, Diagnosis};

pub(super) fn check(health: &Health, report: &mut Diagnosis) {
    // Such a cluster is meant to run on one machine.
    if health.brokers.iter().all(|state| state.is_loopback_only || is_local_only(&state.broker.address)) {
        return;
    }
    for replicas in health.brokers.chunk_by(|a, b| a.broker.name == b.broker.name) {
        let broker = &replicas[0].broker;
        let name = &broker.name;
        // A replica that is down is reported as such, and still counts as placed.
        let has_replica_elsewhere =
            health.missing_brokers.iter().any(|missing| missing.name == *name && missing.host() != broker.host());
        if let Some(place) = shared_place(replicas).filter(|_| !has_replica_elsewhere) {
            let warning = format!("all {} replicas of {name} run {place}, so they fail together", replicas.len());
            let next_step = "Move a replica to a container on another host. If this is intended, use --skip.";
            report.add(Check::Placement, Finding::warning(broker, warning), next_step);
        }
    }
}

/// Describes the process or host that all `replicas` share, if there are several.
fn shared_place(replicas: &[BrokerHealth]) -> Option<String> {
    let (first, others) = replicas.split_first().filter(|(_, others)| !others.is_empty())?;
    let process = first.process_incarnation;
    if process.is_some() && others.iter().all(|other| other.process_incarnation == process) {
        return Some("in one process".to_owned());
    }
    let host = first.broker.host();
    others.iter().all(|other| other.broker.host() == host).then(|| format!("on the host {host}"))
}
