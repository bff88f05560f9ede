//! The line that `mqcontainer status` shows for each container.

use std::collections::BTreeMap;

use mqcontainer_admin::Health;
use serde::Serialize;

use super::format;
use super::output::Table;

/// The brokers of one process. Those whose process is unknown, because they are down or run Java, are counted by host.
#[derive(Default, Serialize)]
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
}

pub(super) fn summarize(health: &Health) -> Vec<ContainerSummary> {
    let mut by_process: BTreeMap<(&str, Option<i64>), ContainerSummary> = BTreeMap::new();
    let add = |total: Option<f64>, rate: Option<f64>| total.into_iter().chain(rate).reduce(|a, b| a + b);
    for state in health.brokers.iter().filter(|state| !state.is_down()) {
        let address = state.container.as_deref().unwrap_or(state.broker.host());
        let summary = by_process.entry((address, state.process_incarnation)).or_default();
        summary.host.clone_from(&state.host_name);
        if state.broker.is_master() {
            summary.masters += 1;
            summary.put_rate = add(summary.put_rate, state.put_rate);
        } else {
            summary.slaves += 1;
        }
        summary.get_rate = add(summary.get_rate, state.get_rate);
        summary.disk_used_ratio = summary.disk_used_ratio.into_iter().chain(state.disk_used_ratio).reduce(f64::max);
    }
    for broker in health.failed_brokers() {
        by_process.entry((broker.host(), None)).or_default().down += 1;
    }
    by_process
        .into_iter()
        .map(|((address, _), summary)| ContainerSummary { address: address.to_owned(), ..summary })
        .collect()
}

pub(super) fn table(containers: &[ContainerSummary]) -> Table {
    let mut table = Table::new(&["CONTAINER", ">MASTERS", ">SLAVES", ">DOWN", ">IN/S", ">OUT/S", ">DISK"]);
    for container in containers {
        let [in_rate, out_rate] =
            [container.put_rate, container.get_rate].map(|rate| format::value_or_dash(rate.map(format::rate)));
        let disk = format::value_or_dash(container.disk_used_ratio.map(|ratio| format!("{:.0}%", 100.0 * ratio)));
        let address = &container.address;
        let label = container.host.as_ref().map_or_else(|| address.clone(), |host| format!("{address} ({host})"));
        table.row(&[&label, &container.masters, &container.slaves, &container.down, &in_rate, &out_rate, &disk]);
    }
    table
}
