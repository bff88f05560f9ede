//! A seeded property test. Whichever members of a group come and go, and also with retries and after restarts, every view
//! of the lag shows the messages that wait for the group.
//!
//! `LAG_SEEDS` sets the number of seeds, and `LAG_FROM` the first one.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::progress::{ConsumeStats, ConsumeStatsList, GroupProgress};
use mqcontainer_protocol::codes::own;

use super::*;
use crate::support::requests::{command, command_with_body};
use crate::support::rng::SeededRng;

const STEPS: usize = 40;
const GROUP: &str = "g";
const RETRIES: &str = "%RETRY%g";
/// Each member subscribes to one of these topics, and to no retry topic.
const TOPICS: [&str; 3] = ["orders", "refunds", "returns"];

/// What the group has done in one topic, which has one queue.
#[derive(Clone, Copy, Debug, Default)]
struct Expected {
    stored: i64,
    committed: Option<i64>,
    /// Whether a member has subscribed since the broker started.
    was_subscribed: bool,
}

struct World {
    cluster: Cluster,
    broker_table: String,
    rng: SeededRng,
    /// Each has a connection of its own.
    members: [TestClient; TOPICS.len()],
    topics: BTreeMap<&'static str, Expected>,
}

impl World {
    async fn start(seed: u64) -> TestResult<World> {
        let cluster = Cluster::start_with(1, "").await?;
        for topic in TOPICS {
            cluster.set_topic(0, topic, 1, "").await;
        }
        cluster.shell.ok("group create g");
        cluster.set_topic(0, RETRIES, 1, "").await;
        let port = cluster.addresses[0].rsplit(':').next().unwrap().parse()?;
        Ok(World {
            cluster,
            broker_table: broker_table(NAMES[0], port),
            rng: SeededRng::new(seed),
            members: TOPICS.map(|_| TestClient::new()),
            topics: BTreeMap::new(),
        })
    }

    fn topic(&mut self, name: &'static str) -> &mut Expected {
        self.topics.entry(name).or_default()
    }

    async fn step(&mut self) -> TestResult<()> {
        let member = self.rng.index(TOPICS.len());
        let topic = TOPICS[member];
        let broker = self.cluster.addresses[0].clone();
        match self.rng.below(100) {
            0..30 => self.send(topic).await,
            // A retry reaches this topic when it is due.
            30..40 => self.send(RETRIES).await,
            40..65 => {
                let subscription = serde_json::json!({ "topic": topic, "subString": "*" });
                let consumer = serde_json::json!({ "groupName": GROUP, "subscriptionDataSet": [subscription] });
                let heartbeat = serde_json::json!({ "clientID": topic, "consumerDataSet": [consumer] });
                self.members[member].call(&broker, command_with_body(request::HEART_BEAT, &[], &heartbeat)).await?;
                self.topic(topic).was_subscribed = true;
            }
            65..80 => self.members[member].disconnect(&broker),
            80..95 => self.commit(topic).await,
            _ => self.commit(RETRIES).await,
        }
        Ok(())
    }

    async fn send(&mut self, topic: &'static str) {
        self.cluster.send(0, topic, 0, 2).await;
        self.topic(topic).stored += 2;
    }

    /// Leaves the newest message unconsumed.
    async fn commit(&mut self, topic: &'static str) {
        let offset = (self.topic(topic).stored - 1).max(0);
        let text = offset.to_string();
        let fields = [("consumerGroup", GROUP), ("topic", topic), ("queueId", "0"), ("commitOffset", text.as_str())];
        assert_eq!(self.cluster.request(0, request::UPDATE_CONSUMER_OFFSET, &fields).await.code, response::SUCCESS);
        self.topic(topic).committed = Some(offset);
    }

    async fn restart(mut self) -> TestResult<World> {
        let dir = self.cluster.running.stop().await;
        let running = TestContainer::start_in(dir, &self.broker_table, |env| env).await?;
        self.topics.values_mut().for_each(|topic| topic.was_subscribed = false);
        let cluster = Cluster::of(running, self.cluster.addresses);
        Ok(World { cluster, members: TOPICS.map(|_| TestClient::new()), ..self })
    }

    async fn check(&self) -> TestResult<()> {
        let read =
            self.topics.iter().filter(|(name, it)| **name == RETRIES || it.was_subscribed || it.committed.is_some());
        let expected: i64 = read.map(|(_, it)| it.stored - it.committed.unwrap_or(0)).sum();
        let cluster = &self.cluster;
        let body = async |code: i32, fields: &[(&str, &str)]| {
            cluster.client.call(&cluster.addresses[0], command(code, fields)).await.unwrap().body.to_bytes()
        };
        let of_group: ConsumeStats =
            json::from_java(&body(request::GET_CONSUME_STATS, &[("consumerGroup", GROUP)]).await)?;
        let of_broker: ConsumeStatsList =
            json::from_java(&body(request::GET_BROKER_CONSUME_STATS, &[("isOrder", "false")]).await)?;
        let of_user: GroupProgress = json::from_java(&body(own::GET_GROUP_PROGRESS, &[("group", GROUP)]).await)?;
        let of_broker = of_broker.consume_stats_list.iter().filter_map(|groups| groups.get(GROUP)).flatten();
        let views = [
            cluster.lag(GROUP).await,
            difference(&of_group),
            of_broker.map(difference).sum::<i64>(),
            of_user.queues.iter().map(|queue| queue.computed.unwrap().messages).sum::<i64>(),
        ];
        assert_eq!(views, [expected; 4], "{:?}", self.topics);
        // A group without topics has no series.
        if expected > 0 {
            cluster.until_metric("rocketmq_consumer_lag_messages", GROUP, expected).await;
        }
        Ok(())
    }

    /// The page keeps its data for seconds, so it is not checked after every step.
    async fn check_page(&self) {
        self.cluster.until_page_shows(GROUP, self.cluster.lag(GROUP).await).await;
    }
}

fn difference(stats: &ConsumeStats) -> i64 {
    stats.offset_table.values().map(|offsets| offsets.broker_offset - offsets.consumer_offset).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_views_show_the_messages_that_wait_for_a_group() -> TestResult<()> {
    for seed in seeds() {
        let mut world = World::start(seed).await?;
        let restart_at = world.rng.within(STEPS / 4..=STEPS / 2);
        for step in 0..STEPS {
            if step == restart_at {
                world = world.restart().await?;
            } else {
                world.step().await?;
            }
            world.check().await?;
        }
        world.check_page().await;
        world.cluster.running.stop().await;
    }
    Ok(())
}
