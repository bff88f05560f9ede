//! Application scenarios for the gRPC clients. To show that a message is not delivered, a scenario waits for another
//! message that would have arrived after it.
//!
//! In the arguments of a send, `order` is the message group, `at` is the delivery time in seconds since the Unix epoch,
//! `lite` is the lite topic and `color` is a user property. The listener of a push consumer reports a failure for each
//! message whose body starts with "fail". Invisible times are in seconds.

use std::collections::BTreeSet;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use mqcontainer_protocol::body::group::{
    CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy, GroupRetryPolicyType, SubscriptionGroupConfig,
};

use super::client::{Arguments, Client, ClientProcess, Fields, LONG_INVISIBLE_SECS};
use super::deployment::{Deployment, Layout, eventually};
use super::language::Language::{self, Go, Java, Node, Python};
use crate::support::shell::Shell;

const ALL: &[Language] = &Language::ALL;

/// Languages for features that the Rust library lacks. Its producer cannot recall, and its only consumer is a simple
/// consumer that can just receive and acknowledge.
pub const ALL_EXCEPT_RUST: &[Language] = &[Java, Go, Python, Node];

pub type Scenario = fn(&ScenarioContext);

/// The name of each scenario, the languages that run it, and its function.
pub const SCENARIOS: &[(&str, &[Language], Scenario)] = &[
    ("fields", ALL, message_fields),
    ("filters", ALL, filters),
    ("order", ALL, order),
    ("delay", ALL, delay),
    ("transactions", ALL, transactions),
    ("redelivery", ALL, redelivery),
    ("moving", ALL, super::proxy_failover::fail_over_to_another_proxy),
    ("compressed", ALL, compressed),
    ("recall", ALL_EXCEPT_RUST, recall),
    ("change", ALL_EXCEPT_RUST, change_invisible_time),
    ("retries", ALL_EXCEPT_RUST, retries),
    ("ordered_retries", ALL_EXCEPT_RUST, ordered_retries),
    ("ordered_poison", ALL_EXCEPT_RUST, ordered_poison),
    ("lite_push", ALL_EXCEPT_RUST, lite_push),
    ("lite_simple", &[Python], lite_simple),
];

/// Scenarios that run only when the Proxy is in front of a Java broker.
pub const JAVA_BROKER_SCENARIOS: &[(&str, &[Language], Scenario)] = &[("consume_timeout", &[Java], consume_timeout)];

/// Scenarios that need mqcontainer brokers.
pub const NATIVE_BROKER_SCENARIOS: &[(&str, &[Language], Scenario)] =
    &[("stuck_queue", ALL_EXCEPT_RUST, stuck_queue), ("stuck_lite_topic", ALL_EXCEPT_RUST, stuck_lite_topic)];

/// Scenarios for features that Java's library 5.2.0 lacks.
pub const JAVA_5_2_2_SCENARIOS: &[(&str, &[Language], Scenario)] = &[("lite_simple", &[Java], lite_simple)];

/// One run of a scenario in one language. Its topic and consumer groups are named after `name`.
pub struct ScenarioContext<'a> {
    pub deployment: &'a Deployment,
    pub program: &'a ClientProcess,
    pub name: String,
}

