//! Clients of two topics, one popped in order. They acknowledge, extend, give back and forget, always by the first handle, and judge by what they hear:
//!
//! Every message comes until somebody acknowledges it; none comes while it is hidden, or after an ack in time was answered; none overtakes another in
//! the ordered topic. There an ack takes effect only when all messages before it are acknowledged, and a batch has no
//! gaps.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::pop::{PopResponse, init_mode};
use mqcontainer::protocol::ids::Millis;
use mqcontainer::protocol::pop::{Handle, Receipts};
use mqcontainer::protocol::record::{BodyCrc, records};
use mqcontainer::protocol::topic_name::REVIVE_GROUP;

use crate::disk::Chance;

pub const TOPICS: [&str; 2] = ["popped", "ordered"];

/// A steady clock may be fast, so only this share of an invisible time is certain.
const CERTAIN_PERCENT: i64 = 90;

/// Planted between the clients and the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The offset of the revive topic passes checkpoints that are alive.
    OffsetAhead,
    /// An ack is answered before its record is safe.
    AnswerAtOnce,
    /// An extension is answered and changes nothing.
    ExtendNothing,
    /// An ordered pop does not wait for what is in flight.
    NeverBlock,
}

#[derive(Clone, Debug)]
pub struct Delivery {
    number: usize,
    topic: &'static str,
    handle: String,
}

/// What a request was for.
#[derive(Clone, Debug)]
pub enum Purpose {
    Send(usize),
    Pop(&'static str),
    /// The first pop of a new group.
    FirstPop,
    Ack(Delivery),
    Hide(Delivery, Millis),
    Nothing,
}

#[derive(Default)]
struct Message {
    is_stored: bool,
    /// Somebody has sent an ack, whatever became of it.
    is_consumed: bool,
    is_finished: bool,
    /// Of its newest delivery; two may have one time.
    pop_time: Millis,
    handle: String,
    hidden_until: Millis,
    /// An ack of its newest delivery was sent.
    is_ack_sent: bool,
}

pub struct Consumers {
    chance: Chance,
    mistake: Option<Mistake>,
    /// Whether what was answered survives the faults of this world. Nothing may be lost either way.
    pub answers_hold: bool,
    messages: Vec<Message>,
    in_hand: Vec<Delivery>,
    /// Offsets that were consumed in each queue of the ordered topic.
    consumed: BTreeMap<i32, BTreeSet<i64>>,
    /// The messages that were delivered of each queue of the ordered topic, by offset.
    in_order: BTreeMap<i32, BTreeMap<i64, usize>>,
    /// Groups that have popped once.
    new_groups: usize,
    pub came_again: usize,
}

pub fn command(code: i32, fields: &[(&str, &dyn std::fmt::Display)]) -> Command {
    let mut command = Command { code, ..Command::default() };
    fields.iter().for_each(|(name, value)| command.ext.set(name, value));
    command
}

impl Consumers {
    pub fn new(seed: u64, mistake: Option<Mistake>) -> Consumers {
        let (chance, consumed) = (Chance::new(seed ^ 0x909), BTreeMap::new());
        Consumers {
            chance,
            mistake,
            answers_hold: true,
            messages: Vec::new(),
            in_hand: Vec::new(),
            consumed,
            in_order: BTreeMap::new(),
            new_groups: 0,
            came_again: 0,
        }
    }

    pub fn finished(&self) -> usize {
        self.messages.iter().filter(|message| message.is_finished).count()
    }

    pub fn check_done(&self) -> Result<(), String> {
        let left = self.messages.iter().position(|message| message.is_stored && !message.is_consumed);
        left.map_or(Ok(()), |number| Err(format!("message {number} was never acknowledged and does not come")))
    }

