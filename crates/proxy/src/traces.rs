//! Writes trace records in Java's format on behalf of gRPC clients, which write none themselves.
//!
//! A call only adds its record to a bounded queue, so tracing never delays or fails it. One task sends the records in
//! batches, with the Proxy's own credentials. A record describes a request that a broker has accepted, so a client
//! cannot record anything under a topic or group on which it lacks the right.
//!
//! The result of a consumption carries the message id that the consumer names, which the Proxy does not verify.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use metrics::Counter;
use mqcontainer_observe::catalogue::PROXY_TRACE_RECORDS;
use mqcontainer_observe::recorder::ProcessMetrics;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::{Command, Serialization};
use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::headers::transaction::EndTransaction;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::sys_flag;
use mqcontainer_protocol::trace_record::{TraceEvent, TraceRecord, message_type};
use tokio::sync::mpsc;

use super::access::Requester;
use super::api::{Code, MessageType};
use super::brokers::{RESPONSE_TIMEOUT, command};
use super::message::{self, ValidatedMessage};
use super::receipts::Delivery;
use super::routes::Master;
use super::{Error, Shared};

/// Maximum number of records that wait to be sent. Further ones are dropped.
const QUEUED_RECORDS_MAX: usize = 16_384;

/// An id, a tag and a list of keys are each truncated to this length, which bounds the size of a record.
const TEXT_BYTES_MAX: usize = 512;

/// A batch ends at this size. Its ids and keys then still fit into the properties of a message.
const BATCH_BYTES: usize = 24 << 10;

/// How long the first record in an empty queue waits for others to share its batch.
const LINGER: Duration = Duration::from_millis(20);

/// The minimum time between two warnings about lost records.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The producer group under which Java clients write traces.
const PRODUCER_GROUP: &str = "_INNER_TRACE_PRODUCER";

/// The default `regionId`. Only the response to a send names the broker's region, so all records use this one.
const REGION: &str = "DefaultRegion";

/// The ordinals of `SUCCESS` and `FAILED` in Java's `ConsumeReturnType`.
const CONSUME_SUCCESS: i32 = 0;
const CONSUME_FAILED: i32 = 4;

/// The end of the queue to which calls add their records.
pub(super) struct TraceQueue {
    records: mpsc::Sender<TraceRecord>,
    dropped: Counter,
}

/// The task that empties the queue.
pub(super) struct TraceWriter {
    records: mpsc::Receiver<TraceRecord>,
    written: Counter,
    failed: Counter,
    next_warning_at: Duration,
}

pub(super) fn channel(recorder: &ProcessMetrics) -> (TraceQueue, TraceWriter) {
    let counter = |result: &'static str| recorder.counter(&PROXY_TRACE_RECORDS, &[result.into()]);
    let (sender, records) = mpsc::channel(QUEUED_RECORDS_MAX);
    let writer = TraceWriter {
        records,
        written: counter("written"),
        failed: counter("failed"),
        next_warning_at: Duration::ZERO,
    };
    (TraceQueue { records: sender, dropped: counter("dropped") }, writer)
}

/// Records what a client does with the messages of one topic. The topic also serves as a producer's group.
pub(super) struct TopicTracer<'a> {
    queue: &'a TraceQueue,
    topic: &'a str,
    now: Millis,
}

impl Shared {
    /// Returns `None` if tracing is off. The trace topic is never traced, or its consumers would feed themselves.
    pub(super) fn tracer<'a>(&'a self, topic: &'a str) -> Option<TopicTracer<'a>> {
        let queue = self.traces.as_ref().filter(|_| topic != self.options.trace_topic)?;
        Some(TopicTracer { queue, topic, now: self.wall_now() })
    }
}

