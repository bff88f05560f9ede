//! `/api/v1/brokers`: the state and metrics of each broker, and the rules that decide whether it has a problem.
//!
//! A `BrokerStatus` is a broker's current lifecycle state. A `Snapshot` holds one broker's metrics, and a
//! `MetricsSample` holds the cached snapshots of all brokers. A replica's "upstream" is its master or leader. In the
//! JSON, "in" means stored messages and "out" means delivered ones.

use std::cmp::Reverse;
use std::time::Duration;

use mqcontainer_admin::{
    ArchiveCondition, ArchiveFault, Finding, FindingKind, Load, PendingWork, Subject, describe_capacity, describe_lack,
    describe_space_holder, describe_store_findings, natural_order,
};
use mqcontainer_broker::{Snapshot, UpstreamStatus};
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::condition::Impairment;
use mqcontainer_store::ArchiveStatus;
use serde::Serialize;

use super::list::{Row, SortOrder};
use super::problems::Health;
use super::round_rate;
use super::sample::MetricsSample;
use crate::container::sharing::ResourceReport;
use crate::container::supervisor::status::{BrokerStatus, State};

/// Number of 10-second intervals in a broker's rate history.
const HISTORY_LEN: usize = 30;

const CHECK_ARCHIVE: &str = "See docs/operations/archive-recovery.md.";
const REMOVE_CAUSE: &str = "Read this container's log, and remove the cause.";
const START_REPLICAS: &str = "Start any replica that is down. Otherwise see docs/operations/troubleshooting.md.";

#[derive(Serialize)]
pub(super) struct BrokerRow {
    display_name: String,
    cluster: String,
    name: String,
    id: i64,
    /// The DLedger member id, if the broker is in a DLedger group.
    member: Option<String>,
    address: String,
    role: &'static str,
    state: &'static str,
    health: Health,
    problem: Option<String>,
    restarts: u64,
    /// For a replica, its own lag. For a master, the lag of its slowest replica.
    replication_lag_bytes: Option<i64>,
    cpu_cores: Option<f64>,
    request_bytes: Option<usize>,
    pending: Option<PendingWork>,
    metrics: Option<BrokerMetrics>,
}

#[derive(Serialize)]
struct BrokerMetrics {
    writable: bool,
    in_per_second: f64,
    out_per_second: f64,
    /// The rate of stored messages in the last `HISTORY_LEN` intervals, oldest first.
    in_history: Vec<f64>,
    topics: usize,
    log_bytes: i64,
    disk_used_ratio: f64,
    disk_available_bytes: u64,
    disk_health: Health,
    store_used_bytes: u64,
    store_share_bytes: u64,
}

impl Row for BrokerRow {
    const SORT_ORDERS: &'static [SortOrder<BrokerRow>] = &[
        ("health", |broker| f64::from(broker.health as u8)),
        ("rate", |broker| broker.metrics.as_ref().map_or(0.0, |metrics| metrics.in_per_second)),
        ("lag", |broker| broker.replication_lag_bytes.unwrap_or(0) as f64),
        ("cpu", |broker| broker.cpu_cores.unwrap_or(0.0)),
        ("memory", |broker| broker.request_bytes.unwrap_or(0) as f64),
        ("size", |broker| broker.metrics.as_ref().map_or(0.0, |metrics| metrics.store_used_bytes as f64)),
    ];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.display_name, &*self.address, self.role, self.state].into_iter()
    }

    fn load(&self) -> Load {
        let rate = self.metrics.as_ref().map_or(0.0, |metrics| metrics.in_per_second + metrics.out_per_second);
        Load::new(self.cpu_cores.unwrap_or(0.0), rate)
    }
}

pub(super) fn rows(
    brokers: &[BrokerStatus],
    sample: &MetricsSample,
    sharing: &ResourceReport,
    now: Duration,
) -> Vec<BrokerRow> {
    let mut rows: Vec<BrokerRow> = brokers.iter().map(|broker| row(broker, sample, sharing, now)).collect();
    rows.sort_by(|a, b| natural_order(&a.name, &b.name));
    rows
}