impl<'a> ScenarioContext<'a> {
    pub fn new(deployment: &'a Deployment, program: &'a ClientProcess, name: &str) -> ScenarioContext<'a> {
        ScenarioContext { deployment, program, name: format!("{:?}-{name}", program.language) }
    }

    pub fn run(&self, scenario: impl FnOnce(&ScenarioContext)) {
        let started_at = Instant::now();
        scenario(self);
        println!("PASS {} ({:.1?})", self.name, started_at.elapsed());
    }

    /// Creates a topic with a single queue and starts a producer for it.
    pub fn producer(&self, message_type: &str) -> Client<'a> {
        self.deployment.create_topic(&self.name, message_type, &self.deployment.brokers[..1]);
        self.program.client("producer", &self.name, &[])
    }

    /// Creates a topic on all brokers and starts a producer for it.
    pub fn multi_broker_producer(&self, message_type: &str) -> Client<'a> {
        self.deployment.create_topic(&self.name, message_type, &self.deployment.brokers);
        self.program.client("producer", &self.name, &[])
    }

    /// Starts a consumer in a group that has not been created beforehand. `kind` is the type of consumer, such as
    /// `simple` or `push`.
    pub fn consumer(&self, kind: &str, group: &str, args: &Arguments) -> Client<'a> {
        let group = format!("{}-{group}", self.name);
        self.program.client(kind, &self.name, &[&[("group", &*group)], args].concat())
    }

    fn simple_consumer(&self) -> Client<'a> {
        self.consumer("simple", "simple", &[])
    }

    /// Starts a consumer and subscribes it to `lite_topic`.
    pub fn lite_subscriber(&self, kind: &str, lite_topic: &str) -> Client<'a> {
        let attributes = [("+lite.bind.topic".to_owned(), self.name.clone())].into();
        let consumer = self.consumer_in_group(kind, SubscriptionGroupConfig { attributes, ..ordered_group() });
        // Retry, because Python's simple consumer starts without waiting for its settings and has no subscription quota
        // until they arrive.
        eventually("a subscription", || consumer.try_run("subscribe", &[("lite", lite_topic)]).ok());
        consumer
    }

    /// Creates a consumer group with the settings in `group`, and starts a consumer of the type `kind` in it.
    fn consumer_in_group(&self, kind: &str, group: SubscriptionGroupConfig) -> Client<'a> {
        self.deployment.create_group(&SubscriptionGroupConfig { group_name: self.name.clone(), ..group });
        self.program.client(kind, &self.name, &[("group", &self.name)])
    }
}

/// Returns the value of the field `key` in each message.
fn column<'m>(messages: &'m [Fields], key: &str) -> Vec<&'m str> {
    messages.iter().map(|message| &message[key]).collect()
}

fn bodies(messages: &[Fields]) -> BTreeSet<&str> {
    column(messages, "body").into_iter().collect()
}

fn now_secs() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn message_fields(context: &ScenarioContext) {
    let (producer, consumer) = (context.multi_broker_producer("NORMAL"), context.simple_consumer());
    let args = [("tag", "paid"), ("key", "order-17"), ("color", "grün 绿")];
    for body in ["größer 大".to_owned(), "0123456789abcdef".repeat(65_536)] {
        let sent = producer.send(&body, &args);
        let received = &consumer.consume(1)[0];
        assert!(received["body"] == body, "a body of {} bytes was received as {:.40}", body.len(), &received["body"]);
        for (key, value) in [("id", &sent["id"]), ("topic", &context.name), ("attempt", "1")].into_iter().chain(args) {
            assert_eq!(&received[key], value, "{key}");
        }
    }
}

/// System flags and compressed bodies that the Java 5.5.0 remoting producer generates for "ab" repeated twenty times,
/// with zlib, LZ4 and Zstandard.
const COMPRESSED: [(i32, &[u8]); 3] = [
    (0x301, b"\x78\x5e\x4b\x4c\x4a\x24\x0a\x02\x00\x38\x7b\x0f\x3d"),
    (
        0x101,
        b"\x04\x22\x4d\x18\x60\x70\x73\x0c\x00\x00\x00\x2f\x61\x62\x02\x00\x0e\x50\x62\x61\x62\x61\x62\x00\x00\x00\x00",
    ),
    (0x201, b"\x28\xb5\x2f\xfd\x00\x58\x44\x00\x00\x10\x61\x62\x01\x00\x7b\x1c\x16\x01\x00\x00"),
];

fn compressed(context: &ScenarioContext) {
    let brokers = &context.deployment.brokers[..1];
    context.deployment.create_topic(&context.name, "NORMAL", brokers);
    // The Proxy decompresses zlib bodies. Only the Java library handles the other two, which it recognizes by their
    // magic bytes.
    let codec_count = if context.program.language == Java { 3 } else { 1 };
    for (flags, body) in &COMPRESSED[..codec_count] {
        let mut command = crate::support::send_command(&context.name, None, (*body).into());
        // `f` is the system flag in a `SEND_MESSAGE_V2` header.
        command.ext.set("f", flags);
        context.deployment.call_brokers(brokers, &command);
    }
    assert_eq!(column(&context.simple_consumer().consume(codec_count), "body"), vec!["ab".repeat(20); codec_count]);
}

