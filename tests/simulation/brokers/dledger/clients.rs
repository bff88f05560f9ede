//! Simulated clients: producers that send one message at a time, consumers that pull from any member, and an operator
//! who creates topics.
//!
//! One queue stays idle for so long that the commit log files with its messages expire before it gets new ones.

use mqcontainer_broker::features::pull::long_poll::Pull;
use mqcontainer_broker::messages::event::{Event, PullCompleted};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pull::{PullRequest, PullResponse};
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::message_id;
use mqcontainer_protocol::record::{BodyCrc, RecordError, RecordHeader, RecordView, records};
use mqcontainer_protocol::sys_flag;
use mqcontainer_store::{GetStatus, ReadMode, ReadRequest};

use super::metadata::create_topic;
use super::{RunningBroker, World};
use crate::brokers::cluster::SEGMENT_BYTES;
use crate::brokers::invariants::ordered;
use crate::brokers::invariants::stable_offsets::{self, ObservedMessages};
use crate::light_queues;
use mqcontainer_broker::handlers::pull::pull_response;

pub const TOPIC: &str = "T";
pub const QUEUES: usize = 3;
/// The queue that stays idle: it gets no messages from the simulated time `QUIET_FROM` (in milliseconds) until the end
/// of the fault phase. At other times, it gets one in `QUIET_QUEUE_ONE_IN` messages.
const QUIET_QUEUE: i32 = 2;
const QUIET_QUEUE_ONE_IN: u64 = 10;
const QUIET_FROM: i64 = 1_200;
const PRODUCERS: usize = 6;
const CONSUMERS: usize = 4;

struct Producer {
    sequence: u64,
    /// Member that gets the next send. This is usually the member that acknowledged the previous one.
    target: usize,
    is_waiting: bool,
}

struct Consumer {
    queue: i32,
    /// Queue offset of the next pull.
    next: i64,
    is_waiting: bool,
}

/// A message whose send got a successful response.
pub struct AcknowledgedMessage {
    pub physical_offset: i64,
    queue: i32,
    queue_offset: i64,
    pub body: Vec<u8>,
}

/// State of all simulated producers and consumers.
pub struct Clients {
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
    pub acknowledged: Vec<AcknowledgedMessage>,
    /// The commit log offset that clients have seen for each queue offset.
    delivered: ObservedMessages,
    topics_created: u64,
}

impl Clients {
    pub fn new() -> Clients {
        let queue = |consumer: usize| i32::try_from(consumer % QUEUES).unwrap();
        Clients {
            producers: (0..PRODUCERS).map(|_| Producer { sequence: 0, target: 0, is_waiting: false }).collect(),
            consumers: (0..CONSUMERS)
                .map(|consumer| Consumer { queue: queue(consumer), next: 0, is_waiting: false })
                .collect(),
            acknowledged: Vec::new(),
            delivered: ObservedMessages::default(),
            topics_created: 0,
        }
    }

    /// Returns the queue offset at which the response `body` to a pull at offset `from` must start. Messages that
    /// expired during the read may be skipped. `log_start` is the current start of the responding member's commit log.
    fn first_unexpired_offset(&self, queue: i32, from: i64, body: &[u8], log_start: i64) -> i64 {
        let first = records(body, BodyCrc::Trust).next().and_then(Result::ok);
        let first = first.map_or(from, |record| record.queue_offset.0);
        let is_wrongly_skipped = |message: &AcknowledgedMessage| {
            message.queue == queue
                && (from..first).contains(&message.queue_offset)
                && message.physical_offset >= log_start
        };
        if log_start == 0 || self.acknowledged.iter().any(is_wrongly_skipped) { from } else { first.max(from) }
    }
}

/// Checks that a pull response does not move the consumer's offset backwards.
fn check_next_offset(member: usize, (queue, from, next): (i32, i64, i64), response: &Command) -> Result<(), String> {
    let remark = response.remark.as_deref().unwrap_or_default();
    stable_offsets::check_next(queue, from, next).map_err(|error| format!("{error} by n{member}: {remark}"))
}

/// Parses the producer ID and the sequence number from a message body, which is `producer:sequence:padding`.
fn producer_and_sequence(body: &[u8]) -> Option<(u64, u64)> {
    let text = std::str::from_utf8(body).ok()?;
    let (producer, rest) = text.split_once(':')?;
    Some((producer.parse().ok()?, rest.split_once(':')?.0.parse().ok()?))
}

