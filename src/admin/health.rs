//! The health of a cluster: what its servers report, and the pure rules that turn these reports into problems.

use std::collections::BTreeMap;

use serde::Serialize;

use super::brokers::replica_groups;
use super::client::{command, concurrently, decode_body};
use super::{AdminClient, Broker, Error, ReplicaGroup, RuntimeInfo};
use crate::protocol::body::stats::HaRuntimeInfo;
use crate::protocol::codes::{request, response};

/// The disk usage at which a broker rejects sends, unless it is configured with `diskSpaceWarningLevelRatio`.
const DISK_FULL_PERCENT: f64 = 90.0;

/// The state of a cluster.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Health {
    /// One sentence for each problem. The cluster is healthy if there is none.
    pub problems: Vec<String>,
    /// The NameServers that the client was given.
    pub namesrvs: Vec<NameServerHealth>,
    /// The registered masters and slaves, sorted by name and id.
    pub brokers: Vec<BrokerHealth>,
}

/// The state of a NameServer.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NameServerHealth {
    /// The address.
    pub address: String,
    /// The number of registered masters and slaves, or `None` if the NameServer did not respond.
    pub brokers: Option<usize>,
}

/// The state of a master or slave. A value is `None` if the broker did not report it.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BrokerHealth {
    /// The broker.
    #[serde(flatten)]
    pub broker: Broker,
    /// Whether the broker reported its statistics.
    pub is_reachable: bool,
    /// Whether the broker responded, but denied the caller access to its statistics.
    #[serde(skip)]
    pub is_denied: bool,
    /// The RocketMQ version, such as `V5_5_0`.
    pub version: Option<String>,
    /// Messages stored per second.
    pub put_rate: Option<f64>,
    /// Messages delivered per second.
    pub get_rate: Option<f64>,
    /// The used share of the commit log's disk, from 0 to 1.
    pub disk_used_ratio: Option<f64>,
    /// For a slave, the number of bytes by which its commit log is behind its master's.
    pub replication_lag_bytes: Option<i64>,
}

/// What one broker reported. Only masters are asked for their replication status and configuration.
struct Report {
    broker: Broker,
    /// The broker's runtime statistics, or the error of the query that failed.
    runtime: Result<RuntimeInfo, Error>,
    replication: Option<HaRuntimeInfo>,
    config: BTreeMap<String, String>,
}

impl AdminClient {
    /// Checks every NameServer and every registered broker. A broker that has stopped is no longer registered, so it is
    /// noticed only if its replica group is left without a master, or with fewer members than the master's
    /// `totalReplicas` or `dLegerPeers` specifies.
    ///
    /// # Errors
    /// No NameServer responds.
    pub async fn health(&self) -> Result<Health, Error> {
        let namesrv_views =
            concurrently(self.namesrvs().iter().map(|address| self.fetch_registered_groups(address)).collect()).await;
        let count_brokers = |groups: &Vec<ReplicaGroup>| groups.iter().flat_map(ReplicaGroup::members).count();
        // The NameServer that lists the most brokers is the reference for the others.
        let Some(groups) = namesrv_views.iter().flatten().max_by_key(|groups| count_brokers(groups)) else {
            return Err(super::client::namesrv_error(namesrv_views.into_iter().filter_map(Result::err).collect()));
        };
        let mut health = Health { problems: Vec::new(), namesrvs: Vec::new(), brokers: Vec::new() };
        for (address, view) in self.namesrvs().iter().zip(&namesrv_views) {
            health
                .namesrvs
                .push(NameServerHealth { address: address.clone(), brokers: view.as_ref().ok().map(count_brokers) });
            match view {
                Err(error) => health.problems.push(error.to_string()),
                Ok(view) if view != groups => {
                    health
                        .problems
                        .push(format!("NameServer {address} lists other brokers than the other NameServers"));
                }
                Ok(_) => {}
            }
        }
        if groups.is_empty() {
            health.problems.push("no broker is registered".to_owned());
        }
        let members = groups.iter().flat_map(ReplicaGroup::members);
        let reports = concurrently(members.map(|broker| self.fetch_report(broker)).collect()).await;
        for reports in reports.chunk_by(|a, b| a.broker.name == b.broker.name) {
            health.problems.extend(problems_of_group(reports));
            health.brokers.extend(reports.iter().map(|report| broker_health(report, &reports[0])));
        }
        Ok(health)
    }

    /// Returns the replica groups that are registered with one NameServer.
    async fn fetch_registered_groups(&self, namesrv: &str) -> Result<Vec<ReplicaGroup>, Error> {
        let response = self.call_namesrv(namesrv, command(request::GET_BROKER_CLUSTER_INFO, |_| ())).await?;
        decode_body(&namesrv, &response).map(replica_groups)
    }

