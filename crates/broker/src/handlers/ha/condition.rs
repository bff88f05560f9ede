//! Builds this replica's report of its condition, and compares it with those of the others.

use mqcontainer_protocol::body::condition::{Condition, Impairment, Lack, Participation};
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::BrokerMemberGroupRequest;
use mqcontainer_protocol::ids::{PhysicalOffset, millis};
use mqcontainer_protocol::requests::Requirement;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::ok_json;
use crate::features::ha::HaState;
use crate::features::ha::condition::{ConditionSurvey, Step};
use crate::messages::action::{Action, AfterCall};
use crate::tables::metadata::persistence::MetadataFile;

const QUERY_TIMEOUT_MILLIS: u64 = 1_000;

/// A master that is the first to delete unexpired files keeps its role for this many disk usage checks, in which the
/// other replicas delete the same files if their disks are as full.
const CLEANING_GRACE_CHECKS: i64 = 2;

impl HaState {
    /// Returns the report for other replicas, containers and commands.
    pub(crate) fn condition(&self, context: &BrokerContext) -> Condition {
        let is_learner = self.dledger_member().is_some_and(|member| !member.raft().is_voter())
            || context.config.controller_mode.as_ref().is_some_and(|mode| mode.is_learner);
        let participation = if !context.is_slave() {
            Participation::Master
        } else if is_learner || self.waits_for_operator(context).is_some() {
            Participation::Excluded
        } else if self.is_catching_up() {
            Participation::CatchingUp
        } else {
            Participation::InSync
        };
        Condition { participation, ..self.condition_if_in_sync(context) }
    }

    /// An election checks by itself whether a replica is in sync. The rest is cheap enough for every turn.
    fn condition_if_in_sync(&self, context: &BrokerContext) -> Condition {
        let view = &context.view;
        let (log_start, log_end) = view.log_range();
        Condition {
            participation: Participation::InSync,
            log_start,
            log_end,
            file_bytes: view.segment_bytes(),
            has_lost_old_messages: view.has_lost_old_messages(),
            are_old_messages_unneeded: view.are_old_messages_unneeded(),
            has_lost_tables: !self.condition.lost_tables.is_empty(),
            is_damaged: self.has_corrupt_messages(context) || view.has_read_fault(),
            is_disk_unhealthy: !view.has_disk_space()
                || self.controller_replica().is_some_and(|replica| replica.is_disk_stalled()),
            is_in_maintenance: self.condition.is_in_maintenance,
        }
    }

    fn has_corrupt_messages(&self, context: &BrokerContext) -> bool {
        self.condition.has_met_corruption || context.view.has_recovery_loss()
    }

    fn reports_of_others(&self) -> &[Condition] {
        self.condition.survey.as_ref().map_or(&[], ConditionSurvey::reports)
    }

    /// Returns why this replica should lead only if no other can. It is `None` if the role is configured.
    pub(crate) fn impairment(&self, context: &BrokerContext) -> Option<Impairment> {
        if !context.config.uses_elections() {
            return None;
        }
        let mut own = self.condition_if_in_sync(context);
        own.has_lost_old_messages &= self.condition.cleaned_first_at.is_none_or(|at| {
            let check_interval = millis(context.config.store.retention.clean_interval);
            context.time.steady.since(at) >= CLEANING_GRACE_CHECKS * check_interval
        });
        own.may_lead(self.reports_of_others()).err()
    }

    /// Returns whether the next master may be able to deliver scheduled messages that this one has lost. Retention
    /// deletes none, so files that this master has deleted itself do not count.
    pub(crate) fn may_successor_have_more(&self, context: &BrokerContext) -> bool {
        let view = &context.view;
        let lacks_files = view.awaits_old_messages() && view.log_range().0 == self.condition.log_start_as_slave;
        lacks_files || self.has_corrupt_messages(context) && self.has_electable_peer(context)
    }

    fn has_electable_peer(&self, context: &BrokerContext) -> bool {
        match self.dledger_member() {
            Some(member) => member.raft().membership().voters.iter().any(|voter| *voter != member.me()),
            None => self.controller_replica().is_some() && self.other_replica_count(context) > 0,
        }
    }

    /// Queries the other replicas while this one has losses. Returns whether their reports have just been renewed.
    pub(crate) fn advance_survey(&mut self, context: &BrokerContext, actions: &mut Vec<Action>) -> bool {
        let own = self.condition_if_in_sync(context);
        if !own.has_losses() || !self.has_electable_peer(context) {
            self.condition.survey = None;
            return false;
        }
        let (now, expected) = (context.time.steady, self.other_replica_count(context));
        let survey = self.condition.survey.get_or_insert_with(|| ConditionSurvey::new(now));
        if survey.deadline().is_some_and(|deadline| now < deadline) {
            return false;
        }
        // Unread messages that retention was allowed to delete justify a handover, but no wait for a silent replica.
        let is_deliberate = own.has_lost_old_messages
            && !own.are_old_messages_unneeded
            && !own.has_lost_tables
            && context.view.has_deleted_old_messages();
        let wait_millis = if is_deliberate { 0 } else { millis(context.config.repair_wait()) };
        match survey.next_step(now, expected, wait_millis) {
            Step::Wait => {}
            Step::FindReplicas => actions.push(Action::FindReplicas),
            Step::Query(addresses) => actions.extend(addresses.into_iter().map(|address| query(context, address))),
            Step::Evaluate => return true,
        }
        false
    }

