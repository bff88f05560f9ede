//! END_TRANSACTION (37) and RESUME_CHECK_HALF_MESSAGE (323), and what transactions need of the other parts of a broker.

use crate::broker::engine::action::{Action, AfterAppend, AfterEscape};
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::metadata::Catalogue;
use crate::broker::responses::handler::answer_repetition;
use crate::broker::responses::{After, Answer};
use crate::broker::transactions::{Decision, Duty, End, Found, GROUP, Positions, Request, Transactions, Written};
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::send::SendRequest;
use crate::protocol::headers::transaction::{EndTransaction, ResumeCheck};
use crate::protocol::ids::QueueId;
use crate::protocol::properties::Directives;
use crate::protocol::topic_name::{self, TRANSACTION_CHECK_MAX_TIME, TRANSACTION_HALF, TRANSACTION_OP_HALF};
use crate::protocol::{message_id, sys_flag};
use crate::quorum::Member;
use crate::store::Appended;

use super::TransactionEffect;
use crate::broker::engine::request::{RequestId, ok};
use crate::broker::requests::Outcome;

/// Whether a send begins a transaction. A committed message still says so when it is sent again for another try.
pub(crate) fn begins(header: &SendRequest<'_>, given: &Directives<'_>) -> Result<bool, Error> {
    if !given.prepares_transaction || topic_name::is_retry(header.topic) || topic_name::is_dlq(header.topic) {
        return Ok(false);
    }
    match (given.delay_level > 0, given.timed) {
        (false, false) => Ok(true),
        (true, _) if header.reconsume_times > Some(0) => Ok(false),
        _ => Err(Error::MessageIllegal { reason: "a message of a transaction cannot be delayed".to_owned() }),
    }
}

/// Handles 37 and 323.
pub(crate) fn handle(
    transactions: &mut Transactions,
    catalogue: &Catalogue,
    turn: &Turn,
    to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let invalid = |reason| Error::InvalidParameter { reason };
    let (physical, end) = if command.code == request::RESUME_CHECK_HALF_MESSAGE {
        let place = message_id::decode(ResumeCheck::decode(&command.ext)?.msg_id);
        (place.ok_or_else(|| invalid("msgId must be the offsetMsgId of a half message".to_owned()))?.1, None)
    } else {
        let header = EndTransaction::decode(&command.ext)?;
        let decision = match header.commit_or_rollback {
            sys_flag::TRANSACTION_COMMIT => Decision::Commit,
            sys_flag::TRANSACTION_ROLLBACK => Decision::Rollback,
            sys_flag::TRANSACTION_NONE => return Ok(ok().into()),
            other => {
                return Err(invalid(format!("commitOrRollback is {other}, expected 8 (commit), 12 (rollback) or 0")));
            }
        };
        let end = End {
            decision,
            offset: header.tran_state_table_offset,
            group: header.producer_group.into(),
            ids: [header.transaction_id.unwrap_or_default().into(), header.msg_id.into()],
            answers_check: header.from_transaction_check,
        };
        (header.commit_log_offset, Some(end))
    };
    let request = Request { to, is_awaited: !command.is_oneway(), physical, end };
    crate::broker::requests::later(transactions.request(
        turn,
        request,
        &|topic, queue, at| catalogue.destination(turn, topic, queue, at),
        actions,
    ))
}

/// A read has ended.
pub(in crate::broker) fn found(core: &mut Core, found: Found, actions: &mut Vec<Action>) {
    let Core { transactions, catalogue, turn, .. } = core;
    let destination = |topic: &str, queue, at| catalogue.destination(turn, topic, queue, at);
    match transactions.found(turn, found, &destination, actions) {
        Some(Request { to, is_awaited: true, .. }) => answer_repetition(core, to, ok(), actions),
        Some(Request { to, .. }) => actions.push(Action::Reply { to, response: ok() }),
        None => {}
    }
}

