//! Passes the result of each append to the feature that requested it, and sends the responses that the feature returns.

use std::time::Duration;

use mqcontainer_protocol::ids::Now;
use mqcontainer_store::{AppendError, Appended};

use super::core::Core;
use crate::basics::error::Error;
use crate::features::responses::GatedReply;
use crate::features::send::fast_path::AcceptedSend;
use crate::handlers::ha::dledger::metadata::{append_metadata_changes, on_metadata_change_appended};
use crate::handlers::ha::dledger::offsets::retry_offsets_append;
use crate::handlers::metadata::tombstone;
use crate::handlers::retry::send_back::{self, AppendedSendBack};
use crate::handlers::scheduled::delay::count_delivery;
use crate::handlers::scheduled::timer::dequeue::on_timer_appended;
use crate::handlers::scheduled::timer::recall;
use crate::handlers::send::reply::on_reply_stored;
use crate::handlers::send::{fast_path, on_send_appended};
use crate::handlers::{lite, retention, transactions};
use crate::messages::action::{Action, AfterAppend};

impl Core {
    /// Handles the result of an append. `elapsed` is how long it took to write the batch that contained the append.
    pub fn on_appended(
        &mut self,
        now: Now,
        elapsed: Duration,
        then: AfterAppend,
        result: Result<Appended, AppendError>,
        actions: &mut Vec<Action>,
    ) {
        let now = self.set_time(now);
        let first_new_action = actions.len();
        // The term marker is the first record of a newly elected leader. The broker counts as the leader only after
        // this append, so the marker skips the leadership check.
        let result = match then {
            AfterAppend::TermMarker { .. } => result.map_err(Error::Append),
            _ => self.ha.check_still_leader(&self.context, result),
        };
        self.route_append_result(elapsed, then, result, actions);
        append_metadata_changes(&mut self.metadata, &self.ha, &self.context, now, first_new_action, actions);
    }

    /// Like `on_appended`, for a send that the fast path has accepted.
    pub(super) fn on_fast_path_appended(
        &mut self,
        elapsed: Duration,
        send: AcceptedSend,
        result: Result<Appended, AppendError>,
        actions: &mut Vec<Action>,
    ) {
        let Core { stats, ha, context, .. } = self;
        if let Some(stored) = fast_path::on_appended(stats, ha, context, elapsed, send, result, actions) {
            self.responder().respond_to_send(stored, actions);
        }
    }

    fn route_append_result(
        &mut self,
        elapsed: Duration,
        then: AfterAppend,
        result: Result<Appended, Error>,
        actions: &mut Vec<Action>,
    ) {
        let Core { context, metadata, transactions, consumer_state, schedule, ha, stats, .. } = self;
        let now = context.time.wall;
        match then {
            AfterAppend::TermMarker { term } if ha.controller_replica().is_some() => {
                self.on_epoch_marker_appended(term, actions)
            }
            AfterAppend::TermMarker { term } => self.on_term_marker_appended(now, term, result, actions),
            AfterAppend::MetadataChange { sequence, responses } => {
                let responses = on_metadata_change_appended(metadata, now, sequence, responses, result);
                self.respond_all(responses.into_replies(), actions);
            }
            AfterAppend::Pop(tag) => {
                if let Some(responses) = self.pop_handler().on_appended(tag, result, actions) {
                    self.respond_all(responses.into_replies(), actions);
                }
            }
            AfterAppend::Diversion(diversion) => self.on_diverted(*diversion, result, actions),
            AfterAppend::TermState => self.on_term_state_appended(result),
            AfterAppend::LiteJournal => lite::on_journal_appended(context, result),
            AfterAppend::Floor(purge) => {
                let reply = retention::on_appended(ha, context, purge, result, actions);
                self.respond_all(reply, actions);
            }
            AfterAppend::Offsets { table } => match result {
                Ok(_) => consumer_state.offsets.on_offset_record_appended(),
                Err(_) => retry_offsets_append(consumer_state, ha, context, &table),
            },
            AfterAppend::Send(send) => {
                if let Some(stored) = on_send_appended(transactions, stats, context, elapsed, send, result, actions) {
                    self.responder().respond_when_stored(stored, actions);
                }
            }
            AfterAppend::Transaction(write) => {
                let reply = transactions::on_write_done(transactions, metadata, stats, ha, context, *write, result);
                self.respond_all(reply, actions);
            }
            AfterAppend::ReplyMessage { reply, push_result, durability } => {
                let reply = on_reply_stored(stats, context, elapsed, (&reply, push_result, durability), result);
                self.respond(reply.to, reply.response, actions);
            }
            AfterAppend::SendBack { to, group, topic, is_dead_letter, durability } => {
                let send_back = AppendedSendBack { group: &group, topic: &topic, is_dead_letter, durability };
                let response = send_back::on_appended(stats, context, elapsed, &send_back, result);
                self.respond(to, response, actions);
            }
            AfterAppend::Timer { topic } => on_timer_appended(schedule, stats, context, &topic, result),
            AfterAppend::Tombstones { to, topics } => {
                let response = tombstone::on_appended(metadata, context, &topics, result);
                self.respond_all(to.map(|to| GatedReply { to, response }), actions);
            }
            AfterAppend::Recall { recall, durability } => {
                ha.term_state.pending_writes.remove(&recall.request_id);
                let reply = recall::on_appended(schedule, context, &recall, durability, result);
                self.respond(reply.to, reply.response, actions);
            }
            AfterAppend::Delayed { level, offset, topic } => match result {
                Ok(appended) => {
                    stats.record_put_latency(elapsed);
                    count_delivery(metadata, schedule, stats, context, &topic, &appended);
                    schedule.delays.on_delivered(context.time, level, offset, appended.end);
                }
                Err(error) => {
                    tracing::warn!(broker = %context.label, level, %offset, %error, "delayed message not delivered yet; it will be retried");
                    schedule.delays.on_delivery_failed(context.time, level, offset);
                }
            },
        }
    }
}