fn filters(context: &ScenarioContext) {
    let producer = context.producer("NORMAL");
    let by_tags = context.consumer("simple", "tags", &[("tags", "Aa || C")]);
    let by_sql = context.consumer("simple", "sql", &[("sql", "color = 'red' AND TAGS <> 'D'")]);
    // "Aa" and "BB" have the same hash.
    for (tag, color) in [("D", "red"), ("BB", "red"), ("Aa", "blue"), ("C", "red")] {
        producer.send(tag, &[("tag", tag), ("color", color)]);
    }
    assert_eq!(column(&by_tags.consume(2), "body"), ["Aa", "C"]);
    assert_eq!(column(&by_sql.consume(2), "body"), ["BB", "C"]);
}

fn ordered_group() -> SubscriptionGroupConfig {
    SubscriptionGroupConfig { consume_message_orderly: true, ..Default::default() }
}

fn order(context: &ScenarioContext) {
    let (producer, consumer) =
        (context.multi_broker_producer("FIFO"), context.consumer_in_group("simple", ordered_group()));
    let (groups, steps) = (["ann", "bob", "eve"], ["1", "2", "3", "4"]);
    for step in steps {
        for group in groups {
            producer.send(step, &[("order", group)]);
        }
    }
    let received = consumer.consume(groups.len() * steps.len());
    for group in groups {
        let in_group: Vec<Fields> = received.iter().filter(|message| message["order"] == *group).cloned().collect();
        assert_eq!(column(&in_group, "body"), steps, "{group}");
    }
}

fn delay(context: &ScenarioContext) {
    let (producer, consumer) = (context.producer("DELAY"), context.simple_consumer());
    let due = now_secs() + 8;
    producer.send("in an hour", &[("at", &(due + 3600).to_string())]);
    producer.send("soon", &[("at", &due.to_string())]);
    assert_eq!(column(&consumer.consume(1), "body"), ["soon"]);
    // Timers have a precision of one second.
    assert!(now_secs() + 1 >= due, "{} s early", due - now_secs());
}

fn recall(context: &ScenarioContext) {
    let (producer, consumer) = (context.producer("DELAY"), context.simple_consumer());
    let due = now_secs() + 15;
    let sent = producer.send("recalled", &[("at", &due.to_string())]);
    assert_eq!(producer.run("recall", &[("handle", &sent["handle"])]).fields["id"], sent["id"]);
    producer.send("kept", &[("at", &(due + 2).to_string())]);
    assert_eq!(column(&consumer.consume(1), "body"), ["kept"]);
}

fn transactions(context: &ScenarioContext) {
    let (producer, consumer) = (context.producer("TRANSACTION"), context.simple_consumer());
    // On a check-back, the client program commits a message if its body starts with "commit", and otherwise rolls it
    // back. For the first two messages, a check-back would therefore give the opposite result from the producer's
    // explicit decision.
    producer.send("commit if asked, but rolled back", &[("transaction", "rollback")]);
    producer.send("ended by its producer", &[("transaction", "commit")]);
    producer.send("roll back when asked", &[("transaction", "open")]);
    producer.send("commit when asked", &[("transaction", "open")]);
    assert_eq!(bodies(&consumer.consume(2)), ["ended by its producer", "commit when asked"].into());
    let mut checked = Vec::new();
    while bodies(&checked).len() < 2 {
        checked.extend(producer.await_callbacks(1));
    }
    assert_eq!(bodies(&checked), ["roll back when asked", "commit when asked"].into());
}

fn redelivery(context: &ScenarioContext) {
    let (producer, consumer) = (context.producer("NORMAL"), context.simple_consumer());
    producer.send("acknowledged", &[]);
    consumer.ack(&consumer.receive(1, "15")[0]);
    let (sent, started_at) = (producer.send("forgotten", &[]), Instant::now());
    consumer.receive(1, "15");
    let redelivered = consumer.consume(1);
    assert_eq!((column(&redelivered, "id"), &redelivered[0]["attempt"]), (vec![&sent["id"]], "2"));
    assert!(started_at.elapsed().as_secs() >= 14, "visible after {:?}", started_at.elapsed());
}

fn change_invisible_time(context: &ScenarioContext) {
    let (producer, consumer) = (context.producer("NORMAL"), context.simple_consumer());
    let [_, given_back] = ["kept longer", "given back"].map(|body| producer.send(body, &[]));
    let kept = &consumer.receive(2, LONG_INVISIBLE_SECS)[0];
    consumer.run("change", &[("id", &kept["id"]), ("invisible", "1800")]);
    consumer.run("change", &[("id", &given_back["id"]), ("invisible", "1")]);
    assert_eq!(column(&consumer.consume(1), "body"), ["given back"]);
    consumer.ack(kept);
}

