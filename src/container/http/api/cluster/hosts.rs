//! `/api/v1/cluster/hosts`: every host with its replicas. `/api/v1/cluster/sharing`: what they share.

use mqcontainer_admin::internal::ContainerSharing;
use mqcontainer_admin::{Activity, FindingKind, HostHealth, HostedReplica};
use serde::Serialize;

use crate::container::http::api::list::{Row, SortOrder};
use crate::container::http::api::problems::Health;

#[derive(Serialize)]
pub(super) struct HostRow {
    name: Option<String>,
    address: String,
    state: &'static str,
    version: Option<String>,
    cpu_cores: Option<f64>,
    disk_used_ratio: Option<f64>,
    disk_health: Option<Health>,
    replicas: Vec<ReplicaCell>,
}

#[derive(Serialize)]
struct ReplicaCell {
    name: String,
    address: String,
    role: Option<&'static str>,
    state: &'static str,
    health: Health,
    problem: Option<String>,
}

impl Row for HostRow {
    const SORT_ORDERS: &'static [SortOrder<Self>] = &[];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.address, self.state].into_iter().chain(self.name.as_deref())
    }
}

impl Row for ContainerSharing {
    const SORT_ORDERS: &'static [SortOrder<Self>] = &[];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.address].into_iter().chain(self.host.as_deref()).chain(self.brokers.iter().map(|broker| &*broker.name))
    }
}

pub(super) fn row(host: &HostHealth<'_>) -> HostRow {
    HostRow {
        name: host.name.map(str::to_owned),
        address: host.address.to_owned(),
        state: host.state.as_str(),
        version: host.release().map(str::to_owned),
        cpu_cores: host.total(|state| state.cpu_cores),
        disk_used_ratio: host.disk_used_ratio(),
        disk_health: host.disk_level().map(Health::of_disk),
        replicas: host.replicas.iter().map(cell).collect(),
    }
}

fn cell(replica: &HostedReplica<'_>) -> ReplicaCell {
    let severity = replica.severity();
    ReplicaCell {
        name: replica.broker.name.clone(),
        address: replica.broker.address.clone(),
        role: match replica.activity {
            Activity::Master => Some("master"),
            Activity::Slave => Some("slave"),
            Activity::Waiting | Activity::Down => None,
        },
        state: match replica.report {
            None => "down",
            Some(_) if replica.activity == Activity::Waiting => "waiting",
            Some(report) if report.is_denied => "denied",
            Some(_) if severity == Some(FindingKind::Problem) => "faulty",
            Some(report) if report.verdict.is_behind => "behind",
            Some(report) if report.is_drained == Some(true) => "drained",
            Some(_) => "serving",
        },
        health: Health::of_severity(severity),
        problem: replica.report.and_then(|report| report.verdict.finding.as_ref()).map(ToString::to_string),
    }
}
