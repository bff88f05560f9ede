//! Connects the repair's schedule to the store and to the other replicas, and handles READ_LOG and VERIFY_STORE.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use mqcontainer_config::Broker;
use mqcontainer_protocol::body::log_copy::{Digest, LogCopy, ReadLogRequest};
use mqcontainer_protocol::body::resync::Standing;
use mqcontainer_protocol::body::verify::{VerifyAction, VerifyRequest};
use mqcontainer_protocol::codes::{own, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{PhysicalOffset, millis};
use mqcontainer_replication::epochs::Epochs;
use mqcontainer_store::{DamageKind, DamagedRange};
use serde::de::DeserializeOwned;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok_json};
use crate::features::ha::HaState;
use crate::features::ha::repair::scans::{Completed, CopyScan, InspectionScan};
use crate::features::ha::repair::schedule::{Fetched, Situation, Step};
use crate::messages::action::{Action, AfterCall};

const CALL_TIMEOUT_MILLIS: u64 = 3_000;

const DIVERGED: &str = "a diverged replica exchanges no records until a log has been chosen";

/// Returns the position below which Java may have written a log. A configured master files such data under epoch 1.
pub(crate) fn java_history_end(config: &Broker, epochs: &Epochs) -> PhysicalOffset {
    let first_own_number = if config.uses_elections() { 1 } else { 2 };
    let first_own = epochs.list().iter().find(|epoch| epoch.number >= first_own_number);
    first_own.map_or(PhysicalOffset(i64::MAX), |epoch| epoch.start)
}

impl HaState {
    /// Takes the steps of a repair or a verification that are due.
    pub(crate) fn advance_repair(&mut self, context: &BrokerContext, actions: &mut Vec<Action>) {
        let view = &context.view;
        let now = context.time.steady;
        self.describe_group_to_store(context);
        let revision = view.damage_revision();
        let has_changed = std::mem::replace(&mut self.repair.damage_revision, revision) != revision;
        if !has_changed && self.repair.schedule.deadline().is_none_or(|deadline| deadline > now) {
            return;
        }
        let findings = view.findings();
        self.condition.has_met_corruption &= !(has_changed && findings.is_empty());
        let situation = Situation {
            now,
            findings: &findings,
            log_start: view.log_range().0,
            segment_bytes: view.segment_bytes(),
            expected_replicas: self.copy_holder_count(context),
            wait_millis: millis(context.config.repair_wait()),
            is_repairing_files: view.file_faults().is_progressing,
        };
        for step in self.repair.schedule.next_steps(&situation) {
            match step {
                Step::FindReplicas => actions.push(Action::FindReplicas),
                Step::Fetch { replica, range, digest } => self.fetch(context, replica, range, digest, actions),
                Step::Inspect(range) => actions.push(Action::Scan(Arc::new(InspectionScan(self.within_epoch(range))))),
                Step::Skip(finding) => skip(context, &finding),
                Step::Dismiss(id) => view.dismiss_finding(id),
            }
        }
        self.log_awaited_replicas(context);
    }

    fn describe_group_to_store(&self, context: &BrokerContext) {
        let has_replicas = context.config.uses_elections() || context.is_slave() || self.slave_count(context) > 0;
        let follows_java = context.is_slave()
            && self
                .controller_replica()
                .map_or(self.repair.has_java_leader, |it| it.replication_state().master_is_java);
        let java_history_end = match follows_java {
            true => PhysicalOffset(i64::MAX),
            false => java_history_end(&context.config, self.log.epoch_log.epochs()),
        };
        context.view.describe_group(has_replicas, java_history_end);
    }

    pub(super) fn other_replica_count(&self, context: &BrokerContext) -> usize {
        match (&self.log.raft_member, self.controller_replica()) {
            (Some(member), _) => {
                let members = member.raft().membership().members();
                members.filter(|other| *other != member.me() && !context.config.standbys.contains(&other.0)).count()
            }
            (_, Some(replica)) => replica.replica_count().map_or(1, |count| count.saturating_sub(1)),
            // A configured slave knows only its master, for which no number of other slaves can answer.
            _ if context.is_slave() => {
                if self.is_following() {
                    1
                } else {
                    usize::MAX
                }
            }
            _ => self.slave_count(context),
        }
    }