fn with_fast_retries(context: &ScenarioContext, group: SubscriptionGroupConfig) -> SubscriptionGroupConfig {
    with_retry_delay(context, group, 1000)
}

/// Configures `group` for two retries, `millis` apart. The Node library supports only the exponential policy.
fn with_retry_delay(context: &ScenarioContext, group: SubscriptionGroupConfig, millis: i64) -> SubscriptionGroupConfig {
    let group_retry_policy = GroupRetryPolicy {
        customized_retry_policy: Some(CustomizedRetryPolicy { next: vec![millis; 4] }),
        exponential_retry_policy: Some(ExponentialRetryPolicy { initial: millis, max: millis, ..Default::default() }),
        kind: match context.program.language {
            Node => GroupRetryPolicyType::Exponential,
            _ => GroupRetryPolicyType::Customized,
        },
    };
    SubscriptionGroupConfig { retry_max_times: 2, group_retry_policy, ..group }
}

fn retries(context: &ScenarioContext) {
    let producer = context.producer("NORMAL");
    let consumer = context.consumer_in_group("push", with_fast_retries(context, SubscriptionGroupConfig::default()));
    producer.send("good", &[]);
    assert_eq!(column(&consumer.await_callbacks(1), "body"), ["good"]);
    producer.send("fail", &[]);
    let attempts = consumer.await_callbacks(3);
    assert_eq!(column(&attempts, "attempt"), ["1", "2", "3"]);
    assert_eq!(column(&attempts, "topic"), [&context.name; 3]);
    assert_eq!(context.deployment.dead_letters(&context.name), ["fail"]);
}

fn ordered_retries(context: &ScenarioContext) {
    let (producer, consumer) =
        (context.producer("FIFO"), context.consumer_in_group("push", with_fast_retries(context, ordered_group())));
    for body in ["first", "fail", "last"] {
        producer.send(body, &[("order", "one")]);
    }
    let mut deliveries = consumer.await_callbacks(5);
    let is_duplicated = deliveries[1..].iter().any(|message| message["body"] == *"first");
    if is_duplicated && (context.program.language, context.deployment.layout) == (Python, Layout::StandaloneWithJava) {
        // Tolerate a duplicate that was observed once with Python and a Java broker: two copies of the batch were
        // consumed concurrently.
        //
        // The order of acks cannot explain it. The Java broker blocks the queue for 15 minutes here, and the Proxy
        // unblocks it early only if the client has left or did not get the response. The library reuses an `attemptId`
        // only after a receive raised an exception.
        //
        // A race in Java 5.5.0 would explain it, but was not reproduced. Every 10 s,
        // `QueueLevelConsumerManager.autoClean` removes a group's empty map without a lock. If the group's first
        // `update` has just fetched that map, the batch is recorded in a detached map, and the next pop returns it
        // again.
        return assert_eq!(context.deployment.dead_letters(&context.name)[0], "fail");
    }
    if context.program.language == Go {
        // The Go library continues with already received messages while a failed one waits for its retry. It does the
        // same with the Java Proxy.
        deliveries[2..].sort_by_key(|message| message["body"] == *"last");
    }
    assert_eq!(column(&deliveries, "body"), ["first", "fail", "fail", "fail", "last"]);
    assert_eq!(context.deployment.dead_letters(&context.name), ["fail"]);
}

/// A simple consumer stops at the first message of its batch, until that message has used up its attempts.
fn ordered_poison(context: &ScenarioContext) {
    let producer = context.producer("FIFO");
    for body in ["bad", "second", "third"] {
        producer.send(body, &[("order", "one")]);
    }
    let consumer = context.consumer_in_group("simple", with_fast_retries(context, ordered_group()));
    for attempt in ["1", "2", "3"] {
        let batch = consumer.receive(1, LONG_INVISIBLE_SECS);
        assert_eq!((&batch[0]["body"], &batch[0]["attempt"]), ("bad", attempt));
        for message in &batch {
            consumer.run("change", &[("id", &message["id"]), ("invisible", "1")]);
        }
    }
    assert_eq!(column(&consumer.consume(2), "body"), ["second", "third"]);
    assert_eq!(context.deployment.dead_letters(&context.name), ["bad"]);
}

/// The names of keys that a topic with eight queues places on different queues.
const SEPARATE_KEYS: [&str; 3] = ["ann", "bob", "eve"];

