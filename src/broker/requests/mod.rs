//! Request routing: maps a request code to its feature's handler (Java: `BrokerController.registerProcessor`). Pure.
//!
//! ```text
//! code -> its requirements (protocol/requests.rs) -> rejected if a pre-online broker, follower or slave cannot meet them
//!      -> dispatch (below; admin.rs) -> handler -> Ok: the response is sent now or after a later event
//!                                               -> Err: Error::to_response, the only mapping of errors to codes
//! ```

mod admin;
pub(super) mod body;
mod slave_checks;
pub(crate) mod unsupported;

use crate::broker::ha::dledger::handler::check_member;
use crate::broker::ha::dledger::handler::deferred_offset_queries::is_early;
use crate::broker::requests::slave_checks::check_slave;
use crate::protocol::body::group::SubscriptionGroupConfig;
use crate::protocol::codes::{own, request, version};
use crate::protocol::command::Command;
use crate::protocol::ids::Millis;
use crate::protocol::requests::{Needs, Port};

use super::admin::handler::query_message::{Query, query};
use super::engine::action::Action;
use super::engine::context::Turn;
use super::engine::core::Core;
use super::error::Error;
use super::ha::Leadership;
use super::metadata::Catalogue;
use super::metadata::creation_latency::Creation;
use super::responses::{Answer, Answers};
use crate::broker::clients::handler::lock::{lock_queues, unlock_queues};
use crate::broker::clients::handler::{check_client_config, consumer_list, heartbeat, unregister_client};
use crate::broker::engine::request::{Client, RequestId, ok_json};
use crate::broker::ha::dledger::deferred_queries::ask_later;
use crate::broker::offsets::handler::{max_offset, min_offset, query_consumer_offset, update_consumer_offset};
use crate::broker::scheduled::timer::handler::recall::recall;
use crate::broker::{lite, pop, transactions};

/// From this version on a client says itself how often a message is tried (Java: `V3_4_9`).
const CLIENT_SAYS_RECONSUME_TIMES: i32 = version::V3_4_9;

/// What becomes of a request at once.
pub(crate) enum Outcome {
    /// This is the answer, as soon as what it promises is safe.
    Answer(Answer),
    /// Whoever looks that up in the store answers.
    Query(Query),
    /// The answer comes of a later event.
    Later,
}

impl From<Answer> for Outcome {
    fn from(answer: Answer) -> Outcome {
        Outcome::Answer(answer)
    }
}

impl From<Command> for Outcome {
    fn from(response: Command) -> Outcome {
        Outcome::Answer(response.into())
    }
}

impl From<Query> for Outcome {
    fn from(query: Query) -> Outcome {
        Outcome::Query(query)
    }
}

impl Core {
    /// Handles one request; every request is answered exactly once, now or by a later event.
    pub(super) fn request(
        &mut self,
        now: Millis,
        to: RequestId,
        client: &Client,
        mut command: Command,
        actions: &mut Vec<Action>,
    ) {
        if let Some(creation) = creation(&self.catalogue, &command) {
            self.catalogue.creations.asked(self.turn.time.steady, to, creation);
        }
        match self.dispatch(now, to, client, &mut command, actions) {
            Ok(Outcome::Answer(answer)) => self.answer(to, answer, actions),
            Ok(Outcome::Query(query)) => actions.push(Action::Query { to, query: Box::new(query) }),
            Ok(Outcome::Later) => {}
            Err(error) => {
                tracing::debug!(broker = %self.turn.identity, code = command.code, client = %client.remote, %error, "request refused");
                actions.push(Action::Reply { to, response: error.to_response() });
            }
        }
    }