    pub fn send(&mut self) -> (Command, Purpose) {
        let (number, topic, queue) = (self.messages.len(), self.any_topic(), self.chance.below(2));
        self.messages.push(Message::default());
        let mut send = command(
            request::SEND_MESSAGE_V2,
            &[("a", &"p"), ("b", &topic), ("c", &"TBW102"), ("d", &2), ("e", &queue)],
        );
        ["f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        (Command { body: number.to_string().into_bytes().into(), ..send }, Purpose::Send(number))
    }

    /// What a consumer does next. At the end, when they are `diligent`, they acknowledge all that they get.
    pub fn consume(&mut self, now: Millis, diligent: bool) -> (Command, Purpose) {
        if self.mistake == Some(Mistake::OffsetAhead) && self.chance.percent(5) {
            let topic = "rmq_sys_REVIVE_LOG_DefaultCluster";
            let mut update = command(
                request::UPDATE_CONSUMER_OFFSET,
                &[("consumerGroup", &REVIVE_GROUP), ("topic", &topic), ("queueId", &0)],
            );
            update.ext.set("commitOffset", i32::MAX);
            return (update, Purpose::Nothing);
        }
        if !diligent && self.chance.percent(2) {
            return self.first_pop();
        }
        if self.in_hand.is_empty() || !diligent && self.chance.percent(25) {
            return self.pop();
        }
        let delivery = self.in_hand.swap_remove(self.chance.below(self.in_hand.len() as u64) as usize);
        match if diligent { 0 } else { self.chance.below(10) } {
            0..7 => self.ack(delivery, now),
            7 | 8 => self.hide(delivery, now),
            _forgotten => self.pop(),
        }
    }

    fn any_topic(&mut self) -> &'static str {
        TOPICS[usize::from(self.chance.percent(35))]
    }

    fn pop(&mut self) -> (Command, Purpose) {
        let topic = self.any_topic();
        let mut pop =
            command(request::POP_MESSAGE, &[("consumerGroup", &"poppers"), ("topic", &topic), ("queueId", &-1)]);
        pop.ext.set("order", topic == TOPICS[1] && self.mistake != Some(Mistake::NeverBlock));
        pop.ext.set("maxMsgNums", 1 + self.chance.below(6));
        pop.ext.set("invisibleTime", 200 + self.chance.below(1_500));
        pop.ext.set("pollTime", self.chance.below(200));
        (pop, Purpose::Pop(topic))
    }

    /// A new group pops as gRPC clients do. All messages are recent, so it must begin with the first one.
    pub fn first_pop(&mut self) -> (Command, Purpose) {
        self.new_groups += 1;
        let (group, topic) = (format!("new{}", self.new_groups), self.any_topic());
        let mut pop = command(request::POP_MESSAGE, &[("consumerGroup", &group), ("topic", &topic), ("queueId", &-1)]);
        pop.ext.set("initMode", init_mode::MAX);
        // An ordered pop needs no retry topic.
        pop.ext.set("order", true);
        pop.ext.set("maxMsgNums", 1);
        pop.ext.set("invisibleTime", 1_000);
        (pop, Purpose::FirstPop)
    }

    fn ack(&mut self, delivery: Delivery, now: Millis) -> (Command, Purpose) {
        let message = &mut self.messages[delivery.number];
        message.is_consumed = true;
        message.is_ack_sent |= message.handle == delivery.handle;
        if delivery.topic == TOPICS[1] {
            let handle = Handle::parse(&delivery.handle).unwrap();
            self.consumed.entry(handle.queue.0).or_default().insert(handle.offset.0);
        }
        if self.mistake == Some(Mistake::AnswerAtOnce) {
            self.acked(&delivery, now);
        }
        (about(request::ACK_MESSAGE, &delivery), Purpose::Ack(delivery))
    }

    fn hide(&mut self, delivery: Delivery, now: Millis) -> (Command, Purpose) {
        let millis = self.chance.below(4) as i64 * 500;
        let (until, message) = (now.plus(millis * CERTAIN_PERCENT / 100), &mut self.messages[delivery.number]);
        if message.handle == delivery.handle {
            message.hidden_until = message.hidden_until.min(until);
        }
        let is_void = self.mistake == Some(Mistake::ExtendNothing);
        let mut change =
            about(if is_void { request::POLLING_INFO } else { request::CHANGE_MESSAGE_INVISIBLETIME }, &delivery);
        change.ext.set("invisibleTime", millis);
        (change, Purpose::Hide(delivery, until))
    }

    /// The message of a delivery that is certainly not over.
    fn current(&mut self, delivery: &Delivery, now: Millis) -> Option<&mut Message> {
        Some(&mut self.messages[delivery.number])
            .filter(|known| known.handle == delivery.handle && now < known.hidden_until)
    }

    fn acked(&mut self, delivery: &Delivery, now: Millis) {
        if let Some(message) = self.current(delivery, now) {
            message.is_finished = true;
        }
    }

