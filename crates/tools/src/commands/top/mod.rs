//! `mqcontainer top`: a live view of brokers, topics, groups, clients and shared resources. It queries only what the
//! current view shows.

mod screen;
mod sharing;

use std::cmp::Reverse;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::future::join_all;
use mqcontainer_admin::internal::ContainerSharing;
use mqcontainer_admin::{AdminClient, ClientConnection, Finding, Group, Health, Partial, Topic};
use mqcontainer_protocol::ids::Millis;
use serde::Serialize;
use tokio::sync::Mutex;

use super::output::Table;
use super::{Error, Output, group, status, topic};
use crate::durations::parse_duration;

/// How long a comparison of the brokers' definitions is reused. It reads all their tables.
const DRIFT_REUSE_MILLIS: i64 = 30_000;

#[derive(Args)]
pub struct Arguments {
    /// The view to start with
    #[arg(default_value = "brokers")]
    view: View,
    /// The pause between two updates
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "2s")]
    interval: Duration,
    /// Print the view once and exit, as with --json or without a terminal
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum View {
    Brokers,
    Topics,
    Groups,
    Clients,
    Sharing,
}

/// The data of one view.
#[derive(Serialize)]
#[serde(untagged)]
enum Snapshot {
    Brokers(Box<Health>),
    Topics(Vec<Topic>),
    Groups(Vec<Group>),
    Clients(Vec<Client>),
    Sharing {
        containers: Vec<ContainerSharing>,
        #[serde(skip)]
        health: Box<Health>,
    },
}

#[derive(Serialize)]
struct Client {
    role: &'static str,
    #[serde(flatten)]
    connection: ClientConnection,
}

/// The cluster that is being watched.
struct Cluster<'a> {
    admin: &'a AdminClient,
    drift: Mutex<DriftCheck>,
}

/// The last comparison of the brokers' definitions.
#[derive(Default)]
struct DriftCheck {
    made_at: Option<Millis>,
    warnings: Vec<Finding>,
}

impl Cluster<'_> {
    async fn health(&self) -> Result<Health, mqcontainer_admin::Error> {
        let mut health = self.admin.health().await?;
        let mut drift = self.drift.lock().await;
        if drift.made_at.is_none_or(|time| !(0..DRIFT_REUSE_MILLIS).contains(&self.admin.now().since(time))) {
            *drift = DriftCheck { warnings: self.admin.drift_warnings(&health).await, made_at: Some(self.admin.now()) };
        }
        health.add_findings(drift.warnings.iter().cloned());
        Ok(health)
    }
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let cluster = Cluster { admin, drift: Mutex::default() };
    let snapshot = query(&cluster, arguments.view).await?;
    if !arguments.once && !out.is_json() && out.is_terminal() && io::stdin().is_terminal() {
        return screen::run(&cluster, &arguments, snapshot).await.map_err(Error::Output);
    }
    let snapshot = out.warn_and_take_value(snapshot);
    for problem in snapshot.problems() {
        out.note(format_args!("warning: {problem}"));
    }
    if snapshot.health().is_some_and(|health| health.brokers.iter().any(|broker| broker.is_denied)) {
        out.warn_incomplete("a broker has refused this user");
    }
    out.show(&snapshot, |out| out.table(&snapshot.table()))
}

/// Fetches the data of one view. The result (`Partial`) also lists the errors of the brokers that failed.
async fn query(cluster: &Cluster<'_>, view: View) -> Result<Partial<Snapshot>, mqcontainer_admin::Error> {
    let admin = cluster.admin;
    // System topics and groups are not shown.
    let include_system = false;
    // Collects the errors of all partial results.
    let mut errors = Vec::new();
    let value = match view {
        View::Brokers => Snapshot::Brokers(Box::new(cluster.health().await?)),
        View::Sharing => {
            let health = Box::new(admin.health().await?);
            Snapshot::Sharing { containers: health.sharing(), health }
        }
        View::Topics => {
            let mut topics = admin.topics(include_system).await?.collect_errors_into(&mut errors);
            let rate = |topic: &Topic| topic.brokers.iter().map(|broker| broker.put_rate).sum::<f64>();
            topics.sort_by(|a, b| rate(b).total_cmp(&rate(a)));
            Snapshot::Topics(topics)
        }
        View::Groups => {
            let mut groups = admin.groups(include_system).await?.collect_errors_into(&mut errors);
            groups.sort_by_key(|group| Reverse(group.lag));
            Snapshot::Groups(groups)
        }
        View::Clients => {
            let (groups, producers) = tokio::try_join!(admin.groups(include_system), producers(admin))?;
            let consumers = groups.collect_errors_into(&mut errors).into_iter().flat_map(|group| group.consumers);
            let mut clients: Vec<_> = consumers.map(|connection| Client { role: "consumer", connection }).collect();
            let producers = producers.collect_errors_into(&mut errors).into_iter();
            clients.extend(producers.map(|connection| Client { role: "producer", connection }));
            clients.sort_by(|a, b| a.connection.cmp(&b.connection));
            Snapshot::Clients(clients)
        }
    };
    Ok(Partial { value, errors })
}

/// Returns the producers that are connected to the brokers, with one entry per client and producer group. For each
/// broker name, it queries the master, or a slave if there is no master.
pub(super) async fn producers(admin: &AdminClient) -> Result<Partial<Vec<ClientConnection>>, mqcontainer_admin::Error> {
    let Partial { value: brokers, mut errors } = admin.brokers_to_query().await?;
    let mut all_producers = Vec::new();
    for result in join_all(brokers.iter().map(|broker| admin.producers(broker))).await {
        match result {
            Ok(producers) => all_producers.extend(producers),
            Err(error) => errors.push(error),
        }
    }
    all_producers.sort();
    all_producers.dedup_by(|a, b| (&a.client_id, &a.group) == (&b.client_id, &b.group));
    Ok(Partial { value: all_producers, errors })
}

impl Snapshot {
    fn health(&self) -> Option<&Health> {
        match self {
            Snapshot::Brokers(health) | Snapshot::Sharing { health, .. } => Some(health),
            Snapshot::Topics(_) | Snapshot::Groups(_) | Snapshot::Clients(_) => None,
        }
    }

    fn problems(&self) -> Vec<String> {
        let Some(health) = self.health() else { return Vec::new() };
        let not_checked = health.not_checked.iter().map(|reason| format!("not checked: {reason}"));
        health.problems.iter().chain(&health.warnings).cloned().chain(not_checked).collect()
    }

    fn table(&self) -> Table {
        match self {
            Snapshot::Brokers(health) => status::ranked_broker_table(health),
            Snapshot::Sharing { containers, .. } => sharing::table(containers),
            Snapshot::Topics(topics) => topic::list_table(topics),
            Snapshot::Groups(groups) => group::list_table(groups),
            Snapshot::Clients(clients) => {
                let mut table = Table::new(&["CLIENT", "ROLE", "GROUP", "ADDRESS", "LANGUAGE", "VERSION"]);
                for Client { role, connection } in clients {
                    let ClientConnection { client_id, group, address, language, version, .. } = connection;
                    table.row(&[client_id, role, group, address, language, version]);
                }
                table
            }
        }
    }
}
