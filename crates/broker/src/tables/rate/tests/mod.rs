//! Tests of limited groups, which run simulated consumers of group `g` against a broker's `Machine`. The topic is `t`.
//!
//! Time advances only to the broker's next deadline or to a consumer's next request, so a missing deadline fails a test.

mod accuracy;
mod polls;
mod settings;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::PopResponse;
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::pop::{Handle, Receipts};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView, records};

use crate::basics::request::RequestId;
use crate::testing::messages::update_topic;
use crate::testing::{TestBroker, command, send_fields};

type Fields<'a> = [(&'a str, &'a str)];

/// The time between a response and the consumer's next request.
const ROUND_TRIP_MILLIS: i64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Pull,
    /// Pops from all queues.
    Pop,
    /// Pops from one queue.
    PopQueue,
    OrderedPop,
    Lite,
}

impl Mode {
    const ALL: [Mode; 5] = [Mode::Pull, Mode::Pop, Mode::PopQueue, Mode::OrderedPop, Mode::Lite];
}

/// A consumer that has one request at a time, and acknowledges what it receives.
struct Consumer {
    mode: Mode,
    /// The queue or lite topic that it reads, unless it pops from all queues.
    queue: usize,
    connection: u64,
    poll_millis: i64,
    /// Header fields that replace or extend the usual ones.
    fields: &'static Fields<'static>,
    offset: i64,
    request: Option<RequestId>,
    next_request_at: Moment,
    request_count: usize,
}

impl Consumer {
    fn new(mode: Mode, queue: usize) -> Consumer {
        Consumer {
            mode,
            queue,
            connection: 1,
            poll_millis: 15_000,
            fields: &[],
            offset: 0,
            request: None,
            next_request_at: Moment(0),
            request_count: 0,
        }
    }

    fn poll(&mut self, broker: &mut TestBroker) -> RequestId {
        let queue = self.queue.to_string();
        let offset = self.offset.to_string();
        let poll_millis = self.poll_millis.to_string();
        let pop = |queue| {
            vec![("queueId", queue), ("maxMsgNums", "32"), ("invisibleTime", "5000"), ("pollTime", &*poll_millis)]
        };
        let (code, fields) = match self.mode {
            Mode::Pull => {
                // The flag 4 selects the header's subscription, and 2 a long poll.
                let flags = if self.poll_millis > 0 { "6" } else { "4" };
                let fields = vec![
                    ("queueId", &*queue),
                    ("queueOffset", &*offset),
                    ("maxMsgNums", "32"),
                    ("sysFlag", flags),
                    ("suspendTimeoutMillis", &*poll_millis),
                    ("subscription", "*"),
                ];
                (request::PULL_MESSAGE, fields)
            }
            Mode::Pop => (request::POP_MESSAGE, pop("-1")),
            Mode::PopQueue => (request::POP_MESSAGE, pop(&queue)),
            Mode::OrderedPop => (request::POP_MESSAGE, [pop("-1"), vec![("order", "true")]].concat()),
            Mode::Lite => {
                (request::POP_LITE_MESSAGE, [pop("-1"), vec![("clientId", &*queue), ("maxMsgNum", "32")]].concat())
            }
        };
        let fields = [&[("consumerGroup", "g"), ("topic", "t")], &fields[..], self.fields].concat();
        self.request_count += 1;
        broker.send_from(self.connection, command(code, &fields, ""))
    }

    /// Handles a response, which must be no error, and returns the bodies of its messages.
    fn receive(&mut self, broker: &mut TestBroker, response: &Command) -> Vec<String> {
        use response::{POLLING_TIMEOUT, PULL_NOT_FOUND, PULL_RETRY_IMMEDIATELY, SUCCESS};
        assert!(
            matches!(response.code, SUCCESS | PULL_NOT_FOUND | PULL_RETRY_IMMEDIATELY | POLLING_TIMEOUT),
            "{response:?}"
        );
        let body = response.body.to_bytes();
        let messages: Vec<_> = records(&body, BodyCrc::Check).map(Result::unwrap).collect();
        if self.mode == Mode::Pull {
            self.offset = response.ext.get("nextBeginOffset").unwrap().parse().unwrap();
        } else {
            messages.iter().for_each(|message| acknowledge(broker, response, message));
        }
        messages.iter().map(|message| String::from_utf8_lossy(message.body).into_owned()).collect()
    }
}

fn acknowledge(broker: &mut TestBroker, response: &Command, message: &RecordView<'_>) {
    let mut ack = command(request::ACK_MESSAGE, &[("consumerGroup", "g"), ("topic", "t"), ("queueId", "0")], "");
    if let Some(lite_topic) = message.property(key::LITE_TOPIC) {
        ack.ext.set("liteTopic", lite_topic);
        ack.ext.set("offset", message.property(key::INNER_MULTI_QUEUE_OFFSET).unwrap());
        ack.ext.set("extraInfo", format!("0 {} 5000 999 0 b 0 0", response.ext.get("popTime").unwrap()));
    } else {
        let receipts = Receipts::read(&PopResponse::decode(&response.ext).unwrap(), "b").unwrap();
        let embedded = message.property(key::POP_CK).map(|text| Handle::parse(text).unwrap());
        let handle = embedded.or(receipts.handle(message.topic, message.queue_id, message.queue_offset)).unwrap();
        ack.ext.set("topic", &*handle.source.topic("t", "g"));
        ack.ext.set("queueId", handle.queue.to_string());
        ack.ext.set("offset", handle.offset.to_string());
        ack.ext.set("extraInfo", handle.to_string());
    }
    let id = broker.send(ack);
    assert_eq!(broker.take_response(id).expect("an ack never waits").code, response::SUCCESS);
}

