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
    out.section(&standby_table(health))?;
    out.section(&broker_table(health.expected_brokers()))
}

fn standby_table(health: &Health) -> Table {
    let mut table = Table::new(&["STANDBY", "ADDRESS", ">LAG", "STATE"]);
    for standby in &health.standbys {
        let state = if standby.is_connected { "connected" } else { "absent" };
        table.row(&[&standby.label(), &standby.address, &standby.lag_text(), &state]);
    }
    table
}

/// Returns a table with one row per broker, in name order.
pub(super) fn broker_table<'a>(brokers: impl IntoIterator<Item = &'a BrokerHealth>) -> Table {
    use Column::{
        Address, Behind, Broker, Cluster, Container, Disk, Host, In, Out, Pending, Replica, Role, Share, Used,
    };
    let mut brokers = Vec::from_iter(brokers);
    brokers.sort_by(|a, b| mqcontainer_admin::natural_order(&a.broker.name, &b.broker.name));
    let place = if has_host_names(&brokers) { Host } else { Container };
    build_broker_table(
        &brokers,
        &[Cluster, Broker, Replica, Role, Address, In, Out, Disk, Used, Share, Behind, Pending, place],
    )
}

/// Returns the table of `top`, which begins with problems and load. What matters most fits into 80 columns.
pub(super) fn ranked_broker_table(health: &Health) -> Table {
    use Column::{
        Address, Behind, Broker, Cluster, Container, Cpu, Disk, Host, In, Memory, Out, Pending, Replica, Role, Share,
        Used,
    };
    let brokers = health.ranked_brokers();
    let mut columns = vec![
        Broker, Replica, Host, Role, Address, In, Out, Cpu, Behind, Disk, Pending, Memory, Used, Share, Container,
        Cluster,
    ];
    let omitted = if has_host_names(&brokers) { Container } else { Host };
    columns.retain(|column| *column != omitted);
    build_broker_table(&brokers, &columns)
}

fn has_host_names(brokers: &[&BrokerHealth]) -> bool {
    brokers.iter().any(|state| state.host_name.is_some())
}

fn build_broker_table(brokers: &[&BrokerHealth], columns: &[Column]) -> Table {
    let mut table = Table::new(&Vec::from_iter(columns.iter().map(|column| column.title())));
    for state in brokers {
        let cells = Vec::from_iter(columns.iter().map(|column| format::value_or_dash(column.value(state))));
        table.row(&Vec::from_iter(cells.iter().map(|cell| cell as &dyn Display)));
    }
    table
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Cluster,
    Broker,
    Replica,
    Role,
    Address,
    In,
    Out,
    Cpu,
    Memory,
    Disk,
    Used,
    Share,
    Behind,
    Pending,
    Host,
    Container,
}

impl Column {
    /// A leading `>` aligns the column to the right.
    fn title(self) -> &'static str {
        match self {
            Column::Cluster => "CLUSTER",
            Column::Broker => "BROKER",
            Column::Replica => "REPLICA",
            Column::Role => "ROLE",
            Column::Address => "ADDRESS",
            Column::In => ">IN/S",
            Column::Out => ">OUT/S",
            Column::Cpu => ">CPU",
            Column::Memory => ">MEMORY",
            Column::Disk => ">DISK",
            Column::Used => ">USED",
            Column::Share => ">SHARE",
            Column::Behind => ">BEHIND",
            Column::Pending => ">PENDING",
            Column::Host => "HOST",
            Column::Container => "CONTAINER",
        }
    }

    fn value(self, state: &BrokerHealth) -> Option<String> {
        let broker = &state.broker;
        let percent = |ratio: f64| format!("{:.0}%", 100.0 * ratio);
        let size = |bytes: u64| BinaryBytes(bytes).to_string();
        match self {
            Column::Cluster => Some(broker.cluster.clone()),
            Column::Broker => Some(broker.name.clone()),
            Column::Replica => state.replica.clone(),
            Column::Role if !state.is_registered => {
                Some(if state.is_down() { "missing" } else { "waiting" }.to_owned())
            }
            Column::Role if state.is_down() => Some("unreachable".to_owned()),
            Column::Role => Some(if broker.is_master() { "master" } else { "slave" }.to_owned()),
            Column::Address => Some(broker.address.clone()),
            Column::In => state.put_rate.map(format::rate),
            Column::Out => state.get_rate.map(format::rate),
            Column::Cpu => state.cpu_cores.map(percent),
            Column::Memory => state.request_bytes.map(size),
            Column::Disk => state.disk_used_ratio.map(percent),
            Column::Used => state.store_used_bytes.map(size),
            Column::Share => state.store_share_bytes.map(size),
            Column::Behind => state.replication_lag_bytes.map(|bytes| size(bytes.unsigned_abs())),
            Column::Pending => {
                let PendingWork { timers, delayed, transactions, in_flight, .. } = state.pending;
                // A slave would repeat the timers of its master.
                broker.is_master().then(|| format::known_sum([timers, delayed, transactions, in_flight]))
            }
            Column::Host => state.host_name.clone().or_else(|| state.container.clone()),
            Column::Container => state.container.clone(),
        }
    }
}
