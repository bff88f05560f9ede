//! Simulated producers, which generate messages and record which of them were acknowledged.

use std::collections::BTreeMap;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_protocol::message_id;

use crate::brokers::invariants::offset_continuity::MaxOffsets;
use crate::brokers::invariants::single_response::PendingRequests;
use crate::brokers::invariants::unique_offsets::AssignedOffsets;
use crate::support::rng::SeededRng;

/// The delay of each delay level, starting with level 1.
pub const DELAY_LEVEL_MILLIS: [i64; 3] = [1_000, 3_000, 8_000];

/// Returns unusual but legal properties for some messages: a disk sector's worth of zeros, or a property that looks
/// like a record's CRC.
fn unusual_properties(number: u64) -> Option<String> {
    match number % 10 {
        3 => Some(format!("pad\u{1}{}\u{2}", "\0".repeat(1_100))),
        6 => Some("__CRC32#\u{1}0000000001\u{2}".to_owned()),
        _ => None,
    }
}

/// Returns the delay level of message `number`. One message in ten is delayed.
fn delay_level(number: u64) -> Option<usize> {
    (number % 10 == 8).then(|| 1 + usize::try_from(number / 10).unwrap() % DELAY_LEVEL_MILLIS.len())
}

/// The topic to which all messages are sent.
pub const TOPIC: &str = "T";
const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";

/// Id of the queue that rarely gets a message.
pub const QUIET_QUEUE: i32 = 2;

/// Returns the queue key under which the offsets of a delay level are tracked. For an ordinary queue, the key is the
/// queue id. A delay level's key is negative, so the two cannot collide.
pub fn delay_level_key(level: usize) -> i32 {
    -i32::try_from(level).unwrap()
}

/// Returns the topic and queue id that a queue key stands for.
pub fn topic_and_queue(queue_key: i32) -> (&'static str, i32) {
    if queue_key < 0 { (SCHEDULE_TOPIC, -queue_key - 1) } else { (TOPIC, queue_key) }
}

/// Returns `ends` without the topics and queues that exist only because the simulator flipped a bit in a record's topic
/// or queue id.
pub fn without_corrupt_queues(mut ends: MaxOffsets) -> MaxOffsets {
    ends.retain(|topic, _| [TOPIC, SCHEDULE_TOPIC].contains(&topic.as_str()));
    // Both topics have three queues: `TOPIC` is created with three, and there are three delay levels.
    ends.values_mut().for_each(|queues| queues.retain(|queue, _| (0..3).contains(queue)));
    ends
}

/// A message to be sent to the leader.
pub struct Message {
    pub command: Command,
    pub body: Vec<u8>,
    /// The delay level, starting at 1, or `None` if the message is not delayed.
    pub level: Option<usize>,
}

/// A message whose send succeeded.
#[derive(Clone, Debug)]
pub struct AcknowledgedMessage {
    /// The simulated time of the response.
    pub acknowledged_at: i64,
    pub physical_offset: i64,
    pub body: Vec<u8>,
}

/// The combined state of all producers.
#[derive(Default)]
pub struct Load {
    pub pending: PendingRequests,
    /// The queue offsets that the leader has assigned, by queue key (see `topic_and_queue`).
    pub offsets: AssignedOffsets,
    /// The body and delay level of each pending send, by request id.
    sent: BTreeMap<u64, (Vec<u8>, Option<usize>)>,
    pub acknowledged: Vec<AcknowledgedMessage>,
    /// Like `acknowledged`, but also keeps the messages that the leader was allowed to lose.
    pub ever_acknowledged: Vec<AcknowledgedMessage>,
    message_count: u64,
}

impl Load {
    /// Generates the next message.
    pub fn next_message(&mut self, now: i64, uses_light_queues: bool, rng: &mut SeededRng) -> Message {
        self.message_count += 1;
        let max_padding = if rng.percent(10) { 2_000 } else { 200 };
        let mut body = format!("{}:", self.message_count).into_bytes();
        body.resize(body.len() + usize::try_from(rng.below(max_padding)).unwrap(), b'x');
        let mut command = Command { code: request::SEND_MESSAGE_V2, body: body.clone().into(), ..Command::default() };
        let queue = i32::try_from(rng.below(2)).unwrap();
        // The quiet queue gets so few messages that retention may delete all of them before the next one arrives.
        let queue = if self.message_count % 400 == 5 { QUIET_QUEUE } else { queue };
        let level = delay_level(self.message_count);
        let delay = level.map(|level| format!("DELAY\u{1}{level}\u{2}"));
        let mut properties = delay.or(unusual_properties(self.message_count));
        if uses_light_queues {
            properties = Some(crate::light_queues::properties(self.message_count) + &properties.unwrap_or_default());
        }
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

    pub fn on_request(&mut self, request: u64, body: Vec<u8>, level: Option<usize>) {
        self.pending.on_request(request);
        self.sent.insert(request, (body, level));
    }

    /// Handles the response to a send. Returns the message if the send succeeded.
    pub fn on_response(
        &mut self,
        at: i64,
        request: u64,
        response: &Command,
    ) -> Result<Option<AcknowledgedMessage>, String> {
        self.pending.on_response(request)?;
        let (body, level) = self.sent.remove(&request).unwrap_or_default();
        let Ok(header) = SendResponse::decode(&response.ext) else { return Ok(None) };
        let stored = message_id::decode(header.msg_id).map(|(_, physical_offset)| physical_offset.0);
        let Some(physical_offset) = stored else { return Ok(None) };
        // A message stored with a flush or replication timeout (`FLUSH_DISK_TIMEOUT`, `FLUSH_SLAVE_TIMEOUT`) also has a
        // queue offset that must not be assigned again. The offset of a delayed message refers to the queue of its
        // delay level.
        let queue = level.map_or(header.queue_id.0, delay_level_key);
        self.offsets.assign(queue, header.queue_offset.0, physical_offset)?;
        if response.code != 0 {
            return Ok(None);
        }
        let acknowledged = AcknowledgedMessage { acknowledged_at: at, physical_offset, body };
        self.acknowledged.push(acknowledged.clone());
        self.ever_acknowledged.push(acknowledged.clone());
        Ok(Some(acknowledged))
    }

    /// Returns the acknowledged messages at or after the physical offset `end`.
    pub fn acknowledged_from(&self, end: i64) -> impl Iterator<Item = &AcknowledgedMessage> {
        self.acknowledged.iter().filter(move |message| message.physical_offset >= end)
    }

    /// Forgets the pending requests after the leader has crashed. Messages that it was not required to keep may be
    /// lost.
    pub fn on_leader_crash(&mut self) {
        self.pending.on_broker_crash();
        self.sent.clear();
    }

    /// Forgets the messages at or after the physical offset `end`, which the leader was allowed to lose.
    pub fn truncate(&mut self, end: i64) {
        self.offsets.truncate(end);
        self.acknowledged.retain(|message| message.physical_offset < end);
    }
}