    pub fn answered(&mut self, purpose: Purpose, answer: &Command, now: Millis) -> Result<(), String> {
        match purpose {
            Purpose::Pop(topic) if answer.code == response::SUCCESS => return self.popped(topic, answer, now),
            Purpose::Hide(delivery, _) if answer.code == response::NO_MESSAGE && self.answers_hold => {
                if self.current(&delivery, now).is_some() {
                    return Err(format!("the handle of message {} is refused: {}", delivery.number, delivery.handle));
                }
            }
            _ if answer.code != response::SUCCESS => {}
            Purpose::Send(number) => self.messages[number].is_stored = true,
            Purpose::Ack(delivery) => self.acked(&delivery, now),
            Purpose::Hide(delivery, until) => {
                if let Some(message) = self.current(&delivery, now) {
                    message.hidden_until = until;
                }
                self.in_hand.extend(self.chance.percent(70).then_some(delivery));
            }
            Purpose::FirstPop => {
                let first = records(&answer.body.to_bytes(), BodyCrc::Check).next().unwrap().unwrap().queue_offset;
                if first.0 > 0 {
                    return Err(format!("a new group skips to offset {first}"));
                }
            }
            Purpose::Pop(_) | Purpose::Nothing => {}
        }
        Ok(())
    }

    fn popped(&mut self, topic: &'static str, answer: &Command, now: Millis) -> Result<(), String> {
        let receipts = Receipts::read(&PopResponse::decode(&answer.ext).unwrap(), "b").unwrap();
        for record in records(&answer.body.to_bytes(), BodyCrc::Check).map(Result::unwrap) {
            let own = record.property("POP_CK").map(|text| Handle::parse(text).unwrap());
            let handle = own.or(receipts.handle(topic, record.queue_id, record.queue_offset)).unwrap();
            let number: usize = String::from_utf8_lossy(record.body).parse().unwrap();
            let (consumed, beside) =
                (self.consumed.entry(handle.queue.0).or_default(), receipts.offsets(handle.source, handle.queue));
            let is_open = |before| !consumed.contains(&before) && beside.iter().all(|offset| offset.0 != before);
            let follows_gap = beside[0] < handle.offset && !beside.contains(&(handle.offset + -1));
            if topic == TOPICS[1] && ((0..handle.offset.0).any(is_open) || follows_gap && self.answers_hold) {
                return Err(format!("message {number} overtakes another: {handle}"));
            }
            // The answer of a leader that was held up.
            if handle.pop_time < self.messages[number].pop_time {
                continue;
            }
            if topic == TOPICS[1] {
                self.popped_in_order(&handle, number, beside[0] == handle.offset);
            }
            let message = &mut self.messages[number];
            if self.answers_hold && (message.is_finished || handle.pop_time < message.hidden_until) {
                let when = if message.is_finished { "after its ack" } else { "while it is hidden" };
                return Err(format!(
                    "message {number} of {topic} comes {when}: {handle}, before at {}",
                    message.pop_time
                ));
            }
            self.came_again += usize::from(message.pop_time.0 > 0);
            (message.pop_time, message.handle, message.is_ack_sent) = (handle.pop_time, handle.to_string(), false);
            // A master that has waited for its slaves in vain answers when the time is over, and has promised nothing.
            let until = handle.pop_time.plus(handle.invisible_time * CERTAIN_PERCENT / 100);
            message.hidden_until = if now < until { until } else { handle.pop_time };
            self.in_hand.push(Delivery { number, topic, handle: handle.to_string() });
        }
        Ok(())
    }

    /// An ordered message was delivered, which voids the acks of the messages behind it.
    fn popped_in_order(&mut self, handle: &Handle<'_>, number: usize, begins_batch: bool) {
        let queue = self.in_order.entry(handle.queue.0).or_default();
        queue.insert(handle.offset.0, number);
        // The answer of an earlier delivery may have been lost.
        let is_done = |offset| queue.get(&offset).is_some_and(|earlier| self.messages[*earlier].is_finished);
        let has_open_head = !(0..handle.offset.0).all(is_done);
        let first_void = if has_open_head { handle.offset.0 } else { handle.offset.0 + 1 };
        // A batch begins at the first message that the broker does not count as acknowledged.
        for (_, earlier) in queue.range(..handle.offset.0).filter(|_| begins_batch) {
            self.messages[*earlier].is_finished = true;
        }
        for (_, later) in queue.range(first_void..) {
            let message = &mut self.messages[*later];
            if message.is_ack_sent && message.pop_time < handle.pop_time {
                (message.is_finished, message.hidden_until) = (false, message.pop_time);
            }
        }
    }
}

fn about(code: i32, Delivery { topic, handle, .. }: &Delivery) -> Command {
    let Handle { source, queue, offset, .. } = Handle::parse(handle).unwrap();
    let topic = source.topic(topic, "poppers");
    command(
        code,
        &[
            ("consumerGroup", &"poppers"),
            ("topic", &topic),
            ("queueId", &queue),
            ("offset", &offset),
            ("extraInfo", handle),
        ],
    )
}
