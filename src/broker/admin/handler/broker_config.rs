//! Requests that read or update the broker's configuration and export its offset tables (Java: `AdminBrokerProcessor`).
//!
//! Runtime statistics are in `runtime_info.rs`.

use std::fmt::Write;
use std::sync::Arc;

use crate::broker::engine::action::Action;
use crate::broker::engine::consumption::ConsumerState;
use crate::broker::engine::context::BrokerContext;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::metadata::broker_config_file::Remarks;
use crate::broker::scheduled::ScheduledMessages;
use crate::config::{Change, Errors};
use crate::env::Computation;
use crate::protocol::command::Command;
use crate::protocol::headers::broker_admin::BrokerConfigResponse;
use crate::protocol::headers::slave::{OffsetsOrigin, WITH_RECORDS_FIELD};
use crate::protocol::ids::Millis;
use crate::protocol::json;

use crate::broker::engine::request::{Client, RequestId, ok};
use crate::broker::requests::Outcome;

impl Core {
    /// Handles UPDATE_BROKER_CONFIG. If the request is invalid, none of its keys is applied. Changes are written to the
    /// broker's own properties file before the response is sent.
    pub(crate) fn update_config(
        &mut self,
        now: Millis,
        request_id: RequestId,
        client: &Client,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        let body = command.body.to_bytes();
        let text = std::str::from_utf8(&body)
            .map_err(|error| Error::Body { code: command.code, reason: error.to_string() })?;
        let update = self.context.config.plan_update(text).map_err(config_update_error)?;
        let remarks = Remarks { on_success: update.remark(), on_failure: update.remark_on_failed_write() };
        // Even a valid request may be applied only in part: some of its keys may be skipped or may not be saved.
        let is_partial = update.is_partial();
        let (config, mut changes) = (update.config, update.applied);
        // Change the Raft voters only if the request sets `dLegerPeers` or `raft.learners`. The configured list may be
        // outdated, so an unrelated update must not apply it. If the request does set one of these keys, apply the list
        // even if it is unchanged: this broker may have stored it earlier as a follower, when it could not change the
        // voters.
        if update.has_membership_key {
            self.change_voters(now, config.dledger.as_ref(), actions)?;
        }
        for Change { key, from, to, .. } in &changes {
            tracing::info!(broker = %self.context.label, client = %client.remote, key, from, to, "configuration changed");
        }
        if let Some(remark) = &remarks.on_success {
            let broker = &self.context.identity;
            if is_partial {
                tracing::warn!(%broker, client = %client.remote, ?remark, "update applied in part");
            } else {
                tracing::info!(%broker, client = %client.remote, ?remark, "configuration change needs a restart");
            }
        }
        // Changes that take effect only after a restart are saved too.
        changes.extend(update.after_restart);
        let previous_permission = self.context.config.requests.permission;
        if !changes.is_empty() {
            // The configuration's `DataVersion` does not use the state version, so that part stays 0.
            self.config_version.next(now, 0);
            self.context.reconfigure(Arc::new(config));
            actions.push(Action::Reconfigure { config: Arc::clone(&self.context.config) });
            // This action also publishes the new configuration to the container, which connects to any new group
            // members and keeps the configuration for restarting the broker after a failure.
            actions.push(Action::PublishRegistration);
        }
        // `brokerPermission` restricts the permissions with which topics are registered. Bump the topic table's
        // version, because NameServers update their routes only when the version changes.
        if self.context.config.requests.permission != previous_permission {
            self.metadata.topics.bump_version(now);
        }
        // A requested value that is already in effect is written too, because the file may have been edited.
        changes.extend(update.unchanged_to_save);
        self.responses.config_file.on_update(request_id, changes, remarks, actions);
        Ok(Outcome::Deferred)
    }

    /// Handles GET_BROKER_CONFIG: returns every implemented key except secrets, with its value, in properties format.
    /// Unlike Java's handler, it has no side effect on the configuration.
    pub(crate) fn get_config(&self) -> Command {
        let mut text = String::new();
        for (key, value) in self.context.config.effective() {
            let write_result = writeln!(text, "{key}={value}");
            debug_assert!(write_result.is_ok(), "writing into a String does not fail");
        }
        let version = json::to_java(&self.config_version);
        let mut response = Command { body: text.into_bytes().into(), ..ok() };
        BrokerConfigResponse { version: &String::from_utf8_lossy(&version) }.encode(&mut response.ext);
        response
    }
}

/// Handles GET_ALL_CONSUMER_OFFSET, with which a slave or a pre-online broker copies the consumer offsets.
pub(crate) fn all_consumer_offsets(
    consumer_state: &ConsumerState,
    context: &BrokerContext,
    command: &Command,
) -> Computation<Command> {
    let mut response = ok();
    if command.ext.get(WITH_RECORDS_FIELD).is_some() {
        let offset_resets = consumer_state.recent_changes.count().cast_signed();
        OffsetsOrigin { life: context.started.wall, offset_resets }.encode(&mut response.ext);
    }
    consumer_state
        .offsets
        .compute_on_snapshot(move |offsets| Command { body: offsets.to_response_body().into(), ..response })
}

/// Handles GET_ALL_DELAY_OFFSET, with which a slave or a pre-online broker copies the progress of the delay levels.
pub(crate) fn all_delay_offsets(schedule: &ScheduledMessages) -> Command {
    Command { body: schedule.delays.to_json().into(), ..ok() }
}

/// Converts validation errors to the request's error.
fn config_update_error(errors: Errors) -> Error {
    let reason = errors.to_string();
    if errors.is_black_listed() { Error::ConfigForbidden { reason } } else { Error::InvalidParameter { reason } }
}
