//! The brokers that the NameServers miss, and the machines whose failure explains a finding.

use std::collections::BTreeSet;

use super::{Health, Report};
use crate::admin::brokers::host_of;
use crate::admin::{Broker, Error};
use crate::protocol::body::controller::ReplicasInfo;

impl Health {
    /// Reports a broker name that has no registered replica. `controlled` is what a Controller knows about it.
    pub(super) fn add_missing_name(&mut self, name: &str, missing: &[Broker], controlled: Option<&ReplicasInfo>) {
        let earlier_problems = self.problems.len();
        if let Some(replicas) = controlled.filter(|replicas| replicas.master_broker_id.is_none()) {
            self.check_unregistered_group(name, replicas);
        } else {
            let addresses: Vec<&str> = missing.iter().map(|replica| replica.address.as_str()).collect();
            self.missing_replicas += missing.len();
            self.problems.push(format!(
                "{name} ({}) is missing, so its messages are unavailable; start it or, if it runs, see what its /readyz \
                 waits for; run \"mqcontainer broker forget {name}\" only if it will not return",
                addresses.join(", ")
            ));
        }
        self.subjects.extend(self.problems[earlier_problems..].iter().map(|text| (text.clone(), name.to_owned())));
        self.missing_brokers.extend_from_slice(missing);
    }

    /// Lists as many of the `missing` replicas of a registered name as it lacks. The others were removed on purpose.
    /// `counted` is the number that `missing_replicas` already includes.
    pub(super) fn add_missing_replicas(&mut self, reports: &[Report], missing: &[Broker], counted: usize) {
        let primary = &reports[0];
        let lost_slaves = primary.known_replicas().unwrap_or(0).saturating_sub(reports.len());
        let lacks_master = !primary.broker.is_master();
        let lacking = if lacks_master { missing.len() } else { counted.max(lost_slaves).min(missing.len()) };
        self.missing_replicas += lacking.saturating_sub(counted);
        self.missing_brokers.extend_from_slice(&missing[..lacking]);
    }

    /// Remembers the host of a NameServer or Controller if `error` says that it does not respond.
    pub(super) fn note_unreachable_server(&mut self, error: &Error) {
        if let Error::Unreachable { server, .. } = error
            && let Some((_kind, address)) = server.split_once(' ')
        {
            self.unreachable_hosts.insert(error.to_string(), host_of(address).to_owned());
        }
    }

    /// Returns the broker names that have no registered replica.
    pub(crate) fn missing_names(&self) -> BTreeSet<&str> {
        let is_registered = |name: &str| self.brokers.binary_search_by(|state| (*state.broker.name).cmp(name)).is_ok();
        self.missing_brokers.iter().map(|broker| broker.name.as_str()).filter(|name| !is_registered(name)).collect()
    }

    /// Returns the host of the servers whose failure a problem or warning reports.
    pub(crate) fn failed_host_of(&self, finding: &str) -> Option<&str> {
        let server_host = self.unreachable_hosts.get(finding).map(String::as_str);
        server_host.or_else(|| self.host_of_failed_replicas(self.broker_of(finding)?))
    }

    /// Returns the host on which all missing and unreachable replicas of a broker name are, if it is a single one.
    pub(crate) fn host_of_failed_replicas(&self, name: &str) -> Option<&str> {
        let unreachable = self.brokers.iter().filter(|state| !state.is_reachable && !state.is_denied);
        let failed = unreachable.map(|state| &state.broker).chain(&self.missing_brokers);
        let mut hosts = failed.filter(|broker| broker.name == name).map(Broker::host);
        let first = hosts.next()?;
        hosts.all(|host| host == first).then_some(first)
    }
}
