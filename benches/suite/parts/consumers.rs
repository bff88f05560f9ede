//! Do large tables of topics and consumer offsets, and a large consumer group, delay the sends to their broker, or to
//! another broker in the same process (its neighbor)?

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mqcontainer_env::ChildPriority;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame;
use serde_json::json;

use crate::Result;
use crate::harness::cluster::Cluster;
use crate::harness::connection::{Connection, encode_oneway, request_with_fields, request_with_json};
use crate::harness::generator;
use crate::results::{MEMORY, P99, format_number};
use crate::suite::{Column, Suite};

const TOPICS: u32 = 10_000;
const QUEUES: u32 = 8;
const CONSUMERS: u32 = 2_000;
/// The group reads topics with this many queues, so that each consumer has a queue.
const GROUP_TOPIC_QUEUES: u32 = 1_000;
/// The interval at which Java's consumers commit their offsets, and at which a broker saves them.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// Java's consumers send a heartbeat every 30 s.
const COMMITS_PER_HEARTBEAT: u32 = 6;
const EMPTY: &str = "Empty";

pub fn run(suite: &Suite) -> Result {
    let (topics, consumers) = (suite.scaled(TOPICS), suite.scaled(CONSUMERS));
    let large = format!("{} topics, {} consumers", format_number(topics.into()), format_number(consumers.into()));
    let plans = [EMPTY, &large].map(|name| {
        let mut plan = suite.plan(name);
        plan.brokers = 2;
        plan
    });
    // A round of twice the usual length includes a save of the consumer offsets.
    let seconds = 2.0 * suite.options.seconds;
    suite.measure_in_rounds(&plans, |plan, column| {
        let cluster = plan.start()?;
        cluster.run_generator(&format!("send --messages 100 {}", generator::UNTIL_DONE))?;
        if plan.name == EMPTY {
            return measure_sends(&cluster, column, seconds);
        }
        fill_tables(&cluster, topics)?;
        let mut group = Group::join(&cluster, consumers, column)?;
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let consuming = scope.spawn(|| group.consume_until(&is_done));
            let probed = measure_sends(&cluster, column, seconds);
            is_done.store(true, Ordering::Relaxed);
            probed.and(consuming.join().map_err(|_| "the consumers' thread panicked")?)
        })
    });
    Ok(())
}

/// Sends small messages to both brokers at once, and records their latency and the brokers' memory.
fn measure_sends(cluster: &Cluster, column: &Column, seconds: f64) -> Result {
    let send = format!("send --size 128 --rate 500 --connections 4 {}", generator::timing(seconds));
    let neighbor = cluster.start_generator(&format!("{send} --broker broker-1"), ChildPriority::Inherited)?;
    let (here, neighbor) = (cluster.run_generator(&format!("{send} --broker broker-0")), neighbor.finish());
    column.record_load("Sends to that broker", &[P99], &here?);
    column.record_load("Sends to its neighbor", &[P99], &neighbor?);
    column.record("Both brokers", MEMORY, cluster.brokers.memory_mib()?);
    Ok(())
}

/// Creates topics on the first broker, with a consumer offset for each of their queues.
fn fill_tables(cluster: &Cluster, topics: u32) -> Result {
    let names: Vec<String> = (0..topics).map(|number| format!("topic-{number}")).collect();
    let mut broker = cluster.connect(0)?;
    broker.create_topics(&names, QUEUES)?;
    for name in &names {
        let commits: Vec<_> = (0..QUEUES).map(|queue| encode_oneway(commit("other-group", name, queue))).collect();
        broker.write(&commits.concat())?;
        // Waiting for a response limits the one-way commits in flight, so that the broker does not reject any.
        broker.max_offset(name)?;
    }
    cluster.brokers.await_idle()
}

fn commit(group: &str, topic: &str, queue: u32) -> Command {
    let fields = [("consumerGroup", group), ("topic", topic), ("queueId", &queue.to_string()), ("commitOffset", "0")];
    request_with_fields(request::UPDATE_CONSUMER_OFFSET, &fields)
}

/// The members of one consumer group. Each has a connection to the first broker, and reads one empty queue.
struct Group {
    topics: Vec<String>,
    members: Vec<Connection>,
}

impl Group {
    fn join(cluster: &Cluster, size: u32, column: &Column) -> Result<Group> {
        let topics = (0..size.div_ceil(GROUP_TOPIC_QUEUES)).map(|number| format!("group-topic-{number}")).collect();
        let mut group = Group { topics, members: Vec::new() };
        cluster.connect(0)?.create_topics(&group.topics, GROUP_TOPIC_QUEUES)?;
        cluster.brokers.await_idle()?;
        let cpu_before = cluster.brokers.cpu_seconds()?;
        for member in 0..size {
            let mut connection = cluster.connect(0)?;
            connection.call(&group.heartbeat(member))?;
            group.members.push(connection);
            // The broker notifies the members of each change.
            if member % 100 == 0 {
                group.members.iter_mut().try_for_each(Connection::discard_received)?;
            }
        }
        cluster.brokers.await_idle()?;
        column.record("All consumers join", "CPU, s", cluster.brokers.cpu_seconds()? - cpu_before);
        group.members.iter_mut().try_for_each(Connection::discard_received)?;
        Ok(group)
    }

    fn heartbeat(&self, member: u32) -> Command {
        let subscription =
            |topic| json!({ "topic": topic, "subString": "*", "expressionType": "TAG", "subVersion": 1 });
        let consumer = json!({
            "groupName": "group",
            "consumeType": "CONSUME_PASSIVELY",
            "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": self.topics.iter().map(subscription).collect::<Vec<_>>(),
        });
        request_with_json(
            request::HEART_BEAT,
            &json!({ "clientID": format!("member-{member}"), "consumerDataSet": [consumer] }),
        )
    }

    /// Has the members commit their offsets, renew their long polls and send heartbeats, evenly spread over time.
    fn consume_until(&mut self, is_done: &AtomicBool) -> Result {
        let (started_at, size) = (Instant::now(), u32::try_from(self.members.len())?);
        for step in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            std::thread::sleep((COMMIT_INTERVAL * step / size).saturating_sub(started_at.elapsed()));
            let member = step % size;
            let (topic, queue) = (&self.topics[(member / GROUP_TOPIC_QUEUES) as usize], member % GROUP_TOPIC_QUEUES);
            let mut frames =
                vec![encode_oneway(commit("group", topic, queue)), frame::encode_to_bytes(&long_poll(topic, queue))];
            if (member + step / size) % COMMITS_PER_HEARTBEAT == 0 {
                frames.push(frame::encode_to_bytes(&self.heartbeat(member)));
            }
            let connection = &mut self.members[member as usize];
            connection.discard_received()?;
            connection.write(&frames.concat())?;
        }
        Ok(())
    }
}

/// Builds a pull that the broker holds until the member sends its next pull. System flag 2 allows the broker to wait.
fn long_poll(topic: &str, queue: u32) -> Command {
    let (queue, hold_millis) = (queue.to_string(), COMMIT_INTERVAL.as_millis().to_string());
    let position = [("consumerGroup", "group"), ("topic", topic), ("queueId", &queue), ("queueOffset", "0")];
    let hold = [("sysFlag", "2"), ("suspendTimeoutMillis", &*hold_millis)];
    let rest = [("maxMsgNums", "32"), ("commitOffset", "0"), ("subVersion", "1"), ("expressionType", "TAG")];
    request_with_fields(request::PULL_MESSAGE, &[&position[..], &hold, &rest].concat())
}
