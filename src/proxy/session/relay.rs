//! What brokers ask of a client, passed on over its telemetry: 39, 307, 309, 200073.

use std::sync::{Arc, Weak};
use std::time::Duration;

use serde_json::json;

use super::Session;
use crate::dispatch::not_supported;
use crate::env::Clock;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::client::ConsumerRunningInfoRequest;
use crate::protocol::headers::lite::UnsubscribeLite;
use crate::protocol::headers::transaction::CheckTransactionState;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::proxy::api::{self, Code, TelemetryCommand, telemetry_command::Command as Told};
use crate::proxy::brokers::with_body;
use crate::proxy::grpc::frames::framed;
use crate::proxy::{Error, TransactionId, message};
use crate::remoting::{Connection, ReplySlot, Request, Service};

/// How long a client may take to answer (Java: `grpcProxyRelayRequestTimeoutInSeconds`).
const QUESTION_PATIENCE: Duration = Duration::from_secs(5);

/// Questions that wait for one client.
const QUESTIONS_MAX: usize = 16;

/// The Proxy's end of one link.
pub(super) struct Relay {
    pub(super) session: Weak<Session>,
    pub(super) broker: Arc<str>,
    pub(super) clock: Arc<dyn Clock>,
}

/// A broker waits for what the client says; it gets an error when this is dropped.
pub(super) struct Question {
    nonce: String,
    reply: ReplySlot,
    pub(super) until: Duration,
}

enum Step {
    Answer(Command),
    Tell(Told),
    Ask(Told),
}

impl Service for Relay {
    fn request(&self, Request { command, reply, .. }: Request) {
        let Some(session) = self.session.upgrade() else { return };
        let nonce = format!("{}-{}", self.broker, command.opaque);
        match self.step(&session, &command, nonce.clone()) {
            Ok(Step::Answer(answer)) => reply.answer(answer),
            Ok(Step::Tell(told)) => session.tell(told, None),
            Ok(Step::Ask(told)) => {
                let until = self.clock.monotonic() + QUESTION_PATIENCE;
                session.tell(told, Some(Question { nonce, reply, until }));
            }
            Err(error) => {
                tracing::warn!(broker = %self.broker, code = command.code, %error, "not passed on to the client")
            }
        }
    }

    fn closed(&self, _connection: &Connection) {
        if let Some(session) = self.session.upgrade() {
            session.state().announce_at = Duration::ZERO;
        }
    }
}

impl Relay {
    fn step(&self, session: &Session, command: &Command, nonce: String) -> Result<Step, Error> {
        Ok(match command.code {
            request::CHECK_TRANSACTION_STATE => {
                let header = CheckTransactionState::decode(&command.ext).map_err(Error::unreadable)?;
                let id = TransactionId {
                    broker: &self.broker,
                    offset: header.tran_state_table_offset,
                    place: header.commit_log_offset,
                };
                let check = api::RecoverOrphanedTransactionCommand {
                    message: Some(message_in(command)?),
                    transaction_id: id.to_string(),
                };
                Step::Tell(Told::RecoverOrphanedTransactionCommand(check))
            }
            request::NOTIFY_UNSUBSCRIBE_LITE => {
                let lite_topic =
                    UnsubscribeLite::decode(&command.ext).map_err(Error::unreadable)?.lite_topic.to_owned();
                Step::Tell(Told::NotifyUnsubscribeLiteCommand(api::NotifyUnsubscribeLiteCommand { lite_topic }))
            }
            request::CONSUME_MESSAGE_DIRECTLY => Step::Ask(Told::VerifyMessageCommand(api::VerifyMessageCommand {
                nonce,
                message: Some(message_in(command)?),
            })),
            request::GET_CONSUMER_RUNNING_INFO => {
                match ConsumerRunningInfoRequest::decode(&command.ext).map_err(Error::unreadable)?.jstack_enable {
                    true => Step::Ask(Told::PrintThreadStackTraceCommand(api::PrintThreadStackTraceCommand { nonce })),
                    false => Step::Answer(session.running_info(None)),
                }
            }
            code => Step::Answer(not_supported(code)),
        })
    }
}

impl Session {
    /// Passes the client's answer to the broker that waits for it.
    pub(in crate::proxy) fn answered(&self, said: &TelemetryCommand) {
        let (nonce, answer) = match &said.command {
            Some(Told::ThreadStackTrace(trace)) => {
                (&trace.nonce, self.running_info(trace.thread_stack_trace.as_deref()))
            }
            Some(Told::VerifyMessageResult(verified)) => {
                let status = said.status.clone().unwrap_or_default();
                let result = if status.code() == Code::Ok { "CR_SUCCESS" } else { "CR_LATER" };
                (
                    &verified.nonce,
                    with_body(response::SUCCESS, &json!({ "consumeResult": result, "remark": status.message })),
                )
            }
            _ => return,
        };
        let question = self.state().questions.extract_if(.., |question| question.nonce == *nonce).next();
        if let Some(question) = question {
            question.reply.answer(answer);
        }
    }

    /// What does not fit is left out: brokers repeat their checks, and tools get an error.
    fn tell(&self, told: Told, question: Option<Question>) {
        let frame = framed(&TelemetryCommand { status: Some(Code::Ok.into()), command: Some(told) });
        let mut state = self.state();
        let is_told = state.outlet().is_some_and(|outlet| outlet.push(frame));
        if is_told && state.questions.len() < QUESTIONS_MAX {
            state.questions.extend(question);
        }
    }

    /// Java: `ConsumerRunningInfo`, with the properties that `mqadmin consumerStatus` cannot do without.
    fn running_info(&self, stack: Option<&str>) -> Command {
        let properties = json!({ "PROP_CONSUME_TYPE": "CONSUME_POP", "PROP_CONSUMER_START_TIMESTAMP": "0" });
        let info = json!({ "properties": properties, "subscriptionSet": self.interest().topics, "jstack": stack });
        with_body(response::SUCCESS, &info)
    }
}

fn message_in(command: &Command) -> Result<api::Message, Error> {
    let body = command.body.to_bytes();
    let record = RecordView::parse(&body, BodyCrc::Trust).map_err(Error::unreadable)?;
    Ok(message::delivered(&record, &body, record.topic.into(), crate::protocol::codes::language::OTHER))
}