impl TopicTracer<'_> {
    /// Records a send that began when this tracer was created.
    pub fn sent(&self, message: &ValidatedMessage<'_>, master: &Master, offset_id: &str, ended_at: Millis) {
        let property = |name| properties::get(&message.properties, name).unwrap_or_default();
        let event = TraceEvent::Pub {
            topic: self.topic.to_owned(),
            tag: bounded(property(key::TAGS)),
            store_host: master.address.to_string(),
            body_bytes: i32::try_from(message.body.len()).unwrap_or(i32::MAX),
            millis: millis_between(self.now, ended_at),
            message_type: match message.kind {
                MessageType::Transaction => message_type::HALF,
                MessageType::Delay => message_type::DELAYED,
                _ => message_type::NORMAL,
            },
            offset_id: offset_id.to_owned(),
            is_success: true,
        };
        self.push(self.topic, message.id, property(key::KEYS), event);
    }

    pub fn transaction_ended(&self, request: &EndTransaction<'_>, master: &Master) {
        let is_commit = request.commit_or_rollback == sys_flag::TRANSACTION_COMMIT;
        let event = TraceEvent::EndTransaction {
            topic: self.topic.to_owned(),
            tag: String::new(),
            store_host: master.address.to_string(),
            transaction_id: bounded(request.msg_id),
            state: if is_commit { "COMMIT_MESSAGE" } else { "ROLLBACK_MESSAGE" }.to_owned(),
            is_check_back: request.from_transaction_check,
        };
        self.push(self.topic, request.msg_id, "", event);
    }

    pub fn recalled(&self, id: &str) {
        self.push(self.topic, id, "", TraceEvent::Recall { topic: self.topic.to_owned(), is_success: true });
    }

    pub fn delivered(&self, record: &RecordView<'_>, delivery: &Delivery<'_>) {
        let event = TraceEvent::SubBefore { request_id: request_id(delivery), retries: record.reconsume_times };
        self.push(delivery.group, &message::message_id(record), record.property(key::KEYS).unwrap_or_default(), event);
    }

    pub fn consumed(&self, delivery: &Delivery<'_>, id: &str) {
        self.finished(delivery, id, CONSUME_SUCCESS);
    }

    pub fn failed(&self, delivery: &Delivery<'_>, id: &str) {
        self.finished(delivery, id, CONSUME_FAILED);
    }

    fn finished(&self, delivery: &Delivery<'_>, id: &str, result: i32) {
        let event = TraceEvent::SubAfter {
            request_id: request_id(delivery),
            millis: millis_between(delivery.receipt.handle.pop_time, self.now),
            is_success: result == CONSUME_SUCCESS,
            result,
        };
        self.push(delivery.group, id, "", event);
    }

    fn push(&self, group: &str, id: &str, keys: &str, event: TraceEvent) {
        let record = TraceRecord {
            time: Some(self.now.0),
            region: REGION.to_owned(),
            group: group.to_owned(),
            id: bounded(id),
            keys: bounded(keys),
            event,
        };
        if self.queue.records.try_send(record).is_err() {
            self.queue.dropped.increment(1);
        }
    }
}

/// Links a delivery to its result. It comes from the receipt handle, because another Proxy may receive the result.
fn request_id(delivery: &Delivery<'_>) -> String {
    format!("{}-{}", delivery.receipt.handle.broker_name, delivery.receipt.physical_offset)
}

fn millis_between(start: Millis, end: Millis) -> i32 {
    i32::try_from(end.since(start).max(0)).unwrap_or(i32::MAX)
}

/// Truncates a client's text and replaces its control characters, which could add properties to the trace message.
fn bounded(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, "?")
}

/// The content of one trace message.
#[derive(Default)]
struct Batch {
    body: String,
    /// The traced ids and keys, by which tools find the message.
    keys: BTreeSet<String>,
    record_count: u64,
}

impl Batch {
    fn add(&mut self, record: &TraceRecord) {
        self.body.push_str(&record.encode());
        let keys = record.keys.split(key::KEY_SEPARATOR).chain([record.id.as_str()]);
        self.keys.extend(keys.filter(|key| !key.is_empty()).map(str::to_owned));
        self.record_count += 1;
    }

