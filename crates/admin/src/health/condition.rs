//! The condition of each replica, and the findings for those that lack what another one has.

use std::fmt::Display;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::condition::{Condition, Impairment, Lack, Participation};
use mqcontainer_protocol::headers::operations::runtime_key;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::{BrokerReport, Finding, FindingKind, Subject};
use crate::placement::{Group, Mode, conditions};

impl BrokerReport {
    /// Returns `None` if the broker has not responded.
    pub(super) fn condition(&self) -> Option<Condition> {
        let json = self.runtime.as_ref().ok()?.0.get(runtime_key::CONDITION);
        let reported = json.and_then(|json| serde_json::from_str(json).ok());
        let mut condition = reported.unwrap_or_else(|| self.infer_condition());
        // A container tells only its elected replicas of a maintenance.
        condition.is_in_maintenance |= self.maintenance.is_on;
        Some(condition)
    }

    /// Derives the condition of a Java broker. The end of its log stays unknown, so that no replica counts as shorter:
    /// such a broker does not say whether it is deleting unexpired files too.
    fn infer_condition(&self) -> Condition {
        let fields = self.replica_fields();
        let is_learner = match self.mode() {
            Mode::Dledger if fields.replicas_needed.is_some() => fields.id.is_none(),
            Mode::Dledger => self.members("dLegerSelfId").iter().any(|it| self.members("raft.learners").contains(it)),
            Mode::Controller | Mode::MasterSlave => self.setting("asyncLearner") == Some(true),
        };
        let is_master = self.broker.is_master();
        let participation = if is_learner || !is_master && self.statistic::<String>(runtime_key::WAITS_FOR).is_some() {
            Participation::Excluded
        } else if self.statistic(runtime_key::IS_CATCHING_UP) == Some(true) {
            Participation::CatchingUp
        } else if is_master {
            Participation::Master
        } else {
            Participation::InSync
        };
        Condition {
            participation,
            log_start: PhysicalOffset(self.statistic("commitLogMinOffset").unwrap_or(0)),
            is_disk_unhealthy: fields.is_unfit && !self.maintenance.is_on,
            ..Condition::default()
        }
    }
}

/// Reports the replicas that lack something. That is a problem in an elected master, whose consumers wait.
pub(super) fn check_conditions(group: &Group) -> impl Iterator<Item = Finding> {
    let all = conditions(&group.replicas);
    group.replicas.iter().filter_map(move |replica| {
        let (broker, own) = (&replica.broker, replica.condition?);
        let lack = own.lack(&all).or(own.has_lost_tables.then_some(Lack::Tables))?;
        let mut finding = describe_lack(lack, broker, &group.name, &broker.address)?;
        if broker.is_master() && group.mode == Mode::MasterSlave {
            finding.next_step = Some("Its consumers skip them; see docs/operations/incomplete-replicas.md.".to_owned());
        } else if broker.is_master() {
            finding.kind = FindingKind::Problem;
            finding.next_step = Some(format!(
"Consumers wait until another replica takes over. Start any absent one; with a Java Controller, run {}.",
Advice::elect(&group.name)));
        }
        Some(finding)
    })
}

/// Describes what `replica` lacks. Returns `None` for damage, which the findings of its store describe.
pub fn describe_lack(lack: Lack, replica: &dyn Display, name: &str, address: &str) -> Option<Finding> {
    let next_step = match lack {
        Lack::OldMessages => {
            format!("Wait until they expire, or make room on its disk and run {}.", Advice::resync(name, address))
        }
        Lack::Tables => "It fetches them from another replica by itself; start any absent one.".to_owned(),
        Lack::IntactStore => return None,
    };
    let description = format!("{replica} {}", Impairment::Lacks(lack));
    Some(Finding { next_step: Some(next_step), ..Finding::warning(Subject::BrokerName(name.to_owned()), description) })
}
