//! What the hosts report that they cannot reach. The caller may reach servers that a Proxy or NameServer does not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::reachability::ReachabilityReport;
use mqcontainer_protocol::codes::own;

use super::{BrokerHealth, BrokerReport, Finding, Health, HostState, Subject};
use crate::brokers::host_of;
use crate::client::{command, concurrently};
use crate::membership::Membership;
use crate::{AdminClient, Error};

/// How long a host without replicas may take to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

const CHECK_NETWORK: &str = "Check the network between the hosts.";

/// The masters that work, but not for the clients of one Proxy or NameServer.
pub(super) struct LostMasters<'a> {
    /// The server, as in "the Proxy on host a".
    pub(super) server: String,
    /// What it cannot do with them.
    failure: &'static str,
    pub(super) names: BTreeSet<&'a str>,
}

/// The hosts that respond to the caller, each with its report if it has one.
pub(super) struct Links<'a>(BTreeMap<&'a str, Option<&'a ReachabilityReport>>);

impl<'a> Links<'a> {
    pub(super) fn of_reports(reports: &'a [BrokerReport]) -> Links<'a> {
        let mut hosts = BTreeMap::new();
        for report in reports.iter().filter(|report| report.process.is_some()) {
            hosts.insert(report.host_label(), report.reachability.as_ref());
        }
        Links(hosts)
    }

    fn has_lost(&self, host: &str, other: &str) -> bool {
        self.0.get(host).copied().flatten().is_some_and(|report| report.unreachable_hosts.contains(other))
    }

    /// Returns a host that reaches `lost` although another does not. It may be `lost` itself.
    fn witness_of(&self, lost: &str) -> Option<&'a str> {
        let is_lost = self.0.keys().any(|host| self.has_lost(host, lost));
        self.0.keys().copied().find(|host| is_lost && !self.has_lost(host, lost))
    }

    /// Returns whether a host has lost another that still runs.
    pub(super) fn has_failed_link(&self) -> bool {
        let mut lost = self.0.values().flatten().flat_map(|report| &report.unreachable_hosts);
        lost.any(|host| self.witness_of(host).is_some())
    }

    /// Describes the failed link that keeps a master from moving from the host `from` to `to`. `voters` are the hosts of
    /// the group. One that the master has lost already does not stand in the way.
    pub(super) fn obstacle_to_move(&self, from: &str, to: &str, voters: &[&str]) -> Option<String> {
        let describe = |one: &str, other: &str| {
            let (host, lost) =
                [(one, other), (other, one)].into_iter().find(|(host, lost)| self.has_lost(host, lost))?;
            Some(format!("host {host} cannot reach host {lost}; check the network between them"))
        };
        voters.iter().filter(|voter| describe(from, voter).is_none()).find_map(|voter| describe(to, voter))
    }

    fn is_linked_to_all(&self, host: &str) -> bool {
        self.0.keys().all(|other| !self.has_lost(host, other) && !self.has_lost(other, host))
    }
}

impl BrokerReport {
    /// Returns what the other hosts call the replica's host.
    pub(super) fn host_label(&self) -> &str {
        self.cluster_host.as_ref().map_or(self.broker.host(), |host| host.name.as_str())
    }
}

fn host_label(state: &BrokerHealth) -> &str {
    state.host_name.as_deref().unwrap_or(state.broker.host())
}

impl AdminClient {
    /// Returns whether a replica that a cut-off NameServer misses runs on a host that is not cut off.
    pub(crate) async fn runs_beyond_cut(&self, membership: &Membership) -> bool {
        let admin = self.clone().with_timeout(REPORT_TIMEOUT);
        let mut queries = Vec::new();
        for broker in membership.missing_replicas.values().flatten() {
            queries.push(admin.process_status(broker));
        }
        let results = concurrently(queries).await;
        results.into_iter().flatten().any(|process| process.reachability.is_none_or(|report| !report.is_cut_off))
    }

