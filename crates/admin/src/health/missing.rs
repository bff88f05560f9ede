//! The brokers that the NameServers miss, and the machines whose failure explains a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::controller::ReplicasInfo;
use mqcontainer_protocol::headers::operations::runtime_key;

use super::hosts::Listing;
use super::waits::describe_wait;
use super::{BrokerHealth, BrokerReport, Finding, Health, Subject, broker_health, rules};
use crate::client::concurrently;
use crate::{AdminClient, Broker, Error};

/// How long a missing replica may take to respond. Most are down, and must not delay the report of that for long.
const MISSING_REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

/// The id of a replica that has never been seen registered.
pub(super) const UNKNOWN_ID: i64 = -1;

impl AdminClient {
    /// Queries replicas that are not registered.
    pub(super) async fn fetch_absent_replicas(&self, unregistered: &[&Broker]) -> Vec<BrokerReport> {
        let admin = self.clone().with_timeout(MISSING_REPLICA_TIMEOUT);
        let queries = Vec::from_iter(unregistered.iter().map(|broker| admin.fetch_report(broker)));
        concurrently(queries).await
    }
}

impl Health {
    /// Returns the reports of those absent replicas that run, and notes which hosts have refused the others.
    pub(super) fn keep_running(&mut self, mut reports: Vec<BrokerReport>) -> Vec<BrokerReport> {
        reports.iter().for_each(|report| self.note_refusal(&report.broker.address, report.runtime.as_ref().err()));
        reports.retain(|report| report.config.get("brokerName") == Some(&report.broker.name));
        reports
    }

    /// Returns the number of replicas that should run. A configuration may require more than are known by address.
    #[doc(hidden)]
    #[must_use]
    pub fn expected_replica_count(&self) -> usize {
        self.brokers.len() + self.missing_replicas.max(self.absent_brokers().count())
    }

    /// Iterates over the replicas that should be registered, but are not.
    pub(super) fn absent_brokers(&self) -> impl Iterator<Item = &Broker> {
        self.missing_brokers.iter().chain(&self.unseen_brokers)
    }

    pub(super) fn is_waiting(&self, broker: &Broker) -> bool {
        self.waiting_brokers.iter().any(|state| state.broker == *broker)
    }

    /// Notes the replicas that a Controller or a cluster file knows, but no NameServer, for example after its restart.
    /// `unregistered` are the missing replicas that have not been added yet.
    pub(super) fn add_unseen_replicas(
        &mut self,
        unregistered: &[&Broker],
        controlled: &BTreeMap<String, ReplicasInfo>,
    ) {
        let registered = || self.brokers.iter().map(|state| &state.broker);
        let known = registered().chain(&self.missing_brokers).chain(unregistered.iter().copied());
        let mut addresses: BTreeSet<&String> = known.map(|broker| &broker.address).collect();
        for Broker { cluster, name, .. } in registered() {
            for replica in controlled.get(name).into_iter().flat_map(rules::all_replicas) {
                let address = &replica.broker_address;
                if !replica.alive && addresses.insert(address) {
                    self.unseen_brokers.push(Broker::new(
                        cluster.clone(),
                        name.clone(),
                        replica.broker_id,
                        address.clone(),
                    ));
                }
            }
        }
        // A running replica may still have an address that differs from the file's.
        let placed: BTreeSet<_> =
            self.brokers.iter().filter_map(|state| Some((state.host_name.as_ref()?, &state.broker.name))).collect();
        for Listing { cluster, host } in &self.listings {
            for (name, address) in &host.replicas {
                if !placed.contains(&(&host.name, name)) && addresses.insert(address) {
                    self.unseen_brokers.push(Broker::new(cluster.clone(), name.clone(), UNKNOWN_ID, address.clone()));
                }
            }
        }
    }

    /// Reports the broker names that only a cluster file knows.
    pub(super) fn add_unseen_names(&mut self, controlled: &BTreeMap<String, ReplicasInfo>) {
        let mut names: BTreeSet<String> = self.unseen_brokers.iter().map(|broker| broker.name.clone()).collect();
        for broker in self.brokers.iter().map(|state| &state.broker).chain(&self.missing_brokers) {
            names.remove(&broker.name);
        }
        for name in names.iter().filter(|name| !controlled.contains_key(*name)) {
            let description = format!("{name} is in the cluster file, but none of its replicas is registered");
            self.add_findings_of_name(name, vec![Finding::outage(Subject::BrokerName(name.clone()), description)]);
        }
    }

