//! The rules that turn the reports of a cluster's servers into problems and warnings.

use std::str::FromStr;

use chrono::DateTime;

use super::{ControllersReport, Health, Report};
use crate::admin::{Error, RuntimeInfo, WritePermissions};
use crate::protocol::body::controller::ReplicasInfo;
use crate::protocol::headers::operations::runtime_key;
use crate::protocol::ids::Millis;

/// The disk usage at which a broker rejects sends, unless it is configured with `diskSpaceWarningLevelRatio`.
const DISK_FULL_PERCENT: f64 = 90.0;
/// A process is reported once it uses this share of its connection limit.
const CONNECTIONS_PERCENT_MAX: i64 = 90;
/// A certificate is reported this long before it expires, as by the alert `CertificateExpiring`.
const CERTIFICATE_DAYS_MIN: i64 = 30;

impl Report {
    fn setting<T: FromStr>(&self, key: &str) -> Option<T> {
        self.config.get(key)?.parse().ok()
    }

    fn statistic<T: FromStr>(&self, key: &str) -> Option<T> {
        self.runtime.as_ref().ok()?.get(key)
    }

    /// Returns why a master says that it rejects sends.
    fn send_refusal(&self) -> Option<&String> {
        let reason = self.runtime.as_ref().ok()?.0.get(runtime_key::SEND_REFUSAL)?;
        (self.broker.is_master() && !reason.is_empty()).then_some(reason)
    }

    /// Returns the number of replicas, including the master, that the configuration or the Controller requires.
    fn required_replicas(&self) -> Option<usize> {
        if self.setting("enableDLegerCommitLog") == Some(true) {
            return Some(self.config.get("dLegerPeers")?.split(';').filter(|peer| !peer.is_empty()).count());
        }
        let known = self.known_replicas().filter(|_| self.setting("enableControllerMode") == Some(true));
        known.max(self.setting("totalReplicas"))
    }

    /// Returns the number of replicas, including itself, that a master knows of.
    pub(super) fn known_replicas(&self) -> Option<usize> {
        self.statistic(runtime_key::SLAVES_EXPECTED).map(|slaves: usize| slaves.saturating_add(1))
    }
}

impl Health {
    /// Checks one broker name. `reports` is sorted by broker id, and `replicas` is what its Controller knows.
    pub(super) fn check_group(
        &mut self,
        reports: &[Report],
        replicas: Option<&ReplicasInfo>,
        permissions: &WritePermissions,
    ) {
        let Some(primary) = reports.first() else { return };
        let name = &primary.broker.name;
        self.check_brokers(reports);
        if !primary.broker.is_master() {
            self.problems.push(format!("{name} has no master, so it accepts no messages"));
        } else if permissions.is_disputed(name) {
            self.warnings.push(format!(
                "{name} is writable on only some NameServers; repeat \"mqcontainer broker drain\" or \"resume\" with all of them"
            ));
        } else if !permissions.is_writable(name) {
            self.warnings.push(format!(
                "{name} has no write permission, so producers avoid it; \"mqcontainer broker resume {name}\" restores it"
            ));
        }
        self.check_replicas_exist(primary, reports.len(), replicas);
        if let Some(replication) = &primary.replication {
            let slaves = reports.len() - 1;
            let in_sync = replication.ha_connection_info.iter().filter(|slave| slave.in_sync).count();
            if !replication.master {
                self.problems.push(format!("{} is registered as a master but acts as a slave", primary.broker));
            } else if in_sync < slaves {
                self.problems.push(format!("only {in_sync} of the {slaves} slaves of {name} are in sync"));
            }
        }
    }

    /// Checks a broker name that a Controller knows, but the NameServers do not.
    pub(super) fn check_unregistered_group(&mut self, name: &str, replicas: &ReplicasInfo) {
        // The Controllers may also serve brokers that register with other NameServers.
        if replicas.master_broker_id.is_some() {
            self.warnings.push(format!("the Controller knows a master of {name}, which is not registered here"));
        } else {
            self.missing_replicas += replicas.in_sync_replicas.len() + replicas.not_in_sync_replicas.len();
            self.problems.push(format!(
                "{name} has no master, so its messages are unavailable; \"mqcontainer broker show {name} --controller \
                 ADDRESS\" lists its replicas, and \"broker forget\" with --all removes a retired name"
            ));
        }
    }

