//! Simulated POP clients of two topics, one of which is consumed in order. They acknowledge messages, change their
//! invisible time, release them or forget them. They keep using the receipt handle from the pop, even after a change of
//! the invisible time has returned a new one.
//!
//! They check these invariants on the responses: every message is delivered until a consumer acknowledges it. No
//! message is delivered while it is invisible, or after a timely ack has succeeded. In the ordered topic, no message
//! overtakes another, an ack takes effect only when all earlier messages are acknowledged, and a batch has no gaps.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::{PopResponse, init_mode};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::pop::{Handle, Receipts};
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::topic_name::REVIVE_GROUP;

use crate::brokers::timers::broker::Broker;
use crate::support::rng::SeededRng;

/// The first topic is consumed without ordering, and the second in order.
pub const TOPICS: [&str; 2] = ["popped", "ordered"];

/// A broker's monotonic clock may run fast, so only this percentage of an invisible time is guaranteed.
const GUARANTEED_INVISIBLE_PERCENT: i64 = 90;

/// A master that has waited three seconds for its slaves responds without them, so a failover may undo a pop whose
/// response took this long. The margin allows for a pop time that is ahead of the clock.
const REPLICATION_TIMEOUT_MILLIS: i64 = 2_900;

/// A bug injected between the clients and the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PopBug {
    /// The consumer offset of the revive topic advances past checkpoints that are still in flight.
    OffsetAhead,
    /// An ack gets its response before its record is durable.
    RespondBeforeDurable,
    /// A change of the invisible time succeeds but has no effect.
    ExtendNothing,
    /// An ordered pop does not wait for in-flight messages.
    NeverBlock,
}

/// A delivery of the message with index `number`, and its receipt handle.
#[derive(Clone, Debug)]
pub struct Delivery {
    number: usize,
    topic: &'static str,
    handle: String,
}

/// The purpose of a request, needed to interpret its response.
#[derive(Clone, Debug)]
pub enum RequestPurpose {
    /// A send of the message with this index.
    Send(usize),
    Pop(&'static str),
    /// The first pop of a new group.
    FirstPop,
    Ack(Delivery),
    /// A change of the invisible time, with the time until which the message is then guaranteed to be invisible.
    ChangeInvisibleTime(Delivery, Millis),
    Other,
}

#[derive(Default)]
struct Message {
    /// Whether the send has succeeded.
    is_stored: bool,
    /// Whether a consumer has sent an ack, successful or not.
    is_consumed: bool,
    /// Whether an ack is known to have taken effect, so that the message must not be delivered again.
    is_ack_confirmed: bool,
    /// The pop time of the newest delivery. Two deliveries may have the same pop time.
    pop_time: Millis,
    /// The receipt handle of the newest delivery.
    handle: String,
    /// The time until which the broker must not deliver the message again.
    invisible_until: Millis,
    /// Whether an ack was sent for the newest delivery.
    is_ack_sent: bool,
}

pub struct Consumers {
    rng: SeededRng,
    bug: Option<PopBug>,
    /// Whether the effect of a successful request survives the faults of this simulation. No message may be lost either
    /// way.
    pub responses_are_durable: bool,
    /// Whether the next response comes from a master with fewer than `minInSyncReplicas` replicas. Such a master does
    /// not wait for its slaves, so a failover may undo the request. The response must still honor earlier guarantees.
    pub is_master_short_of_replicas: bool,
    /// Whether a new group must start at the first message. It skips old messages, such as archived ones.
    pub is_first_message_recent: bool,
    messages: Vec<Message>,
    unacked: Vec<Delivery>,
    /// Offsets that were consumed in each queue of the ordered topic.
    consumed: BTreeMap<i32, BTreeSet<i64>>,
    /// The numbers of the delivered messages of the ordered topic, by queue id and queue offset.
    ordered_deliveries: BTreeMap<i32, BTreeMap<i64, usize>>,
    /// Number of groups created by `first_pop`, each of which pops only once.
    new_groups: usize,
    pub redeliveries: usize,
}

/// Builds a request from its code and header fields.
pub fn command(code: i32, fields: &[(&str, &dyn std::fmt::Display)]) -> Command {
    let mut command = Command { code, ..Command::default() };
    fields.iter().for_each(|(name, value)| command.ext.set(name, value));
    command
}

impl Consumers {
    pub fn new(seed: u64, bug: Option<PopBug>) -> Consumers {
        let (rng, consumed) = (SeededRng::new(seed ^ 0x909), BTreeMap::new());
        Consumers {
            rng,
            bug,
            responses_are_durable: true,
            is_master_short_of_replicas: false,
            is_first_message_recent: true,
            messages: Vec::new(),
            unacked: Vec::new(),
            consumed,
            ordered_deliveries: BTreeMap::new(),
            new_groups: 0,
            redeliveries: 0,
        }
    }