    /// Notes the replicas that run without being registered, and reports what they need from an operator.
    pub(super) fn add_waiting_replicas(&mut self, reports: &[BrokerReport]) {
        for report @ BrokerReport { broker, runtime, .. } in reports {
            self.waiting_brokers
                .push(BrokerHealth { is_registered: false, ..broker_health(report, &[], &self.listings, None) });
            let waits_for = runtime.as_ref().ok().and_then(|runtime| runtime.0.get(runtime_key::WAITS_FOR));
            self.add_findings(waits_for.map(|reason| Finding::problem(broker, describe_wait(report, reason))));
        }
    }

    /// Notes the absent replicas that do not run, with the names that the reports of the running ones imply. Both lists
    /// are sorted by broker name.
    pub(super) fn add_stopped_replicas(&mut self, registered: &[BrokerReport], waiting: &[BrokerReport]) {
        let describe = |broker: &Broker| {
            let report = BrokerReport::new(broker, Err(Error::BrokerMissing { broker: broker.name.clone() }));
            let mut groups =
                [registered, waiting].into_iter().flat_map(|it| it.chunk_by(|a, b| a.broker.name == b.broker.name));
            let replicas = groups.find(|group| group[0].broker.name == broker.name).unwrap_or_default();
            BrokerHealth { is_registered: false, ..broker_health(&report, replicas, &self.listings, None) }
        };
        self.stopped_brokers = self.absent_brokers().filter(|broker| !self.is_waiting(broker)).map(describe).collect();
    }

    /// Iterates over the registered replicas, and then over those that should be registered.
    #[doc(hidden)]
    pub fn expected_brokers(&self) -> impl Iterator<Item = &BrokerHealth> {
        self.brokers.iter().chain(&self.waiting_brokers).chain(&self.stopped_brokers)
    }

    /// Reports a broker name that a NameServer remembers, but that has no registered replica. `controlled` is what a
    /// Controller knows about it.
    pub(super) fn add_missing_name(&mut self, name: &str, missing: &[Broker], controlled: Option<&ReplicasInfo>) {
        let waiting = missing.iter().filter(|replica| self.is_waiting(replica));
        let waiting = Vec::from_iter(waiting.map(|replica| replica.address.as_str())).join(" and ");
        let description = if !waiting.is_empty() {
            self.missing_replicas += missing.len();
            format!(
                "{name} has no master, so its messages are unavailable; it runs at {waiting}, where /readyz says what \
                 it waits for, and {} compares the logs",
                Advice::show_broker(name)
            )
        } else if let Some(replicas) = controlled.filter(|replicas| replicas.master_broker_id.is_none()) {
            self.missing_replicas += rules::all_replicas(replicas).count();
            describe_name_without_master(name, self.running_controller())
        } else {
            let addresses: Vec<&str> = missing.iter().map(|replica| replica.address.as_str()).collect();
            self.missing_replicas += missing.len();
            format!(
                "{name} ({}) is missing, so its messages are unavailable; start it or, if it runs, see what its /readyz \
                 waits for; run {} only if it will not return",
                addresses.join(", "),
                Advice::forget_broker(name)
            )
        };
        self.missing_brokers.extend_from_slice(missing);
        self.add_findings_of_name(name, vec![Finding::outage(Subject::BrokerName(name.to_owned()), description)]);
    }