    /// Queries one broker. If it does not respond to one of the queries, the report's `runtime` holds that error.
    async fn fetch_report(&self, broker: &Broker) -> Report {
        let runtime = self.runtime_info(broker).await;
        let mut report = Report { broker: broker.clone(), runtime, replication: None, config: BTreeMap::new() };
        if broker.is_master() && report.runtime.is_ok() {
            // An error response to these two queries is ignored, because a Java DLedger broker has no replication
            // status, and a user may lack the right to see the configuration.
            let (replication, config) = tokio::join!(self.ha_status(broker), self.broker_config(broker));
            for error in [replication.as_ref().err(), config.as_ref().err()].into_iter().flatten() {
                if error.response_code().is_none() {
                    report.runtime = Err(error.clone());
                }
            }
            (report.replication, report.config) = (replication.ok(), config.unwrap_or_default());
        }
        report
    }
}

/// Summarizes one broker. `primary` is the report of its group's master or, if there is none, of its first slave.
fn broker_health(report: &Report, primary: &Report) -> BrokerHealth {
    let runtime = report.runtime.as_ref().ok();
    let log_end = |report: &Report| report.runtime.as_ref().ok()?.commit_log_max_offset();
    let is_slave_with_master = primary.broker.is_master() && !report.broker.is_master();
    let log_ends = log_end(primary).zip(log_end(report)).filter(|_| is_slave_with_master);
    BrokerHealth {
        broker: report.broker.clone(),
        is_reachable: runtime.is_some(),
        is_denied: matches!(report.runtime, Err(Error::Rejected { code: response::NO_PERMISSION, .. })),
        version: runtime.and_then(|runtime| runtime.get("brokerVersionDesc")),
        put_rate: runtime.and_then(RuntimeInfo::put_rate),
        get_rate: runtime.and_then(RuntimeInfo::get_rate),
        disk_used_ratio: runtime.and_then(RuntimeInfo::disk_used_ratio),
        replication_lag_bytes: log_ends.map(|(master, slave)| master.saturating_sub(slave).max(0)),
    }
}

/// Returns the problems of one replica group, whose reports are sorted by broker id.
fn problems_of_group(reports: &[Report]) -> Vec<String> {
    let Some((primary, slaves)) = reports.split_first() else { return Vec::new() };
    let (name, mut problems) = (&primary.broker.name, Vec::new());
    let setting = |key: &str| primary.config.get(key).map(String::as_str);
    let disk_full_percent = setting("diskSpaceWarningLevelRatio").and_then(|percent| percent.parse().ok());
    for Report { broker, runtime, .. } in reports {
        match runtime.as_ref().map(|runtime| 100.0 * runtime.disk_used_ratio().unwrap_or(0.0)) {
            Err(error) => problems.push(error.to_string()),
            Ok(percent) if percent >= disk_full_percent.unwrap_or(DISK_FULL_PERCENT) => {
                problems.push(format!("the disk of {broker} is {percent:.0}% full, so it accepts no messages"));
            }
            Ok(_) => {}
        }
    }
    if !primary.broker.is_master() {
        problems.push(format!("{name} has no master, so it accepts no messages"));
    }
    let expected = match setting("enableDLegerCommitLog") {
        Some("true") => setting("dLegerPeers").map(|peers| peers.split(';').filter(|peer| !peer.is_empty()).count()),
        _ => setting("totalReplicas").and_then(|total| total.parse().ok()),
    };
    if let Some(expected) = expected.filter(|expected| *expected > reports.len()) {
        problems.push(format!("only {} of the {expected} replicas of {name} are registered", reports.len()));
    }
    if let Some(replication) = &primary.replication {
        let in_sync = replication.ha_connection_info.iter().filter(|slave| slave.in_sync).count();
        if !replication.master {
            problems.push(format!("{} is registered as a master but acts as a slave", primary.broker));
        } else if in_sync < slaves.len() {
            problems.push(format!("only {in_sync} of the {} slaves of {name} are in sync", slaves.len()));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::body::stats::HaConnectionRuntimeInfo;

    fn table(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// Builds the report of the broker with id `id` in replica group `a`.
    fn report(id: i64, disk_used_ratio: &str) -> Report {
        let broker = Broker { cluster: "c".into(), name: "a".into(), id, address: format!("host:{id}") };
        let runtime = Ok(RuntimeInfo(table(&[("commitLogDiskRatio", disk_used_ratio)])));
        Report { broker, runtime, replication: None, config: BTreeMap::new() }
    }

    /// Builds a master's report. `in_sync` has one flag for each connected slave.
    fn master_report(in_sync: &[bool], config: &[(&str, &str)]) -> Report {
        let slave = |in_sync: &bool| HaConnectionRuntimeInfo { in_sync: *in_sync, ..Default::default() };
        let ha_connection_info = in_sync.iter().map(slave).collect();
        let replication = Some(HaRuntimeInfo { master: true, ha_connection_info, ..Default::default() });
        Report { replication, config: table(config), ..report(0, "0.5") }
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
        ] {
            assert_eq!(problems_of_group(&reports), [problem]);
        }
    }
}
