//! Construction of send requests: random bodies, the properties that a Java client sets, and the `SEND_MESSAGE_V2`
//! header.

use std::fmt::Write as _;

use bytes::{Bytes, BytesMut};
use mqcontainer_protocol::batch::{self, BatchMessage};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::{Body, Command};
use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::properties::{self, key};

use super::arguments::SizeRange;
use super::cluster::TargetQueue;

/// The template for automatically created topics (Java: `TopicValidator#AUTO_CREATE_TOPIC_KEY_TOPIC`).
const DEFAULT_TOPIC: &str = "TBW102";

/// The length of a `u64` in hexadecimal.
const HEX_DIGITS: usize = 16;

/// Builds send requests. Bodies are slices of one block of random bytes, so each is incompressible, and only a batch
/// has to copy them. Each request reuses the buffers of the previous request.
#[derive(Clone, Debug)]
pub(super) struct RequestBuilder {
    group: String,
    shape: RequestShape,
    random_bytes: Bytes,
    /// The ID of the last message. It consists of the run's ID, to make it unique across runs, and the message's
    /// number.
    message_id: String,
    /// The properties of the last message.
    properties: String,
    batch_body: BytesMut,
    command: Command,
}

/// The parameters shared by all send requests of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestShape {
    /// Queue count for a topic that the broker creates automatically on a send.
    pub(super) queue_count: i32,
    /// Messages per request.
    pub(super) messages_per_request: u32,
    /// Range of body sizes in bytes.
    pub(super) sizes: SizeRange,
    /// Whether messages carry `SENT_TIME_PROPERTY`, from which a consumer computes their latency.
    pub(super) has_send_time_property: bool,
}

/// Name of the property that holds `SendTimes::latency_start_us`, the time from which a message's latency is measured.
pub(super) const SENT_TIME_PROPERTY: &str = "BENCH_SENT";

/// The timestamps of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendTimes {
    /// The born timestamp of its messages.
    pub(super) born: Millis,
    /// The time from which the request's latency is measured, in microseconds since the Unix epoch. This is normally
    /// the time of sending. In a fixed-rate run, a request that was held up by a late response to an earlier one is
    /// measured from the time at which it should have been sent.
    pub(super) latency_start_us: i64,
}

impl RequestBuilder {
    pub(super) fn new(group: &str, shape: RequestShape, run_id: u64) -> RequestBuilder {
        let sizes = shape.sizes;
        let random_bytes: Vec<u8> =
            (0..sizes.max.div_ceil(8) as u64).flat_map(|word| split_mix64(run_id ^ word).to_le_bytes()).collect();
        RequestBuilder {
            group: group.to_owned(),
            shape,
            random_bytes: random_bytes.into(),
            message_id: format!("{run_id:0HEX_DIGITS$X}"),
            properties: String::new(),
            batch_body: BytesMut::new(),
            command: Command::default(),
        }
    }

    /// Returns the number of messages per request.
    pub(super) fn messages_per_request(&self) -> u64 {
        u64::from(self.shape.messages_per_request)
    }

    /// Builds the request with the given sequence number. Also returns the total size of its message bodies.
    pub(super) fn request(&mut self, number: u64, target: &TargetQueue, times: SendTimes) -> (&mut Command, u64) {
        let bytes = if self.shape.messages_per_request > 1 {
            self.set_batch(number, times)
        } else {
            self.set_properties(number, times);
            self.command.code = request::SEND_MESSAGE_V2;
            self.command.body = self.random_bytes.slice(..self.body_length(number)).into();
            self.command.body.len() as u64
        };
        self.set_header(target, times);
        (&mut self.command, bytes)
    }

    /// Makes the command a batch, and returns the total size of its message bodies.
    fn set_batch(&mut self, number: u64, times: SendTimes) -> u64 {
        // Drop the previous body first, so that `batch_body` can reuse the allocation that the two share.
        self.command.body = Body::Empty;
        let mut bytes = 0;
        for index in 0..self.messages_per_request() {
            let number = number * self.messages_per_request() + index;
            self.set_properties(number, times);
            let body = &self.random_bytes[..self.body_length(number)];
            bytes += body.len() as u64;
            let message = BatchMessage { flag: 0, body, properties: self.properties.as_bytes() };
            let result = batch::encode(&message, &mut self.batch_body);
            debug_assert!(result.is_ok(), "the few short properties are within the length limit");
        }
        // A batch has properties only in its messages, not in its header.
        self.properties.clear();
        self.command.code = request::SEND_BATCH_MESSAGE;
        self.command.body = self.batch_body.split().freeze().into();
        bytes
    }

