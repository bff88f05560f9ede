//! `/api/v1/overview`: the container's totals, the history of its message rates, and its most severe problems.
//!
//! A `MetricsSample` holds the cached metrics snapshots of all brokers. In the JSON, "in" means stored messages and
//! "out" means delivered ones, a history is a list of past rates, and `age_ms` is the time since the sample was
//! collected. A consumer group is "behind" if it lags far enough to be listed as a problem.

use std::cmp::Reverse;
use std::time::Duration;

use mqcontainer_admin::{Finding, Subject};
use mqcontainer_protocol::delivery_limit::DeliveryLimit;
use serde::Serialize;

use super::brokers;
use super::cache::Collected;
use super::list::Row;
use super::problems::{Health, PROBLEMS_MAX, ProblemList};
use super::sample::MetricsSample;
use super::{Components, round_rate};
use crate::cluster::registration::NameServerStatus;

#[derive(Serialize)]
pub(super) struct Overview {
    version: &'static str,
    host: Option<String>,
    uptime_ms: u128,
    age_ms: u128,
    #[serde(flatten)]
    problems: ProblemList,
    #[serde(flatten)]
    totals: Totals,
    in_history: Vec<f64>,
    out_history: Vec<f64>,
    name_servers: Vec<NameServer>,
    /// A description of the Controller's state, if this container runs one.
    controller: Option<String>,
}

#[derive(Default, Serialize)]
struct Totals {
    brokers: usize,
    brokers_serving: usize,
    groups: usize,
    in_per_second: f64,
    out_per_second: f64,
    lag_messages: i64,
    log_bytes: i64,
    /// The highest disk usage of any broker.
    disk_used_ratio: Option<f64>,
    /// The worst disk health of any broker.
    disk_health: Option<Health>,
}

#[derive(Serialize)]
pub(super) struct NameServer {
    pub(super) address: String,
    pub(super) reachable: Option<bool>,
}

pub(super) fn build(components: &Components, collected: &Collected<MetricsSample>, uptime: Duration) -> Overview {
    let (sample, now) = (&collected.value, components.env.clock.monotonic());
    let (mut totals, mut problems) = (Totals::default(), Vec::new());
    for broker in components.supervisor.brokers() {
        let snapshot = sample.snapshot_of(&broker, now);
        problems.extend(brokers::all_problems(&broker, snapshot, now));
        totals.brokers += 1;
        totals.brokers_serving += usize::from(brokers::is_serving(&broker, now));
        let Some(snapshot) = snapshot else { continue };
        totals.in_per_second = round_rate(totals.in_per_second + snapshot.rates.stored);
        totals.out_per_second = round_rate(totals.out_per_second + snapshot.rates.delivered);
        totals.log_bytes += snapshot.store.log_bytes;
        totals.disk_used_ratio = Some(snapshot.disk.used_ratio.max(totals.disk_used_ratio.unwrap_or(0.0)));
        totals.disk_health = totals.disk_health.max(Some(Health::of_disk(snapshot.disk.level)));
    }
    problems.extend(controller_problem(components));
    problems.extend(components.sharing.report().resources.findings(&"this container"));
    let name_servers = components.registrar.status();
    problems.extend(name_servers.iter().filter_map(name_server_problem));
    let mut lagging_groups = Vec::new();
    for group in sample.groups.rows.iter().filter(|group| !group.is_system()) {
        totals.groups += 1;
        totals.lag_messages += group.progress.lag_messages;
        lagging_groups.extend(group.behind.then_some(group));
    }
    let problem_count = problems.len() + lagging_groups.len();
    lagging_groups.sort_by_key(|group| Reverse(group.progress.lag_messages));
    let worst_groups = lagging_groups.into_iter().take(PROBLEMS_MAX);
    problems.extend(
        worst_groups
            .map(|group| group_problem(group.name.clone(), group.consumers, group.progress.lag_ms, group.limit)),
    );
    Overview {
        version: env!("CARGO_PKG_VERSION"),
        host: components.process_status.host_name(),
        uptime_ms: uptime.as_millis(),
        age_ms: now.saturating_sub(collected.collected_at).as_millis(),
        problems: ProblemList::new(problems, problem_count),
        totals,
        in_history: sample.rate_history.iter().map(|rates| round_rate(rates.stored)).collect(),
        out_history: sample.rate_history.iter().map(|rates| round_rate(rates.delivered)).collect(),
        name_servers: name_servers
            .into_iter()
            .map(|server| NameServer { address: server.address, reachable: server.reachable })
            .collect(),
        controller: components.controller.as_ref().map(|controller| controller.readiness().1),
    }
}

fn name_server_problem(server: &NameServerStatus) -> Option<Finding> {
    (server.reachable == Some(false)).then(|| {
        let cause = server.last_error.as_ref().map(|(_, error)| format!(": {error}")).unwrap_or_default();
        Finding::warning(Subject::NameServer(server.address.clone()), format!("unreachable{cause}"))
    })
}

pub(super) fn controller_problem(components: &Components) -> Option<Finding> {
    let (is_ready, status) = components.controller.as_ref()?.readiness();
    (!is_ready).then(|| Finding::problem(Subject::LocalController, status.trim_start_matches("Controller ")))
}

pub(super) fn group_problem(name: String, consumers: usize, lag_ms: Option<i64>, limit: DeliveryLimit) -> Finding {
    let minutes = lag_ms.unwrap_or(0) / 60_000;
    let limit = if limit.is_set() { format!("{limit} and ") } else { String::new() };
    let cause = if consumers == 0 { ", and no consumer is connected" } else { "" };
    Finding::warning(Subject::Group(name), format!("the consumer group is {limit}{minutes} min behind{cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_about_a_lag_names_the_limit_of_the_group() {
        let describe =
            |paused, max_rate| group_problem("g".into(), 1, Some(120_000), DeliveryLimit { paused, max_rate });
        assert_eq!(describe(false, None).description, "the consumer group is 2 min behind");
        assert_eq!(describe(true, Some(5)).description, "the consumer group is paused and 2 min behind");
        assert!(
            describe(false, Some(5)).description.contains("is limited to 5 messages per second on each broker and 2")
        );
    }
}
