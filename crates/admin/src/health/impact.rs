//! What the state of a cluster means for its clients.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::reachability::LostMasters;
use super::{BrokerHealth, BrokerReport, Health, NameServerHealth};
use crate::{Broker, RuntimeInfo, natural_order};

/// Maximum number of brokers that a summary names.
const NAMED_BROKERS_MAX: usize = 3;

/// What clients experience, according to the reports of the brokers and hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClientImpact {
    /// Whether clients are affected.
    pub availability: Availability,
    /// A sentence for people, without a final period.
    pub summary: String,
}

/// Whether clients are affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// Every broker name serves its clients.
    Available,
    /// Some or all requests fail or wait.
    Impaired,
    /// A master has refused to report, or needs a replica that does not respond to the caller.
    Unknown,
}

impl BrokerHealth {
    /// Returns whether this is a master that responds, and reports no reason to reject sends. It may be drained.
    #[doc(hidden)]
    pub fn accepts_sends(&self) -> bool {
        self.broker.is_master() && !self.is_down() && !self.verdict.rejects_sends
    }
}

/// Judges the running replicas of one broker name by their statistics and configurations, as `status` would if its
/// NameServer listed just them. The simulations compare this with real requests.
#[must_use]
pub fn impact_of_replicas(replicas: Vec<(Broker, RuntimeInfo, BTreeMap<String, String>)>) -> ClientImpact {
    let report = |(broker, runtime, config): (Broker, RuntimeInfo, _)| BrokerReport {
        config,
        ..BrokerReport::new(&broker, Ok(runtime))
    };
    let mut reports = Vec::from_iter(replicas.into_iter().map(report));
    reports.sort_by_key(|report| report.broker.id);
    let namesrv = NameServerHealth { address: String::new(), brokers: Some(reports.len()) };
    let mut health = Health { namesrvs: vec![namesrv], ..Health::default() };
    health.add_brokers(&reports, Some(false));
    health.client_impact()
}

impl Health {
    /// The verdict of `status`, its exit code and the page: whether there is a problem, or clients are affected. They can
    /// be without a problem, for example if every broker is drained.
    #[doc(hidden)]
    #[must_use]
    pub fn is_unhealthy(&self) -> bool {
        !self.problems.is_empty() || self.client_impact().availability == Availability::Impaired
    }

    /// Sums up whether clients can send and receive.
    #[doc(hidden)]
    pub fn client_impact(&self) -> ClientImpact {
        let failures = self.client_failures();
        let is_in_doubt = |state: &BrokerHealth| state.is_denied || state.verdict.needs_silent_replicas;
        let (availability, summary) = if !failures.is_empty() {
            (Availability::Impaired, failures.join(". "))
        } else if self.brokers.iter().any(|state| state.broker.is_master() && is_in_doubt(state)) {
            (Availability::Unknown, "The effect on clients is unknown".to_owned())
        } else {
            (Availability::Available, "Clients can send and receive".to_owned())
        };
        ClientImpact { availability, summary }
    }

    fn client_failures(&self) -> Vec<String> {
        if let Some(host) = &self.cut_off_observer {
            return vec![format!("Clients cannot send or receive through host {host}, which is cut off")];
        }
        let turned_away = |host: &str| format!("Clients that reach only host {host} cannot send or receive");
        if self.has_only_cut_off_namesrvs() {
            return self.cut_off_hosts().into_iter().map(turned_away).collect();
        }
        let names_where = |test: fn(&BrokerHealth) -> bool| -> BTreeSet<&str> {
            self.brokers.iter().filter(|state| test(state)).map(|state| state.broker.name.as_str()).collect()
        };
        let mut all = names_where(|_| true);
        all.extend(self.absent_brokers().map(|broker| broker.name.as_str()));
        // Consumers read from a slave only while its master is down.
        let with_master = names_where(|state| state.broker.is_master() && !state.is_down());
        let by_master =
            names_where(|state| state.broker.is_master() && !state.is_down() && !state.verdict.rejects_reads);
        let by_any = names_where(|state| !state.is_down() && !state.verdict.rejects_reads);
        let readable = &by_master | &(&by_any - &with_master);
        let writable = names_where(BrokerHealth::accepts_sends);
        let usable = &readable | &writable;
        if usable.is_empty() {
            return vec!["Clients cannot send or receive".to_owned()];
        }
        let list = |names| list_brokers(names, all.len());
        let mut failures = Vec::new();
        if self.namesrvs.iter().all(|namesrv| namesrv.brokers.is_none()) {
            failures.push("New clients cannot find the brokers".to_owned());
        }
        if names_where(|state| state.accepts_sends() && state.is_drained != Some(true)).is_empty() {
            failures.push("Clients cannot send".to_owned());
        } else if let Some(names) = list(&readable - &writable) {
            failures.push(format!("Clients cannot send to {names}"));
        }
        failures.extend(list(&writable - &readable).map(|names| format!("Clients cannot receive from {names}")));
        failures.extend(list(&all - &usable).map(|names| format!("Clients cannot use {names}")));
        failures.extend(self.cut_off_hosts().into_iter().map(turned_away));
        for LostMasters { server, names, .. } in self.lost_masters() {
            failures
                .extend(list_brokers(names, all.len()).map(|names| format!("Clients of {server} cannot use {names}")));
        }
        let damaged = names_where(|state| state.broker.is_master() && state.verdict.has_unreadable_messages);
        failures.extend(list(damaged).map(|names| format!("Some messages cannot be read on {names}")));
        failures
    }
}

/// Formats names as in "2 of 12 brokers (a, b)". Returns `None` if there are none.
fn list_brokers(names: BTreeSet<&str>, total: usize) -> Option<String> {
    let count = names.len();
    let mut names = Vec::from_iter(names);
    names.sort_by(|a, b| natural_order(a, b));
    if count > NAMED_BROKERS_MAX {
        names.truncate(NAMED_BROKERS_MAX);
        names.push("...");
    }
    match names[..] {
        [] => None,
        [name] => Some(format!("the broker {name}")),
        _ => Some(format!("{count} of {total} brokers ({})", names.join(", "))),
    }
}