    /// Returns the number of messages whose ack is known to have taken effect.
    pub fn confirmed_ack_count(&self) -> usize {
        self.messages.iter().filter(|message| message.is_ack_confirmed).count()
    }

    /// Fails if a stored message has not been acknowledged yet.
    pub fn check_done(&self) -> Result<(), String> {
        let unconsumed = self.messages.iter().position(|message| message.is_stored && !message.is_consumed);
        unconsumed.map_or(Ok(()), |number| Err(format!("message {number} was never acknowledged and is not delivered")))
    }

    pub fn send(&mut self) -> (Command, RequestPurpose) {
        let (number, topic, queue) = (self.messages.len(), self.random_topic(), self.rng.below(2));
        self.messages.push(Message::default());
        // A V2 send has one-letter field names: `a` producer group, `b` topic, `c` default topic, `d` default queue
        // count, `e` queue ID, `f` system flags, `g` born time, `h` flag.
        let mut send = command(
            request::SEND_MESSAGE_V2,
            &[("a", &"p"), ("b", &topic), ("c", &"TBW102"), ("d", &2), ("e", &queue)],
        );
        ["f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        (Command { body: number.to_string().into_bytes().into(), ..send }, RequestPurpose::Send(number))
    }

    /// Returns a consumer's next request. With `is_draining`, at the end of a run, consumers acknowledge everything
    /// they receive.
    pub fn consume(&mut self, now: Millis, is_draining: bool) -> (Command, RequestPurpose) {
        if self.bug == Some(PopBug::OffsetAhead) && self.rng.percent(5) {
            let topic = "rmq_sys_REVIVE_LOG_DefaultCluster";
            let mut update = command(
                request::UPDATE_CONSUMER_OFFSET,
                &[("consumerGroup", &REVIVE_GROUP), ("topic", &topic), ("queueId", &0)],
            );
            update.ext.set("commitOffset", i32::MAX);
            return (update, RequestPurpose::Other);
        }
        if !is_draining && self.rng.percent(2) {
            return self.first_pop();
        }
        if self.unacked.is_empty() || !is_draining && self.rng.percent(25) {
            return self.pop();
        }
        let delivery = self.unacked.swap_remove(self.rng.below(self.unacked.len() as u64) as usize);
        match if is_draining { 0 } else { self.rng.below(10) } {
            0..7 => self.ack(delivery, now),
            7 | 8 => self.change_invisible_time(delivery, now),
            _forgotten => self.pop(),
        }
    }

    fn random_topic(&mut self) -> &'static str {
        TOPICS[usize::from(self.rng.percent(35))]
    }

    fn pop(&mut self) -> (Command, RequestPurpose) {
        let topic = self.random_topic();
        let mut pop =
            command(request::POP_MESSAGE, &[("consumerGroup", &"poppers"), ("topic", &topic), ("queueId", &-1)]);
        pop.ext.set("order", topic == TOPICS[1] && self.bug != Some(PopBug::NeverBlock));
        pop.ext.set("maxMsgNums", 1 + self.rng.below(6));
        pop.ext.set("invisibleTime", 200 + self.rng.below(1_500));
        pop.ext.set("pollTime", self.rng.below(200));
        (pop, RequestPurpose::Pop(topic))
    }

