//! The line that `mqcontainer status` shows for each container.

use std::fmt::Display;

use mqcontainer_admin::{Activity, Health, HostHealth};
use serde::Serialize;

use super::format;
use super::output::Table;

/// The brokers of one process. Those whose process is unknown, because they are down or run Java, are counted by host.
#[derive(Serialize)]
pub(super) struct ContainerSummary {
    /// The address of the admin port, or else the host.
    address: String,
    /// The container's name in its cluster file.
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    masters: usize,
    slaves: usize,
    /// The replicas that are missing or do not respond.
    down: usize,
    /// The messages per second that the masters store.
    put_rate: Option<f64>,
    get_rate: Option<f64>,
    /// The usage of the fullest disk, from 0 to 1.
    disk_used_ratio: Option<f64>,
    state: &'static str,
    /// The replicas that run, but are not registered.
    waiting: usize,
    cpu_cores: Option<f64>,
    version: Option<String>,
}

pub(super) fn summarize(health: &Health) -> Vec<ContainerSummary> {
    health.hosts().iter().map(summarize_host).collect()
}

fn summarize_host(host: &HostHealth<'_>) -> ContainerSummary {
    let count = |activity| host.replicas.iter().filter(|replica| replica.activity == activity).count();
    ContainerSummary {
        address: host.address.to_owned(),
        host: host.name.map(str::to_owned),
        masters: count(Activity::Master),
        slaves: count(Activity::Slave),
        down: count(Activity::Down),
        put_rate: host.total(|state| state.put_rate.filter(|_| state.broker.is_master())),
        get_rate: host.total(|state| state.get_rate),
        disk_used_ratio: host.disk_used_ratio(),
        state: host.state.as_str(),
        waiting: count(Activity::Waiting),
        cpu_cores: host.total(|state| state.cpu_cores),
        version: host.release().map(str::to_owned),
    }
}

pub(super) fn table(containers: &[ContainerSummary]) -> Table {
    let titles =
        ["HOST", "CONTAINER", ">MASTERS", ">SLAVES", ">DOWN", ">IN/S", ">OUT/S", ">DISK", ">CPU", "VERSION", "STATE"];
    // Only cluster files name their hosts.
    let first_column = usize::from(containers.iter().all(|container| container.host.is_none()));
    let mut table = Table::new(&titles[first_column..]);
    for container in containers {
        let ContainerSummary { address, masters, slaves, down, state, waiting, .. } = container;
        let [in_rate, out_rate] =
            [container.put_rate, container.get_rate].map(|rate| format::value_or_dash(rate.map(format::rate)));
        let [disk, cpu] = [container.disk_used_ratio, container.cpu_cores]
            .map(|ratio| format::value_or_dash(ratio.map(|ratio| format!("{:.0}%", 100.0 * ratio))));
        let [host, version] = [&container.host, &container.version].map(|text| format::value_or_dash(text.as_ref()));
        let state = if *waiting > 0 { format!("{state}, {waiting} waiting") } else { (*state).to_owned() };
        let cells: &[&dyn Display] =
            &[&host, address, masters, slaves, down, &in_rate, &out_rate, &disk, &cpu, &version, &state];
        table.row(&cells[first_column..]);
    }
    table
}