    /// Adds the reports of the hosts that have no replica to report for them.
    pub(super) async fn fetch_reachability_of_other_hosts(&self, health: &mut Health) {
        let admin = self.clone().with_timeout(REPORT_TIMEOUT);
        let hosts = health.listed_hosts().filter(|host| !health.is_host_down(&host.address));
        let hosts = BTreeMap::from_iter(hosts.filter_map(|host| Some((host.admin_address.clone()?, host.clone()))));
        let results = concurrently(Vec::from_iter(hosts.keys().map(|address| admin.fetch_reachability(address)))).await;
        for (host, result) in hosts.values().zip(results) {
            match result {
                Ok(report) => health.add_reachability(report),
                // The other checks cover a host that has a NameServer.
                Err(_) if health.responds_on(&host.address) => {}
                Err(error) => {
                    let description = format!("host {} has not reported what it reaches: {error}", host.name);
                    health.add_findings([Finding::not_checked(Subject::Machine(host.name.clone()), description)]);
                }
            }
        }
    }

    async fn fetch_reachability(&self, container: &str) -> Result<Option<ReachabilityReport>, Error> {
        let response = self.call_server("container", container, command(own::GET_HOST_STATE, |_| ())).await?;
        Ok(ReachabilityReport::decode(&response.ext))
    }
}

impl Health {
    pub(super) fn add_reachability(&mut self, reports: impl IntoIterator<Item = ReachabilityReport>) {
        self.reachability.extend(reports.into_iter().map(|report| (report.host.clone(), report)));
    }

    /// Notes what the host that has made this check reaches. If it is cut off, the check says nothing about the others.
    /// It is not if all of them refuse connections: the network works, and they are down.
    #[doc(hidden)]
    pub fn add_own_reachability(&mut self, report: &ReachabilityReport) {
        let is_only_survivor = report.unreachable_hosts.iter().all(|host| self.is_stopped(host));
        self.cut_off_observer = (report.is_cut_off && !is_only_survivor).then(|| report.host.clone());
    }

    /// Puts the hosts that are cut off first, drops the findings that they explain, and adds the failed links.
    /// `differing_views` are the findings about NameServers that respond.
    pub(super) fn add_reachability_findings(&mut self, differing_views: &[Finding]) {
        let mut findings = self.cut_off_findings();
        let has_cut = !findings.is_empty();
        let is_symptom = |it: &Finding| has_cut && (differing_views.contains(it) || self.is_outage_by_cut(it));
        findings.extend(self.findings.iter().filter(|finding| !is_symptom(finding)).cloned());
        findings.extend(self.check_links());
        self.replace_findings(findings);
    }

    /// Returns whether a finding only says that replicas are absent, although they run and a cut hides them.
    fn is_outage_by_cut(&self, finding: &Finding) -> bool {
        let Subject::BrokerName(name) = &finding.subject else { return false };
        if !finding.is_outage || self.failed_brokers().any(|broker| broker.name == *name) {
            return false;
        }
        let cut_off = self.cut_off_hosts();
        let mut waiting = self.waiting_brokers.iter().filter(|state| state.broker.name == *name);
        self.has_only_cut_off_namesrvs()
            || self.brokers.iter().any(|state| state.broker.name == *name && state.accepts_sends())
                && waiting.all(|state| cut_off.contains(&host_label(state)))
    }

    /// Returns whether NameServers have responded, but only on hosts that are cut off.
    pub(super) fn has_only_cut_off_namesrvs(&self) -> bool {
        let cut_off = self.cut_off_hosts();
        let responding = self.namesrvs.iter().filter(|server| server.brokers.is_some());
        let hosts = Vec::from_iter(responding.map(|server| host_of(&server.address)));
        !hosts.is_empty() && hosts.into_iter().all(|host| cut_off.contains(&self.name_of_host(host).unwrap_or(host)))
    }

