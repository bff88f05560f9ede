//! RECALL_MESSAGE (370): a producer takes a timer message back (Java: `RecallMessageProcessor`).
//!
//! The recall is a timer of its own in the slot of the message, so the message is not looked up, however old it is.

use bytes::Bytes;
use smallvec::smallvec;

use super::ok;
use crate::broker::action::{Action, AfterAppend, RequestId};
use crate::broker::answers::waiters::Goal;
use crate::broker::answers::{After, Answer};
use crate::broker::catalogue::Catalogue;
use crate::broker::core::Client;
use crate::broker::error::Error;
use crate::broker::schedule::timer;
use crate::broker::turn::Turn;
use crate::protocol::command::Command;
use crate::protocol::headers::send::{RecallRequest, RecallResponse};
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId};
use crate::protocol::properties::{self, key};
use crate::protocol::recall::RecallHandle;
use crate::protocol::sys_flag::perm;
use crate::protocol::topic_name;
use crate::store::{Append, Appended, NewMessage};

const TAG: &str = "_RECALL_TAG_";

/// A recall that is with the store.
#[derive(Debug)]
pub struct Recall {
    /// Who waits.
    pub to: RequestId,
    unique_key: String,
    goal: Goal,
}

/// What the producer of a timer in this slot is given; none for what a consumer sends again.
pub(super) fn handle(turn: &Turn, topic: &str, slot: Millis, unique_key: &str) -> Option<Box<str>> {
    let (broker, time) = (turn.identity.name.clone(), slot.plus(1));
    let handle = RecallHandle { topic: topic.to_owned(), broker, time, unique_key: unique_key.to_owned() };
    (!topic_name::is_retry(topic)).then(|| handle.encode().into())
}

/// The append of a recall; the answer follows it.
pub(super) fn recall(
    catalogue: &Catalogue,
    turn: &Turn,
    (to, goal): (RequestId, Goal),
    client: &Client,
    command: &Command,
) -> Result<Action, Error> {
    let header = RecallRequest::decode(&command.ext)?;
    let RecallHandle { topic, time, unique_key, .. } = check(catalogue, turn, &header)?;
    let recalled =
        if turn.config.timers.topic_in_recall_key { format!("{topic}+{unique_key}") } else { unique_key.clone() };
    let properties = properties::from_pairs([
        (key::TAGS, TAG),
        (key::TIMER_DEL_UNIQKEY, &recalled),
        (key::UNIQ_KEY, &unique_key),
        (key::TIMER_DELIVER_MS, &time.to_string()),
        (
            key::PRODUCER_GROUP,
            header.producer_group.filter(|group| topic_name::has_legal_characters(group)).unwrap_or_default(),
        ),
    ]);
    let mut message = NewMessage {
        topic: topic.into(),
        queue: QueueId(0),
        flag: 0,
        sys_flag: 0,
        born: turn.time.wall,
        born_host: client.remote,
        store_host: turn.store_host(),
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        properties: properties.into(),
        body: Bytes::from_static(b"0"),
    };
    timer::hold(turn, &mut message)?;
    let then = AfterAppend::Recall(Recall { to, unique_key, goal });
    Ok(Action::Append { messages: Append { messages: smallvec![message] }, then })
}

fn check(catalogue: &Catalogue, turn: &Turn, header: &RecallRequest<'_>) -> Result<RecallHandle, Error> {
    let options = &turn.config.timers;
    if !options.recall {
        return Err(Error::RecallDisabled);
    }
    if !options.recall_when_read_only && !perm::is_writable(i32::from(turn.config.requests.permission)) {
        return Err(Error::RecallReadOnly);
    }
    catalogue.topic(header.topic)?;
    let illegal = |reason: String| Error::RecallIllegal { reason };
    let handle = RecallHandle::decode(header.recall_handle).map_err(|error| illegal(error.to_string()))?;
    let left = handle.time.since(turn.time.wall);
    Err(illegal(if handle.topic != header.topic {
        format!("topic not match: the handle is one of {}", handle.topic)
    } else if handle.broker != turn.identity.name {
        format!("the handle is one of the broker {}", handle.broker)
    } else if left <= 0 {
        "timestamp invalid: the message is due already".to_owned()
    } else if left > options.delay_max_millis {
        "timestamp invalid: it is further away than timerMaxDelaySec".to_owned()
    } else {
        return Ok(handle);
    }))
}

impl Recall {
    /// It is in the log, or not.
    pub(in crate::broker) fn answer(&self, turn: &Turn, result: Result<Appended, Error>) -> Answer {
        let end = match result {
            Ok(appended) => appended.end,
            Err(error) => return error.to_response().into(),
        };
        let mut response = ok();
        RecallResponse { msg_id: &self.unique_key }.encode(&mut response.ext);
        response.ext.set_text(key::MSG_REGION, &turn.config.requests.region_id);
        Answer { response, after: After::Stored { goal: self.goal, end } }
    }
}