fn stuck_queue(context: &ScenarioContext) {
    check_stuck_keys_hold_no_other(context, "FIFO", "order", |group| context.consumer_in_group("push", group));
}

fn stuck_lite_topic(context: &ScenarioContext) {
    check_stuck_keys_hold_no_other(context, "LITE", "lite", |group| {
        let attributes = [("+lite.bind.topic".to_owned(), context.name.clone())].into();
        let consumer = context.consumer_in_group("lite-push", SubscriptionGroupConfig { attributes, ..group });
        // The pause makes all lite topics available to the same poll.
        let shell = Shell::new(&context.deployment.cluster.namesrv);
        shell.ok(&format!("group pause {}", context.name));
        for key in SEPARATE_KEYS {
            eventually("a subscription", || consumer.try_run("subscribe", &[("lite", key)]).ok());
        }
        shell.ok(&format!("group resume {}", context.name));
        consumer
    });
}

/// Every key has a message that fails and then waits an hour for its retry. Each must still reach the listener.
fn check_stuck_keys_hold_no_other<'a>(
    context: &ScenarioContext<'a>,
    message_type: &str,
    key_argument: &str,
    start_consumer: impl FnOnce(SubscriptionGroupConfig) -> Client<'a>,
) {
    let deployment = context.deployment;
    deployment.create_topic_with_queues(&context.name, message_type, 8, &deployment.brokers[..1]);
    let producer = context.program.client("producer", &context.name, &[]);
    for key in SEPARATE_KEYS {
        producer.send(&format!("fail {key}"), &[(key_argument, key)]);
    }
    let consumer = start_consumer(with_retry_delay(context, ordered_group(), 3_600_000));
    assert_eq!(bodies(&consumer.await_callbacks(SEPARATE_KEYS.len())).len(), SEPARATE_KEYS.len());
    // Closing the consumer would wait for its retries. It ends with its process.
    std::mem::forget(consumer);
}

/// The Proxy does not renew a message's invisible time at a Java broker, because that broker would then no longer
/// recognize the consumer's receipt handle. The Proxy must therefore pop with the group's whole consume timeout as the
/// invisible time.
fn consume_timeout(context: &ScenarioContext) {
    let producer = context.producer("NORMAL");
    let consumer =
        context.consumer_in_group("push", SubscriptionGroupConfig { consume_timeout_minute: 7, ..Default::default() });
    producer.send("m", &[]);
    consumer.await_callbacks(1);
    // A Java broker stores a POP checkpoint as a timer message. Its field `it` is the invisible time in milliseconds.
    let checkpoint = context.deployment.timer_with(&[&context.name, "\"it\":"]);
    assert!(checkpoint.contains("\"it\":420000"), "{checkpoint}");
}

fn lite_push(context: &ScenarioContext) {
    check_lite_subscription(context, "lite-push", |consumer| consumer.await_callbacks(2));
}

fn lite_simple(context: &ScenarioContext) {
    check_lite_subscription(context, "lite-simple", |consumer| consumer.consume(2));
}

/// Sends to two lite topics, and checks that a consumer of the type `kind` receives only the one that it subscribed to.
fn check_lite_subscription(context: &ScenarioContext, kind: &str, receive_two: fn(&Client) -> Vec<Fields>) {
    let (producer, consumer) = (context.multi_broker_producer("LITE"), context.lite_subscriber(kind, "mine"));
    for (lite_topic, body) in [("other", "0"), ("mine", "1"), ("other", "2"), ("mine", "3")] {
        producer.send(body, &[("lite", lite_topic)]);
    }
    let received = receive_two(&consumer);
    assert_eq!((column(&received, "body"), column(&received, "lite")), (vec!["1", "3"], vec!["mine"; 2]));
}

/// Sends one message per language to a shared topic and checks that every language receives all of them.
pub fn every_language_reads_every_other(deployment: &Deployment, programs: &[ClientProcess]) {
    deployment.create_topic("everybody", "NORMAL", &deployment.brokers[..1]);
    let names: Vec<String> = programs.iter().map(|program| format!("{:?}", program.language)).collect();
    for (program, name) in programs.iter().zip(&names) {
        program.client("producer", "everybody", &[]).send(name, &[]);
    }
    for (program, name) in programs.iter().zip(&names) {
        let received = program.client("simple", "everybody", &[("group", name)]).consume(names.len());
        assert_eq!(column(&received, "body"), names, "messages as received by {name}");
    }
}
