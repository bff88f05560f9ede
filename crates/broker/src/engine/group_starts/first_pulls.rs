//! Moves the pull with which a consumer starts at the end (`features/pull/first_pulls.rs`) back to the first message since
//! that consumer started. The response is empty and has an earlier `nextBeginOffset`, which all clients follow.
//!
//! The master may change between the request for the end and that pull. A slave that has given the end therefore moves
//! the pull back even if it serves no reads. In case that replica is gone, the new master moves back the consumers that
//! subscribed just before its takeover. Those that were already running repeat their first messages.

use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{OffsetResponse, QueueRequest};
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_remoting::ConnectionId;

use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};
use crate::engine::core::Core;
use crate::features::pull::first_pulls::{QueueOnConnection, WaitingPull};
use crate::features::pull::long_poll::Pull;
use crate::handlers::offsets::{max_offset, min_offset};
use crate::handlers::pull::credit::start_read;
use crate::handlers::pull::retry_response;
use crate::messages::action::Action;
use crate::tables::clients::start_surveys::{Starter, UNKNOWN_CLIENT};
use crate::tables::metadata::groups::is_expiring;
use crate::tables::offsets::start_lookup::{PullStartFound, PullStartLookup};

const CHECK_INTERVAL_MILLIS: i64 = 100;

/// How long a first pull is held before it gets an empty response. Clients time out after ten seconds or more.
const HOLD_MILLIS: i64 = 3_000;

/// How long a broadcasting consumer's pulls wait for the heartbeat that says who it is. Clients send one every 30 s.
const HEARTBEAT_WAIT_MILLIS: i64 = 35_000;

/// A longer client id is not sent to other brokers.
const CLIENT_ID_BYTES_MAX: usize = 255;

/// What a waiting pull needs next.
enum Step {
    Survey(Starter),
    AwaitHeartbeat,
    /// The offset of the first message since this time.
    Search(Millis),
    /// Nothing, because its consumer has only just started.
    Read,
}

impl Core {
    /// Handles GET_MAX_OFFSET and GET_MIN_OFFSET.
    pub(in crate::engine) fn queue_bound(&mut self, client: &Client, command: &Command) -> Result<Command, Error> {
        let is_max = command.code == request::GET_MAX_OFFSET;
        let response = if is_max { max_offset(&self.context, command) } else { min_offset(&self.context, command) }?;
        let QueueRequest { topic, queue_id } = QueueRequest::decode(&command.ext)?;
        if let Some(queue) = self.queue_with_messages(client, topic, queue_id) {
            let (first_pulls, now) = (&mut self.consumer_state.first_pulls, self.context.time.steady);
            match is_max {
                true => first_pulls.on_max_offset(queue, OffsetResponse::decode(&response.ext)?.offset, now),
                false => first_pulls.on_min_offset(queue, now),
            }
        }
        Ok(response)
    }

    /// Returns whether a request is a first pull at the end that this replica has given to its connection.
    pub(in crate::engine) fn is_pull_at_fetched_end(&self, client: &Client, command: &Command) -> bool {
        matches!(command.code, request::PULL_MESSAGE | request::LITE_PULL_MESSAGE)
            && PullRequest::decode(&command.ext).is_ok_and(|pull| {
                self.queue_with_messages(client, pull.topic, pull.queue_id).is_some_and(|queue| {
                    self.consumer_state.first_pulls.is_fetched_end(&queue, pull.consumer_group, pull.queue_offset)
                })
            })
    }

    /// Returns `None` for a queue in which a start can skip nothing.
    pub(super) fn queue_with_messages(&self, client: &Client, topic: &str, id: QueueId) -> Option<QueueOnConnection> {
        let (topic, _) = self.metadata.topics.get(topic)?;
        let range = self.context.view.queue_range(topic, id);
        (range.min < range.max).then(|| (client.connection, Arc::clone(topic), id))
    }

    pub(super) fn advance_first_pulls(&mut self, actions: &mut Vec<Action>) {
        let now = self.context.time.steady;
        let waiting = self.consumer_state.first_pulls.waiting.iter().filter(|(_, waiting)| !waiting.is_searching);
        let steps: Vec<_> = waiting.map(|(id, it)| (*id, it.arrived_at, self.next_step(it))).collect();
        self.consumer_state.first_pulls.next_check = None;
        for (id, arrived_at, step) in steps {
            match step {
                Step::Read => self.read_first_pull(id, actions),
                Step::Search(time) => self.search_for_first_pull(id, time, actions),
                Step::Survey(_) | Step::AwaitHeartbeat if now.since(arrived_at) >= HOLD_MILLIS => {
                    if let Some(waiting) = self.consumer_state.first_pulls.waiting.remove(&id) {
                        let response = retry_response(&self.context, &waiting.pull, waiting.pull.from);
                        actions.push(Action::Reply { to: id, response });
                    }
                }
                Step::Survey(_) | Step::AwaitHeartbeat => {
                    if let Step::Survey(starter) = &step {
                        self.clients.start_surveys.ask(starter);
                    }
                    self.consumer_state.first_pulls.next_check = Some(now.plus(CHECK_INTERVAL_MILLIS));
                }
            }
        }
    }