    /// Builds the first pop of a new group, as gRPC clients send it. Although the pop asks to start at the max offset,
    /// the group must receive the first message, because a broker starts a new group at offset 0 of a queue whose
    /// messages are all recent (`initPopOffsetByCheckMsgInMem`).
    pub fn first_pop(&mut self) -> (Command, RequestPurpose) {
        self.new_groups += 1;
        let (group, topic) = (format!("new{}", self.new_groups), self.random_topic());
        let mut pop = command(request::POP_MESSAGE, &[("consumerGroup", &group), ("topic", &topic), ("queueId", &-1)]);
        pop.ext.set("initMode", init_mode::MAX);
        // An ordered pop needs no retry topic.
        pop.ext.set("order", true);
        pop.ext.set("maxMsgNums", 1);
        pop.ext.set("invisibleTime", 1_000);
        (pop, RequestPurpose::FirstPop)
    }

    fn ack(&mut self, delivery: Delivery, now: Millis) -> (Command, RequestPurpose) {
        let message = &mut self.messages[delivery.number];
        message.is_consumed = true;
        message.is_ack_sent |= message.handle == delivery.handle;
        if delivery.topic == TOPICS[1] {
            let handle = Handle::parse(&delivery.handle).unwrap();
            self.consumed.entry(handle.queue.0).or_default().insert(handle.offset.0);
        }
        if self.bug == Some(PopBug::RespondBeforeDurable) {
            self.on_acked(&delivery, now);
        }
        (command_with_handle(request::ACK_MESSAGE, delivery.topic, &delivery.handle), RequestPurpose::Ack(delivery))
    }

    fn change_invisible_time(&mut self, delivery: Delivery, now: Millis) -> (Command, RequestPurpose) {
        let millis = self.rng.below(4) as i64 * 500;
        let (until, message) =
            (now.plus(millis * GUARANTEED_INVISIBLE_PERCENT / 100), &mut self.messages[delivery.number]);
        if message.handle == delivery.handle {
            message.invisible_until = message.invisible_until.min(until);
        }
        let is_no_op = self.bug == Some(PopBug::ExtendNothing);
        // With the injected bug, send a read-only request that also succeeds.
        let mut change = command_with_handle(
            if is_no_op { request::POLLING_INFO } else { request::CHANGE_MESSAGE_INVISIBLETIME },
            delivery.topic,
            &delivery.handle,
        );
        change.ext.set("invisibleTime", millis);
        (change, RequestPurpose::ChangeInvisibleTime(delivery, until))
    }

    /// Returns the delivery's message, if this is its newest delivery and it is guaranteed to be still invisible.
    fn current_message(&mut self, delivery: &Delivery, now: Millis) -> Option<&mut Message> {
        Some(&mut self.messages[delivery.number])
            .filter(|message| message.handle == delivery.handle && now < message.invisible_until)
    }

    fn on_acked(&mut self, delivery: &Delivery, now: Millis) {
        if let Some(message) = self.current_message(delivery, now) {
            message.is_ack_confirmed = true;
        }
    }

