//! Clients of a group whose master keeps moving away and back, shared by the DLedger and Controller simulations.
//!
//! Every move is planned, so the clients can predict each response exactly: nothing may be forgotten, repeated or
//! revived. Their route is stale: they keep a member until it refuses a request, and one of them commits old offsets at
//! former masters. The relay is part of the actor and does not run here, so the clients repeat refused requests.

use std::collections::VecDeque;
use std::ops::Range;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::message_id;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::sys_flag;
use serde_json::{Value, json};

use super::cluster::AnyCluster;
use super::pops::consumers::command;
use crate::support::rng::SeededRng;

pub const MEMBERS: usize = 3;
const MOVES: usize = 8;
/// The limit of a run in simulated time. It is below the lifetime of a queue lock.
const RUN_MILLIS_MAX: i64 = 58_000;
/// The number of messages within which the pull consumer's offset moves.
const PULLED_MESSAGES: i64 = 20;
/// The topics whose messages the broker copies there later. Each topic of a run has a group of the same name.
const COPIED_TOPICS: [&str; 3] = ["delayed", "timers", "transactions"];
const POPPED_TOPICS: [&str; 3] = ["pop", "ordered", "lite"];

/// A simulated group of `MEMBERS` brokers without faults.
pub trait MovingGroup: AnyCluster {
    fn current_master(&self) -> Option<usize>;
    /// Asks `master` to hand over its role. The request may have no effect.
    fn request_move(&mut self, master: usize, successor: usize);
}

/// The messages of one pop that are not acknowledged yet.
struct Batch {
    start: i64,
    unacked: Range<i64>,
    pop_time: String,
    revive_queue: String,
}

#[derive(Default)]
struct PoppedQueue {
    sent: i64,
    received: i64,
    in_flight: VecDeque<Batch>,
}

struct Clients<G> {
    group: G,
    rng: SeededRng,
    route: usize,
    offset: i64,
    is_reset_pending: bool,
    lock_owner: Option<usize>,
    copied_counts: [i64; 3],
    transaction_end: Option<Command>,
    popped: [PoppedQueue; 3],
}

/// Runs the clients through `MOVES` moves. Panics at the first wrong response.
pub fn run(group: impl MovingGroup, seed: u64) {
    let mut clients = Clients {
        group,
        rng: SeededRng::new(seed ^ 0x30_7E5),
        route: 0,
        offset: 0,
        is_reset_pending: false,
        lock_owner: None,
        copied_counts: [0; 3],
        transaction_end: None,
        popped: Default::default(),
    };
    clients.set_up();
    for _ in 0..MOVES {
        let master = clients.await_master();
        let successor = (master + 1 + clients.rng.index(MEMBERS - 1)) % MEMBERS;
        while clients.await_master() == master {
            clients.group.request_move(master, successor);
            (0..15).for_each(|_| clients.step());
        }
        (0..15).for_each(|_| clients.step());
        clients.commit_at_former_master(master);
    }
    clients.check_everything_arrives_once();
}

fn with_body(code: i32, body: &Value) -> Command {
    Command { code, body: body.to_string().into_bytes().into(), ..Command::default() }
}

fn queue_request(code: i32, topic: &str, fields: &[(&str, &dyn std::fmt::Display)]) -> Command {
    let mut request = command(code, &[("consumerGroup", &topic), ("topic", &topic), ("queueId", &0)]);
    fields.iter().for_each(|(name, value)| request.ext.set(name, value));
    request
}

fn number(response: &Command, field: &str) -> i64 {
    response.ext.get(field).unwrap().parse().unwrap()
}

impl<G: MovingGroup> Clients<G> {
    fn wait(&mut self, millis: i64, awaited: &dyn std::fmt::Debug) {
        assert!(self.group.now() < RUN_MILLIS_MAX, "still waiting for {awaited:?}");
        self.group.advance(millis);
    }

    fn await_master(&mut self) -> usize {
        loop {
            match self.group.current_master() {
                Some(master) => return master,
                None => self.wait(1, &"a master"),
            }
        }
    }

    fn call_member(&mut self, member: usize, request: &Command) -> Command {
        let slot = self.group.submit(member, request.clone());
        while slot.borrow().is_none() {
            self.wait(1, request);
        }
        slot.take().unwrap()
    }

    /// Repeats a request until a member accepts it.
    fn call(&mut self, request: &Command) -> Command {
        use response::{POLLING_TIMEOUT, PULL_NOT_FOUND, PULL_OFFSET_MOVED, SUCCESS};
        loop {
            let response = self.call_member(self.route, request);
            if crate::runner::is_replay() {
                println!(
                    "member {} responds to {} {:?} with {} {:?}",
                    self.route, request.code, request.ext, response.code, response.remark
                );
            }
            if matches!(response.code, SUCCESS | POLLING_TIMEOUT | PULL_NOT_FOUND | PULL_OFFSET_MOVED) {
                return response;
            }
            self.wait(3, &(request, response));
            self.route = self.await_master();
        }
    }

