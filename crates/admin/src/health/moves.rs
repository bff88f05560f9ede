//! Recognizes a check that has caught a master on the move. The servers are not asked at the same instant, and the former
//! master registers again only after a delay, so such a check finds replicas missing or out of sync that are neither.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer_protocol::body::condition::Participation;
use mqcontainer_protocol::headers::operations::runtime_key;

use super::{BrokerReport, FindingKind, Health, Subject};

/// How long a move may take. On a busy machine, the former master needs more than four seconds to register and catch up.
pub(super) const MOVE_WAIT: Duration = Duration::from_secs(8);

/// Returns the broker names whose master is handing over, has stepped down, or has just been elected.
pub(super) fn moving_names(reports: &[BrokerReport]) -> BTreeSet<String> {
    let has_stepped_down = |report: &BrokerReport| {
        report.broker.is_master() && report.condition().is_some_and(|it| it.participation != Participation::Master)
    };
    let moving = reports.iter().filter(|report| {
        report.statistic(runtime_key::IS_HANDING_OVER) == Some(true)
            || has_stepped_down(report)
            || report.was_promoted_within(MOVE_WAIT)
    });
    moving.map(|report| report.broker.name.clone()).collect()
}

impl Health {
    /// Returns whether the end of a move may remove a problem. A failover is no move: its lost replica is reported at once.
    pub(super) fn has_problem_of_move(&self) -> bool {
        let is_moving =
            |name: &String| self.moving_names.contains(name) && self.failed_brokers().all(|it| it.name != *name);
        self.findings_of(FindingKind::Problem).any(|finding| match &finding.subject {
            Subject::BrokerName(name) => is_moving(name),
            // The NameServers learn of the new master one after the other.
            Subject::Cluster => !finding.is_outage && self.moving_names.iter().any(is_moving),
            _ => false,
        })
    }
}
