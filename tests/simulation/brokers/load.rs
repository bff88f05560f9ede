//! What producers send and are told.

use std::collections::BTreeMap;

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer::protocol::ids::{Millis, QueueId};
use mqcontainer::protocol::message_id;

use crate::brokers::invariants::answered::Answers;
use crate::brokers::invariants::counted::Ends;
use crate::brokers::invariants::numbered::Numbers;
use crate::brokers::member::DELAYS;
use crate::disk::Chance;

/// What clients put into their messages: a sector of zeros, and what looks like the CRC of a record.
fn odd_properties(number: u64) -> Option<String> {
    match number % 10 {
        3 => Some(format!("pad\u{1}{}\u{2}", "\0".repeat(1_100))),
        6 => Some("__CRC32#\u{1}0000000001\u{2}".to_owned()),
        _ => None,
    }
}

/// One in ten is to come later: the number of its delay level.
fn delay_level(number: u64) -> Option<usize> {
    (number % 10 == 8).then(|| 1 + usize::try_from(number / 10).unwrap() % DELAYS.len())
}

/// Where all messages go.
pub const TOPIC: &str = "T";
const SCHEDULE: &str = "SCHEDULE_TOPIC_XXXX";

/// The queue that gets few messages.
pub const QUIET: i32 = 2;

/// Under which queue its messages are counted here: no topic has one of this number.
pub fn level_queue(level: usize) -> i32 {
    -i32::try_from(level).unwrap()
}

/// The topic and the queue that are counted so.
pub fn queue_of(counted: i32) -> (&'static str, i32) {
    if counted < 0 { (SCHEDULE, -counted - 1) } else { (TOPIC, counted) }
}

/// Without the queues that a turned bit has made of one of these.
pub fn queues(mut ends: Ends) -> Ends {
    ends.retain(|topic, _| [TOPIC, SCHEDULE].contains(&topic.as_str()));
    ends.values_mut().for_each(|queues| queues.retain(|queue, _| (0..3).contains(queue)));
    ends
}

/// A message on its way to the leader.
pub struct Message {
    pub command: Command,
    pub body: Vec<u8>,
    /// From 1; none of one that comes at once.
    pub level: Option<usize>,
}

/// A message that a producer was told is safe.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    /// When it was told.
    pub at: i64,
    pub physical: i64,
    pub body: Vec<u8>,
}

/// All producers.
#[derive(Default)]
pub struct Load {
    pub answers: Answers,
    pub numbers: Numbers,
    sent: BTreeMap<u64, (Vec<u8>, Option<usize>)>,
    pub acknowledged: Vec<Acknowledged>,
    /// The same, with those that the leader was allowed to lose.
    pub confirmed: Vec<Acknowledged>,
    bodies: u64,
}

impl Load {
    /// The next message.
    pub fn message(&mut self, now: i64, chance: &mut Chance) -> Message {
        self.bodies += 1;
        let length = if chance.percent(10) { 2_000 } else { 200 };
        let mut body = format!("{}:", self.bodies).into_bytes();
        body.resize(body.len() + usize::try_from(chance.below(length)).unwrap(), b'x');
        let mut command = Command { code: request::SEND_MESSAGE_V2, body: body.clone().into(), ..Command::default() };
        let queue = i32::try_from(chance.below(2)).unwrap();
        // One gets so few that the files of the log with its messages may go before there are more.
        let queue = if self.bodies % 400 == 5 { QUIET } else { queue };
        let level = delay_level(self.bodies);
        let delay = level.map(|level| format!("DELAY\u{1}{level}\u{2}"));
        let properties = delay.or(odd_properties(self.bodies));
        let header = SendRequest {
            producer_group: "p",
            topic: TOPIC,
            default_topic: "TBW102",
            default_topic_queue_nums: 3,
            queue_id: QueueId(queue),
            sys_flag: 0,
            born_timestamp: Millis(now),
            flag: 0,
            properties: properties.as_deref(),
            reconsume_times: None,
            unit_mode: false,
            max_reconsume_times: None,
            batch: false,
            broker_name: None,
        };
        header.encode_v2(&mut command.ext);
        Message { command, body, level }
    }

    pub fn asked(&mut self, request: u64, body: Vec<u8>, level: Option<usize>) {
        self.answers.asked(request);
        self.sent.insert(request, (body, level));
    }

    /// An answer; where the message lies and ends when the producer was told that it is safe.
    pub fn answered(&mut self, at: i64, request: u64, answer: &Command) -> Result<Option<Acknowledged>, String> {
        self.answers.answered(request)?;
        let (body, level) = self.sent.remove(&request).unwrap_or_default();
        let Ok(header) = SendResponse::decode(&answer.ext) else { return Ok(None) };
        let stored = message_id::decode(header.msg_id).map(|(_, physical)| physical.0);
        let Some(physical) = stored else { return Ok(None) };
        // Stored but late answers (10, 12) have a place too, which nobody else may get.
        // The number of a delayed one is that in the queue of its level.
        let queue = level.map_or(header.queue_id.0, level_queue);
        self.numbers.give(queue, header.queue_offset.0, physical)?;
        if answer.code != 0 {
            return Ok(None);
        }
        let acknowledged = Acknowledged { at, physical, body };
        self.acknowledged.push(acknowledged.clone());
        self.confirmed.push(acknowledged.clone());
        Ok(Some(acknowledged))
    }

    /// The acknowledged messages behind `end`.
    pub fn behind(&self, end: i64) -> impl Iterator<Item = &Acknowledged> {
        self.acknowledged.iter().filter(move |message| message.physical >= end)
    }

    /// The leader died: nobody waits, and messages it had not to keep may be gone.
    pub fn died(&mut self) {
        self.answers.died();
        self.sent.clear();
    }

    pub fn lost(&mut self, end: i64) {
        self.numbers.lost(end);
        self.acknowledged.retain(|message| message.physical < end);
    }
}