    /// Like `other_replica_count`, but no number of replicas is enough until the Controller has told it.
    fn copy_holder_count(&self, context: &BrokerContext) -> usize {
        match self.controller_replica() {
            Some(replica) if !replica.has_assignment() => usize::MAX,
            _ => self.other_replica_count(context),
        }
    }

    fn slave_count(&self, context: &BrokerContext) -> usize {
        let configured = (context.config.replication.total as usize).saturating_sub(1);
        self.group.slaves.copy_holders().count().max(configured)
    }

    /// Returns whether equal epochs do not prove that this log has the same records as the group's.
    fn may_have_other_history(&self, context: &BrokerContext) -> bool {
        self.standing(context) == Standing::Diverged && !self.links.is_behind_retention
    }

    /// Shortens a range to the epoch in which it starts.
    fn within_epoch(&self, range: Range<PhysicalOffset>) -> Range<PhysicalOffset> {
        let epoch_end = self.log.epoch_log.epochs().epoch_end_at(range.start);
        range.start..epoch_end.map_or(range.end, |end| end.min(range.end))
    }

    fn fetch(
        &mut self,
        context: &BrokerContext,
        address: String,
        range: Range<PhysicalOffset>,
        digest: Option<Digest>,
        actions: &mut Vec<Action>,
    ) {
        if self.may_have_other_history(context) {
            return self.complete_fetch(context, Err(DIVERGED.to_owned()));
        }
        let epochs = self.log.epoch_log.epochs();
        // Without an epoch, as under a Java master, no common history can be proved.
        let Some(epoch) = epochs.newest_before(range.start + 1).or(epochs.list().first().copied()) else {
            return self.repair.schedule.on_fetched(context.time.steady, &Fetched::Unsupported);
        };
        let request = ReadLogRequest {
            cluster_name: context.identity.cluster.clone(),
            broker_name: context.identity.name.clone(),
            range: self.within_epoch(range),
            epoch_number: epoch.number,
            epoch_start: epoch.start,
            digest,
        };
        self.repair.truncations = context.view.truncations();
        let body = serde_json::to_vec(&request).unwrap_or_default().into();
        let command = Command { code: own::READ_LOG, body, ..Command::default() };
        actions.push(Action::CallPeer {
            address,
            command,
            timeout_millis: CALL_TIMEOUT_MILLIS,
            then: AfterCall::Repair,
        });
    }

    pub(crate) fn on_replicas_found(&mut self, context: &BrokerContext, addresses: Vec<String>) {
        let mut addresses = BTreeSet::from_iter(addresses);
        if addresses.len() < self.other_replica_count(context) {
            addresses.extend(self.repair.slave_addresses.values().cloned());
        }
        if let Some(survey) = &mut self.condition.survey {
            survey.on_replicas_found(&addresses);
        }
        self.repair.schedule.on_replicas_found(context.time.steady, addresses.into_iter());
    }

    pub(crate) fn on_log_fetched(
        &mut self,
        context: &BrokerContext,
        response: Result<Command, String>,
        actions: &mut Vec<Action>,
    ) {
        let result = match response {
            Ok(reply) if reply.code == response::REQUEST_CODE_NOT_SUPPORTED => Ok(Fetched::Unsupported),
            Ok(reply) if reply.code != response::SUCCESS => Err(reply.remark.unwrap_or_default()),
            Ok(reply) if reply.body.is_empty() => Ok(Fetched::NothingToCompare),
            Ok(reply) => match LogCopy::decode(&reply.body.to_bytes()) {
                Some(copy) => return actions.push(Action::CompareLog { copy, truncations: self.repair.truncations }),
                None => Err("the response is malformed".to_owned()),
            },
            Err(reason) => Err(reason),
        };
        self.complete_fetch(context, result);
    }