impl World {
    pub(super) fn start_load(&mut self) {
        for producer in 0..PRODUCERS {
            self.schedule(400, move |world| world.produce(producer));
        }
        for consumer in 0..CONSUMERS {
            self.schedule(400, move |world| world.consume(consumer));
        }
        self.schedule(800, World::create_random_topic);
    }

    fn produce(&mut self, producer: usize) {
        if self.is_load_finished() || self.mode.clients.producers[producer].is_waiting {
            return;
        }
        if self.load_rng.percent(20) {
            self.mode.clients.producers[producer].target = self.load_rng.index(self.members.len());
        }
        let member = self.mode.clients.producers[producer].target;
        let max_padding = if self.load_rng.percent(10) { 2_000 } else { 200 };
        let padding = self.load_rng.signed_below(max_padding);
        let uses_quiet_queue = self.now < QUIET_FROM || !self.is_fault_phase;
        let queue = if uses_quiet_queue && self.load_rng.below(QUIET_QUEUE_ONE_IN) == 0 {
            QUIET_QUEUE
        } else {
            // The idle queue is the last one, so this selects one of the others.
            i32::try_from(producer).unwrap() % QUIET_QUEUE
        };
        let client = &mut self.mode.clients.producers[producer];
        client.sequence += 1;
        client.is_waiting = true;
        let mut body = format!("{producer}:{}:", client.sequence).into_bytes();
        body.resize(body.len() + usize::try_from(padding).unwrap(), b'x');
        let properties = self.uses_light_queues.then(|| light_queues::properties(client.sequence));
        let command = self.send_command((TOPIC, QueueId(queue), QUEUES as u64), body.clone(), properties.as_deref());
        let was_running = self.processes[member].is_up;
        let reply = move |world: &mut World, response: Option<Command>| {
            let Some(response) = response else {
                world.coverage.record_times("sends with unknown outcome", was_running.into());
                return world.retry_send(producer);
            };
            let outcome = world.on_send_response(member, producer, body, &response);
            world.verify(outcome);
        };
        self.request_with_reply(member, command, Box::new(reply));
    }

    /// Checks the light message queues of the members that have dispatched the whole committed log.
    pub(super) fn check_light_queues(&self) -> Result<(), String> {
        if !self.uses_light_queues || self.mode.corruption.has_occurred() {
            return Ok(());
        }
        let views = self.members.iter().flat_map(|node| &node.running).map(|running| running.machine.store.view());
        let end = self.mode.committed_log.bytes.len();
        light_queues::check_replicas(views.filter(|view| usize::try_from(view.dispatched().0) == Ok(end)))
    }

    /// Builds a send request. If the topic does not exist, the request creates it with `queues` queues.
    pub(super) fn send_command(
        &self,
        (topic, queue_id, queues): (&str, QueueId, u64),
        body: Vec<u8>,
        properties: Option<&str>,
    ) -> Command {
        let mut command = Command { code: request::SEND_MESSAGE_V2, body: body.into(), ..Command::default() };
        let header = SendRequest {
            producer_group: "p",
            topic,
            default_topic: "TBW102",
            default_topic_queue_nums: i32::try_from(queues).unwrap(),
            queue_id,
            born_timestamp: self.wall(),
            properties,
            ..SendRequest::default()
        };
        header.encode_v2(&mut command.ext);
        command
    }

    fn retry_send(&mut self, producer: usize) {
        self.mode.clients.producers[producer].is_waiting = false;
        self.mode.clients.producers[producer].target = self.load_rng.index(self.members.len());
        let pause = 20 + self.load_rng.signed_below(60);
        self.schedule(pause, move |world| world.produce(producer));
    }

    fn on_send_response(
        &mut self,
        member: usize,
        producer: usize,
        body: Vec<u8>,
        response: &Command,
    ) -> Result<(), String> {
        let client = &mut self.mode.clients.producers[producer];
        client.is_waiting = false;
        match response.code {
            response::SUCCESS => {
                client.target = member;
                let header = SendResponse::decode(&response.ext).map_err(|error| error.to_string())?;
                let position = message_id::decode(header.msg_id).map(|(_, physical_offset)| physical_offset.0);
                let physical_offset = position.ok_or("the send response has no commit log offset")?;
                let (queue, queue_offset) = (header.queue_id.0, header.queue_offset.0);
                self.mode.clients.delivered.record(queue, queue_offset, physical_offset)?;
                self.mode.clients.acknowledged.push(AcknowledgedMessage { physical_offset, queue, queue_offset, body });
                self.coverage.record("messages acknowledged");
            }
            _ => {
                let is_full = response.remark.as_ref().is_some_and(|remark| remark.contains("full"));
                self.coverage.record(if is_full { "appends refused by a full disk" } else { "messages refused" });
                self.mode.clients.producers[producer].target = self.load_rng.index(self.members.len());
            }
        }
        let pause = 3 + self.load_rng.signed_below(40);
        self.schedule(pause, move |world| world.produce(producer));
        Ok(())
    }

