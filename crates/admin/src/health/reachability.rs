//! What the hosts report that they cannot reach. The caller may reach servers that a Proxy or NameServer does not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqcontainer_protocol::body::reachability::ReachabilityReport;
use mqcontainer_protocol::codes::own;

use super::{Finding, Health, HostState, Subject};
use crate::client::{command, concurrently};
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

impl AdminClient {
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

    /// Describes each host that is cut off, each master that some clients cannot use, and each other failed link.
    pub(super) fn check_reachability(&self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.cut_off_hosts().into_iter().map(|host| {
            let description = format!("host {host} is cut off from the other hosts, so it turns its clients away");
            Finding::problem(Subject::Machine(host.to_owned()), description)
        }));
        for LostMasters { server, failure, names } in self.lost_masters() {
            let names = Vec::from_iter(names).join(", ");
            findings.push(Finding::problem(Subject::Cluster, format!("{server} {failure} the master of {names}")));
        }
        let is_cut_off = |host: &str| self.reachability.get(host).is_some_and(|report| report.is_cut_off);
        for report in self.reachability.values().filter(|report| !report.is_cut_off) {
            let lost = Vec::from_iter(self.running_hosts_lost_by(report).into_iter().filter(|host| !is_cut_off(host)));
            if !lost.is_empty() {
                let description = format!("host {} cannot reach host {}", report.host, lost.join(", host "));
                findings.push(Finding::warning(Subject::Machine(report.host.clone()), description));
            }
        }
        let advise = |finding| Finding { next_step: Some(CHECK_NETWORK.to_owned()), ..finding };
        findings.into_iter().map(advise).collect()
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
    use crate::health::{Availability, BrokerReport, NameServerHealth};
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
        health.add_findings(health.check_reachability());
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
    fn a_host_that_is_down_and_a_master_that_was_replaced_are_no_failed_links() {
        let report = ReachabilityReport { unreachable_masters: master("of-b", "c:1"), ..losing("a", &["c"]) };
        let health = check(&["a", "b"], &[report]);
        assert!(health.findings().is_empty(), "{:?}", health.findings());
        assert_eq!(health.client_impact().availability, Availability::Available);
    }
}
