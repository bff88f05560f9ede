//! Plain sends: nearly all that a broker gets, so its one task does as little for them as it can.
//!
//! ```text
//! connection's task   header, checks of form, properties, checksums, keys      PlainSend::of
//! the turn            may this topic take it? numbers, one copy, one write     Core::send_plain, Core::plain_appended
//! connection's task   message ids and the answer's fields; frees the memory    Receipt
//! ```
//!
//! Plain is what goes to the queue that it names as it is. Whatever else there is to do (a refusal, a new topic, a delay, a retry, a transaction, a
//! priority, a lite topic) is left to send.rs, which takes any send; a property test holds the two together.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::broker::engine::action::Action;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::RequestId;
use crate::broker::metadata::Catalogue;
use crate::broker::metrics::stats::MessageKind;
use crate::broker::requests::check_needs;
use crate::broker::responses::waiters::Goal;
use crate::broker::send::handler;
use crate::broker::send::result::{Receipt, Whereabouts};
use crate::broker::send::unique_ids::UniqueIds;
use crate::protocol::batch;
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::send::SendRequest;
use crate::protocol::ids::{Millis, Now, PhysicalOffset};
use crate::protocol::properties::{Directives, key};
use crate::protocol::record::NewRecord;
use crate::protocol::requests::Needs;
use crate::protocol::short_text::ShortText;
use crate::protocol::sys_flag::perm;
use crate::protocol::topic_name;
use crate::remoting::Unbuilt;
use crate::store::{AppendError, Appended, Entry, Prepared};

/// A send on its way through the turn and back, in one allocation.
#[derive(Debug)]
pub struct PlainSend {
    topic: ShortText,
    sys_flag: i32,
    born: Millis,
    born_host: SocketAddr,
    reconsume_times: i32,
    kind: MessageKind,
    waits_for_store: bool,
    is_batch: bool,
    messages: Prepared,
    receipt: Receipt,
    /// Filled in after the append.
    stored: Whereabouts,
}

/// One that its topic takes.
#[derive(Debug)]
pub struct Accepted {
    to: RequestId,
    topic: Arc<str>,
    goal: Goal,
    send: Box<PlainSend>,
}

impl PlainSend {
    /// Prepares a request of the client at `remote`; none if it is no plain send.
    #[must_use]
    pub fn of(command: &Command, remote: SocketAddr) -> Option<Box<PlainSend>> {
        let field = match command.code {
            request::SEND_MESSAGE => "properties",
            request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE => "i",
            _ => return None,
        };
        // Before the header, which other kinds of messages would have read twice.
        let given = command.ext.get(field).unwrap_or_default();
        let directives = Some(Directives::of(given)).filter(|directives| asks_for_nothing(directives, given))?;
        let header = SendRequest::decode(&command.ext).ok()?;
        if header.properties.unwrap_or_default() != given || header.queue_id.0 < 0 || !is_ordinary(header.topic) {
            return None;
        }
        let body = command.body.to_bytes();
        let (messages, kind, unique_key) = match header.batch {
            true if !batch::messages(&body).flatten().all(|message| super::batch::is_plain(message.properties)) => {
                return None;
            }
            true => (Prepared::batch(header.topic, body)?, MessageKind::Normal, None),
            false => {
                let messages = Prepared::single(header.topic, header.flag, given.as_bytes(), body)?;
                (messages, handler::message_kind(&directives, 0), directives.unique_key)
            }
        };
        Some(Box::new(PlainSend {
            topic: header.topic.into(),
            sys_flag: header.sys_flag,
            born: header.born_timestamp,
            born_host: remote,
            reconsume_times: header.reconsume_times.unwrap_or(0),
            kind,
            waits_for_store: directives.waits_for_store,
            is_batch: header.batch,
            messages,
            receipt: Receipt::new(header.queue_id, unique_key.map(ShortText::from)),
            stored: Whereabouts::default(),
        }))
    }