    pub(super) fn consume(&mut self, consumer: usize) {
        if self.is_load_finished() || self.mode.clients.consumers[consumer].is_waiting {
            return;
        }
        let member = self.load_rng.index(self.members.len());
        let is_long_poll = self.load_rng.percent(50);
        let client = &mut self.mode.clients.consumers[consumer];
        let mut command = Command { code: request::PULL_MESSAGE, ..Command::default() };
        PullRequest {
            consumer_group: "TOOLS_CONSUMER",
            topic: TOPIC,
            queue_id: QueueId(client.queue),
            queue_offset: QueueOffset(client.next),
            max_msg_nums: 32,
            sys_flag: sys_flag::pull::SUBSCRIPTION | if is_long_poll { sys_flag::pull::SUSPEND } else { 0 },
            suspend_timeout_millis: 300,
            subscription: Some("*"),
            ..PullRequest::default()
        }
        .encode(&mut command.ext);
        client.is_waiting = true;
        let reply = move |world: &mut World, response: Option<Command>| {
            let outcome = response.map_or(Ok(()), |response| world.on_pull_response(member, consumer, &response));
            world.verify(outcome);
            world.pull_again(consumer);
        };
        self.request_with_reply(member, command, Box::new(reply));
    }

    fn pull_again(&mut self, consumer: usize) {
        self.mode.clients.consumers[consumer].is_waiting = false;
        let pause = 10 + self.load_rng.signed_below(60);
        self.schedule(pause, move |world| world.consume(consumer));
    }

    /// Executes a pull against the member's store, as a reader thread does shortly after the broker has validated the
    /// request.
    pub(super) fn execute_pull(&mut self, member: usize, pull: Pull) -> Result<(), String> {
        let request = ReadRequest {
            topic: &pull.topic,
            queue: pull.queue,
            from: pull.from,
            max_messages: pull.messages_max,
            max_bytes: 1 << 20,
            filter: None,
        };
        let view = self.store(member).view().with_archive_reads();
        let batch = match view.read_batch(&request, ReadMode::Blocking) {
            Err(error)
                if error.is_awaiting_repair() || view.archive_status().is_some_and(|status| status.is_impaired()) =>
            {
                let response = Command { code: response::SYSTEM_ERROR, ..Command::default() };
                self.respond(member, pull.request_id, response);
                return Ok(());
            }
            result => result.map_err(|error| format!("{error:?}"))?,
        };
        if batch.result.status != GetStatus::Found {
            let read = batch.result;
            if pull.hold_until.is_some() {
                self.coverage.record("long polls suspended");
            }
            self.push_event(member, Event::PullEmpty { pull: Box::new(pull), read });
            return Ok(());
        }
        let (next, messages, bytes) = (batch.result.next, batch.lengths.len(), batch.result.bytes);
        let response = pull_response(&pull, &batch.result, batch.records);
        let (id, credit) = (pull.request_id, pull.credit.messages());
        let pulled =
            PullCompleted { topic: pull.topic, group: pull.group, queue: pull.queue, next, messages, bytes, credit };
        self.push_event(member, Event::PullCompleted(pulled));
        self.respond(member, id, response);
        Ok(())
    }