    fn next_step(&self, WaitingPull { pull, start_time, .. }: &WaitingPull) -> Step {
        if let Some(time) = *start_time {
            return Step::Search(time);
        }
        let Core { context, clients, consumer_state, .. } = self;
        let now = context.time;
        let members = clients.consumers.get(&pull.group);
        let is_broadcasting = members.is_some_and(|members| members.message_model == MessageModel::Broadcasting);
        let starter = match is_expiring(&context.config, &pull.group) && !is_broadcasting {
            true => Starter::Group(Arc::clone(&pull.group)),
            false => Starter::Subscriber {
                group: Arc::clone(&pull.group),
                topic: Arc::clone(&pull.topic),
                client_id: Some(self.unique_client_id(pull).unwrap_or_else(|| UNKNOWN_CLIENT.into())),
            },
        };
        let Some(answer) = clients.start_surveys.answer(&starter, now.steady) else { return Step::Survey(starter) };
        // The group's other members say nothing about the start of a broadcasting consumer.
        let is_member = members.is_some_and(|members| members.members.contains_key(&pull.connection));
        let since = consumer_state.first_pulls.reading_since(pull.connection, &pull.topic, &pull.group);
        if !is_member
            && (is_broadcasting || answer.found.is_broadcasting)
            && since.is_some_and(|since| now.steady.since(since) < HEARTBEAT_WAIT_MILLIS)
        {
            return Step::AwaitHeartbeat;
        }
        let Some(time) = clients.start_time(context, &starter) else { return Step::Survey(starter) };
        let time = time.min(now.wall.plus(-self.reading_age(&pull.group, &pull.topic, pull.connection)));
        if time < now.wall { Step::Search(time) } else { Step::Read }
    }

    /// Returns the client id of a pull's consumer, unless other members have the same one.
    fn unique_client_id(&self, pull: &Pull) -> Option<Arc<str>> {
        let consumers = &self.clients.consumers;
        let members = &consumers.get(&pull.group)?.members;
        let id = &members.get(&pull.connection)?.client_id;
        let count = consumers.distinct(members).filter(|(_, member)| member.client_id == *id).count();
        (count == 1 && id.len() <= CLIENT_ID_BYTES_MAX).then(|| Arc::clone(id))
    }

    /// Returns for how long the consumer on a connection has subscribed to a topic. One that assigns its queues itself
    /// has no subscription, so its requests count too.
    pub(super) fn reading_age(&self, group: &str, topic: &Arc<str>, connection: ConnectionId) -> i64 {
        let since = self.consumer_state.first_pulls.reading_since(connection, topic, group);
        let age = since.map_or(0, |since| self.context.time.steady.since(since));
        age.max(self.clients.subscription_age(&self.context, group, topic, connection))
    }

    fn search_for_first_pull(&mut self, id: RequestId, time: Millis, actions: &mut Vec<Action>) {
        let Some(waiting) = self.consumer_state.first_pulls.waiting.get_mut(&id) else { return };
        waiting.is_searching = true;
        let (topic, queue) = (Arc::clone(&waiting.pull.topic), waiting.pull.queue);
        actions.push(Action::Scan(Arc::new(PullStartLookup { request_id: id, topic, queue, time })));
    }

    pub(in crate::engine) fn on_pull_start_found(&mut self, found: PullStartFound, actions: &mut Vec<Action>) {
        let PullStartFound { request_id, offset } = found;
        let first_pulls = &mut self.consumer_state.first_pulls;
        let Some(pull) = first_pulls.waiting.get(&request_id).map(|waiting| &waiting.pull) else { return };
        if offset.as_ref().is_ok_and(|offset| *offset >= pull.from) {
            return self.read_first_pull(request_id, actions);
        }
        let Some(waiting) = first_pulls.waiting.remove(&request_id) else { return };
        let response = match offset {
            Ok(offset) => {
                first_pulls.place(&waiting.pull);
                retry_response(&self.context, &waiting.pull, offset)
            }
            Err(reason) => Error::Read { reason }.to_response(),
        };
        actions.push(Action::Reply { to: request_id, response });
    }

    fn read_first_pull(&mut self, id: RequestId, actions: &mut Vec<Action>) {
        let Some(waiting) = self.consumer_state.first_pulls.waiting.remove(&id) else { return };
        self.consumer_state.first_pulls.place(&waiting.pull);
        start_read(&mut self.consumer_state, &self.context, waiting.pull, actions);
    }
}
