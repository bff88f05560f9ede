//! The standby hosts. They register nowhere, so the masters report their lag. Whatever is wrong with one is a warning.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::standby::StandbyLag;
use mqcontainer_protocol::headers::operations::runtime_key;
use serde::Serialize;

use super::hosts::Listing;
use super::missing::UNKNOWN_ID;
use super::{BrokerReport, Finding, Health, Subject};
use crate::{AdminClient, Broker};

/// A connected standby is reported once its lag exceeds this.
const LAG_SECONDS_MAX: f64 = 60.0;

/// A standby host, as the masters see it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct StandbyHealth {
    /// The name in the cluster file.
    pub host: Option<String>,
    /// The IP address or DNS name.
    pub address: String,
    /// Whether it replicates from every master that has reported.
    pub is_connected: bool,
    /// The highest lag of its brokers.
    pub lag_seconds: f64,
    /// Whether the lag may be higher, because a broker has not caught up with its present master.
    pub is_lower_bound: bool,
    /// What the master of each broker name has reported.
    #[serde(skip)]
    pub brokers: BTreeMap<String, StandbyLag>,
}

impl StandbyHealth {
    fn new(address: String, brokers: BTreeMap<String, StandbyLag>, listings: &[Listing]) -> StandbyHealth {
        let lag_millis = brokers.values().map(|lag| lag.lag_millis.max(0).unsigned_abs()).max().unwrap_or(0);
        StandbyHealth {
            host: listings.iter().find(|it| it.host.address == address).map(|it| it.host.name.clone()),
            address,
            is_connected: brokers.values().all(|lag| lag.is_connected),
            lag_seconds: std::time::Duration::from_millis(lag_millis).as_secs_f64(),
            is_lower_bound: brokers.values().any(|lag| lag.is_lower_bound),
            brokers,
        }
    }

    /// Returns the host's name, or else its address.
    pub fn label(&self) -> &str {
        self.host.as_deref().unwrap_or(&self.address)
    }

    /// Returns the lag as text, such as "at least 2.5 s".
    pub fn lag_text(&self) -> String {
        format!("{}{:.1} s", if self.is_lower_bound { "at least " } else { "" }, self.lag_seconds)
    }

    fn warning(&self) -> Option<Finding> {
        let absent = Vec::from_iter(self.brokers.iter().filter(|(_, lag)| !lag.is_connected).map(|(name, _)| &**name));
        let (host, lag) = (self.label(), self.lag_text());
        let description = if absent.len() == self.brokers.len() {
            format!(
                "the standby {host} is absent, and {lag} behind; check that it runs, and the link between the sites"
            )
        } else if !absent.is_empty() {
            format!("the standby {host} does not copy {}, and is {lag} behind; see its /readyz", absent.join(", "))
        } else if self.is_lower_bound {
            format!("the standby {host} is catching up, and {lag} behind")
        } else if self.lag_seconds > LAG_SECONDS_MAX {
            format!("the standby {host} is {lag} behind; check its disk, and the bandwidth between the sites")
        } else {
            return None;
        };
        Some(Finding::warning(Subject::Cluster, description))
    }
}

fn standbys_of(reports: &[BrokerReport], listings: &[Listing]) -> Vec<StandbyHealth> {
    let mut by_address: BTreeMap<String, BTreeMap<String, StandbyLag>> = BTreeMap::new();
    for report in reports {
        let json = report.runtime.as_ref().ok().and_then(|runtime| runtime.0.get(runtime_key::STANDBYS));
        let lags: Vec<StandbyLag> = json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        for lag in lags {
            by_address.entry(lag.host.clone()).or_default().insert(report.broker.name.clone(), lag);
        }
    }
    by_address.into_iter().map(|(address, brokers)| StandbyHealth::new(address, brokers, listings)).collect()
}

impl AdminClient {
    /// Adds the standbys and their warnings. Only the replicas that do not replicate are asked, for their reason.
    pub(super) async fn check_standbys(&self, health: &mut Health, reports: &[BrokerReport], listings: &[Listing]) {
        let standbys = standbys_of(reports, listings);
        health.add_findings(standbys.iter().filter_map(StandbyHealth::warning));
        let mut absent = Vec::new();
        for standby in &standbys {
            let Some(Listing { cluster, host }) = listings.iter().find(|it| it.host.address == standby.address) else {
                continue;
            };
            let replicas = host.replicas.iter();
            let replicas = replicas.filter(|(name, _)| standby.brokers.get(*name).is_some_and(|lag| !lag.is_connected));
            absent
                .extend(replicas.map(|(name, at)| Broker::new(cluster.clone(), name.clone(), UNKNOWN_ID, at.clone())));
        }
        let reports = self.fetch_absent_replicas(&Vec::from_iter(&absent)).await;
        for report in health.keep_running(reports) {
            let reason = report.runtime.as_ref().ok().and_then(|runtime| runtime.0.get(runtime_key::WAITS_FOR));
            health.add_findings(reason.map(|reason| Finding::warning(Subject::Cluster, format!("{report} {reason}"))));
        }
        health.standbys = standbys;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FindingKind;

    /// Each broker is given by its lag in milliseconds, and whether it is connected and has caught up once.
    fn warning(brokers: &[(i64, bool, bool)]) -> Option<String> {
        let lags = brokers.iter().zip(["a", "b"]).map(|(&(lag_millis, is_connected, is_known), name)| {
            (name.to_owned(), StandbyLag { lag_millis, is_connected, is_lower_bound: !is_known, ..Default::default() })
        });
        let finding = StandbyHealth::new("far".to_owned(), lags.collect(), &[]).warning()?;
        assert_eq!(finding.kind, FindingKind::Warning);
        finding.description.split(';').next().map(str::to_owned)
    }

    #[test]
    fn a_standby_is_judged_by_its_worst_broker_and_is_never_a_problem() {
        let healthy = (200, true, true);
        assert_eq!(warning(&[healthy, healthy]), None);
        for (brokers, expected) in [
            ([(0, false, true), (2_500, false, false)], "the standby far is absent, and at least 2.5 s behind"),
            ([healthy, (9_000, false, true)], "the standby far does not copy b, and is 9.0 s behind"),
            ([healthy, (1_000, true, false)], "the standby far is catching up, and at least 1.0 s behind"),
            ([healthy, (61_000, true, true)], "the standby far is 61.0 s behind"),
        ] {
            assert_eq!(warning(&brokers).as_deref(), Some(expected));
        }
    }
}
