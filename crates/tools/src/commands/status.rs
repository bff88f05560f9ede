//! `mqcontainer status`: shows the health of the cluster, or waits until it is healthy.

use std::fmt::Display;
use std::time::Duration;

use clap::Args;
use indicatif::BinaryBytes;
use mqcontainer_admin::{AdminClient, BrokerHealth, ClientImpact, Finding, FindingKind, Health, PendingWork, Subject};
use serde::Serialize;

use super::containers::{self, ContainerSummary};
use super::output::Table;
use super::{Error, Output, format};
use crate::durations::parse_duration;

/// The interval between the checks of `--wait`.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args)]
pub struct Arguments {
    /// Wait until the cluster is healthy, for at most this long if a duration is given
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Option<Duration>>,
    /// Require at least this many masters and slaves in total; a NameServer cannot miss a broker that it has never seen
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    brokers: usize,
}

#[derive(Serialize)]
struct Status {
    is_healthy: bool,
    clients: ClientImpact,
    #[serde(flatten)]
    health: Health,
    containers: Vec<ContainerSummary>,
}

impl Status {
    /// Returns why the cluster does not count as healthy yet.
    fn first_obstacle(&self) -> Option<String> {
        let first = |kind| self.health.findings_of(kind).next();
        first(FindingKind::Problem)
            .or(first(FindingKind::NotChecked))
            .filter(|_| !self.is_healthy)
            .map(Finding::to_string)
    }
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    // Without `--wait` the check runs once, and `--wait` without a duration has no time limit.
    let time_limit = tokio::time::sleep(arguments.wait.map_or(Duration::ZERO, |limit| limit.unwrap_or(Duration::MAX)));
    tokio::pin!(time_limit);
    let mut last_reported_problem = None;
    let mut status = loop {
        let status = fetch_status(admin, arguments.brokers).await;
        let first_problem = status.as_ref().map_or_else(|error| Some(error.to_string()), Status::first_obstacle);
        let Some(reason) = first_problem.as_ref().filter(|_| arguments.wait.is_some()) else { break status? };
        if first_problem != last_reported_problem {
            out.note(format_args!("waiting: {reason}"));
            last_reported_problem = first_problem;
        }
        tokio::select! {
            biased;
            () = &mut time_limit => break status?,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
    };
    if !status.health.problems.is_empty() {
        out.set_failure_exit_code();
    } else if !status.is_healthy {
        out.warn_incomplete("a broker has refused this user; connect as a user with Get on the cluster");
    }
    // This reads all tables of all brokers, so `--wait` does it only once.
    let drift = admin.drift_warnings(&status.health).await;
    status.health.add_findings(drift);
    out.show(&status, |out| print_status(&status, out))
}

async fn fetch_status(admin: &AdminClient, brokers_min: usize) -> Result<Status, mqcontainer_admin::Error> {
    let mut health = admin.health().await?;
    health.merge_dead_hosts();
    if health.brokers.len() < brokers_min {
        let description = format!("only {} of the {brokers_min} expected brokers are registered", health.brokers.len());
        health.add_findings([Finding::problem(Subject::Cluster, description)]);
    }
    let is_healthy = health.problems.is_empty() && health.brokers.iter().all(|broker| !broker.is_denied);
    Ok(Status { is_healthy, clients: health.client_impact(), containers: containers::summarize(&health), health })
}

fn print_status(status: &Status, out: &mut Output) -> Result<(), Error> {
    let health = &status.health;
    if !health.problems.is_empty() {
        out.line(format!("{}.", status.clients.summary))?;
    } else if health.not_checked.is_empty() {
        let brokers = format::count(health.brokers.len(), "broker");
        out.line(format!("Healthy: {brokers}, {}.", format::count(health.namesrvs.len(), "NameServer")))?;
    }
    let lists =
        [("Unhealthy:", &health.problems), ("Not checked:", &health.not_checked), ("Warnings:", &health.warnings)];
    for (title, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        out.line(title)?;
        list.iter().try_for_each(|entry| out.line(format!("- {entry}")))?;
    }
    out.section(&containers::table(&status.containers))?;
    out.section(&broker_table(&health.brokers))
}

/// Returns a table with one row per broker, in name order.
pub(super) fn broker_table(brokers: &[BrokerHealth]) -> Table {
    let mut brokers: Vec<&BrokerHealth> = brokers.iter().collect();
    brokers.sort_by(|a, b| mqcontainer_admin::natural_order(&a.broker.name, &b.broker.name));
    build_broker_table(&brokers, /* shows_usage */ false)
}

/// Returns the table of `top`, which adds each broker's CPU usage and request memory, and begins with problems and load.
pub(super) fn ranked_broker_table(health: &Health) -> Table {
    build_broker_table(&health.ranked_brokers(), /* shows_usage */ true)
}

/// A leading `>` in a title aligns the column to the right.
fn build_broker_table(brokers: &[&BrokerHealth], shows_usage: bool) -> Table {
    let mut titles = vec!["CLUSTER", "BROKER", "REPLICA", "ROLE", "ADDRESS", ">IN/S", ">OUT/S"];
    if shows_usage {
        titles.extend([">CPU", ">REQUESTS"]);
    }
    titles.extend([">DISK", ">USED", ">SHARE", ">BEHIND", ">PENDING"]);
    let shows_hosts = brokers.iter().any(|state| state.host_name.is_some());
    titles.push(if shows_hosts { "HOST" } else { "CONTAINER" });
    let mut table = Table::new(&titles);
    for state in brokers {
        let broker = &state.broker;
        let role = if state.is_down() {
            "unreachable"
        } else if broker.is_master() {
            "master"
        } else {
            "slave"
        };
        let [in_rate, out_rate] =
            [state.put_rate, state.get_rate].map(|rate| format::value_or_dash(rate.map(format::rate)));
        let disk = format::value_or_dash(state.disk_used_ratio.map(|ratio| format!("{:.0}%", 100.0 * ratio)));
        let [used, share] = [state.store_used_bytes, state.store_share_bytes]
            .map(|bytes| format::value_or_dash(bytes.map(BinaryBytes)));
        let behind = format::value_or_dash(state.replication_lag_bytes.map(|bytes| BinaryBytes(bytes.unsigned_abs())));
        let PendingWork { timers, delayed, transactions, in_flight, .. } = state.pending;
        // A slave would repeat the timers of its master.
        let pending =
            format::known_sum([timers, delayed, transactions, in_flight].into_iter().filter(|_| broker.is_master()));
        let cpu = format::value_or_dash(state.cpu_cores.map(|cores| format!("{:.0}%", 100.0 * cores)));
        let requests = format::value_or_dash(state.request_bytes.map(BinaryBytes));
        let container = format::value_or_dash(state.host_name.as_ref().or(state.container.as_ref()));
        let replica = format::value_or_dash(state.replica.as_ref());
        let mut cells: Vec<&dyn Display> =
            vec![&broker.cluster, &broker.name, &replica, &role, &broker.address, &in_rate, &out_rate];
        if shows_usage {
            cells.extend_from_slice(&[&cpu, &requests]);
        }
        cells.extend_from_slice(&[&disk, &used, &share, &behind, &pending, &container]);
        table.row(&cells);
    }
    table
}
