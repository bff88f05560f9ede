//! The broker itself: 25, 26, 43, 45, 402, 907 (Java: `AdminBrokerProcessor`). Its runtime figures are in `runtime_info`.
//! Not served, code 3: 27 (TRIGGER_DELETE_FILES), which has no handler in Java either.

use std::fmt::Write;
use std::sync::Arc;

use crate::broker::engine::action::Action;
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::scheduled::Schedule;
use crate::config::{Change, Errors};
use crate::protocol::command::Command;
use crate::protocol::headers::broker_admin::BrokerConfigResponse;
use crate::protocol::ids::Millis;
use crate::protocol::json;

use crate::broker::engine::request::{Client, RequestId, ok};
use crate::broker::requests::Outcome;

impl Core {
    /// UPDATE_BROKER_CONFIG: all keys of the request or none. Keys that the broker has from its own properties file are
    /// written back there before the answer.
    pub(crate) fn update_config(
        &mut self,
        now: Millis,
        to: RequestId,
        client: &Client,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        let body = command.body.to_bytes();
        let text = std::str::from_utf8(&body)
            .map_err(|error| Error::Body { code: command.code, reason: error.to_string() })?;
        let (config, changes) = self.turn.config.update(text).map_err(config_update_error)?;
        // Not with any other key: the file may have other voters than the group. And also when the value is in force here already: this member may have
        // been told before it led.
        if ["dLegerPeers", "raft.learners"].iter().any(|key| text.contains(key)) {
            self.change_voters(now, config.dledger.as_ref(), actions)?;
        }
        for Change { key, from, to, .. } in &changes {
            tracing::info!(broker = %self.turn.identity, client = %client.remote, key, from, to, "configuration changed");
        }
        let permission = self.turn.config.requests.permission;
        if !changes.is_empty() {
            self.config_version.next(now, 0);
            self.turn.reconfigure(Arc::new(config));
            actions.push(Action::Reconfigure { config: Arc::clone(&self.turn.config) });
            // The container dials members whom it does not know yet, and starts this broker with these settings should it fail.
            actions.push(Action::RegisterTopics);
        }
        if self.turn.config.requests.permission != permission {
            self.metadata.topics.bump_version(now);
        }
        self.responses.config_file.on_update(to, changes, actions);
        Ok(Outcome::Deferred)
    }

    /// GET_BROKER_CONFIG: every key with its value, as properties. (Java's changes the configuration while it shows it.)
    pub(crate) fn get_config(&self) -> Command {
        let mut text = String::new();
        for (key, value) in self.turn.config.effective() {
            let write_result = writeln!(text, "{key}={value}");
            debug_assert!(write_result.is_ok(), "writing into a String does not fail");
        }
        let version = json::to_java(&self.config_version);
        let mut response = Command { body: text.into_bytes().into(), ..ok() };
        BrokerConfigResponse { version: &String::from_utf8_lossy(&version) }.encode(&mut response.ext);
        response
    }
}

/// GET_ALL_CONSUMER_OFFSET: what a Java slave copies.
pub(crate) fn all_consumer_offsets(consumption: &Consumption) -> Command {
    Command { body: consumption.offsets.to_json().into(), ..ok() }
}

/// GET_ALL_DELAY_OFFSET: what a Java slave copies.
pub(crate) fn all_delay_offsets(schedule: &Schedule) -> Command {
    Command { body: schedule.delays.to_json().into(), ..ok() }
}

/// Java accepts any key it has a setter for; here a request is refused when a part of it would have no effect.
fn config_update_error(errors: Errors) -> Error {
    let reason = errors.to_string();
    if errors.is_black_listed() { Error::ConfigForbidden { reason } } else { Error::InvalidParameter { reason } }
}
