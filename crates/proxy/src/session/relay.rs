//! Forwarding of broker requests to a gRPC client over its telemetry stream: CHECK_TRANSACTION_STATE (39),
//! GET_CONSUMER_RUNNING_INFO (307), CONSUME_MESSAGE_DIRECTLY (309) and NOTIFY_UNSUBSCRIBE_LITE (200073).
//!
//! A `Session` is the Proxy's state for that client, and its outbox queues the commands for the stream.

use std::sync::{Arc, Weak};
use std::time::Duration;

use mqcontainer_auth::Right;
use mqcontainer_env::Clock;
use mqcontainer_ports::not_supported;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::client::ConsumerRunningInfoRequest;
use mqcontainer_protocol::headers::lite::UnsubscribeLite;
use mqcontainer_protocol::headers::transaction::{CheckTransactionState, EndTransaction};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::sys_flag;
use mqcontainer_remoting::{Connection, ReplySlot, Request, Service};
use serde_json::json;

use super::Session;
use super::maintenance::SILENCE_MAX;
use crate::access::Access;
use crate::api::{self, Code, TelemetryCommand, telemetry_command::Command as ClientCommand};
use crate::brokers::{self, command_with_body};
use crate::grpc::frames::encode_frame;
use crate::routes::Master;
use crate::service::rights::topic_consume_right;
use crate::{Error, TransactionId, message};

/// How long a client may take to respond (Java: `grpcProxyRelayRequestTimeoutInSeconds`).
const CLIENT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of broker requests that may await a response from one client.
const PENDING_REQUESTS_MAX: usize = 16;

/// Handles the requests that a broker sends over the connection that the Proxy has opened to it for one client.
pub(super) struct TelemetryRelay {
    pub(super) session: Weak<Session>,
    /// The broker at the other end of the connection.
    pub(super) master: Master,
    pub(super) access: Arc<Access>,
    pub(super) clock: Arc<dyn Clock>,
}

/// A broker request that awaits the client's response. If this value is dropped before the client responds, the broker
/// receives an error.
pub(super) struct PendingRequest {
    /// Identifies the request. The client repeats it in its response.
    nonce: String,
    reply: ReplySlot,
    pub(super) deadline: Duration,
}

/// What the Proxy does with a request from a broker.
enum RelayAction {
    /// The Proxy responds to the broker itself.
    Respond(Command),
    /// The Proxy sends the client a command that needs no response.
    Notify(ClientCommand),
    /// The Proxy sends the client a command and forwards the client's response to the broker.
    Query(ClientCommand),
}

impl Service for TelemetryRelay {
    fn request(&self, Request { command, reply, connection, .. }: Request) {
        let Some(session) = self.session.upgrade() else { return };
        let nonce = format!("{}-{}", self.master.name, command.opaque);
        match self.action_for(&session, &command, nonce.clone()) {
            Ok(RelayAction::Respond(response)) => reply.respond(response),
            Ok(RelayAction::Notify(client_command) | RelayAction::Query(client_command))
                if !self.may_receive(&session, &client_command) =>
            {
                let remark = Some("the client's user may not receive this request".to_owned());
                reply.respond(Command { code: response::NO_PERMISSION, remark, ..Command::default() });
            }
            Ok(RelayAction::Notify(client_command)) => {
                if session.send_command(client_command, None) && command.code == request::CHECK_TRANSACTION_STATE {
                    self.confirm_check(&session, &command, &connection);
                }
            }
            Ok(RelayAction::Query(client_command)) => {
                let deadline = self.clock.monotonic() + CLIENT_RESPONSE_TIMEOUT;
                session.send_command(client_command, Some(PendingRequest { nonce, reply, deadline }));
            }
            Err(error) => {
                tracing::warn!(broker = %self.master.name, code = command.code, %error, "cannot decode a broker's request; it was not forwarded to the client")
            }
        }
    }

    fn closed(&self, _connection: &Connection) {
        if let Some(session) = self.session.upgrade() {
            // Send the next heartbeat on the client's behalf at once, so that the broker registers the client again.
            session.state.lock().next_heartbeat = Duration::ZERO;
        }
    }
}

impl TelemetryRelay {
    /// Tells the broker that a check-back has reached a producer, by answering it without a decision. The broker counts
    /// only answered check-backs, and a gRPC client that cannot decide sends nothing.
    fn confirm_check(&self, session: &Session, check: &Command, link: &Connection) {
        // An open stream alone does not show that the client runs.
        let is_in_contact = self.clock.monotonic() <= session.state.lock().last_contact + SILENCE_MAX;
        let Some(check) = CheckTransactionState::decode(&check.ext).ok().filter(|_| is_in_contact) else { return };
        let topic = check.topic.unwrap_or_default();
        let header = EndTransaction {
            topic: check.topic,
            producer_group: topic,
            tran_state_table_offset: check.tran_state_table_offset,
            commit_log_offset: check.commit_log_offset,
            commit_or_rollback: sys_flag::TRANSACTION_NONE,
            from_transaction_check: true,
            msg_id: check.msg_id.unwrap_or_default(),
            transaction_id: check.transaction_id,
            broker_name: check.broker_name,
        };
        let mut answer = brokers::command(request::END_TRANSACTION, |ext| header.encode(ext));
        let requester = session.requester_for(Right::publish(topic));
        if self.access.authorize_and_sign_from_cache(&requester, &self.master, &mut answer).is_ok() {
            // If this is lost, the broker only repeats the check-back.
            let _push_result = link.push(answer);
        }
    }