    fn set_header(&mut self, target: &TargetQueue, times: SendTimes) {
        let header = SendRequest {
            producer_group: &self.group,
            topic: &target.topic,
            default_topic: DEFAULT_TOPIC,
            default_topic_queue_nums: self.shape.queue_count,
            queue_id: target.queue,
            born_timestamp: times.born,
            properties: Some(&self.properties),
            reconsume_times: Some(0),
            batch: self.shape.messages_per_request > 1,
            broker_name: Some(&target.broker),
            ..SendRequest::default()
        };
        self.command.ext.clear();
        header.encode_v2(&mut self.command.ext);
    }

    /// Returns the body size of message `number`. Sizes are uniformly distributed over the range and are the same in
    /// every run.
    fn body_length(&self, number: u64) -> usize {
        let size_count = (self.shape.sizes.max - self.shape.sizes.min + 1) as u64;
        self.shape.sizes.min + usize::try_from(split_mix64(number) % size_count).unwrap_or(0)
    }

    /// Sets `message_id` and `properties` for the message with the given number.
    fn set_properties(&mut self, number: u64, times: SendTimes) {
        self.message_id.truncate(HEX_DIGITS);
        let result = write!(self.message_id, "{number:0HEX_DIGITS$X}");
        debug_assert!(result.is_ok(), "writing into a String does not fail");
        self.properties.clear();
        properties::append(&mut self.properties, key::UNIQ_KEY, &self.message_id);
        properties::append(&mut self.properties, key::WAIT_STORE_MSG_OK, "true");
        if self.shape.has_send_time_property {
            properties::append(
                &mut self.properties,
                SENT_TIME_PROPERTY,
                itoa::Buffer::new().format(times.latency_start_us),
            );
        }
    }
}

/// The SplitMix64 finaliser, which maps each number to a distinct pseudo-random number.
fn split_mix64(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::ids::QueueId;

    fn target() -> TargetQueue {
        TargetQueue { topic: "T".into(), broker: "broker-a".into(), address: "127.0.0.1:1".into(), queue: QueueId(3) }
    }

    /// Returns a builder for requests of `batch` messages whose bodies have `min` to `max` bytes.
    fn builder(batch: u32, min: usize, max: usize) -> RequestBuilder {
        let shape = RequestShape {
            queue_count: 4,
            messages_per_request: batch,
            sizes: SizeRange { min, max },
            has_send_time_property: false,
        };
        RequestBuilder::new("G", shape, 7)
    }

    const TIMES: SendTimes = SendTimes { born: Millis(9), latency_start_us: 8_765 };

    #[test]
    fn a_single_send_matches_the_java_client_request() {
        let mut builder = builder(1, 100, 100);
        // Nothing of an earlier request may remain.
        builder.request(0xABC, &target(), TIMES).0.ext.set_text("Signature", "stale");
        let (command, bytes) = builder.request(5, &target(), TIMES);
        assert_eq!(command.ext.get("Signature"), None);
        let header = SendRequest::decode(&command.ext).unwrap();
        let expected = SendRequest {
            producer_group: "G",
            topic: "T",
            default_topic: "TBW102",
            default_topic_queue_nums: 4,
            queue_id: QueueId(3),
            born_timestamp: Millis(9),
            properties: Some("UNIQ_KEY\u{1}00000000000000070000000000000005\u{2}WAIT\u{1}true\u{2}"),
            reconsume_times: Some(0),
            broker_name: Some("broker-a"),
            ..SendRequest::default()
        };
        assert_eq!((command.code, header, bytes, command.body.len()), (request::SEND_MESSAGE_V2, expected, 100, 100));
    }

    #[test]
    fn messages_carry_their_latency_start_time() {
        let mut builder = builder(1, 1, 1);
        builder.shape.has_send_time_property = true;
        let (command, _) = builder.request(5, &target(), TIMES);
        let header = SendRequest::decode(&command.ext).unwrap();
        assert_eq!(properties::get(header.properties.unwrap(), SENT_TIME_PROPERTY), Some("8765"));
    }

    #[test]
    fn a_batch_numbers_its_messages_consecutively_and_reports_their_total_size() {
        let mut builder = builder(3, 10, 20);
        builder.request(4, &target(), TIMES);
        let (command, bytes) = builder.request(5, &target(), TIMES);
        let body = command.body.to_bytes();
        let messages: Vec<_> = batch::messages(&body).collect::<Result<_, _>>().unwrap();
        let ids: Vec<_> =
            messages.iter().map(|message| properties::get_stored(message.properties, "UNIQ_KEY").unwrap()).collect();
        let expected = [15, 16, 17].map(|number: u64| format!("{:016X}{number:016X}", 7));
        assert_eq!((command.code, ids), (request::SEND_BATCH_MESSAGE, expected.iter().map(String::as_str).collect()));
        assert_eq!(bytes, messages.iter().map(|message| message.body.len() as u64).sum::<u64>());
    }

    #[test]
    fn every_body_size_in_the_range_occurs() {
        let builder = builder(1, 100, 103);
        let sizes: std::collections::BTreeSet<usize> = (0..100).map(|number| builder.body_length(number)).collect();
        assert_eq!(sizes, (100..=103).collect());
    }
}
