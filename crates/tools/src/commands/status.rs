//! `mqcontainer status`: shows the health of the cluster, or waits until it is healthy.

use std::fmt::Display;
use std::time::Duration;

use clap::Args;
use indicatif::BinaryBytes;
use mqcontainer_admin::{AdminClient, BrokerHealth, ClientImpact, Finding, FindingKind, Health, PendingWork, Subject};
use mqcontainer_config::advice::Advice;
use serde::Serialize;

use super::containers::{self, ContainerSummary};
use super::output::Table;
use super::{CommandContext, Error, LocalStandby, Output, format};
use crate::conflicts::is_same_cluster;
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
        let finding = first(FindingKind::Problem).or(first(FindingKind::NotChecked));
        (!self.is_healthy).then(|| finding.map_or_else(|| self.clients.summary.clone(), Finding::to_string))
    }

    fn responding_masters(&self) -> usize {
        self.health.brokers.iter().filter(|state| state.broker.is_master() && !state.is_down()).count()
    }
}

pub(super) async fn run(
    arguments: Arguments,
    context: &CommandContext<'_>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    // Without `--wait` the check runs once, and `--wait` without a duration has no time limit.
    let time_limit = tokio::time::sleep(arguments.wait.map_or(Duration::ZERO, |limit| limit.unwrap_or(Duration::MAX)));
    tokio::pin!(time_limit);
    let mut last_reported_problem = None;
    let status = loop {
        let status = fetch_status(admin, arguments.brokers).await;
        let first_problem = status.as_ref().map_or_else(|error| Some(error.to_string()), Status::first_obstacle);
        let Some(reason) = first_problem.as_ref().filter(|_| arguments.wait.is_some()) else { break status };
        if first_problem != last_reported_problem {
            out.note(format_args!("waiting: {reason}"));
            last_reported_problem = first_problem;
        }
        tokio::select! {
            biased;
            () = &mut time_limit => break status,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
    };
    let masters = status.as_ref().map(Status::responding_masters);
    if let Some(advice) = promotion_advice(masters, admin.namesrvs(), context.local_standby) {
        out.note(format_args!("note: {advice}"));
    }
    let mut status = status?;
    if status.health.is_unhealthy() {
        out.set_failure_exit_code();
    } else if !status.is_healthy {
        out.warn_incomplete("a broker has refused this user; connect as a user with Get on the cluster");
    }
    // This reads all tables of all brokers, so `--wait` does it only once.
    let drift = admin.drift_warnings(&status.health).await;
    status.health.add_findings(drift);
    out.show(&status, |out| print_status(&status, out))
}

/// Returns the next step if there is a standby and no master is reached. `masters` counts those that have responded.
fn promotion_advice(
    masters: Result<usize, &mqcontainer_admin::Error>,
    namesrvs: &[String],
    local_standby: &dyn Fn() -> Option<LocalStandby>,
) -> Option<String> {
    // Any other error is the answer of a NameServer, which says nothing about the masters.
    if !matches!(masters, Ok(0) | Err(mqcontainer_admin::Error::NoNameServer { .. })) {
        return None;
    }
    // `--namesrv` may name another cluster than the one that this host copies.
    let host = local_standby().filter(|standby| is_same_cluster(&standby.namesrv, &namesrvs.join(";")))?.host;
    Some(format!(
        "host {host} is a standby, and no master was reached. If the main site is lost, run {} on host {host}. If it \
         is only cut off, stop it first, or both sites will accept messages. If {host} is already promoted, use its new \
         file with -c. See docs/operations/standby.md",
        Advice::promote_standby()
    ))
}

async fn fetch_status(admin: &AdminClient, brokers_min: usize) -> Result<Status, mqcontainer_admin::Error> {
    let mut health = admin.health().await?;
    health.merge_dead_hosts();
    if health.brokers.len() < brokers_min {
        let description = format!("only {} of the {brokers_min} expected brokers are registered", health.brokers.len());
        let next_step = "Start the others. If they run, their /readyz says what they wait for.";
        health.add_findings([Finding::problem(Subject::Cluster, description).with_next_step(next_step)]);
    }
    let is_healthy = !health.is_unhealthy() && health.brokers.iter().all(|broker| !broker.is_denied);
    Ok(Status { is_healthy, clients: health.client_impact(), containers: containers::summarize(&health), health })
}

fn print_status(status: &Status, out: &mut Output) -> Result<(), Error> {
    let health = &status.health;
    if health.is_unhealthy() {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_standby_that_reaches_no_master_is_advised_to_promote() {
        let standby = || Some(LocalStandby { host: "s".to_owned(), namesrv: "a:9876;b:9876".to_owned() });
        let own = ["a:9876", "b:9876"].map(String::from);
        let outage = mqcontainer_admin::Error::NoNameServer { attempts: "refused".to_owned() };
        for masters in [Ok(0), Err(&outage)] {
            let advice = promotion_advice(masters, &own, &standby).unwrap();
            assert!(advice.contains("\"mqcontainer standby promote") && advice.contains("stop it first"), "{advice}");
            assert_eq!(promotion_advice(masters, &own, &|| None), None);
            assert_eq!(promotion_advice(masters, &["other:9876".to_owned()], &standby), None);
        }
        let other_error = mqcontainer_admin::Error::Unavailable("busy".to_owned());
        for masters in [Ok(1), Err(&other_error)] {
            assert_eq!(promotion_advice(masters, &own, &standby), None);
        }
    }
}