    async fn send(self, shared: &Shared) -> Result<(), Error> {
        let topic = shared.options.trace_topic.as_str();
        let route = shared.routes.topic(topic).await?;
        let queue = route.next_queue(&|master| shared.brokers.health(master));
        let (master, queue_id) = queue.ok_or_else(|| Error::refused(Code::Forbidden, "no queue is writable"))?;
        let keys = Vec::from_iter(self.keys).join(" ");
        // A trace is not worth waiting for an fsync or a slave.
        let properties = properties::from_pairs([(key::KEYS, keys.as_str()), (key::WAIT_STORE_MSG_OK, "false")]);
        let header = SendRequest {
            producer_group: PRODUCER_GROUP,
            topic,
            // This keeps a broker from creating the topic.
            default_topic: topic,
            queue_id,
            born_timestamp: shared.wall_now(),
            properties: Some(&properties),
            ..SendRequest::default()
        };
        let request = command(request::SEND_MESSAGE_V2, |ext| header.encode_v2(ext));
        let request = Command { body: self.body.into_bytes().into(), serialization: Serialization::Binary, ..request };
        shared.brokers.send(&Requester::Proxy, master, request, RESPONSE_TIMEOUT).await.map(drop)
    }
}

impl TraceWriter {
    /// Sends records until the Proxy stops, and then those that are still queued.
    pub async fn run(mut self, shared: Arc<Shared>) {
        loop {
            let first = tokio::select! {
                biased;
                Some(record) = self.records.recv() => record,
                () = shared.env.tasks.cancelled() => return,
            };
            if self.records.is_empty() {
                tokio::time::sleep(LINGER).await;
            }
            let batch = self.take_batch(&first);
            let record_count = batch.record_count;
            match batch.send(&shared).await {
                Ok(()) => self.written.increment(record_count),
                Err(error) => {
                    self.failed.increment(record_count);
                    self.warn(&shared, &error);
                }
            }
        }
    }

    fn take_batch(&mut self, first: &TraceRecord) -> Batch {
        let mut batch = Batch::default();
        batch.add(first);
        while batch.body.len() < BATCH_BYTES
            && let Ok(record) = self.records.try_recv()
        {
            batch.add(&record);
        }
        batch
    }

    fn warn(&mut self, shared: &Shared, error: &Error) {
        if shared.monotonic_now() >= self.next_warning_at {
            self.next_warning_at = shared.monotonic_now() + WARNING_INTERVAL;
            tracing::warn!(
                topic = shared.options.trace_topic, %error,
                "cannot write trace records, so they are dropped; check that a broker has the topic (traceTopicEnable) \
                 and accepts the Proxy's credentials"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn a_full_queue_drops_and_counts_records_and_a_batch_fits_into_a_message() {
        let (mut queue, mut writer) = channel(&ProcessMetrics::new(Vec::new()));
        let dropped = Arc::new(AtomicU64::new(0));
        queue.dropped = Counter::from_arc(dropped.clone());
        let tracer = TopicTracer { queue: &queue, topic: "t", now: Millis(0) };
        tracer.recalled(&"€\u{2}€".repeat(properties::LENGTH_MAX));
        (0..QUEUED_RECORDS_MAX + 2).for_each(|number| tracer.recalled(&format!("{number:0100}")));
        assert_eq!((writer.records.len(), dropped.load(Ordering::Relaxed)), (QUEUED_RECORDS_MAX, 3));

        let first = writer.records.try_recv().unwrap();
        let batch = writer.take_batch(&first);
        assert!(batch.record_count > 100 && batch.keys.len() as u64 == batch.record_count);
        let keys = Vec::from_iter(batch.keys).join(" ");
        assert!(keys.len() < properties::LENGTH_MAX && !keys.contains('\u{2}'));
    }
}