    fn on_pull_response(&mut self, member: usize, consumer: usize, response: &Command) -> Result<(), String> {
        let (queue, from) = (self.mode.clients.consumers[consumer].queue, self.mode.clients.consumers[consumer].next);
        if let Ok(header) = PullResponse::decode(&response.ext) {
            let next = header.next_begin_offset.0;
            match response.code {
                response::SUCCESS => {
                    let running = self.members[member].running.as_ref();
                    // With an archive, no message expires.
                    let expiring = running.filter(|_| self.archive.is_none());
                    let log_start = expiring.map_or(0, |running| running.machine.store.view().log_range().0.0);
                    let is_leader = running.is_some_and(RunningBroker::is_leader);
                    let from =
                        self.mode.clients.first_unexpired_offset(queue, from, &response.body.to_bytes(), log_start);
                    let count = self.check_pulled(queue, from, &response.body.to_bytes())?;
                    self.coverage.record_times(
                        if is_leader { "messages pulled from leaders" } else { "messages pulled from followers" },
                        count,
                    );
                    check_next_offset(member, (queue, from, next), response)?;
                    self.mode.clients.consumers[consumer].next = next;
                }
                response::PULL_OFFSET_MOVED if self.archive.is_some() && next > from => {
                    return Err(format!("n{member} moves a consumer of archived queue {queue} from {from} to {next}"));
                }
                response::PULL_OFFSET_MOVED => {
                    check_next_offset(member, (queue, from, next), response)?;
                    self.mode.clients.consumers[consumer].next = next;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that pulled messages have consecutive queue offsets and match the committed log. Returns the number of
    /// queue offsets that they cover.
    fn check_pulled(&mut self, queue: i32, from: i64, body: &[u8]) -> Result<u64, String> {
        let mut queue_offset = from;
        for record in records(body, BodyCrc::Check) {
            let record = record.map_err(|error| format!("a consumer received an invalid record: {error}"))?;
            let at = usize::try_from(record.physical_offset.0).unwrap();
            // The simulator may have flipped a bit in one record. That record is not checked and may be missing.
            if self.mode.corruption.is_corrupt_at(at) {
                queue_offset = record.queue_offset.0 + 1;
                continue;
            }
            if record.queue_offset.0 != queue_offset && self.mode.corruption.may_be_missing(queue, queue_offset) {
                queue_offset += 1;
            }
            if (record.queue_id.0, record.queue_offset.0) != (queue, queue_offset) {
                return Err(format!("a consumer at offset {queue_offset} of queue {queue} received {record:?}"));
            }
            if self.mode.committed_log.bytes.get(at..at + record.bytes.len()) != Some(record.bytes) {
                return Err(format!(
                    "a consumer received message {queue_offset} of queue {queue}, which is not committed"
                ));
            }
            self.mode.clients.delivered.record(queue, queue_offset, record.physical_offset.0)?;
            queue_offset += 1;
        }
        Ok((queue_offset - from).unsigned_abs())
    }

    pub(super) fn create_random_topic(&mut self) {
        if self.is_load_finished() {
            return;
        }
        let pause = 300 + self.load_rng.signed_below(2_000);
        self.schedule(pause, World::create_random_topic);
        let Some(leader) = self.leader() else { return };
        self.mode.clients.topics_created += 1;
        let topic = format!("made-{}", self.mode.clients.topics_created);
        let command = create_topic(&topic, 1 + self.load_rng.signed_below(9));
        self.request(leader, command, |world, response| {
            let is_created = response.code == response::SUCCESS;
            world.coverage.record(if is_created { "topics created" } else { "topics not confirmed in time" });
        });
    }

    /// Checks the committed log: every acknowledged message is at its offset, each producer's messages are in order,
    /// and the queues have no gaps.
    pub(super) fn check_log(&self) -> Result<(), String> {
        for message in &self.mode.clients.acknowledged {
            let at = usize::try_from(message.physical_offset).unwrap();
            let record = RecordView::parse(self.mode.committed_log.bytes.get(at..).unwrap_or_default(), BodyCrc::Check);
            let record = record.map_err(|error| format!("the acknowledged message at {at} is lost: {error}"))?;
            let is_same_message = record.body == message.body
                && (record.queue_id.0, record.queue_offset.0) == (message.queue, message.queue_offset);
            if !is_same_message {
                return Err(format!("the acknowledged message at {at} was replaced by {record:?}"));
            }
        }
        let (mut checker, mut at) = (ordered::OrderChecker::default(), 0);
        let segment = usize::try_from(SEGMENT_BYTES).unwrap();
        while at < self.mode.committed_log.bytes.len() {
            match RecordHeader::parse(&self.mode.committed_log.bytes[at..]) {
                Err(RecordError::Blank { .. }) => at = (at / segment + 1) * segment,
                Err(error) => return Err(format!("no record at {at}: {error}")),
                Ok(_) => {
                    let stored = &self.mode.committed_log.bytes[at..];
                    let original = self.mode.corruption.original_of(at, stored);
                    let record = RecordView::parse(original.unwrap_or(stored), BodyCrc::Check);
                    let record = record.map_err(|error| format!("no record at {at}: {error}"))?;
                    if record.topic == TOPIC {
                        let producer_and_sequence = producer_and_sequence(record.body)
                            .ok_or(format!("the record at {at} has a body that no producer sent"))?;
                        checker.check_record(producer_and_sequence, (record.queue_id.0, record.queue_offset.0))?;
                        if original.is_some() {
                            checker.mark_uncertain(record.queue_id.0);
                        }
                    }
                    at += record.bytes.len();
                }
            }
        }
        Ok(())
    }
}