    /// Reports a broker name that a Controller knows, but the NameServers do not.
    pub(super) fn add_unregistered_name(&mut self, name: &str, controlled: &ReplicasInfo) {
        // A name that the cluster file lists must be started, not forgotten.
        if controlled.master_broker_id.is_none() && self.unseen_brokers.iter().any(|broker| broker.name == name) {
            self.missing_replicas += rules::all_replicas(controlled).count();
            let description = format!("{name} has no master, and none of its replicas is registered");
            self.add_findings_of_name(name, vec![Finding::outage(Subject::BrokerName(name.to_owned()), description)]);
            return;
        }
        // The Controllers may also serve brokers that register with other NameServers.
        let finding = if controlled.master_broker_id.is_some() {
            Finding::warning(
                Subject::Cluster,
                format!("the Controller knows a master of {name}, which is not registered here"),
            )
        } else if self.is_retired(name, controlled) {
            let description = format!(
                "{name} is no longer in the cluster file; if it will not return, run {}",
                Advice::forget_broker_at(name, self.running_controller())
            );
            Finding::warning(Subject::Cluster, description)
        } else {
            self.missing_replicas += rules::all_replicas(controlled).count();
            Finding::problem(Subject::Cluster, describe_name_without_master(name, self.running_controller()))
        };
        self.add_findings([finding]);
    }

    /// Returns whether a broker name ran on the hosts of a cluster file that no longer lists it.
    fn is_retired(&self, name: &str, controlled: &ReplicasInfo) -> bool {
        let is_on_listed_host = |address: &str| self.name_of_host(crate::brokers::host_of(address)).is_some();
        rules::all_replicas(controlled).any(|replica| is_on_listed_host(&replica.broker_address))
            && self.listings.iter().all(|listing| !listing.host.replicas.contains_key(name))
    }

    /// Counts the replicas that a registered name lacks, and lists that many of the `missing` ones, which the
    /// NameServers remember. The others were removed on purpose.
    pub(super) fn add_missing_replicas(
        &mut self,
        reports: &[BrokerReport],
        missing: &[Broker],
        controlled: Option<&ReplicasInfo>,
    ) {
        let primary = &reports[0];
        let known_to_controller = controlled.map_or(0, |replicas| rules::all_replicas(replicas).count());
        let required = known_to_controller.max(primary.required_replicas().unwrap_or(0));
        let lacking = required.saturating_sub(reports.len());
        let lost_slaves = primary.known_replicas().unwrap_or(0).saturating_sub(reports.len());
        let listed =
            if primary.broker.is_master() { lacking.max(lost_slaves).min(missing.len()) } else { missing.len() };
        self.missing_replicas += lacking.max(listed);
        self.missing_brokers.extend_from_slice(&missing[..listed]);
    }

    /// Adds the findings about a broker name, with the host of its failed replicas. Its registered and missing replicas
    /// must have been added.
    pub(super) fn add_findings_of_name(&mut self, name: &str, mut findings: Vec<Finding>) {
        for finding in findings.iter_mut().filter(|finding| finding.is_outage) {
            finding.failed_host = self.host_of_failed_replicas(name).map(str::to_owned);
        }
        self.add_findings(findings);
    }

    /// Returns the broker names that have no registered replica.
    #[doc(hidden)]
    pub fn missing_names(&self) -> BTreeSet<&str> {
        let is_registered = |name: &str| self.brokers.binary_search_by(|state| (*state.broker.name).cmp(name)).is_ok();
        let listed = self.listed_hosts().flat_map(|host| host.replicas.keys());
        let names = self.missing_brokers.iter().map(|broker| &broker.name).chain(listed);
        names.map(String::as_str).filter(|name| !is_registered(name)).collect()
    }

    /// Returns the host on which all missing and unreachable replicas of a broker name are, if it is a single one.
    fn host_of_failed_replicas(&self, name: &str) -> Option<&str> {
        let mut hosts = self.failed_brokers().filter(|broker| broker.name == name).map(Broker::host);
        let first = hosts.next()?;
        hosts.all(|host| host == first).then_some(first)
    }

    /// Returns the address for a command about a name whose replicas cannot lead it to their Controllers.
    fn running_controller(&self) -> &str {
        self.controllers.iter().find(|(_, responds)| **responds).map_or("ADDRESS", |(address, _)| address)
    }
}

fn describe_name_without_master(name: &str, controller: &str) -> String {
    format!(
        "{name} has no master, so its messages are unavailable; {} lists its replicas, and {} removes a retired name",
        Advice::show_broker_at(name, controller),
        Advice::forget_broker_at(name, controller)
    )
}