    /// Its topic, if there is no doubt that it takes the messages.
    fn topic<'c>(&self, catalogue: &'c Catalogue, turn: &Turn) -> Option<(&'c Arc<str>, &'c TopicConfig)> {
        let (name, config) = catalogue.topics.get(&self.topic)?;
        let takes = perm::is_writable(config.perm & i32::from(turn.config.requests.permission))
            && self.receipt.queue.0 < config.write_queue_nums
            && !catalogue.is_closed(turn, name);
        takes.then_some((name, config))
    }

    /// Adds what a broker adds to a single message.
    fn complete_properties(&mut self, topic: &str, turn: &Turn, unique_ids: &mut UniqueIds) {
        self.messages.add_properties(turn.own_properties());
        if self.receipt.unique_key.is_none() {
            let unique_key = unique_ids.next(turn.time.wall);
            self.messages.add_unique_key(topic, &unique_key);
            self.receipt.unique_key = Some(unique_key.as_str().into());
        }
    }
}

fn asks_for_nothing(directives: &Directives<'_>, given: &str) -> bool {
    let waits = super::batch::waits(directives);
    !(waits || directives.has_broker_properties || given.contains(key::PRIORITY) || given.contains(key::LITE_TOPIC))
}

fn is_ordinary(topic: &str) -> bool {
    !(topic_name::is_retry(topic) || topic_name::is_dlq(topic) || topic_name::is_forbidden_to_send(topic))
        && topic_name::check_topic(topic).is_ok()
}

impl Unbuilt for PlainSend {
    fn held_bytes(&self) -> usize {
        self.receipt.held_bytes(&self.stored)
    }

    fn build(self: Box<Self>) -> Command {
        self.receipt.answer(&self.stored)
    }
}

impl Accepted {
    /// What the store is to append.
    pub(in crate::broker) fn entry(&self, store_host: SocketAddr) -> Entry<'_> {
        let send = &*self.send;
        let shared = NewRecord {
            topic: &self.topic,
            queue_id: send.receipt.queue,
            flag: 0,
            sys_flag: send.sys_flag,
            born_timestamp: send.born,
            born_host: send.born_host,
            store_host,
            reconsume_times: send.reconsume_times,
            prepared_transaction_offset: PhysicalOffset(0),
            body: &[],
            properties: &[],
        };
        Entry::Prepared { topic: &self.topic, shared, messages: &send.messages }
    }
}

impl Core {
    /// Takes the send that was prepared of `command`; none when that is to be handled as any other request.
    pub(in crate::broker) fn send_plain(
        &mut self,
        now: Now,
        to: RequestId,
        mut send: Box<PlainSend>,
        command: &mut Command,
    ) -> Option<Accepted> {
        self.elapse(now);
        check_needs(&self.catalogue, &self.leadership, &self.answers, &self.turn, command.code, Needs::Write).ok()?;
        let goal = self.leadership.goal(&self.turn, send.waits_for_store).ok()?;
        let (topic, config) = send.topic(&self.catalogue, &self.turn)?;
        send.sys_flag = handler::sys_flag_of(send.sys_flag, config);
        if !send.is_batch {
            send.complete_properties(topic, &self.turn, &mut self.unique_ids);
        }
        send.receipt.spent = std::mem::take(&mut command.ext);
        Some(Accepted { to, topic: Arc::clone(topic), goal, send })
    }

    /// Its messages are in the log, or not.
    pub(in crate::broker) fn plain_appended(
        &mut self,
        took: Duration,
        Accepted { to, topic, goal, mut send }: Accepted,
        result: Result<Appended, AppendError>,
        actions: &mut Vec<Action>,
    ) {
        let appended = match self.leadership.as_led(&self.turn, result) {
            Ok(appended) => appended,
            Err(error) => return actions.push(handler::not_stored(&mut self.stats, to, &error)),
        };
        self.stats.appended(self.turn.time.steady, &topic, Some(send.kind), &appended);
        if goal.is_reached_at_once() {
            self.stats.put_took(took);
        }
        let end = appended.end;
        send.messages.release();
        send.stored = Whereabouts::new(&self.turn, appended);
        self.acknowledge(to, send, (goal, end), actions);
    }
}