    pub(super) fn cut_off_findings(&self) -> Vec<Finding> {
        let mut hosts = BTreeSet::from_iter(self.cut_off_hosts());
        hosts.extend(self.cut_off_observer.as_deref());
        let mut next_step = CHECK_NETWORK.to_owned();
        if self.has_only_cut_off_namesrvs() {
            next_step += " Ask another host's NameServer for the state of the brokers.";
        }
        let describe = |host: &str| {
            let description = format!("host {host} is cut off from the other hosts, so it turns its clients away");
            let problem = Finding::problem(Subject::Machine(host.to_owned()), description);
            Finding { next_step: Some(next_step.clone()), ..problem }
        };
        hosts.into_iter().map(describe).collect()
    }

    fn links(&self) -> Links<'_> {
        let running = self.brokers.iter().chain(&self.waiting_brokers).filter(|state| state.is_reachable);
        let mut hosts = BTreeMap::from_iter(running.map(|state| (host_label(state), None)));
        hosts.extend(self.reachability.iter().map(|(host, report)| (host.as_str(), Some(report))));
        Links(hosts)
    }

    /// Returns the advice for a host that does not respond, if the network may be the cause.
    pub(super) fn advice_for_lost_link(&self, host: &str) -> Option<String> {
        if let Some(observer) = &self.cut_off_observer {
            return Some(format!("It may be running, because host {observer} is cut off. Ask another host."));
        }
        let witness = self.links().witness_of(host)?;
        Some(format!("Host {witness} does not report it as lost. {CHECK_NETWORK}"))
    }

    /// Advises the election of a replica of `name` that all hosts reach, if there is one.
    fn advise_election(&self, name: &str) -> Option<String> {
        let links = self.links();
        let replicas = self.brokers.iter().filter(|state| state.broker.name == name && !state.broker.is_master());
        let mut electable = replicas.filter(|state| self.electable.contains(&state.broker.address));
        let state = electable.find(|state| links.is_linked_to_all(host_label(state)))?;
        let command = Advice::elect_at(name, &state.broker.address);
        Some(format!("All hosts reach host {}, so {command} restores service meanwhile.", host_label(state)))
    }

    /// Describes each master that some clients cannot use, and each other failed link.
    fn check_links(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for LostMasters { server, failure, names } in self.lost_masters() {
            let mut steps = vec![CHECK_NETWORK.to_owned()];
            steps.extend(names.iter().filter_map(|name| self.advise_election(name)));
            let names = Vec::from_iter(names).join(", ");
            let problem = Finding::problem(Subject::Cluster, format!("{server} {failure} the master of {names}"));
            findings.push(Finding { next_step: Some(steps.join(" ")), ..problem });
        }
        let is_cut_off = |host: &str| self.reachability.get(host).is_some_and(|report| report.is_cut_off);
        for report in self.reachability.values().filter(|report| !report.is_cut_off) {
            let lost = Vec::from_iter(self.running_hosts_lost_by(report).into_iter().filter(|host| !is_cut_off(host)));
            if !lost.is_empty() {
                let description = format!("host {} cannot reach host {}", report.host, lost.join(", host "));
                let warning = Finding::warning(Subject::Machine(report.host.clone()), description);
                findings.push(Finding { next_step: Some(CHECK_NETWORK.to_owned()), ..warning });
            }
        }
        findings
    }

    /// Leaves out a host whose peers are all down, because that is reported as the cause.
    pub(super) fn cut_off_hosts(&self) -> Vec<&str> {
        let reports = self.reachability.values().filter(|report| report.is_cut_off);
        let reports = reports.filter(|report| !self.running_hosts_lost_by(report).is_empty());
        reports.map(|report| report.host.as_str()).collect()
    }

    /// Leaves out the masters that have been replaced, and those that fail for the caller too.
    pub(super) fn lost_masters(&self) -> Vec<LostMasters<'_>> {
        let working = self.brokers.iter().filter(|state| state.broker.is_master() && !state.is_down());
        let working = BTreeSet::from_iter(working.map(|state| (&state.broker.name, &state.broker.address)));
        let mut lost = Vec::new();
        for report in self.reachability.values() {
            for (kind, failure, masters) in [
                ("Proxy", "cannot reach", &report.unreachable_masters),
                ("NameServer", "does not list", &report.unlisted_masters),
            ] {
                let masters = masters.iter().filter(|master| working.contains(master));
                let names = BTreeSet::from_iter(masters.map(|(name, _)| name.as_str()));
                if !names.is_empty() {
                    lost.push(LostMasters { server: format!("the {kind} on host {}", report.host), failure, names });
                }
            }
        }
        lost
    }

    /// Returns the hosts that respond to the caller, but not to the host of `report`.
    fn running_hosts_lost_by<'a>(&self, report: &'a ReachabilityReport) -> Vec<&'a str> {
        let hosts = self.hosts();
        let running = hosts.iter().filter(|host| matches!(host.state, HostState::Up | HostState::Maintenance));
        let names = BTreeSet::from_iter(running.filter_map(|host| host.name));
        let lost = report.unreachable_hosts.iter().map(String::as_str);
        lost.filter(|host| names.contains(*host) || self.responds_on(host)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Availability, NameServerHealth};
    use crate::{Broker, RuntimeInfo};

    /// Returns a cluster in which each of the `running` hosts has a NameServer, and the master `of-HOST`.
    fn check(running: &[&str], reports: &[ReachabilityReport]) -> Health {
        let mut health = Health::default();
        for host in running {
            let master = Broker::new("cluster".to_owned(), format!("of-{host}"), 0, format!("{host}:1"));
            health.add_brokers(&[BrokerReport::new(&master, Ok(RuntimeInfo(BTreeMap::new())))], Some(false));
            health.namesrvs.push(NameServerHealth { address: format!("{host}:2"), brokers: Some(running.len()) });
        }
        health.add_reachability(reports.to_vec());
        health.add_reachability_findings(&[]);
        health
    }

    fn losing(host: &str, lost: &[&str]) -> ReachabilityReport {
        let unreachable_hosts = lost.iter().map(|host| (*host).to_owned()).collect();
        ReachabilityReport { host: host.to_owned(), unreachable_hosts, ..ReachabilityReport::default() }
    }

    fn master(name: &str, address: &str) -> BTreeMap<String, String> {
        [(name.to_owned(), address.to_owned())].into()
    }

    fn descriptions(health: &Health) -> Vec<&str> {
        health.findings().iter().map(|finding| finding.description.as_str()).collect()
    }

    #[test]
    fn a_cut_off_host_is_one_problem_unless_the_others_are_down() {
        let cut_off = ReachabilityReport { is_cut_off: true, ..losing("c", &["a", "b"]) };
        let health = check(&["a", "b", "c"], &[losing("a", &["c"]), losing("b", &["c"]), cut_off.clone()]);
        assert_eq!(descriptions(&health), ["host c is cut off from the other hosts, so it turns its clients away"]);
        assert_eq!(health.problems.len(), 1);
        assert_eq!(health.client_impact().summary, "Clients that reach only host c cannot send or receive");
        assert!(check(&["c"], &[cut_off]).findings().is_empty());
    }

    #[test]
    fn a_link_that_fails_in_one_direction_names_the_affected_clients() {
        let of_proxy = ReachabilityReport { unreachable_masters: master("of-b", "b:1"), ..losing("a", &["b"]) };
        let of_namesrv = ReachabilityReport { unlisted_masters: master("of-a", "a:1"), ..losing("b", &[]) };
        let health = check(&["a", "b", "c"], &[of_proxy, of_namesrv]);
        let expected = [
            "the Proxy on host a cannot reach the master of of-b",
            "the NameServer on host b does not list the master of of-a",
            "host a cannot reach host b",
        ];
        assert_eq!(descriptions(&health), expected);
        assert_eq!((health.problems.len(), health.warnings.len()), (2, 1));
        let impact = health.client_impact();
        let summary = "Clients of the Proxy on host a cannot use the broker of-b. \
                       Clients of the NameServer on host b cannot use the broker of-a";
        assert_eq!((impact.availability, impact.summary.as_str()), (Availability::Impaired, summary));
    }

    #[test]
    fn a_cut_comes_first_and_replaces_its_symptoms() {
        let mut health = check(&["a", "b", "c"], &[]);
        let [view, other] = ["view", "other"].map(|text| Finding::problem(Subject::Cluster, text));
        health.add_findings([view.clone(), other, Finding::outage(Subject::BrokerName("of-a".to_owned()), "absent")]);
        health.add_reachability([ReachabilityReport { is_cut_off: true, ..losing("c", &["a", "b"]) }]);
        health.add_reachability_findings(&[view]);
        assert!(matches!(descriptions(&health)[..], [cut, "other"] if cut.starts_with("host c is cut off")));
        assert!(!health.has_only_cut_off_namesrvs());
        health.namesrvs.drain(..2);
        assert!(health.has_only_cut_off_namesrvs());
    }

    #[test]
    fn a_cut_off_observer_blames_no_other_host() {
        let mut health = check(&["c"], &[]);
        health.add_own_reachability(&ReachabilityReport { is_cut_off: true, ..losing("c", &["a", "b"]) });
        assert!(health.client_impact().summary.ends_with("through host c, which is cut off"));
        assert!(health.findings_by_dead_host()[0].description.starts_with("host c is cut off"));
        assert!(health.advice_for_lost_link("a").is_some());
    }

    #[test]
    fn a_link_has_failed_only_if_the_lost_host_still_runs() {
        let link = check(&["a", "c"], &[losing("a", &["b"])]);
        assert!(link.links().has_failed_link() && link.advice_for_lost_link("b").unwrap().starts_with("Host c "));
        let down = check(&["a", "c"], &[losing("a", &["b"]), losing("c", &["b"])]);
        assert!(!down.links().has_failed_link() && down.advice_for_lost_link("b").is_none());
    }

    #[test]
    fn a_master_does_not_move_to_a_host_that_has_lost_one_of_its_followers() {
        let is_blocked = |report: ReachabilityReport| {
            check(&["a", "b", "c"], &[report]).links().obstacle_to_move("a", "b", &["a", "b", "c"]).is_some()
        };
        assert!(is_blocked(losing("a", &["b"])) && is_blocked(losing("c", &["b"])) && is_blocked(losing("b", &["c"])));
        assert!(!is_blocked(losing("a", &["c"])) && !is_blocked(losing("c", &["a", "b"])));
        assert!(!is_blocked(losing("b", &["other"])));
    }

    #[test]
    fn only_a_replica_that_all_hosts_reach_is_advised_as_master() {
        let mut health = check(&["a", "b", "c"], &[losing("a", &["b"]), losing("b", &["a"])]);
        for (id, address, is_advised) in [(1, "a:3", false), (2, "c:3", true)] {
            let slave = Broker::new("cluster".to_owned(), "of-b".to_owned(), id, address.to_owned());
            health.add_brokers(&[BrokerReport::new(&slave, Ok(RuntimeInfo(BTreeMap::new())))], Some(false));
            health.electable.insert(address.to_owned());
            assert_eq!(health.advise_election("of-b").is_some(), is_advised);
        }
    }

    #[test]
    fn a_host_that_is_down_and_a_master_that_was_replaced_are_no_failed_links() {
        let report = ReachabilityReport { unreachable_masters: master("of-b", "c:1"), ..losing("a", &["c"]) };
        let health = check(&["a", "b"], &[report]);
        assert!(health.findings().is_empty(), "{:?}", health.findings());
        assert_eq!(health.client_impact().availability, Availability::Available);
    }
}