fn row(broker: &BrokerStatus, sample: &MetricsSample, sharing: &ResourceReport, now: Duration) -> BrokerRow {
    let snapshot = sample.snapshot_of(broker, now);
    let problem = all_problems(broker, snapshot, now).min_by_key(|problem| Reverse(problem.kind));
    let replication_lag_bytes = match broker.replication_progress() {
        Some(progress) => progress.lag_bytes(),
        None => snapshot.and_then(|snapshot| snapshot.replica_lags.values().copied().max()),
    };
    let serving = if let State::Serving(serving) = &broker.state { Some(serving) } else { None };
    BrokerRow {
        display_name: broker.display_name(),
        cluster: broker.identity.cluster.clone(),
        name: broker.identity.name.clone(),
        id: broker.identity.id.0,
        member: broker.member.map(|member| member.to_string()),
        address: broker.endpoint.clone(),
        role: if snapshot.is_some_and(|snapshot| snapshot.is_acting_master) { "acting" } else { broker.role_now() },
        state: broker.state.name(),
        health: Health::of(&problem),
        problem: problem.map(|problem| problem.to_string()),
        restarts: broker.restarts,
        replication_lag_bytes,
        cpu_cores: serving.map(|_| sharing.brokers.get(&broker.identity).map_or(0.0, |usage| usage.cpu_cores)),
        request_bytes: serving.map(|serving| serving.admission.request_bytes()),
        pending: snapshot.and(sample.pending.get(&broker.identity)).copied(),
        metrics: snapshot.map(|snapshot| metrics(snapshot, sample.drained.contains(&broker.identity))),
    }
}

fn metrics(snapshot: &Snapshot, is_drained: bool) -> BrokerMetrics {
    let history = &snapshot.rate_history[snapshot.rate_history.len().saturating_sub(HISTORY_LEN)..];
    BrokerMetrics {
        writable: snapshot.accepts_messages && !is_drained,
        in_per_second: round_rate(snapshot.rates.stored),
        out_per_second: round_rate(snapshot.rates.delivered),
        in_history: history.iter().map(|rates| round_rate(rates.stored)).collect(),
        topics: snapshot.topics,
        log_bytes: snapshot.store.log_bytes,
        disk_used_ratio: snapshot.disk.used_ratio,
        disk_available_bytes: snapshot.store.disk.available,
        disk_health: Health::of_disk(snapshot.disk.level),
        store_used_bytes: snapshot.store.share.used_bytes,
        store_share_bytes: snapshot.store.share.share_bytes,
    }
}

/// Returns the result of [`find_problem`], followed by the damage and losses of the broker's store. The cluster's views
/// get the latter from the checks of `mqcontainer status` instead.
pub(super) fn all_problems(
    broker: &BrokerStatus,
    snapshot: Option<&Snapshot>,
    now: Duration,
) -> impl Iterator<Item = Finding> {
    let name = &broker.identity.name;
    let describe = |snapshot: &Snapshot| {
        let mut findings = describe_store_findings(&snapshot.findings, &"the broker", name);
        if let Some(Impairment::Lacks(lack)) = snapshot.impairment {
            findings.extend(describe_lack(lack, &"the broker", name, &broker.endpoint));
        }
        findings
    };
    let as_local = |finding| Finding { subject: Subject::LocalBroker(broker.display_name()), ..finding };
    find_problem(broker, snapshot, now).into_iter().chain(snapshot.into_iter().flat_map(describe).map(as_local))
}

/// Returns the most severe problem of a broker. Of equally severe ones, that of its state wins.
fn find_problem(broker: &BrokerStatus, snapshot: Option<&Snapshot>, now: Duration) -> Option<Finding> {
    let subject = Subject::LocalBroker(broker.display_name());
    let of_metrics = snapshot.filter(|_| broker.state.is_ready()).map(|snapshot| metrics_problems(snapshot, &subject));
    let problems = state_problem(broker, now).into_iter().chain(of_metrics.into_iter().flatten());
    problems.min_by_key(|problem| Reverse(problem.kind))
}

