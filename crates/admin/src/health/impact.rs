//! What the state of a cluster means for its clients.

use std::collections::BTreeSet;

use serde::Serialize;

use super::reachability::LostMasters;
use super::{BrokerHealth, Health};
use crate::natural_order;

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
    /// A master has refused to report.
    Unknown,
}

impl BrokerHealth {
    /// Returns whether this is a master that responds, and reports no reason to reject sends. It may be drained.
    #[doc(hidden)]
    pub fn accepts_sends(&self) -> bool {
        self.broker.is_master() && !self.is_down() && !self.verdict.rejects_sends
    }
}

impl Health {
    /// Sums up whether clients can send and receive.
    #[doc(hidden)]
    pub fn client_impact(&self) -> ClientImpact {
        let failures = self.client_failures();
        let (availability, summary) = if !failures.is_empty() {
            (Availability::Impaired, failures.join(". "))
        } else if self.brokers.iter().any(|state| state.broker.is_master() && state.is_denied) {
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
        let readable = names_where(|state| !state.is_down());
        if readable.is_empty() {
            return vec!["Clients cannot send or receive".to_owned()];
        }
        let list = |names| list_brokers(names, all.len());
        let mut failures = Vec::new();
        if self.namesrvs.iter().all(|namesrv| namesrv.brokers.is_none()) {
            failures.push("New clients cannot find the brokers".to_owned());
        }
        if names_where(|state| state.accepts_sends() && state.is_drained != Some(true)).is_empty() {
            failures.push("Clients cannot send".to_owned());
        } else if let Some(names) = list(&readable - &names_where(BrokerHealth::accepts_sends)) {
            failures.push(format!("Clients cannot send to {names}"));
        }
        failures.extend(list(&all - &readable).map(|names| format!("Clients cannot use {names}")));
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
