//! The next step for replicas that are down. It depends on their hosts, which are known only when a check is complete.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::codes::response::SYSTEM_BUSY;

use super::{Activity, Health, HostHealth, HostState, Subject};
use crate::Error;
use crate::brokers::host_of;

/// Part of the remark with which a broker rejects requests until it has opened its store.
const STARTING: &str = " is starting";

impl Health {
    /// Records it if `error` shows that nothing listens at `address` on a reachable machine, or that a broker starts there.
    pub(super) fn note_refusal(&mut self, address: &str, error: Option<&Error>) {
        match error {
            Some(Error::Unreachable { source, .. }) if source.is_refused() => {
                self.refusing_hosts.insert(host_of(address).to_owned());
            }
            Some(Error::Rejected { code: SYSTEM_BUSY, remark, .. }) if remark.contains(STARTING) => {
                self.starting_replicas.insert(address.to_owned());
            }
            _ => {}
        }
    }

    /// Returns whether a host, given by its name or address, has refused a connection and has no server that responds.
    pub(super) fn is_stopped(&self, host: &str) -> bool {
        let mut addresses = self.refusing_hosts.iter().filter(|it| *it == host || self.name_of_host(it) == Some(host));
        addresses.any(|address| !self.responds_on(address))
    }

    /// Gives a next step to each finding that only says that replicas are down.
    pub(super) fn add_steps_for_outages(&mut self) {
        let mut findings = self.findings.clone();
        let hosts = self.hosts();
        for finding in findings.iter_mut().filter(|finding| finding.is_outage && finding.next_step.is_none()) {
            if let Subject::BrokerName(name) = &finding.subject {
                finding.next_step = Some(self.step_for_outage(name, &hosts));
            }
        }
        self.replace_findings(findings);
    }

    fn step_for_outage(&self, name: &str, hosts: &[HostHealth<'_>]) -> String {
        let (mut steps, mut stopped_at, mut reloads) = (Vec::new(), Vec::new(), Vec::new());
        for host in hosts {
            for replica in host.replicas.iter().filter(|replica| replica.broker.name == name) {
                let address = &replica.broker.address;
                let place = host.name.map_or_else(|| format!("at {address}"), |it| format!("on host {it} ({address})"));
                let is_registered = self.brokers.iter().any(|state| state.broker == *replica.broker);
                match (replica.activity, reload_of(host)) {
                    (Activity::Master | Activity::Slave, _) => {}
                    (Activity::Waiting, _) => {
                        steps.push(format!("The replica {place} runs, and its /readyz says what it waits for."));
                    }
                    (Activity::Down, _) if self.starting_replicas.contains(address) => {
                        steps.push(format!("The replica {place} is starting, and its /readyz shows the progress."));
                    }
                    (Activity::Down, Some(reload)) if !is_registered => {
                        stopped_at.push(place);
                        reloads.push(reload.to_string());
                    }
                    (Activity::Down, _) => {
                        steps.push(format!("Read the log of {name} {place}, and start it or replace its host."));
                    }
                }
            }
        }
        if !reloads.is_empty() {
            let (places, commands) = (stopped_at.join(" and "), reloads.join(" and "));
            // A replica opens its port a moment after its host, so silence does not show why it is absent.
            steps.push(format!("It does not respond {places}. If it was removed or has failed, run {commands}."));
        }
        if steps.is_empty() {
            return format!("Start the other replicas of {name}. If they run, their /readyz says what they wait for.");
        }
        steps.join(" ")
    }
}

/// Returns the command that reloads a host, if it runs. With the address of its admin port, that needs no file.
fn reload_of(host: &HostHealth<'_>) -> Option<Advice> {
    match (host.name, host.reports().find_map(|report| report.container.as_deref())) {
        _ if !matches!(host.state, HostState::Up | HostState::Maintenance) => None,
        (Some(name), Some(address)) => Some(Advice::reload_host_at(name, address)),
        (Some(name), None) => Some(Advice::reload_host(name)),
        (None, address) => address.map(Advice::reload_at),
    }
}
