//! Handlers for END_TRANSACTION (37) and RESUME_CHECK_HALF_MESSAGE (323), and the code that connects the transaction
//! state to the rest of the broker.
//!
//! A transaction is *given up* after too many check-backs. An *escape* forwards a half message from a slave acting as
//! master to another master.

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::headers::transaction::{EndTransaction, ResumeCheck};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::properties::Directives;
use mqcontainer_protocol::topic_name::{self, TRANSACTION_CHECK_MAX_TIME, TRANSACTION_HALF, TRANSACTION_OP_HALF};
use mqcontainer_protocol::{message_id, sys_flag};
use mqcontainer_quorum::Member;
use mqcontainer_store::Appended;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok};
use crate::features::ha::HaState;
use crate::features::responses::{GatedReply, GatedResponse, PendingResponses, ResponseGate};
use crate::features::transactions::{
    CHECKPOINT_GROUP, CheckpointOffsets, Decision, EndRequest, Request, TransactionEffect, TransactionReadResult,
    TransactionRole, TransactionWrite, Transactions,
};
use crate::handlers::responses::duplicate_response;
use crate::messages::action::{Action, AfterAppend, AfterEscape};
use crate::messages::outcome::Outcome;
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;
use crate::tables::metrics::stats::Stats;
use crate::tables::offsets::ConsumerOffsets;

/// Returns whether a send begins a transaction. A committed message keeps its transaction property when it is resent as
/// a retry, and must not begin another transaction.
pub(crate) fn begins_transaction(header: &SendRequest<'_>, directives: &Directives<'_>) -> Result<bool, Error> {
    if !directives.prepares_transaction || topic_name::is_retry(header.topic) || topic_name::is_dlq(header.topic) {
        return Ok(false);
    }
    let (has_delay_level, is_timer_message) = (directives.delay_level > 0, directives.timed);
    match (has_delay_level, is_timer_message) {
        (false, false) => Ok(true),
        // A retry of a committed message, whose delay level is the retry delay.
        (true, _) if header.reconsume_times > Some(0) => Ok(false),
        _ => Err(Error::MessageIllegal { reason: "a message of a transaction cannot be delayed".to_owned() }),
    }
}

/// Handles END_TRANSACTION (37) and RESUME_CHECK_HALF_MESSAGE (323).
pub(crate) fn handle(
    transactions: &mut Transactions,
    metadata: &Metadata,
    context: &BrokerContext,
    to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let invalid = |reason| Error::InvalidParameter { reason };
    let mut named_topic = None;
    let (half_physical_offset, end_request) = if command.code == request::RESUME_CHECK_HALF_MESSAGE {
        let header = ResumeCheck::decode(&command.ext)?;
        named_topic = header.topic;
        let decoded_id = message_id::decode(header.msg_id);
        (decoded_id.ok_or_else(|| invalid("msgId must be the offsetMsgId of a half message".to_owned()))?.1, None)
    } else {
        let header = EndTransaction::decode(&command.ext)?;
        let decision = match header.commit_or_rollback {
            sys_flag::TRANSACTION_COMMIT => Decision::Commit,
            sys_flag::TRANSACTION_ROLLBACK => Decision::Rollback,
            sys_flag::TRANSACTION_NONE => {
                let scope = RecordScope::of(command);
                transactions.on_undecided(header.tran_state_table_offset, header.commit_log_offset, &scope);
                return Ok(ok().into());
            }
            other => {
                return Err(invalid(format!("commitOrRollback is {other}, expected 8 (commit), 12 (rollback) or 0")));
            }
        };
        let end_request = EndRequest {
            decision,
            half_queue_offset: header.tran_state_table_offset,
            group: header.producer_group.into(),
            ids: [header.transaction_id.unwrap_or_default().into(), header.msg_id.into()],
            is_check_response: header.from_transaction_check,
            // All producers of a topic have the same rights, so only the id proves that the transaction is the caller's.
            requires_matching_id: RecordScope::is_bound_to_named_topic(command),
        };
        (header.commit_log_offset, Some(end_request))
    };
    let request = Request {
        request_id: to,
        expects_response: !command.is_oneway(),
        physical_offset: half_physical_offset,
        end_request,
        scope: RecordScope::with_named_topic(command, named_topic),
    };
    crate::messages::outcome::deferred(transactions.handle_request(
        context,
        request,
        &|topic, queue, physical_offset| metadata.destination_queue(context, topic, queue, physical_offset),
        actions,
    ))
}

/// Handles the result of a store read. Returns a response if the request repeats a decision that is already in the
/// commit log.
pub(crate) fn on_read_done(
    transactions: &mut Transactions,
    metadata: &Metadata,
    responses: &PendingResponses,
    ha: &HaState,
    context: &BrokerContext,
    result: TransactionReadResult,
    actions: &mut Vec<Action>,
) -> Option<GatedReply> {
    let destination_queue =
        |topic: &str, queue, physical_offset| metadata.destination_queue(context, topic, queue, physical_offset);
    let repeated = transactions.on_read_done(context, result, &destination_queue, actions)?;
    let response =
        if repeated.expects_response { duplicate_response(responses, ha, context, ok()) } else { ok().into() };
    Some(GatedReply { to: repeated.request_id, response })
}