    pub fn on_response(&mut self, purpose: RequestPurpose, response: &Command, now: Millis) -> Result<(), String> {
        match purpose {
            RequestPurpose::Pop(topic) if response.code == response::SUCCESS => {
                return self.on_pop_response(topic, response, now);
            }
            RequestPurpose::ChangeInvisibleTime(delivery, _)
                if response.code == response::NO_MESSAGE && self.responses_are_durable =>
            {
                if self.current_message(&delivery, now).is_some() {
                    return Err(format!("the handle of message {} is refused: {}", delivery.number, delivery.handle));
                }
            }
            _ if response.code != response::SUCCESS => {}
            RequestPurpose::Send(number) => self.messages[number].is_stored = true,
            RequestPurpose::Ack(_) if self.is_master_short_of_replicas => {}
            RequestPurpose::Ack(delivery) => self.on_acked(&delivery, now),
            RequestPurpose::ChangeInvisibleTime(delivery, until) => {
                if !self.is_master_short_of_replicas
                    && let Some(message) = self.current_message(&delivery, now)
                {
                    message.invisible_until = until;
                }
                self.unacked.extend(self.rng.percent(70).then_some(delivery));
            }
            RequestPurpose::FirstPop => {
                let first = records(&response.body.to_bytes(), BodyCrc::Check).next().unwrap().unwrap().queue_offset;
                if first.0 > 0 && self.is_first_message_recent {
                    return Err(format!("a new group skips to offset {first}"));
                }
            }
            RequestPurpose::Pop(_) | RequestPurpose::Other => {}
        }
        Ok(())
    }

    fn on_pop_response(&mut self, topic: &'static str, response: &Command, now: Millis) -> Result<(), String> {
        let receipts = Receipts::read(&PopResponse::decode(&response.ext).unwrap(), "b").unwrap();
        for record in records(&response.body.to_bytes(), BodyCrc::Check).map(Result::unwrap) {
            let stored_handle = record.property("POP_CK").map(|text| Handle::parse(text).unwrap());
            let handle = stored_handle.or(receipts.handle(topic, record.queue_id, record.queue_offset)).unwrap();
            let number: usize = String::from_utf8_lossy(record.body).parse().unwrap();
            let (consumed, batch_offsets) =
                (self.consumed.entry(handle.queue.0).or_default(), receipts.offsets(handle.source, handle.queue));
            let is_unconsumed =
                |before| !consumed.contains(&before) && batch_offsets.iter().all(|offset| offset.0 != before);
            let follows_gap = batch_offsets[0] < handle.offset && !batch_offsets.contains(&(handle.offset + -1));
            if topic == TOPICS[1]
                && ((0..handle.offset.0).any(is_unconsumed) || follows_gap && self.responses_are_durable)
            {
                return Err(format!("message {number} overtakes another: {handle}"));
            }
            // Ignore a delayed response from a leader that was stalled: a newer delivery is already known.
            if handle.pop_time < self.messages[number].pop_time {
                continue;
            }
            if topic == TOPICS[1] {
                // A batch begins at the first message that the broker does not count as acknowledged. The earlier acks
                // are known to be durable only if the master waited for its slaves and did not time out.
                let confirms_earlier_acks = batch_offsets[0] == handle.offset
                    && now.since(handle.pop_time) < REPLICATION_TIMEOUT_MILLIS
                    && !self.is_master_short_of_replicas;
                self.on_ordered_delivery(&handle, number, confirms_earlier_acks);
            }
            let message = &mut self.messages[number];
            if self.responses_are_durable && (message.is_ack_confirmed || handle.pop_time < message.invisible_until) {
                let when = if message.is_ack_confirmed { "after its ack" } else { "while it is hidden" };
                return Err(format!(
                    "message {number} of {topic} was delivered {when}: {handle}, previously at {}",
                    message.pop_time
                ));
            }
            self.redeliveries += usize::from(message.pop_time.0 > 0);
            (message.pop_time, message.handle, message.is_ack_sent) = (handle.pop_time, handle.to_string(), false);
            // A master that times out waiting for its slaves responds after the invisible time has passed, and then
            // guarantees no invisibility.
            let until = handle.pop_time.plus(handle.invisible_time * GUARANTEED_INVISIBLE_PERCENT / 100);
            let is_guaranteed = now < until && !self.is_master_short_of_replicas;
            message.invisible_until = if is_guaranteed { until } else { handle.pop_time };
            self.unacked.push(Delivery { number, topic, handle: handle.to_string() });
        }
        Ok(())
    }