    /// Returns whether the session's user may receive a command now. If the command contains a message, the user needs
    /// a right on the message's topic: Pub for a transaction check, and Sub for a message to consume.
    fn may_receive(&self, session: &Session, command: &ClientCommand) -> bool {
        fn topic(message: &Option<api::Message>) -> &str {
            message.as_ref().and_then(|message| message.topic.as_ref()).map_or("", |topic| &topic.name)
        }
        let right = match command {
            ClientCommand::RecoverOrphanedTransactionCommand(check) => Some(Right::publish(topic(&check.message))),
            ClientCommand::VerifyMessageCommand(verify) => Some(topic_consume_right(topic(&verify.message))),
            _ => None,
        };
        self.access.allows(&session.requester_for(right), &self.master)
    }

    fn action_for(&self, session: &Session, command: &Command, nonce: String) -> Result<RelayAction, Error> {
        Ok(match command.code {
            request::CHECK_TRANSACTION_STATE => {
                let header = CheckTransactionState::decode(&command.ext).map_err(Error::malformed_response)?;
                let id = TransactionId {
                    broker: &self.master.name,
                    queue_offset: header.tran_state_table_offset,
                    physical_offset: header.commit_log_offset,
                };
                let check = api::RecoverOrphanedTransactionCommand {
                    message: Some(decode_message(command)?),
                    transaction_id: id.to_string(),
                };
                RelayAction::Notify(ClientCommand::RecoverOrphanedTransactionCommand(check))
            }
            request::NOTIFY_UNSUBSCRIBE_LITE => {
                let lite_topic =
                    UnsubscribeLite::decode(&command.ext).map_err(Error::malformed_response)?.lite_topic.to_owned();
                RelayAction::Notify(ClientCommand::NotifyUnsubscribeLiteCommand(api::NotifyUnsubscribeLiteCommand {
                    lite_topic,
                }))
            }
            request::CONSUME_MESSAGE_DIRECTLY => {
                RelayAction::Query(ClientCommand::VerifyMessageCommand(api::VerifyMessageCommand {
                    nonce,
                    message: Some(decode_message(command)?),
                }))
            }
            request::GET_CONSUMER_RUNNING_INFO => {
                match ConsumerRunningInfoRequest::decode(&command.ext).map_err(Error::malformed_response)?.jstack_enable
                {
                    true => RelayAction::Query(ClientCommand::PrintThreadStackTraceCommand(
                        api::PrintThreadStackTraceCommand { nonce },
                    )),
                    false => RelayAction::Respond(session.running_info(None)),
                }
            }
            code => RelayAction::Respond(not_supported(code)),
        })
    }
}

impl Session {
    /// Forwards the client's response to the broker that is waiting for it.
    pub(crate) fn on_client_response(&self, telemetry: &TelemetryCommand) {
        let (nonce, response) = match &telemetry.command {
            Some(ClientCommand::ThreadStackTrace(trace)) => {
                (&trace.nonce, self.running_info(trace.thread_stack_trace.as_deref()))
            }
            Some(ClientCommand::VerifyMessageResult(verified)) => {
                let status = telemetry.status.clone().unwrap_or_default();
                let result = if status.code() == Code::Ok { "CR_SUCCESS" } else { "CR_LATER" };
                (
                    &verified.nonce,
                    command_with_body(response::SUCCESS, &json!({ "consumeResult": result, "remark": status.message })),
                )
            }
            _ => return,
        };
        let pending = self.state.lock().pending_requests.extract_if(.., |pending| pending.nonce == *nonce).next();
        if let Some(pending) = pending {
            pending.reply.respond(response);
        }
    }

    /// Queues a command for the client. The command is dropped if the outbox is full. That is safe, because a broker
    /// repeats a transaction check-back, and an admin tool's query fails with an error. If too many requests already
    /// await a response, the command is sent but `pending` is dropped, so the broker receives an error. Returns whether
    /// the command was queued.
    fn send_command(&self, client_command: ClientCommand, pending: Option<PendingRequest>) -> bool {
        let frame = encode_frame(&TelemetryCommand { status: Some(Code::Ok.into()), command: Some(client_command) });
        let mut state = self.state.lock();
        let is_queued = state.outbox().is_some_and(|outbox| outbox.push(frame));
        if is_queued && state.pending_requests.len() < PENDING_REQUESTS_MAX {
            state.pending_requests.extend(pending);
        }
        is_queued
    }

    /// Builds Java's `ConsumerRunningInfo`, with only the properties that `mqadmin consumerStatus` requires.
    fn running_info(&self, stack_trace: Option<&str>) -> Command {
        let properties = json!({ "PROP_CONSUME_TYPE": "CONSUME_POP", "PROP_CONSUMER_START_TIMESTAMP": "0" });
        let info = json!({ "properties": properties, "subscriptionSet": self.profile().topics, "jstack": stack_trace });
        command_with_body(response::SUCCESS, &info)
    }
}

fn decode_message(command: &Command) -> Result<api::Message, Error> {
    let body = command.body.to_bytes();
    let record = RecordView::parse(&body, BodyCrc::Trust).map_err(Error::malformed_response)?;
    Ok(message::to_grpc_message(&record, &body, record.topic.into(), mqcontainer_protocol::codes::language::OTHER))
}