/// Handles the result of an append. Returns the response for a waiting client, which gets it once the records are as
/// durable as a sent message must be.
pub(crate) fn on_write_done(
    transactions: &mut Transactions,
    metadata: &mut Metadata,
    stats: &mut Stats,
    ha: &HaState,
    context: &BrokerContext,
    write: TransactionWrite,
    result: Result<Appended, Error>,
) -> Option<GatedReply> {
    if let (Some(topic), Ok(appended)) = (write.committed_topic(), &result) {
        // A commit may append an op record, which marks the half message as finished, after the message itself. The
        // topic's statistics count only the message.
        let op_record_bytes =
            appended.physical_offsets.get(1).map_or(0, |start| (appended.end - *start).unsigned_abs());
        stats.record_put(context.time.steady, topic, None, 1, appended.bytes() - op_record_bytes);
    }
    if write.is_give_up() && result.is_ok() {
        let (queue_count, is_ordered, topic_sys_flag) = (1, false, 0);
        metadata.topics.get_or_create(
            context.time.wall,
            TRANSACTION_CHECK_MAX_TIME,
            queue_count,
            is_ordered,
            topic_sys_flag,
        );
    }
    if let (false, Err(error)) = (write.expects_response, &result) {
        tracing::warn!(broker = %context.label, %error, "cannot write a transaction record; the transaction stays open until the next check round");
    }
    let (to, expects_response) = (write.request_id, write.expects_response);
    transactions.on_write_done(context, write, result.as_ref().ok());
    let to = to?;
    // The gate is the condition for sending the response.
    let gate = result.and_then(|Appended { end, .. }| {
        Ok(if expects_response {
            ResponseGate::Stored { durability: ha.required_durability(context)?, end }
        } else {
            ResponseGate::Immediate
        })
    });
    let response = match gate {
        Ok(gate) => GatedResponse { response: ok(), gate },
        Err(error) => error.to_response().into(),
    };
    Some(GatedReply { to, response })
}

/// Runs the transaction work of a turn: sends check-backs, starts reads and saves the checkpoint. The checkpoint
/// consists of the consumer offsets of `CHECKPOINT_GROUP` in the half and op topics.
pub(crate) fn maintain(
    transactions: &mut Transactions,
    offsets: &mut ConsumerOffsets,
    clients: &Clients,
    ha: &HaState,
    context: &BrokerContext,
    actions: &mut Vec<Action>,
) {
    let role = match (ha.performs_master_duties(context), context.is_slave()) {
        (false, _) => TransactionRole::None,
        (true, false) => TransactionRole::Master,
        (true, true) => TransactionRole::ActingMaster,
    };
    // Without a leader lease (a period in which no other DLedger leader can be elected), another leader may already
    // have ended the transactions that this broker would check.
    let may_check = role == TransactionRole::Master && ha.dledger_member().is_none_or(Member::has_leader_lease);
    while may_check && let Some((group, index, command)) = transactions.next_check(context) {
        if let Some(members) = clients.producers.members(&group) {
            actions.push(Action::CheckTransaction {
                producers: members.keys().copied().collect(),
                recipient_index: index,
                command,
            });
        }
    }
    let saved_offset = |topic| offsets.get(topic, CHECKPOINT_GROUP, QueueId(0)).unwrap_or_default();
    transactions.maintain(
        context,
        role,
        || CheckpointOffsets {
            half_offset: saved_offset(TRANSACTION_HALF),
            op_offset: saved_offset(TRANSACTION_OP_HALF),
        },
        actions,
    );
    if !transactions.is_checkpoint_due(context.time.steady) {
        return;
    }
    let durable_end = ha.durable_end_offset(context);
    if let Some(CheckpointOffsets { half_offset, op_offset }) = transactions.advance_checkpoint(context, durable_end) {
        for (topic, offset) in [(TRANSACTION_HALF, half_offset), (TRANSACTION_OP_HALF, op_offset)] {
            // After an operator's offset reset, offset commits are ignored until the group's next pull.
            // `CHECKPOINT_GROUP` never pulls, so discard the pending reset, or the checkpoint would never advance.
            offsets.take_reset(topic, CHECKPOINT_GROUP, QueueId(0));
            offsets.commit(context.time.wall, topic, CHECKPOINT_GROUP, QueueId(0), offset);
        }
    }
}

impl From<TransactionEffect> for Action {
    fn from(effect: TransactionEffect) -> Action {
        match effect {
            TransactionEffect::Reply { to, response } => Action::Reply { to, response },
            TransactionEffect::Scan(scan) => Action::Scan(scan),
            TransactionEffect::Append { messages, write } => {
                Action::Append { messages, then: AfterAppend::Transaction(write) }
            }
            TransactionEffect::Escape { message, generation, offset } => {
                // If the other master has to create the topic, it needs enough write queues to include the message's
                // queue.
                let write_queue_count = message.queue.0.saturating_add(1);
                Action::Escape { message, write_queue_count, then: AfterEscape::HalfMessage { generation, offset } }
            }
        }
    }
}