/// An append has ended; whoever waits for it is answered when it is as safe as a message.
pub(in crate::broker) fn written(
    core: &mut Core,
    written: Written,
    result: Result<Appended, Error>,
    actions: &mut Vec<Action>,
) {
    let Core { transactions, catalogue, stats, turn, .. } = core;
    if let (Some(topic), Ok(appended)) = (written.commits(), &result) {
        let operation = appended.physical.get(1).map_or(0, |start| (appended.end - *start).unsigned_abs());
        stats.put(turn.time.steady, topic, None, 1, appended.bytes() - operation);
    }
    if written.gives_up() && result.is_ok() {
        catalogue.topics.ensure(turn.time.wall, TRANSACTION_CHECK_MAX_TIME, 1, false, 0);
    }
    if let (false, Err(error)) = (written.is_awaited, &result) {
        tracing::warn!(broker = %turn.identity, %error, "a transaction stays open until the next round of checks");
    }
    let (to, is_awaited) = (written.to, written.is_awaited);
    transactions.written(turn, written, result.as_ref().ok());
    let Some(to) = to else { return };
    let after = result.and_then(|Appended { end, .. }| {
        Ok(if is_awaited {
            After::Stored { goal: core.leadership.goal(&core.turn, true)?, end }
        } else {
            After::Nothing
        })
    });
    match after {
        Ok(after) => core.answer(to, Answer { response: ok(), after }, actions),
        Err(error) => actions.push(Action::Reply { to, response: error.to_response() }),
    }
}

/// Their share of a turn: questions to producers, reads, offsets.
pub(in crate::broker) fn upkeep(core: &mut Core, actions: &mut Vec<Action>) {
    let duty = match (core.leadership.delivers(&core.turn), core.turn.is_slave()) {
        (false, _) => Duty::None,
        (true, false) => Duty::Leads,
        (true, true) => Duty::Acts,
    };
    // Another leader may have ended what this one would ask about.
    let asks = duty == Duty::Leads && core.leadership.in_group().is_none_or(Member::is_sure_to_lead);
    let Core { transactions, clients, consumption, turn, .. } = core;
    while asks && let Some((group, pick, command)) = transactions.next_check(turn) {
        let member =
            clients.producers.members(&group).and_then(|members| members.keys().nth(pick.checked_rem(members.len())?));
        actions.extend(member.map(|to| Action::Push { to: *to, command }));
    }
    let saved = |topic| consumption.offsets.get(topic, GROUP, QueueId(0)).unwrap_or_default();
    transactions.upkeep(
        turn,
        duty,
        || Positions { halves: saved(TRANSACTION_HALF), operations: saved(TRANSACTION_OP_HALF) },
        actions,
    );
    if !transactions.wants_checkpoint(turn.time.steady) {
        return;
    }
    let safe = core.leadership.safe_end(&core.turn);
    let Core { transactions, consumption, turn, .. } = core;
    if let Some(Positions { halves, operations }) = transactions.checkpoint(turn, safe) {
        for (topic, offset) in [(TRANSACTION_HALF, halves), (TRANSACTION_OP_HALF, operations)] {
            // No pull ever comes to follow an operator's reset.
            consumption.offsets.take_reset(topic, GROUP, QueueId(0));
            consumption.offsets.commit(turn.time.wall, topic, GROUP, QueueId(0), offset);
        }
    }
}

impl From<TransactionEffect> for Action {
    fn from(effect: TransactionEffect) -> Action {
        match effect {
            TransactionEffect::Reply { to, response } => Action::Reply { to, response },
            TransactionEffect::Scan(scan) => Action::Scan(scan),
            TransactionEffect::Append { messages, written } => {
                Action::Append { messages, then: AfterAppend::Transaction(written) }
            }
            TransactionEffect::Escape { message, generation, offset } => {
                let queues = message.queue.0.saturating_add(1);
                Action::Escape { message, queues, then: AfterEscape::Half { generation, offset } }
            }
        }
    }
}
