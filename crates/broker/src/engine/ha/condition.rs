//! Acts on this replica's condition, and recovers the tables whose files it has lost.
//!
//! A slave gets them with its ordinary sync. An elected master hands over. It also fetches lost offsets itself, because
//! its slaves must sync with it before they can take over, and would thereby lose their own.

use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::condition::Impairment;
use mqcontainer_protocol::body::oversized;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::slave::WITH_RECORDS_FIELD;
use mqcontainer_protocol::ids::millis;
use mqcontainer_protocol::topic_name;

use crate::engine::core::Core;
use crate::handlers::ha::acting_master::resume_delays;
use crate::messages::action::{Action, AfterCall};
use crate::tables::metadata::persistence::MetadataFile;
use crate::tables::offsets::ConsumerOffsets;

/// Without `limits.repair_wait`, how long a master that has lost tables waits to be replaced while all replicas respond.
const HANDOVER_WAIT_MILLIS: i64 = 30_000;

impl Core {
    /// Compares this replica with the others, and passes the result to its elections and its readers.
    pub(crate) fn advance_condition(&mut self, actions: &mut Vec<Action>) {
        if !self.context.config.uses_elections() {
            return;
        }
        let has_new_reports = self.ha.advance_survey(&self.context, actions);
        if self.ha.awaits_tables(&self.context) && (has_new_reports || self.ha.condition.survey.is_none()) {
            self.recover_tables(actions);
        }
        let Core { ha, context, .. } = self;
        ha.guard_old_messages(context);
        if has_new_reports {
            ha.log_awaited_replicas(context);
        }
        let impairment = ha.impairment(context);
        let lacks_data = matches!(impairment, Some(Impairment::Lacks(_)));
        if std::mem::replace(&mut ha.condition.last_impairment, impairment) != impairment
            && let Some(impairment) = impairment.filter(|_| lacks_data)
        {
            tracing::warn!(broker = %context.label,
                "this replica {impairment}, so it leads only if no other can; see {}", Advice::status());
        }
        if let Some(member) = &mut ha.log.raft_member {
            member.set_store_impaired(lacks_data || impairment == Some(Impairment::Disk));
        }
        if let Some(replica) = &mut ha.controller_replica {
            replica.set_lacks_data(lacks_data);
        }
    }

    /// Requests this master's lost offsets, or continues without its tables if no replica supplies them in time.
    fn recover_tables(&mut self, actions: &mut Vec<Action>) {
        let survey = self.ha.condition.survey.as_ref();
        let source = survey.and_then(|survey| survey.source_of_tables()).map(str::to_owned);
        let may_have_source = survey.is_some_and(|survey| survey.reports().iter().any(|it| !it.has_lost_tables));
        let promoted_at = self.ha.term_state.promoted_at;
        let (since, wait_millis) = match self.context.config.repair_wait() {
            Duration::MAX => (promoted_at.max(survey.and_then(|survey| survey.awaited_at())), HANDOVER_WAIT_MILLIS),
            limit => (promoted_at, millis(limit)),
        };
        let is_overdue = since.map_or(0, |at| self.context.time.steady.since(at)) >= wait_millis;
        for file in self.ha.condition.lost_tables.clone() {
            if let (Some(address), Some(command)) = (source.clone(), offsets_request(file)) {
                if self.ha.condition.requested_tables.insert(file) {
                    let (timeout_millis, then) = (oversized::TABLE_TIMEOUT_MILLIS, AfterCall::LostOffsets { file });
                    actions.push(Action::CallPeer { address, command, timeout_millis, then });
                }
            } else if is_overdue || !may_have_source {
                tracing::warn!(broker = %self.context.label, file = file.file_name(),
                    "no replica has taken over or supplied this lost file, so this master continues with what it has; \
                     check the topics, the groups and their offsets");
                self.end_table_loss(file);
            }
        }
    }

    pub(crate) fn on_lost_offsets_fetched(&mut self, file: MetadataFile, response: Result<Command, String>) {
        self.ha.condition.requested_tables.remove(&file);
        if self.context.is_slave() || !self.ha.condition.lost_tables.contains(&file) {
            return;
        }
        match response.and_then(|response| self.merge_offsets(file, &response)) {
            Ok(()) => {
                // The other replica may have received offsets whose messages the election has discarded.
                self.check_offsets_before_sends();
                self.on_table_recovered(file);
            }
            Err(reason) => tracing::warn!(broker = %self.context.label, file = file.file_name(), reason,
                "cannot fetch this lost file from another replica; consumers wait for the next attempt"),
        }
    }

    fn merge_offsets(&mut self, file: MetadataFile, response: &Command) -> Result<(), String> {
        if response.code != response::SUCCESS {
            return Err(response.remark.clone().unwrap_or_default());
        }
        let body = oversized::decompressed_body(response)?;
        let Core { context, metadata, consumer_state, schedule, ha, .. } = self;
        if file == MetadataFile::DelayOffsets {
            schedule.delays.merge_offsets(&body).map_err(|error| error.to_string())?;
            resume_delays(schedule, ha, context);
            return Ok(());
        }
        let offsets = ConsumerOffsets::from_json(&body).map_err(|error| error.to_string())?;
        let has_lost_topics = ha.condition.lost_tables.contains(&MetadataFile::Topics);
        consumer_state.offsets.merge_from_slave(context.time.wall, offsets, |topic| {
            has_lost_topics
                || metadata.topics.get(topic).is_some()
                || topic_name::is_system(topic)
                || context.serves_lmq(topic)
        });
        consumer_state.offsets.set_change_logging(ha.dledger_member().is_some());
        Ok(())
    }

    /// Notes that this replica has adopted or merged another replica's table.
    pub(super) fn on_table_recovered(&mut self, file: MetadataFile) {
        if self.ha.condition.lost_tables.contains(&file) {
            tracing::info!(broker = %self.context.label, file = file.file_name(), "fetched a lost file from another replica");
            self.end_table_loss(file);
        }
    }

    fn end_table_loss(&mut self, file: MetadataFile) {
        self.ha.condition.lost_tables.remove(&file);
        self.ha.condition.unsaved_tables.insert(file);
        self.responses.metadata_writes.request_write(file);
    }

    /// Handles the result of writing a metadata file.
    pub(crate) fn on_table_saved(&mut self, file: MetadataFile, result: Result<(), String>, actions: &mut Vec<Action>) {
        self.metadata_files().on_persisted(file, result, actions);
        if !self.responses.metadata_writes.has_requested_write(file) && self.ha.condition.unsaved_tables.remove(&file) {
            self.record_lost_tables();
        }
    }

    /// Makes the store remember the lost tables, because their files are soon rewritten and then look intact.
    pub(crate) fn record_lost_tables(&self) {
        let files = self.ha.condition.lost_tables.union(&self.ha.condition.unsaved_tables);
        self.context.view.set_lost_tables(files.map(|file| file.file_name().to_owned()).collect());
    }
}

fn offsets_request(file: MetadataFile) -> Option<Command> {
    let code = match file {
        MetadataFile::DelayOffsets => request::GET_ALL_DELAY_OFFSET,
        _ if file.holds_offsets() => request::GET_ALL_CONSUMER_OFFSET,
        _ => return None,
    };
    let mut command = Command { code, ..Command::default() };
    oversized::accept_compression(&mut command);
    command.ext.set_text(WITH_RECORDS_FIELD, "true");
    Some(command)
}