/// A message that a consumer has received. Its body is the number of its queue or lite topic.
struct Delivery {
    at: Moment,
    consumer: usize,
    queue: usize,
}

struct Simulation {
    broker: TestBroker,
    mode: Mode,
    consumers: Vec<Consumer>,
}

impl Simulation {
    /// Creates a topic with `queues` queues or lite topics, and one consumer for each.
    fn new(mode: Mode, queues: usize) -> Simulation {
        let mut broker = TestBroker::with_config("enablePropertyFilter = true");
        let count = queues.to_string();
        let attributes = if mode == Mode::Lite { "+message.type=LITE" } else { "" };
        update_topic(
            &mut broker,
            "t",
            &[("readQueueNums", &count), ("writeQueueNums", &count), ("attributes", attributes)],
        );
        broker.create_group("g");
        if mode == Mode::Lite {
            change_attributes(&mut broker, r#""+lite.bind.topic":"t""#);
            for queue in 0..queues {
                let subscription = serde_json::json!({ "subscriptionSet": [{
                    "action": "PARTIAL_ADD", "clientId": queue.to_string(), "group": "g", "topic": "t",
                    "liteTopicSet": [queue.to_string()],
                }]});
                assert_eq!(broker.call(request::LITE_SUBSCRIPTION_CTL, &[], &subscription.to_string()).code, 0);
            }
        }
        Simulation { broker, mode, consumers: (0..queues).map(|queue| Consumer::new(mode, queue)).collect() }
    }

    fn send(&mut self, queue: usize, count: usize, tag: &str) {
        let name = queue.to_string();
        let lite_topic = if self.mode == Mode::Lite { format!("__LITE_TOPIC\u{1}{name}\u{2}") } else { String::new() };
        let properties = format!("TAGS\u{1}{tag}\u{2}{lite_topic}");
        let send = command(request::SEND_MESSAGE_V2, &send_fields("t", &name, &properties), name.clone());
        for sends in vec![send; count].chunks(100) {
            let use_fast_path = true;
            self.broker.send_together(sends, use_fast_path);
            self.broker.replies.retain(|(_, response)| response.ext.get("msgId").is_none());
        }
    }

    fn set_rate(&mut self, rate: usize) {
        change_attributes(&mut self.broker, &format!(r#""+consume.max.rate":"{rate}""#));
    }

    fn pause(&mut self) {
        change_attributes(&mut self.broker, r#""+consume.paused":"true""#);
    }

    fn resume(&mut self) {
        change_attributes(&mut self.broker, r#""-consume.paused":"""#);
    }

    /// Runs the consumers for this long, and returns what they received.
    fn run(&mut self, millis: i64) -> Vec<Delivery> {
        let Simulation { broker, consumers, .. } = self;
        let end = broker.now.steady.plus(millis);
        let mut deliveries = Vec::new();
        for _ in 0..100_000 {
            let now = broker.now.steady;
            for consumer in consumers.iter_mut().filter(|it| it.request.is_none() && it.next_request_at <= now) {
                consumer.request = Some(consumer.poll(broker));
            }
            for (index, consumer) in consumers.iter_mut().enumerate() {
                let Some(response) = consumer.request.and_then(|id| broker.take_response(id)) else { continue };
                consumer.request = None;
                consumer.next_request_at = now.plus(ROUND_TRIP_MILLIS);
                let bodies = consumer.receive(broker, &response);
                deliveries.extend(bodies.iter().map(|body| Delivery {
                    at: now,
                    consumer: index,
                    queue: body.parse().unwrap(),
                }));
            }
            if now >= end {
                return deliveries;
            }
            let requests = consumers.iter().filter(|it| it.request.is_none()).map(|it| it.next_request_at);
            let next = requests.fold(end.min(broker.machine.next_deadline()), Moment::min);
            broker.recorded_actions.clear();
            broker.advance_millis(next.since(now).max(0));
        }
        panic!("the broker keeps asking for a turn");
    }
}

/// Updates group `g`. `changes` is the content of a JSON object.
fn change_attributes(broker: &mut TestBroker, changes: &str) {
    let response = try_change_attributes(broker, "g", changes);
    assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
}

fn try_change_attributes(broker: &mut TestBroker, group: &str, changes: &str) -> Command {
    let body = format!(r#"{{"groupName":"{group}","attributes":{{{changes}}}}}"#);
    broker.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &body)
}

/// Asserts that each period of ten seconds between `start` and `end` has within a tenth of `rate` messages per second.
#[track_caller]
fn assert_rate(deliveries: &[Delivery], start: Moment, end: Moment, rate: usize, case: &str) {
    assert!(end.since(start) >= 10_000);
    for from in (start.0..=end.0 - 10_000).step_by(50) {
        let count = deliveries.iter().filter(|it| (from..from + 10_000).contains(&it.at.0)).count();
        assert!((rate * 9..=rate * 11).contains(&count), "{case}: {count} messages from {from} ms at the rate {rate}");
    }
}

impl Simulation {
    /// Runs the consumers for twelve seconds, and asserts their rate.
    #[track_caller]
    fn run_at_rate(&mut self, rate: usize) -> Vec<Delivery> {
        let start = self.broker.now.steady;
        let deliveries = self.run(12_000);
        assert_rate(&deliveries, start, self.broker.now.steady, rate, &format!("{:?}", self.mode));
        deliveries
    }
}