    /// Like `call`, for a request that a slave would answer from its own state.
    fn call_master(&mut self, request: &Command) -> Command {
        loop {
            self.route = self.await_master();
            let response = self.call(request);
            if self.group.current_master() == Some(self.route) {
                return response;
            }
        }
    }

    fn set_up(&mut self) {
        self.group.advance(3_000);
        for name in COPIED_TOPICS.into_iter().chain(POPPED_TOPICS).chain(["pull"]) {
            let mut topic = command(
                request::UPDATE_AND_CREATE_TOPIC,
                &[("topic", &name), ("readQueueNums", &1), ("writeQueueNums", &1), ("perm", &6)],
            );
            topic.ext.set("topicFilterType", "SINGLE_TAG");
            let mut group = json!({ "groupName": name });
            if name == "lite" {
                topic.ext.set("attributes", "+message.type=LITE");
                group["attributes"] = json!({ "+lite.bind.topic": name });
            }
            self.call(&topic);
            self.call(&with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &group));
        }
        let change = json!({ "action": "PARTIAL_ADD", "clientId": "c", "group": "lite", "topic": "lite", "liteTopicSet": ["a"] });
        self.call(&with_body(request::LITE_SUBSCRIPTION_CTL, &json!({ "subscriptionSet": [change] })));
        (0..PULLED_MESSAGES).for_each(|_| drop(self.send("pull")));
        self.commit();
    }

    fn step(&mut self) {
        let pause = self.rng.signed_below(15);
        self.wait(pause, &"the moves");
        let index = self.rng.index(3);
        match self.rng.below(14) {
            0 => self.reset(),
            1 => self.pull(),
            2 | 3 => self.commit(),
            4 => self.check_offset(),
            5 | 6 => self.lock_or_unlock(index),
            7 | 8 => self.send_for_copy(index),
            9 => {
                self.send(POPPED_TOPICS[index]);
                self.popped[index].sent += 1;
            }
            10 | 11 => self.pop(index),
            _ => self.ack(index),
        }
    }

    fn send(&mut self, topic: &str) -> Command {
        let mut send = command(request::SEND_MESSAGE_V2, &[("a", &"p"), ("b", &topic), ("c", &"none"), ("d", &1)]);
        ["e", "f", "g", "h"].iter().for_each(|name| send.ext.set(name, 0));
        let properties = match topic {
            "delayed" => "DELAY\u{1}1",
            "timers" => "TIMER_DELAY_SEC\u{1}1",
            "transactions" => "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p",
            "lite" => "__LITE_TOPIC\u{1}a",
            _ => "TAGS\u{1}a",
        };
        send.ext.set("i", format!("{properties}\u{2}UNIQ_KEY\u{1}{}", self.rng.next()));
        self.call(&Command { body: b"message".to_vec().into(), ..send })
    }

    fn reset(&mut self) {
        self.offset = self.rng.signed_below(PULLED_MESSAGES.cast_unsigned());
        self.is_reset_pending = true;
        let reset = queue_request(
            request::INVOKE_BROKER_TO_RESET_OFFSET,
            "pull",
            &[("group", &"pull"), ("timestamp", &0), ("isForce", &true), ("offset", &self.offset)],
        );
        self.call(&reset);
    }

    fn pull(&mut self) {
        let mut pull = queue_request(
            request::PULL_MESSAGE,
            "pull",
            &[("sysFlag", &sys_flag::pull::SUBSCRIPTION), ("subscription", &"*"), ("maxMsgNums", &1)],
        );
        ["queueOffset", "commitOffset", "suspendTimeoutMillis", "subVersion"]
            .iter()
            .for_each(|name| pull.ext.set(name, 0));
        let response = self.call(&pull);
        if response.code == response::PULL_OFFSET_MOVED {
            assert!(std::mem::take(&mut self.is_reset_pending), "a reset takes effect again");
            assert_eq!(number(&response, "nextBeginOffset"), self.offset, "an old reset takes effect");
        }
    }

    fn commit(&mut self) {
        let offset = self.rng.signed_below(PULLED_MESSAGES.cast_unsigned());
        let response = self.call(&queue_request(request::UPDATE_CONSUMER_OFFSET, "pull", &[("commitOffset", &offset)]));
        assert_eq!(response.remark.is_some(), self.is_reset_pending, "only a pending reset overrides a commit");
        if !self.is_reset_pending {
            self.offset = offset;
        }
    }

    fn commit_at_former_master(&mut self, member: usize) {
        let commit = queue_request(request::UPDATE_CONSUMER_OFFSET, "pull", &[("commitOffset", &PULLED_MESSAGES)]);
        assert_ne!(self.call_member(member, &commit).code, response::SUCCESS, "a slave acknowledges an offset");
    }

    fn check_offset(&mut self) {
        let response = self.call_master(&queue_request(request::QUERY_CONSUMER_OFFSET, "pull", &[]));
        assert_eq!(number(&response, "offset"), self.offset, "the consumer offset");
    }

    fn lock_or_unlock(&mut self, client: usize) {
        let queue = json!({ "topic": "pull", "brokerName": "g", "queueId": 0 });
        let body = json!({ "consumerGroup": "pull", "clientId": client.to_string(), "mqSet": [queue] });
        if self.lock_owner == Some(client) && self.rng.percent(50) {
            self.call(&with_body(request::UNLOCK_BATCH_MQ, &body));
            self.lock_owner = None;
            return;
        }
        let response = self.call(&with_body(request::LOCK_BATCH_MQ, &body));
        let is_granted = String::from_utf8_lossy(&response.body.to_bytes()).contains("pull");
        assert_eq!(is_granted, *self.lock_owner.get_or_insert(client) == client, "whether the lock is granted");
    }

    fn send_for_copy(&mut self, index: usize) {
        let response = self.send(COPIED_TOPICS[index]);
        self.copied_counts[index] += 1;
        if COPIED_TOPICS[index] == "transactions" {
            self.end_transaction();
            let id = response.ext.get("msgId").unwrap();
            let mut end = command(
                request::END_TRANSACTION,
                &[("producerGroup", &"p"), ("msgId", &response.ext.get("transactionId").unwrap())],
            );
            end.ext.set("tranStateTableOffset", number(&response, "queueOffset"));
            end.ext.set("commitLogOffset", message_id::decode(id).unwrap().1.0);
            end.ext.set("commitOrRollback", sys_flag::TRANSACTION_COMMIT);
            self.transaction_end = Some(end);
        }
    }

    fn end_transaction(&mut self) {
        if let Some(end) = self.transaction_end.take() {
            self.call(&end);
        }
    }

    fn pop(&mut self, index: usize) {
        let topic = POPPED_TOPICS[index];
        let mut pop = match topic {
            "lite" => queue_request(request::POP_LITE_MESSAGE, topic, &[("clientId", &"c"), ("maxMsgNum", &3)]),
            _ => queue_request(
                request::POP_MESSAGE,
                topic,
                &[("order", &(topic == "ordered")), ("maxMsgNums", &3), ("initMode", &0)],
            ),
        };
        pop.ext.set("invisibleTime", RUN_MILLIS_MAX);
        let response = self.call(&pop);
        let queue = &mut self.popped[index];
        let start = queue.received;
        for record in records(&response.body.to_bytes(), BodyCrc::Check) {
            assert_eq!(record.unwrap().queue_offset.0, queue.received, "the next message of {topic}");
            assert!(topic == "pop" || queue.in_flight.is_empty(), "a message of {topic} overtakes one in flight");
            queue.received += 1;
        }
        if queue.received > start {
            let [pop_time, revive_queue] =
                ["popTime", "reviveQid"].map(|name| response.ext.get(name).unwrap().to_owned());
            queue.in_flight.push_back(Batch { start, unacked: start..queue.received, pop_time, revive_queue });
        }
    }

    fn ack(&mut self, index: usize) {
        let in_flight = &mut self.popped[index].in_flight;
        let Some(Batch { start, unacked, pop_time, revive_queue }) = in_flight.front_mut() else { return };
        let offset = unacked.next().unwrap();
        let handle = format!("{start} {pop_time} {RUN_MILLIS_MAX} {revive_queue} 0 g 0 {offset}");
        in_flight.retain(|batch| !batch.unacked.is_empty());
        let mut ack =
            queue_request(request::ACK_MESSAGE, POPPED_TOPICS[index], &[("offset", &offset), ("extraInfo", &handle)]);
        if POPPED_TOPICS[index] == "lite" {
            ack.ext.set("liteTopic", "a");
        }
        self.call(&ack);
    }

    fn check_everything_arrives_once(&mut self) {
        self.end_transaction();
        self.check_offset();
        for (index, topic) in POPPED_TOPICS.iter().enumerate() {
            while self.popped[index].received < self.popped[index].sent {
                self.wait(10, topic);
                self.ack(index);
                self.pop(index);
            }
        }
        self.group.advance(4_000);
        for (topic, count) in COPIED_TOPICS.into_iter().zip(self.copied_counts) {
            let response = self.call_master(&queue_request(request::GET_MAX_OFFSET, topic, &[]));
            assert_eq!(number(&response, "offset"), count, "the number of messages in {topic}");
        }
    }
}