    pub(crate) fn on_condition_reported(&mut self, address: &str, response: Result<Command, String>) {
        let report = response.ok().and_then(|response| match response.code {
            response::SUCCESS => serde_json::from_slice(&response.body.to_bytes()).ok(),
            // A Java broker.
            response::REQUEST_CODE_NOT_SUPPORTED => Some(Condition::default()),
            _ => None,
        });
        if let Some(survey) = &mut self.condition.survey {
            survey.on_response(address, report);
        }
    }

    /// Decides whether consumers may skip to the start of the log. A slave sends them to its master instead.
    pub(crate) fn guard_old_messages(&mut self, context: &BrokerContext) {
        let own = self.condition_if_in_sync(context);
        if context.is_slave() {
            (self.condition.log_start_as_slave, self.condition.cleaned_first_at) = (own.log_start, None);
            return context.view.set_skippable_end(PhysicalOffset(i64::MAX));
        }
        let is_shorter = own.lack(self.reports_of_others()) == Some(Lack::OldMessages);
        let state = &mut self.condition;
        let has_cleaned_first = is_shorter && own.log_start > state.log_start_as_slave;
        state.cleaned_first_at = has_cleaned_first.then(|| state.cleaned_first_at.unwrap_or(context.time.steady));
        let must_wait = is_shorter || state.survey.as_ref().is_some_and(|survey| survey.awaits_longer_log(&own));
        context.view.set_skippable_end(if must_wait { PhysicalOffset(0) } else { own.log_start });
    }

    /// Returns why this master's consumers wait, if the reports of its group do not show that it lacks anything.
    pub(crate) fn describe_wait_for_longer_log(&self, context: &BrokerContext) -> Option<&'static str> {
        let survey = self.condition.survey.as_ref().filter(|_| context.view.awaits_old_messages())?;
        survey.awaits_longer_log(&self.condition_if_in_sync(context)).then_some(
            "makes consumers wait for messages from before the start of its commit log, which another replica may \
             have; if this persists, check that the other replicas run and that their disks work",
        )
    }

    /// Returns whether this master must not serve consumers yet, because another replica may have its lost tables.
    pub(crate) fn awaits_tables(&self, context: &BrokerContext) -> bool {
        !self.condition.lost_tables.is_empty() && !context.is_slave()
    }

    /// Returns whether the consumer or delay offsets are lost. They must not replace those of another replica.
    pub(crate) fn has_lost_offsets(&self) -> bool {
        self.condition.lost_tables.iter().any(|file| !matches!(file, MetadataFile::Topics | MetadataFile::Groups))
    }

    /// Rejects the requests to which an incomplete replica would give a wrong answer.
    pub(crate) fn check_complete(&self, context: &BrokerContext, code: i32, needs: Requirement) -> Result<(), Error> {
        let needs_tables = || match code {
            request::GET_ALL_CONSUMER_OFFSET | request::GET_ALL_DELAY_OFFSET => self.has_lost_offsets(),
            _ => matches!(needs, Requirement::Read | Requirement::Lock | Requirement::Position | Requirement::Rewind),
        };
        let needs_old_messages = needs == Requirement::Rewind || code == request::SEARCH_OFFSET_BY_TIMESTAMP;
        // A slave would tell a consumer that its group has no offset, and the consumer would skip its backlog.
        let lacks_position = matches!(needs, Requirement::Lock | Requirement::Position)
            && self.condition.lost_tables.iter().any(|file| file.holds_offsets());
        if lacks_position || self.awaits_tables(context) && needs_tables() {
            Err(incomplete_error(Lack::Tables))
        } else if needs_old_messages && context.view.awaits_old_messages() {
            Err(incomplete_error(Lack::OldMessages))
        } else if self.condition.unsaved_lowering.is_some()
            && matches!(needs, Requirement::Write | Requirement::GiveBack)
        {
            Err(Error::Busy { reason: "this broker is saving corrected consumer offsets; try again".to_owned() })
        } else {
            Ok(())
        }
    }

    /// Handles GET_CONDITION.
    pub(crate) fn report_condition(&self, context: &BrokerContext, command: &Command) -> Result<Command, Error> {
        let header = BrokerMemberGroupRequest::decode(&command.ext)?;
        if header.cluster_name != context.identity.cluster || header.broker_name != context.identity.name {
            return Err(Error::InvalidParameter { reason: format!("this is a replica of {}", context.identity.name) });
        }
        Ok(ok_json(&self.condition(context)))
    }
}

pub(crate) fn incomplete_error(lack: Lack) -> Error {
    Error::Busy { reason: format!("this broker {}; try again later", Impairment::Lacks(lack)) }
}

fn query(context: &BrokerContext, address: String) -> Action {
    let identity = &context.identity;
    let mut command = Command { code: own::GET_CONDITION, ..Command::default() };
    BrokerMemberGroupRequest { cluster_name: &identity.cluster, broker_name: &identity.name }.encode(&mut command.ext);
    let then = AfterCall::Condition { address: address.clone() };
    Action::CallPeer { address, command, timeout_millis: QUERY_TIMEOUT_MILLIS, then }
}