    /// Checks each broker of one name by itself.
    pub(super) fn check_brokers(&mut self, reports: &[Report]) {
        let Some(primary) = reports.first() else { return };
        let disk_full_percent = primary.setting("diskSpaceWarningLevelRatio").unwrap_or(DISK_FULL_PERCENT);
        for report in reports {
            self.check_broker(report, disk_full_percent);
        }
    }

    fn check_broker(&mut self, report: &Report, disk_full_percent: f64) {
        let broker = &report.broker;
        let disk_percent = 100.0 * report.runtime.as_ref().ok().and_then(RuntimeInfo::disk_used_ratio).unwrap_or(0.0);
        match &report.runtime {
            Err(error) if error.is_denial() => self.not_checked.push(error.to_string()),
            Err(error) => self.problems.push(error.to_string()),
            Ok(_) if report.config.is_empty() => {
                self.not_checked.push(format!("{broker} does not show its configuration, which names its replicas"));
            }
            Ok(_) => {}
        }
        if disk_percent >= disk_full_percent {
            self.problems.push(format!("the disk of {broker} is {disk_percent:.0}% full, so it accepts no messages"));
        } else if let Some(reason) = report.send_refusal() {
            self.problems.push(format!("{broker} accepts no messages, because {reason}"));
        }
        if let Ok(runtime) = &report.runtime {
            self.problems.extend(runtime.0.get(runtime_key::WAITS_FOR).map(|reason| format!("{broker} {reason}")));
            self.check_held_expiry(broker, runtime);
            self.check_archive(broker, runtime);
        }
    }

    fn check_replicas_exist(&mut self, primary: &Report, registered: usize, replicas: Option<&ReplicasInfo>) {
        let name = &primary.broker.name;
        let known = replicas.iter().flat_map(|info| info.in_sync_replicas.iter().chain(&info.not_in_sync_replicas));
        let expected = known.clone().count().max(primary.required_replicas().unwrap_or(0));
        self.missing_replicas += expected.saturating_sub(registered);
        let dead: Vec<_> = known.filter(|replica| !replica.alive).collect();
        let is_more_than_registered = |count: &usize| *count > registered;
        if !dead.is_empty() {
            self.problems.extend(dead.into_iter().map(|replica| {
                format!(
                    "replica {id} of {name} ({}) is down; if it will not return, run \"mqcontainer broker forget {name} \
                     --id {id}\"",
                    replica.broker_address,
                    id = replica.broker_id
                )
            }));
        } else if let Some(required) = primary.required_replicas().filter(is_more_than_registered) {
            self.problems.push(format!("only {registered} of the {required} replicas of {name} are registered"));
        } else if let Some(known) = primary.known_replicas().filter(is_more_than_registered) {
            // The slave may have been removed on purpose.
            self.warnings.push(format!(
                "{name} has had {known} replicas since its master started, but has {registered} now; set totalReplicas \
                 to the number that it needs"
            ));
        }
    }

    /// Checks one group of Controllers. `users` are the reports of the brokers that use them.
    pub(super) fn check_controllers(&mut self, controllers: &ControllersReport, users: &[&Report]) {
        // Only mqcontainer brokers say whether they reach the leader.
        let views: Vec<bool> =
            users.iter().filter_map(|user| user.statistic(runtime_key::REACHES_CONTROLLER)).collect();
        let is_any_reachable = controllers.unreachable.len() < controllers.count;
        if is_any_reachable {
            self.problems.extend(controllers.unreachable.iter().map(Error::to_string));
        }
        match &controllers.replicas {
            _ if !views.is_empty() && !views.contains(&true) => {
                self.problems.push(
                    "no broker reaches a Controller that leads, so no failover is possible; /readyz of each \
                     running Controller says what it waits for and how to go on"
                        .to_owned(),
                );
            }
            Ok(_) => {}
            // A refusal shows that the Controller is running, and the brokers have reported the rest.
            Err(error) if error.is_denial() && !views.is_empty() => {}
            // The Controllers' port is often closed to clients.
            Err(error) if error.is_denial() || !is_any_reachable => {
                self.not_checked.push(format!("the Controllers cannot be queried from here: {error}"));
            }
            Err(error) => self.problems.push(error.to_string()),
        }
    }

