//! A budget for the JSON that one turn (one batch of events in the broker's actor) decodes or encodes for clients.
//!
//! A client chooses the size of its heartbeats, lock requests and subscription lists, so a limit on the number of
//! requests does not bound their cost. Once the budget is spent, the remaining requests wait until other tasks have
//! run.

use mqcontainer_protocol::codes::request;

use super::event::Event;

/// The budget of one turn. This much JSON takes about half a millisecond to decode.
pub(crate) const TURN_JSON_BYTES_MAX: usize = 64 << 10;

/// The amount of JSON that the current turn has handled.
#[derive(Debug, Default)]
pub(crate) struct TurnBudget {
    json_bytes: usize,
}

impl TurnBudget {
    /// Counts a request's body against the budget if the body is a JSON list whose length the client chooses.
    pub(crate) fn charge_event(&mut self, event: &Event) {
        match event {
            Event::Request { command, .. } if has_json_list_body(command.code) => self.charge_bytes(command.body.len()),
            // This event carries a heartbeat that was too large to decode within a turn. Registering its subscriptions
            // is slow too, so it is charged the whole budget.
            Event::HeartbeatDecoded(_) => self.charge_bytes(TURN_JSON_BYTES_MAX),
            _ => {}
        }
    }

    /// Charges this many bytes of JSON.
    pub(crate) fn charge_bytes(&mut self, bytes: usize) {
        self.json_bytes += bytes;
    }

    /// Returns whether further requests must wait for the next turn.
    #[must_use]
    pub(crate) fn is_spent(&self) -> bool {
        self.json_bytes >= TURN_JSON_BYTES_MAX
    }
}

fn has_json_list_body(code: i32) -> bool {
    matches!(
        code,
        request::HEART_BEAT
            | request::LOCK_BATCH_MQ
            | request::UNLOCK_BATCH_MQ
            | request::LITE_SUBSCRIPTION_CTL
            | request::BATCH_ACK_MESSAGE
    )
}
