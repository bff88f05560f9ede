//! Reports a host on which no server responds once, instead of once for each of its servers.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_config::advice::Advice;

use super::{Finding, FindingKind, Health, Subject};
use crate::brokers::host_of;
use crate::{Broker, ForgetEffect, LostReplicas};

impl Health {
    /// Replaces the findings that only say that servers of a dead host are down with one finding for that host.
    #[doc(hidden)]
    pub fn merge_dead_hosts(&mut self) {
        self.replace_findings(self.findings_by_dead_host());
    }

    /// Returns the findings as [`Health::merge_dead_hosts`] would leave them.
    #[doc(hidden)]
    pub fn findings_by_dead_host(&self) -> Vec<Finding> {
        let mut by_host: BTreeMap<&str, Vec<&Finding>> = BTreeMap::new();
        let mut others = Vec::new();
        for finding in &self.findings {
            let hosts = self.hosts_behind(finding);
            if hosts.is_empty() || hosts.iter().any(|host| self.responds_on(host)) {
                others.push(finding.clone());
                continue;
            }
            for host in hosts {
                by_host.entry(host).or_default().push(finding);
            }
        }
        let cuts = self.cut_off_findings();
        others.retain(|finding| !cuts.contains(finding));
        let dead_hosts = by_host.iter().map(|(host, findings)| self.dead_host(host, findings));
        cuts.into_iter().chain(dead_hosts).chain(others).collect()
    }

    /// Returns the replicas that are missing or do not respond.
    #[doc(hidden)]
    pub fn failed_brokers(&self) -> impl Iterator<Item = &Broker> {
        let stopped = self.absent_brokers().filter(|broker| !self.is_waiting(broker));
        self.brokers.iter().filter(|state| state.is_down()).map(|state| &state.broker).chain(stopped)
    }

    /// Returns advice that names the replicas whose outage `finding` reports, if any are known.
    #[doc(hidden)]
    pub fn advice_for_outage(&self, finding: &Finding) -> Option<String> {
        let Subject::BrokerName(name) = &finding.subject else { return None };
        let place = |broker: &Broker| match self.name_of_host(broker.host()) {
            Some(host) => format!("{} on host {host}", broker.address),
            None => broker.address.clone(),
        };
        let addresses = Vec::from_iter(self.failed_brokers().filter(|it| it.name == *name).map(place));
        let is_any_host_down = self.failed_brokers().any(|it| it.name == *name && !self.responds_on(it.host()));
        let remedy = match is_any_host_down {
            true => "and start it or replace its host",
            false => "whose host responds. If it has failed to start, the log and /readyz say why and what to do",
        };
        (finding.is_outage && !addresses.is_empty())
            .then(|| format!("Read the log of {name} at {}, {remedy}.", addresses.join(" and ")))
    }

    /// Returns whether a host is known to have a NameServer or Controller, and none of its servers responds.
    #[doc(hidden)]
    #[must_use]
    pub fn is_host_down(&self, host: &str) -> bool {
        self.servers_on(host).next().is_some() && !self.responds_on(host)
    }

    /// Returns the hosts of the servers whose outage a finding reports.
    fn hosts_behind<'a>(&'a self, finding: &'a Finding) -> BTreeSet<&'a str> {
        match &finding.subject {
            _ if !finding.is_outage => BTreeSet::new(),
            Subject::BrokerName(name) => {
                self.failed_brokers().filter(|it| it.name == *name).map(Broker::host).collect()
            }
            _ => finding.failed_host.as_deref().into_iter().collect(),
        }
    }

    pub(super) fn responds_on(&self, host: &str) -> bool {
        self.brokers.iter().chain(&self.waiting_brokers).any(|state| !state.is_down() && state.broker.host() == host)
            || self.servers_on(host).any(|responds| responds)
    }

    /// Returns whether each NameServer and Controller on a host responds.
    pub(super) fn servers_on(&self, host: &str) -> impl Iterator<Item = bool> {
        let namesrvs = self.namesrvs.iter().map(|server| (&server.address, server.brokers.is_some()));
        let servers = namesrvs.chain(self.controllers.iter().map(|(address, responds)| (address, *responds)));
        servers.filter(move |(address, _)| host_of(address) == host).map(|(_, responds)| responds)
    }

    fn dead_host(&self, host: &str, findings: &[&Finding]) -> Finding {
        let lost = self.controlled.iter().filter_map(|known| LostReplicas::on_host(known, host));
        let effects = Vec::from_iter(lost.map(|lost| lost.effect));
        let blocks_election = effects.contains(&ForgetEffect::AllowsElection);
        let name = self.name_of_host(host);
        if let [only] = findings
            && name.is_none()
            && !blocks_election
            && self.hosts_behind(only).len() == 1
        {
            return (*only).clone();
        }
        let mut names_by_effect: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for Broker { name, .. } in self.failed_brokers().filter(|broker| broker.host() == host) {
            // A master comes before its slaves.
            let effect = match self.brokers.iter().find(|state| state.broker.name == *name && !state.is_down()) {
                None => "messages are unavailable on",
                Some(state) if state.broker.is_master() => "one or more replicas are missing from",
                Some(_) => "no master accepts messages for",
            };
            names_by_effect.entry(effect).or_default().insert(name.as_str());
        }
        let label = name.map_or_else(|| host.to_owned(), |name| format!("{name} ({host})"));
        let mut clauses = vec![format!("the servers on host {label} are down or unreachable")];
        clauses.extend(
            names_by_effect.into_iter().map(|(effect, names)| format!("{effect} {}", Vec::from_iter(names).join(", "))),
        );
        let kind = findings.iter().map(|finding| finding.kind).fold(FindingKind::Warning, Ord::max);
        let mut next_step = self
            .advice_for_lost_link(name.unwrap_or(host))
            .unwrap_or_else(|| "Start or replace the host (docs/operations/disasters.md).".to_owned());
        if blocks_election || effects.contains(&ForgetEffect::Harmless) {
            next_step += &format!(" If it will not return, run {}.", Advice::forget_host(host));
        }
        Finding {
            next_step: Some(format!("{next_step} {} lists each of its servers.", Advice::doctor())),
            ..Finding::new(kind, Subject::Machine(name.unwrap_or(host).to_owned()), clauses.join("; "))
        }
    }
}
