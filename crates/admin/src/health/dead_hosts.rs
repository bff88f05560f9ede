//! Reports a host on which no server responds once, instead of once for each of its servers.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_config::advice::Advice;

use super::{Finding, FindingKind, Health, Subject};
use crate::brokers::host_of;
use crate::{Broker, ForgetEffect, LostReplicas, natural_order};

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
        // Hosts that are certainly down share one finding, because each alone would not explain the lack of a master.
        let (stopped, silent): (Vec<&str>, Vec<&str>) = by_host.keys().copied().partition(|host| self.is_stopped(host));
        let groups = [stopped].into_iter().chain(silent.into_iter().map(|host| vec![host]));
        let dead_hosts = groups.filter(|hosts| !hosts.is_empty()).map(|hosts| {
            let findings = Vec::from_iter(hosts.iter().flat_map(|host| &by_host[*host]).copied());
            self.dead_hosts(&hosts, &findings)
        });
        cuts.into_iter().chain(dead_hosts).chain(others).collect()
    }

    /// Returns the replicas that are missing or do not respond.
    #[doc(hidden)]
    pub fn failed_brokers(&self) -> impl Iterator<Item = &Broker> {
        let stopped = self.absent_brokers().filter(|broker| !self.is_waiting(broker));
        self.brokers.iter().filter(|state| state.is_down()).map(|state| &state.broker).chain(stopped)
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
            || self.starting_replicas.iter().any(|address| host_of(address) == host)
            || self.servers_on(host).any(|responds| responds)
    }

    /// Returns whether each NameServer and Controller on a host responds.
    pub(super) fn servers_on(&self, host: &str) -> impl Iterator<Item = bool> {
        let namesrvs = self.namesrvs.iter().map(|server| (&server.address, server.brokers.is_some()));
        let servers = namesrvs.chain(self.controllers.iter().map(|(address, responds)| (address, *responds)));
        servers.filter(move |(address, _)| host_of(address) == host).map(|(_, responds)| responds)
    }

    /// Describes one host that does not respond, or several that are certainly down.
    fn dead_hosts(&self, hosts: &[&str], findings: &[&Finding]) -> Finding {
        let effects_on = |host: &str| {
            let lost = self.controlled.iter().filter_map(|known| LostReplicas::on_host(known, host));
            Vec::from_iter(lost.map(|lost| lost.effect))
        };
        if let ([host], [only]) = (hosts, findings)
            && self.name_of_host(host).is_none()
            && !effects_on(host).contains(&ForgetEffect::AllowsElection)
            && self.hosts_behind(only).len() == 1
        {
            return (*only).clone();
        }
        let (subject, cause, mut next_step) = self.describe_dead_hosts(hosts);
        for host in hosts {
            if effects_on(host).iter().any(|it| matches!(it, ForgetEffect::AllowsElection | ForgetEffect::Harmless)) {
                let which = if hosts.len() == 1 { "it" } else { self.name_of_host(host).unwrap_or(host) };
                next_step += &format!(" If {which} will not return, run {}.", Advice::forget_host(host));
            }
        }
        let kind = findings.iter().map(|finding| finding.kind).fold(FindingKind::Warning, Ord::max);
        let description = Vec::from_iter([cause].into_iter().chain(self.describe_effects(hosts))).join("; ");
        let whose = if hosts.len() == 1 { "its" } else { "their" };
        Finding::new(kind, subject, description)
            .with_next_step(format!("{next_step} {} lists each of {whose} servers.", Advice::doctor()))
    }

    /// Returns the subject, the first clause and the first step of the finding about dead hosts.
    fn describe_dead_hosts(&self, hosts: &[&str]) -> (Subject, String, String) {
        let mut names = Vec::from_iter(hosts.iter().map(|&host| self.name_of_host(host).unwrap_or(host)));
        if let ([host], [name]) = (hosts, &names[..]) {
            let label = if host == name { (*host).to_owned() } else { format!("{name} ({host})") };
            let step = self.advice_for_lost_link(name).filter(|_| !self.is_stopped(host));
            return (
                Subject::Machine((*name).to_owned()),
                format!("the servers on host {label} are down or unreachable"),
                step.unwrap_or_else(|| "Start or replace the host (docs/operations/disasters.md).".to_owned()),
            );
        }
        names.sort_by(|a, b| natural_order(a, b));
        let last = names.pop().unwrap_or_default();
        let rest = if names.len() == 1 { "other" } else { "others" };
        (
            Subject::Cluster,
            format!("hosts {} and {last} are down", names.join(", ")),
            format!("Start one, and then the {rest}. If they are lost, see docs/operations/disasters.md."),
        )
    }

    /// Returns a clause for each effect that the loss of `hosts` has on the broker names.
    fn describe_effects(&self, hosts: &[&str]) -> Vec<String> {
        let mut names_by_effect: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for Broker { name, .. } in self.failed_brokers().filter(|broker| hosts.contains(&broker.host())) {
            // A master comes before its slaves.
            let effect = match self.brokers.iter().find(|state| state.broker.name == *name && !state.is_down()) {
                None => "messages are unavailable on",
                Some(state) if state.broker.is_master() => "one or more replicas are missing from",
                Some(_) => "no master accepts messages for",
            };
            names_by_effect.entry(effect).or_default().insert(name.as_str());
        }
        names_by_effect
            .into_iter()
            .map(|(effect, names)| format!("{effect} {}", Vec::from_iter(names).join(", ")))
            .collect()
    }
}