    /// Checks the processes that host the brokers.
    pub(super) fn check_processes(&mut self, reports: &[Report], now: Millis) {
        for Report { broker, process, .. } in reports {
            let Some(process) = process else { continue };
            if process.connections.saturating_mul(100)
                >= process.connection_limit.saturating_mul(CONNECTIONS_PERCENT_MAX)
            {
                self.warnings.push(format!(
                    "the process of {broker} uses {} of its {} connections, and refuses new clients at the limit; raise \
                     limits.connections and the limit of open files",
                    process.connections, process.connection_limit
                ));
            }
            let Some(expiry) = process.certificate_expires_at.and_then(DateTime::from_timestamp_secs) else { continue };
            let state = match Millis(expiry.timestamp_millis()).since(now) {
                ..0 => "has expired".to_owned(),
                millis if millis < CERTIFICATE_DAYS_MIN * 86_400_000 => {
                    format!("expires within {CERTIFICATE_DAYS_MIN} days")
                }
                _ => continue,
            };
            self.warnings
                .push(format!("a TLS certificate of the process of {broker} {state} ({expiry}); replace its file"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::admin::Broker;
    use crate::protocol::body::controller::ReplicaIdentity;
    use crate::protocol::body::stats::{HaConnectionRuntimeInfo, HaRuntimeInfo};
    use crate::protocol::codes::response;
    use crate::protocol::headers::operations::ProcessStatus;

    fn table(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// Builds the report of the broker with id `id` in replica group `a`.
    fn report(id: i64, disk_used_ratio: &str) -> Report {
        let broker = Broker { cluster: "c".into(), name: "a".into(), id, address: format!("host:{id}") };
        let runtime = Ok(RuntimeInfo(table(&[("commitLogDiskRatio", disk_used_ratio)])));
        Report { broker, runtime, replication: None, config: table(&[("brokerPermission", "6")]), process: None }
    }

    /// Builds a master's report. `in_sync` has one flag for each connected slave.
    fn master_report(in_sync: &[bool], config: &[(&str, &str)]) -> Report {
        let slave = |in_sync: &bool| HaConnectionRuntimeInfo { in_sync: *in_sync, ..Default::default() };
        let ha_connection_info = in_sync.iter().map(slave).collect();
        let replication = Some(HaRuntimeInfo { master: true, ha_connection_info, ..Default::default() });
        Report { replication, config: table(&[&[("brokerPermission", "6")], config].concat()), ..report(0, "0.5") }
    }

    fn reporting(key: &str, value: &str, report: Report) -> Report {
        Report { runtime: Ok(RuntimeInfo(table(&[(key, value)]))), ..report }
    }

    fn health_of_group(reports: &[Report], replicas: Option<&ReplicasInfo>) -> Health {
        let mut health = Health::default();
        health.check_group(reports, replicas, &WritePermissions::default());
        health
    }

    fn problems_of_group(reports: &[Report]) -> Vec<String> {
        health_of_group(reports, None).problems
    }

    #[test]
    fn a_master_with_its_slave_in_sync_is_healthy() {
        assert!(problems_of_group(&[master_report(&[true], &[("totalReplicas", "2")]), report(1, "0.89")]).is_empty());
    }

    #[test]
    fn each_fault_is_reported_as_exactly_one_problem() {
        let dledger = [("enableDLegerCommitLog", "true"), ("dLegerPeers", "n0-a:1;n1-a:2;n2-a:3")];
        for (reports, problem) in [
            (vec![report(1, "0.5")], "a has no master, so it accepts no messages"),
            (vec![report(0, "0.95")], "the disk of a (host:0) is 95% full, so it accepts no messages"),
            (vec![master_report(&[false], &[]), report(1, "0.5")], "only 0 of the 1 slaves of a are in sync"),
            (vec![master_report(&[], &[]), report(1, "0.5")], "only 0 of the 1 slaves of a are in sync"),
            (vec![master_report(&[], &[("totalReplicas", "2")])], "only 1 of the 2 replicas of a are registered"),
            (vec![master_report(&[true], &dledger), report(2, "0.5")], "only 2 of the 3 replicas of a are registered"),
            (
                vec![reporting(runtime_key::SEND_REFUSAL, "its store has failed", report(0, "0"))],
                "a (host:0) accepts no messages, because its store has failed",
            ),
            (
                vec![reporting(
                    runtime_key::SLAVES_EXPECTED,
                    "2",
                    master_report(&[], &[("enableControllerMode", "true")]),
                )],
                "only 1 of the 3 replicas of a are registered",
            ),
        ] {
            assert_eq!(problems_of_group(&reports), [problem]);
        }
    }

    #[test]
    fn a_replica_that_the_controller_misses_is_named() {
        let dead = ReplicaIdentity { broker_id: 2, broker_address: "host:2".into(), ..Default::default() };
        let replicas = ReplicasInfo { not_in_sync_replicas: vec![dead], ..Default::default() };
        let [problem] = health_of_group(&[master_report(&[], &[])], Some(&replicas)).problems.try_into().unwrap();
        assert!(problem.starts_with("replica 2 of a (host:2) is down") && problem.contains("forget a --id 2"));
    }

    #[test]
    fn a_slave_that_no_setting_requires_is_missed_with_a_warning() {
        let health = health_of_group(&[reporting(runtime_key::SLAVES_EXPECTED, "1", master_report(&[], &[]))], None);
        assert_eq!((health.problems.len(), health.warnings.len()), (0, 1));
    }

    #[test]
    fn a_refused_query_is_a_check_that_was_not_made() {
        let refusal =
            Error::Rejected { server: "a".into(), request: 0, code: response::NO_PERMISSION, remark: "no".into() };
        let health = health_of_group(&[Report { runtime: Err(refusal), ..report(0, "0") }], None);
        assert_eq!((health.problems.len(), health.not_checked.len()), (0, 1));
    }

    #[test]
    fn controllers_count_as_down_unless_only_this_machine_cannot_reach_them() {
        let counts = |unreachable: usize, reaches_controller| {
            let error = Error::invalid("no response");
            let replicas = if unreachable == 1 { Ok(BTreeMap::new()) } else { Err(error.clone()) };
            let broker = reporting(runtime_key::REACHES_CONTROLLER, reaches_controller, report(0, "0"));
            let mut health = Health::default();
            health.check_controllers(
                &ControllersReport { count: 3, unreachable: vec![error; unreachable], replicas },
                &[&broker],
            );
            (health.problems.len(), health.not_checked.len())
        };
        assert_eq!(counts(1, "true"), (1, 0));
        assert_eq!(counts(2, "false"), (3, 0));
        assert_eq!(counts(3, "false"), (1, 0));
        assert_eq!(counts(3, "true"), (0, 1));
    }

    #[test]
    fn connections_near_the_limit_and_an_expiring_certificate_are_warnings() {
        let warnings = |connections, days_left: i64| {
            let certificate_expires_at = Some(days_left * 86_400);
            let process =
                ProcessStatus { connections, connection_limit: 100, certificate_expires_at, ..Default::default() };
            let mut health = Health::default();
            health.check_processes(&[Report { process: Some(process), ..report(0, "0") }], Millis(0));
            health.warnings.concat()
        };
        assert_eq!(warnings(89, 31), "");
        assert!(warnings(90, 31).contains("90 of its 100 connections"));
        assert!(warnings(0, 29).contains("expires within 30 days"));
        assert!(warnings(0, -1).contains("has expired"));
    }
}