/// Returns whether a broker has started and does not hang.
pub(super) fn is_serving(broker: &BrokerStatus, now: Duration) -> bool {
    broker.state.is_ready() && !broker.state.is_stalled(now)
}

/// Returns the problem that `/readyz` would report, or a warning if the broker is a replica that cannot reach its
/// master.
pub(super) fn state_problem(broker: &BrokerStatus, now: Duration) -> Option<Finding> {
    let is_master_unreachable =
        broker.replication_progress().is_some_and(|progress| progress.upstream == UpstreamStatus::Unreachable);
    let raft_status = broker.standing;
    let finding = |kind| Finding::new(kind, Subject::LocalBroker(broker.display_name()), broker.describe_state(now));
    let next_step = match &broker.state {
        State::Failed { .. } => REMOVE_CAUSE,
        state if state.is_stalled(now) => "Check the disk, and read the kernel's log.",
        state if state.has_diverged() => "See docs/operations/diverged-replicas.md.",
        State::Serving(_) if raft_status.is_some_and(|status| status.leader.is_none()) => START_REPLICAS,
        _ if is_master_unreachable || !broker.is_ready(now) => return Some(finding(FindingKind::Warning)),
        _ => return None,
    };
    Some(finding(FindingKind::Problem).with_next_step(next_step))
}

/// Returns the problems that a broker's metrics show, causes before their effects.
fn metrics_problems(snapshot: &Snapshot, subject: &Subject) -> Vec<Finding> {
    let problem = |text: String, next_step: &str| Finding::problem(subject.clone(), text).with_next_step(next_step);
    // Only a slave reports whether it is connected to a master.
    let is_master = snapshot.is_connected_to_master.is_none();
    let send_refusal = snapshot.send_refusal.as_deref().filter(|_| is_master);
    let (in_sync, expected) = (snapshot.replicas_in_sync, snapshot.replicas_expected);
    let problems = [
        snapshot.failure.as_ref().map(|failure| problem(format!("the store has failed: {failure}"), REMOVE_CAUSE)),
        describe_capacity(Some(snapshot.disk), send_refusal, &"the broker", subject.clone()),
        snapshot.space_holder.as_ref().map(|holder| describe_space_holder(holder, &"the broker", subject.clone())),
        (!is_master && !snapshot.fulfills_role)
            .then(|| problem("follows no master or leader".to_owned(), START_REPLICAS)),
        snapshot.archive.as_ref().and_then(archive_problem).map(|text| problem(text, CHECK_ARCHIVE)),
        (is_master && in_sync < expected)
            .then(|| Finding::warning(subject.clone(), format!("{in_sync} of {expected} replicas are in sync"))),
    ];
    problems.into_iter().flatten().collect()
}

/// Describes a failing, damaged or incomplete archive for the views that do not query the cluster.
fn archive_problem(archive: &ArchiveStatus) -> Option<String> {
    let condition = ArchiveCondition {
        failure: archive.failure.as_deref(),
        is_missing: archive.is_missing,
        is_read_failure: archive.is_read_failure,
        is_damaged: archive.damaged_objects > 0,
        is_incomplete: archive.is_incomplete,
    };
    Some(match condition.faults().first()? {
        ArchiveFault::Missing(cause) => format!("the archive is missing: {cause}"),
        ArchiveFault::ReadFailure(cause) => format!("the archive is failing to serve messages: {cause}"),
        ArchiveFault::WriteFailure(cause) => format!("the archive is failing, so the disk fills up: {cause}"),
        ArchiveFault::Damaged => {
            format!("archived objects are missing or corrupt; {} on this host lists them", Advice::verify_archives())
        }
        ArchiveFault::Incomplete => "the archive has not been copied or loaded completely yet".to_owned(),
    })
}