    /// Records the delivery of an ordered message. An ack takes effect only when all earlier messages are acknowledged,
    /// so the later messages of the queue may be delivered again even if they were acknowledged. With
    /// `confirms_earlier_acks`, the delivery proves that the acks of the earlier messages have taken effect.
    fn on_ordered_delivery(&mut self, handle: &Handle<'_>, number: usize, confirms_earlier_acks: bool) {
        let queue = self.ordered_deliveries.entry(handle.queue.0).or_default();
        queue.insert(handle.offset.0, number);
        // The response that carried an earlier message may have been lost, so that message may be unknown here.
        let is_confirmed_at =
            |offset| queue.get(&offset).is_some_and(|earlier| self.messages[*earlier].is_ack_confirmed);
        let has_unacked_predecessor = !(0..handle.offset.0).all(is_confirmed_at);
        let first_invalidated = if has_unacked_predecessor { handle.offset.0 } else { handle.offset.0 + 1 };
        for (_, earlier) in queue.range(..handle.offset.0).filter(|_| confirms_earlier_acks) {
            self.messages[*earlier].is_ack_confirmed = true;
        }
        for (_, later) in queue.range(first_invalidated..) {
            let message = &mut self.messages[*later];
            if message.is_ack_sent && message.pop_time < handle.pop_time {
                (message.is_ack_confirmed, message.invisible_until) = (false, message.pop_time);
            }
        }
    }
}

/// Builds a request that identifies a delivery by its receipt handle.
pub fn command_with_handle(code: i32, topic: &str, handle: &str) -> Command {
    let Handle { source, queue, offset, .. } = Handle::parse(handle).unwrap();
    let topic = source.topic(topic, "poppers");
    command(
        code,
        &[
            ("consumerGroup", &"poppers"),
            ("topic", &topic),
            ("queueId", &queue),
            ("offset", &offset),
            ("extraInfo", &handle),
        ],
    )
}

/// A master responds to an ack and to the next ordered pop. Its successor has neither, and delivers the message again.
#[test]
fn a_failover_may_lose_an_ack_only_if_the_master_timed_out_or_was_short_of_replicas() {
    let check = |response_millis: i64, is_short_of_replicas: bool| {
        let mut consumers = Consumers::new(0, None);
        consumers.is_master_short_of_replicas = is_short_of_replicas;
        let [mut master, mut successor] = [0, 1].map(|seed| Broker::new(seed, ""));
        for body in ["0", "1"] {
            consumers.messages.push(Message::default());
            for broker in [&mut master, &mut successor] {
                broker.push_message(TOPICS[1], body, &[]);
                broker.advance(0);
            }
        }
        let pop = |broker: &mut Broker, consumers: &mut Consumers, millis: i64| {
            let queue = [("consumerGroup", "poppers"), ("topic", TOPICS[1]), ("queueId", "0")];
            let options = [("order", "true"), ("maxMsgNums", "1"), ("invisibleTime", "1000")];
            let response = broker.call(request::POP_MESSAGE, &[queue, options].concat());
            consumers.on_pop_response(TOPICS[1], &response, broker.now.wall.plus(millis))
        };
        pop(&mut master, &mut consumers, 0).unwrap();
        let delivery = consumers.unacked.remove(0);
        let (ack, purpose) = consumers.ack(delivery, master.now.wall);
        master.push_command(ack);
        consumers.on_response(purpose, &master.last_response(), master.now.wall.plus(response_millis)).unwrap();
        pop(&mut master, &mut consumers, response_millis).unwrap();
        successor.advance(5_000);
        pop(&mut successor, &mut consumers, 0)
    };
    assert!(check(0, false).is_err_and(|violation| violation.contains("after its ack")));
    assert_eq!(check(3_000, false), Ok(()));
    assert_eq!(check(0, true), Ok(()));
}