    fn dispatch(
        &mut self,
        now: Millis,
        to: RequestId,
        from: &Client,
        command: &mut Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        let needs = Port::Broker.terms(command.code).unwrap_or_default().needs;
        check_needs(&self.catalogue, &self.leadership, &self.answers, &self.turn, command.code, needs)?;
        let answer = match command.code {
            _ if is_early(&self.consumption, &self.leadership, &self.turn, needs, command) => {
                return later(ask_later(&mut self.early, &self.turn, to, from, command));
            }
            request::SEND_MESSAGE | request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE => {
                return later(self.send(now, to, from, command, actions));
            }
            request::SEND_REPLY_MESSAGE | request::SEND_REPLY_MESSAGE_V2 => {
                return later(self.reply(now, to, from, command, actions));
            }
            _ if lite::handler::is_meant(command) => {
                return lite::handler::request(self, to, from.connection, command, actions);
            }
            request::END_TRANSACTION | request::RESUME_CHECK_HALF_MESSAGE => {
                let Core { transactions, catalogue, turn, .. } = self;
                return transactions::handler::handle(transactions, catalogue, turn, to, command, actions);
            }
            request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => {
                return later(self.pull(now, to, from, command, actions));
            }
            request::POP_MESSAGE..=request::POLLING_INFO | request::BATCH_ACK_MESSAGE => {
                return later(pop::handler::request(self, to, from, command, actions));
            }
            request::RECALL_MESSAGE => {
                actions.push(recall(&self.catalogue, &self.turn, to, from, command)?);
                return Ok(Outcome::Later);
            }
            own::WATCH_TABLES => return later(self.watch_tables(to, command, actions)),
            request::CONSUMER_SEND_MSG_BACK => return later(self.send_back(to, command, actions)),
            request::LOCK_BATCH_MQ => {
                let Core { turn, clients, leadership, .. } = self;
                return later(lock_queues(clients, leadership, turn, to, command, actions));
            }
            request::QUERY_MESSAGE
            | request::VIEW_MESSAGE_BY_ID
            | request::SEARCH_OFFSET_BY_TIMESTAMP
            | request::GET_EARLIEST_MSG_STORETIME => {
                return Ok(query(&self.turn, command)?.into());
            }
            request::QUERY_CONSUMER_OFFSET => {
                query_consumer_offset(&self.catalogue, &self.consumption, &self.turn, command)
            }
            request::UPDATE_CONSUMER_OFFSET => {
                let Core { turn, catalogue, consumption, .. } = self;
                update_consumer_offset(catalogue, consumption, turn, command)
            }
            request::GET_MAX_OFFSET => max_offset(&self.turn, command),
            request::GET_MIN_OFFSET => min_offset(&self.turn, command),
            own::QUEUE_ENDS => Ok(ok_json(&self.turn.view.queue_ends())),
            own::STEP_BACK => self.step_back(actions),
            request::HEART_BEAT => {
                let Core { turn, catalogue, clients, .. } = self;
                heartbeat(catalogue, clients, turn, from, command, actions)
            }
            request::UNREGISTER_CLIENT => {
                unregister_client(&self.catalogue, &mut self.clients, &self.turn, from, command, actions)
            }
            request::CHECK_CLIENT_CONFIG => check_client_config(&mut self.consumption, &self.turn, command),
            request::GET_CONSUMER_LIST_BY_GROUP => consumer_list(&self.clients, command),
            request::UNLOCK_BATCH_MQ => {
                unlock_queues(&mut self.clients, &self.leadership, &self.turn, command, actions)
            }
            _ => return self.dispatch_admin(now, to, from, command, actions),
        };
        Ok(answer?.into())
    }
}

/// What a request is to make; nothing as a rule.
fn creation(catalogue: &Catalogue, command: &Command) -> Option<Creation> {
    match command.code {
        request::UPDATE_AND_CREATE_TOPIC => {
            let is_system = command.ext.get("topic").is_some_and(|topic| catalogue.is_system_topic(topic));
            Some(Creation::Topic { is_system })
        }
        request::UPDATE_AND_CREATE_TOPIC_LIST => Some(Creation::Topic { is_system: false }),
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP | request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            Some(Creation::Group)
        }
        _ => None,
    }
}

/// Refuses what needs more than this broker is now.
pub(super) fn check_needs(
    catalogue: &Catalogue,
    leadership: &Leadership,
    answers: &Answers,
    turn: &Turn,
    code: i32,
    needs: Needs,
) -> Result<(), Error> {
    leadership.check_joining(turn, needs)?;
    check_member(catalogue, leadership, answers, turn, needs)?;
    check_slave(turn, code, needs)
}

/// The handler has seen to the answer.
pub(super) fn later(done: Result<(), Error>) -> Result<Outcome, Error> {
    done.map(|()| Outcome::Later)
}

/// How often a message may be tried: as the client says, else as the group is configured.
pub(super) fn reconsume_times_max(command: &Command, asked: Option<i32>, group: &SubscriptionGroupConfig) -> i32 {
    match asked {
        Some(times) if command.version >= CLIENT_SAYS_RECONSUME_TIMES => times,
        _ => group.retry_max_times,
    }
}