    fn complete_fetch(&mut self, context: &BrokerContext, result: Result<Fetched, String>) {
        if let (Err(reason), Some(replica)) = (&result, self.repair.schedule.newly_failing_replica()) {
            tracing::warn!(broker = %context.label, replica, reason, "cannot compare the commit log with another replica's; a repair will try again");
        }
        self.repair.schedule.on_fetched(context.time.steady, &result.unwrap_or(Fetched::Failed));
    }

    pub(crate) fn on_repair_work_completed(
        &mut self,
        context: &BrokerContext,
        completed: Completed,
        actions: &mut Vec<Action>,
    ) {
        match completed {
            Completed::Inspection(result) => self.repair.schedule.on_inspected(context.time.steady, result),
            Completed::Comparison(result) => self.complete_fetch(context, result.map(Fetched::Compared)),
            Completed::Response { to, response } => actions.push(Action::Reply { to, response }),
        }
    }

    /// Handles READ_LOG. The response has only records that the caller's epoch proves to be common to both logs.
    pub(crate) fn read_log(
        &self,
        context: &BrokerContext,
        to: RequestId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        let request: ReadLogRequest = decode(command)?;
        if request.cluster_name != context.identity.cluster || request.broker_name != context.identity.name {
            return Err(Error::InvalidParameter { reason: format!("this is a replica of {}", context.identity.name) });
        }
        if self.may_have_other_history(context) {
            return Err(Error::Failed { reason: DIVERGED.to_owned() });
        }
        let epochs = self.log.epoch_log.epochs();
        let start = request.range.start;
        let (log_start, log_end) = context.view.log_range();
        let common_end = if epochs.list().contains(&Epoch { number: request.epoch_number, start: request.epoch_start })
        {
            epochs.epoch_end_at(request.epoch_start).unwrap_or(log_end)
        } else if request.digest.is_some() && (log_start..log_end).contains(&start) {
            // An empty response would tell a verification that the logs are equal.
            return Err(Error::Failed { reason: format!("the commit logs have no common epoch at {start}") });
        } else {
            start
        };
        actions.push(Action::Scan(Arc::new(CopyScan {
            to,
            range: start..request.range.end.min(common_end),
            digest: request.digest,
            is_master: !context.is_slave() && !self.group.is_pre_online(),
            truncations: context.view.truncations(),
        })));
        Ok(())
    }

    /// Handles VERIFY_STORE.
    pub(crate) fn verify_store(&mut self, context: &BrokerContext, command: &Command) -> Result<Command, Error> {
        let request: VerifyRequest = decode(command)?;
        if request.action == VerifyAction::Start && request.bytes_per_second == 0 {
            return Err(Error::InvalidParameter { reason: "bytesPerSecond must be greater than 0".to_owned() });
        }
        let (start, end) = context.view.log_range();
        let mut damage = context.view.damage_status();
        // The logs still differ after an operator has cleared a conflict.
        damage.conflicts = context.view.findings().iter().filter(|it| it.kind == DamageKind::Conflict).count() as u64;
        let files = context.view.file_faults();
        damage.awaiting_repair += files.unreadable + files.awaiting_rebuild;
        damage.repaired_total += files.rebuilt_total;
        Ok(ok_json(&self.repair.schedule.verify(context.time.steady, request, start..end, &damage)))
    }
}

fn skip(context: &BrokerContext, finding: &DamagedRange) {
    if finding.kind == DamageKind::Unreadable {
        tracing::error!(broker = %context.label, position = %finding.range.start, end = %finding.range.end,
            "no reachable replica has a copy of an unreadable part of the commit log, so consumers wait. Start any \
             replica that is down, or see docs/operations/damaged-records.md");
    } else if !matches!(finding.kind, DamageKind::Suspect | DamageKind::Conflict) && context.view.may_skip(finding) {
        tracing::error!(broker = %context.label, position = %finding.range.start, end = %finding.range.end,
            "commit log corruption: no reachable replica has a copy, so consumers skip the affected messages. Start \
             any replica that is down; the repair continues");
    }
    context.view.skip_finding(finding.id);
}

pub(crate) fn decode<T: DeserializeOwned>(command: &Command) -> Result<T, Error> {
    serde_json::from_slice(&command.body.to_bytes())
        .map_err(|error| Error::InvalidParameter { reason: error.to_string() })
}
