//! A seeded property test. Whatever happens to queues, brokers, retention and groups, the reported lag is the number of
//! messages that the group then receives, and a group skips nothing in a queue that was added after it began.
//!
//! `LAG_SEEDS` sets the number of seeds, and `LAG_FROM` the first one.

use std::time::{Duration, Instant};

use super::*;
use crate::support::rng::SeededRng;

const STEPS: usize = 60;

/// The longest time that a broker takes to ask the others about a new group, whose start may be early by as much.
const SURVEY_TIME: Duration = Duration::from_secs(2);

/// One topic and its groups.
struct World<'a> {
    cluster: &'a Cluster,
    rng: SeededRng,
    topic: String,
    /// The number of queues on each broker.
    queues: [i32; NAMES.len()],
    groups: Vec<Member>,
    groups_created: usize,
    /// When messages were sent, and how many.
    sends: Vec<(Instant, usize)>,
}

struct Member {
    group: Group,
    has_begun: bool,
    /// The brokers and queues that were added since the group last consumed.
    added_queues: Vec<(usize, i32)>,
}

impl World<'_> {
    fn brokers(&self) -> Vec<usize> {
        (0..NAMES.len()).filter(|broker| self.queues[*broker] > 0).collect()
    }

    async fn step(&mut self) {
        let brokers = self.brokers();
        let broker = brokers[self.rng.index(brokers.len())];
        let queues = self.queues[broker];
        match self.rng.below(100) {
            0..35 => {
                let queue = self.rng.between(0, queues.into()) as i32;
                let count = self.rng.within(1..=4);
                self.cluster.send(broker, &self.topic, queue, count).await;
                self.sends.push((Instant::now(), count));
            }
            35..47 => self.add_queue().await,
            47..59 => self.cluster.expire_log(broker, &self.topic, queues).await,
            59..65 => self.cluster.set_topic(broker, &self.topic, queues, ARCHIVED).await,
            65..67 => drop(self.cluster.shell.ok(&format!("topic purge {} --yes", self.topic))),
            _ if self.groups.is_empty() => self.add_group(),
            67..77 => self.add_group(),
            77..80 => self.delete_group().await,
            _ => {
                let index = self.rng.index(self.groups.len());
                self.check(index).await;
            }
        }
    }

    /// The first queue of a broker adds that broker to the topic.
    async fn add_queue(&mut self) {
        let broker = self.rng.index(NAMES.len());
        let queue = self.queues[broker];
        self.queues[broker] += 1;
        let attributes = if self.rng.percent(50) { ARCHIVED } else { "" };
        self.cluster.set_topic(broker, &self.topic, queue + 1, attributes).await;
        for member in self.groups.iter_mut().filter(|member| member.has_begun) {
            // The log of this test can expire sooner than a broker hears from the others.
            self.cluster.until_started(broker, &member.group, queue).await;
            member.added_queues.push((broker, queue));
        }
    }

    fn add_group(&mut self) {
        self.groups_created += 1;
        let group = Group {
            name: format!("{}-{}", self.topic, self.groups_created),
            topic: self.topic.clone(),
            mode: if self.rng.percent(50) { Mode::Pull } else { Mode::Pop },
            starts_at_first: self.rng.percent(30),
        };
        self.groups.push(Member { group, has_begun: false, added_queues: Vec::new() });
    }

    async fn delete_group(&mut self) {
        let member = self.groups.swap_remove(self.rng.index(self.groups.len()));
        if member.has_begun {
            self.cluster.admin.delete_group(&member.group.name).await.unwrap().into_complete().unwrap();
        }
    }

    async fn check(&mut self, index: usize) {
        let cluster = self.cluster;
        let brokers = self.brokers();
        let Member { group, has_begun, added_queues } = &mut self.groups[index];
        for (broker, queue) in added_queues.drain(..) {
            let offset = cluster.offset(broker, group, queue, true).await;
            assert_eq!(offset, Some(0), "{group:?} would skip messages in queue {queue} of broker {broker}");
        }
        let recent = self.sends.iter().filter(|(at, _)| !*has_begun && at.elapsed() <= SURVEY_TIME);
        let repeats_max = recent.map(|(_, count)| *count as i64).sum::<i64>();
        for broker in &brokers {
            cluster.heartbeat(*broker, group).await;
        }
        let lag = cluster.lag(&group.name).await;
        cluster.until_metric("rocketmq_consumer_lag_messages", &group.name, lag).await;
        let mut received = 0;
        for broker in brokers {
            received += cluster.consume(broker, group, self.queues[broker]).await;
        }
        assert!((lag..=lag + repeats_max).contains(&received), "{group:?}: lag {lag}, received {received}");
        assert_eq!(cluster.lag(&group.name).await, 0, "{group:?}");
        *has_begun = true;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reported_lag_is_what_a_group_then_receives() -> TestResult<()> {
    for seed in seeds() {
        let cluster = Cluster::start(NAMES.len()).await?;
        cluster.set_topic(0, "t", 2, "").await;
        let mut world = World {
            cluster: &cluster,
            rng: SeededRng::new(seed),
            topic: "t".to_owned(),
            queues: [2, 0, 0],
            groups: Vec::new(),
            groups_created: 0,
            sends: Vec::new(),
        };
        for _ in 0..STEPS {
            world.step().await;
        }
        world.add_group();
        for index in 0..world.groups.len() {
            world.check(index).await;
        }
        cluster.running.stop().await;
    }
    Ok(())
}
