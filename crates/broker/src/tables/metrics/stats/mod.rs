//! Counts per topic and group over the last minute, hour and day (Java: `BrokerStatsManager`, `StatsItem`), and the
//! broker's totals for `brokerStatus` (Java: `StoreStatsService`).
//!
//! A key is a topic or a topic-group pair. Every key has windowed counters, but only a limited number of keys get a
//! "slot", that is, their own series in the exported Prometheus metrics. The other keys share one set of series.
//!
//! Short-lived keys do not leak memory: a key loses its windowed counters after two days without activity, and all its
//! counts when its topic or group is deleted. A key's totals never decrease while the key exists. The shared totals of
//! the keys without a slot never decrease at all.
//!
//! A "put" is one write of a message or of a batch of messages.

pub(crate) mod counts;
mod sampling;
pub(crate) mod windowed_counter;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::topic_name::{LMQ_PREFIX, is_lmq};
use mqcontainer_store::Appended;

use crate::tables::offsets::TopicGroup;
use sampling::SamplingRound;
use windowed_counter::{
    DueWindows, HOUR_MILLIS, HOUR_WINDOW_SAMPLE_MILLIS, MINUTE_WINDOW_SAMPLE_MILLIS, WindowedCounter,
};

pub use counts::{GroupStats, GroupTotals, KindCounts, MessageKind, SIZE_BOUNDS, SizeHistogram, TopicStats};

/// Names of the counters that `mqadmin statsAll` and the dashboard request (Java: `Stats`).
pub(crate) mod name {
    /// Messages stored per topic.
    pub(crate) const TOPIC_PUT_NUMS: &str = "TOPIC_PUT_NUMS";
    /// Bytes stored per topic.
    pub(crate) const TOPIC_PUT_SIZE: &str = "TOPIC_PUT_SIZE";
    /// Messages delivered per `topic@group`.
    pub(crate) const GROUP_GET_NUMS: &str = "GROUP_GET_NUMS";
    /// Bytes delivered per `topic@group`.
    pub(crate) const GROUP_GET_SIZE: &str = "GROUP_GET_SIZE";
    /// Messages sent back per `topic@group`.
    pub(crate) const SNDBCK_PUT_NUMS: &str = "SNDBCK_PUT_NUMS";
    /// Messages stored by the whole broker. The key is the cluster name.
    pub(crate) const BROKER_PUT_NUMS: &str = "BROKER_PUT_NUMS";
    /// Messages delivered by the whole broker. The key is the cluster name.
    pub(crate) const BROKER_GET_NUMS: &str = "BROKER_GET_NUMS";
    /// POP checkpoints per `topic@group`.
    pub(crate) const GROUP_CK_NUMS: &str = "GROUP_CK_NUMS";
    /// Messages acknowledged per `topic@group`.
    pub(crate) const GROUP_ACK_NUMS: &str = "GROUP_ACK_NUMS";
    /// POP checkpoints of the whole broker. The key is the cluster name.
    pub(crate) const BROKER_CK_NUMS: &str = "BROKER_CK_NUMS";
    /// Messages acknowledged at the whole broker. The key is the cluster name.
    pub(crate) const BROKER_ACK_NUMS: &str = "BROKER_ACK_NUMS";
}

const MINUTE_MILLIS: i64 = 60_000;
/// The periods over which `putTps` and the other rates of `brokerStatus` are averaged.
const RATE_WINDOWS_MILLIS: [i64; 3] = [10_000, 60_000, 600_000];
/// Number of samples, taken every 10 s, needed to cover ten minutes.
const RECENT_SAMPLES_MAX: usize = 62;
/// Maximum number of topics with their own series. The first topics to be counted get them, and all other topics share
/// one set of series.
pub const TOPIC_SERIES_MAX: usize = 1_000;
/// Maximum number of topic-group pairs with their own series. All other pairs share one set of series.
pub const TOPIC_GROUP_SERIES_MAX: usize = 2_000;
/// The windows of a key are dropped after this long without activity.
const IDLE_EXPIRY_MILLIS: i64 = 2 * 24 * HOUR_MILLIS;

/// Upper bounds of the buckets of `putMessageDistributeTime` in milliseconds. All but the first are exclusive, and one
/// more bucket takes larger values (Java: `StoreStatsService`).
pub const PUT_MILLIS_BOUNDS: [i64; 12] = [0, 10, 50, 100, 200, 500, 1_000, 2_000, 3_000, 4_000, 5_000, 10_000];

/// Histogram of put latency: the batch's write to the page cache, plus the time for which the response waits for an
/// fsync or for replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutLatency {
    /// Number of puts in each bucket of [`PUT_MILLIS_BOUNDS`] and in the overflow bucket. Not cumulative.
    pub buckets: [u64; PUT_MILLIS_BOUNDS.len() + 1],
    /// Sum in milliseconds.
    pub sum_millis: u64,
    /// Latency of the slowest put in milliseconds.
    pub max_millis: i64,
}

impl PutLatency {
    /// Counts one put.
    pub fn add(&mut self, millis: i64) {
        let millis = millis.max(0);
        let bucket = match millis {
            0 => 0,
            _ => PUT_MILLIS_BOUNDS.partition_point(|bound| *bound <= millis),
        };
        self.buckets[bucket] += 1;
        self.sum_millis += millis.unsigned_abs();
        self.max_millis = self.max_millis.max(millis);
    }

    /// Returns the number of puts.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns an upper bound in milliseconds for the quantile `fraction` (0 to 1). If the quantile falls in the
    /// overflow bucket, the result is the latency of the slowest put.
    #[must_use]
    pub(crate) fn quantile(&self, fraction: f64) -> f64 {
        let target = self.count() as f64 * fraction;
        let mut cumulative = 0.0;
        for (count, bound) in self.buckets.iter().zip(PUT_MILLIS_BOUNDS) {
            cumulative += *count as f64;
            if cumulative >= target {
                return bound.min(self.max_millis) as f64;
            }
        }
        self.max_millis as f64
    }
}

/// All counts of a broker.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    /// A hash map, because every put looks up its topic and a tree of 10,000 topics would need 14 comparisons.
    topics: HashMap<Arc<str>, Box<TopicStats>>,
    /// The keys of `topics` in order, so that sampling can pause and resume.
    topic_names: BTreeSet<Arc<str>>,
    /// The counts of each topic-group pair.
    pairs: BTreeMap<TopicGroup, GroupStats>,
    /// The keys of `pairs` as (group, topic), so that deleting a group visits only its own pairs.
    pairs_by_group: BTreeSet<(Arc<str>, Arc<str>)>,
    /// The round that samples the windowed counters of all keys, if one is in progress. It may take several turns.
    sampling: Option<SamplingRound>,
    /// The topics that have their own series.
    topic_slots: BTreeSet<Arc<str>>,
    /// The number of pairs that have their own series.
    pair_slots_used: usize,
    /// Combined counts of the topics without their own series.
    other_topics: [KindCounts; MessageKind::ALL.len()],
    /// Combined totals of the topic-group pairs without their own series.
    other_pairs: GroupTotals,
    /// Messages stored.
    pub(crate) stored: WindowedCounter,
    /// Messages delivered.
    pub(crate) delivered: WindowedCounter,
    /// Pulls that found messages.
    pub(crate) pulls_found: WindowedCounter,
    /// Pulls that found nothing.
    pub(crate) pulls_missed: WindowedCounter,
    checkpoints: WindowedCounter,
    acks: WindowedCounter,
    /// Sends refused by the store.
    pub(crate) put_failed: u64,
    /// Bytes stored.
    pub(crate) put_bytes: u64,
    put_latency: PutLatency,
    put_latency_current_minute: PutLatency,
    put_latency_last_minute: Option<PutLatency>,
    minute_started_at: Option<Moment>,
    /// Samples of the totals over the last ten minutes, oldest first.
    recent_totals: VecDeque<(Moment, Totals)>,
    /// Totals at the last two midnights, for "today" and "yesterday".
    daily_totals: DailyTotals,
    minute_window_sampled_at: Option<Moment>,
    hour_window_sampled_at: Option<Moment>,
    /// The time of the last sample for the window that covers a day.
    day_window_sampled_at: Option<Moment>,
}

/// Broker-wide totals since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Messages stored.
    pub(crate) stored: u64,
    /// Messages delivered.
    pub(crate) delivered: u64,
    /// Pulls that found messages.
    pub(crate) pulls_found: u64,
    /// Pulls that found none.
    pub(crate) pulls_missed: u64,
}

/// Messages per second of a whole broker.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MessageRates {
    /// Messages stored.
    pub stored: f64,
    /// Messages delivered.
    pub delivered: f64,
}

/// Totals at midnight (`msgPutTotalYesterdayMorning` and similar values).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DailyTotals {
    /// Messages stored before the start of yesterday.
    pub(crate) put_at_start_of_yesterday: u64,
    /// Messages stored before the start of today.
    pub(crate) put_at_start_of_today: u64,
    /// Messages delivered before the start of yesterday.
    pub(crate) delivered_at_start_of_yesterday: u64,
    /// Messages delivered before the start of today.
    pub(crate) delivered_at_start_of_today: u64,
    /// A number that identifies the current calendar day in local time, or 0 before the first sample.
    day: i64,
}

impl Stats {
    /// Records the latency of a put that waits for neither an fsync nor replicas. `elapsed` is the duration of its
    /// batch's write.
    pub(crate) fn record_put_latency(&mut self, elapsed: Duration) {
        self.record_put_latency_millis(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX));
    }

    /// Records the latency of a finished put in milliseconds.
    pub(crate) fn record_put_latency_millis(&mut self, millis: i64) {
        self.put_latency.add(millis);
        self.put_latency_current_minute.add(millis);
    }

    /// Returns the latency of all puts since startup.
    #[must_use]
    pub(crate) fn put_latency(&self) -> &PutLatency {
        &self.put_latency
    }

    /// Returns the put latency of the last complete minute, as Java's `putMessageDistributeTime` and `putLatency99` do.
    /// During the first minute, it covers the puts so far.
    #[must_use]
    pub(crate) fn put_latency_last_minute(&self) -> &PutLatency {
        self.put_latency_last_minute.as_ref().unwrap_or(&self.put_latency_current_minute)
    }

    /// Counts one put of `messages` messages (at least one) with a total size of `bytes`. If `kind` is `None`, the put
    /// is left out of the metrics by message type.
    pub(crate) fn record_put(
        &mut self,
        now: Moment,
        topic: &Arc<str>,
        kind: Option<MessageKind>,
        messages: u64,
        bytes: u64,
    ) {
        self.stored.add(now, messages);
        self.put_bytes += bytes;
        let stats = self.topics.entry(stats_key_name(topic)).or_insert_with_key(|name| {
            self.topic_names.insert(Arc::clone(name));
            new_topic_stats(&mut self.topic_slots, name)
        });
        stats.put_nums.add(now, messages);
        stats.put_size.add(now, bytes);
        let Some(kind) = kind else { return };
        stats.kinds[kind as usize].record_put(messages, bytes);
        if !stats.has_own_series {
            self.other_topics[kind as usize].record_put(messages, bytes);
        }
    }

    /// Counts an append as one put, however many messages it stored.
    pub(crate) fn record_append(
        &mut self,
        now: Moment,
        topic: &Arc<str>,
        kind: Option<MessageKind>,
        appended: &Appended,
    ) {
        self.record_put(now, topic, kind, appended.physical_offsets.len() as u64, appended.bytes());
    }

    /// Counts messages that were delivered to a consumer.
    pub(crate) fn record_delivery(
        &mut self,
        now: Moment,
        topic: &Arc<str>,
        group: &Arc<str>,
        messages: u64,
        bytes: u64,
    ) {
        let counts = self.add_group_totals(topic, group, &GroupTotals { messages, bytes, ..GroupTotals::default() });
        counts.get_nums.add(now, messages);
        counts.get_size.add(now, bytes);
    }

    /// Counts a message that a consumer sent back, for a retry or, if `is_dead_letter`, for the dead letter queue.
    pub(crate) fn record_send_back(&mut self, now: Moment, topic: &Arc<str>, group: &Arc<str>, is_dead_letter: bool) {
        let delta = GroupTotals { sent_back: 1, dead_lettered: u64::from(is_dead_letter), ..GroupTotals::default() };
        self.add_group_totals(topic, group, &delta).send_back.add(now, 1);
    }

    /// Counts a message that a consumer itself sent to the dead letter queue.
    pub(crate) fn record_dead_letter(&mut self, topic: &Arc<str>, group: &Arc<str>) {
        self.add_group_totals(topic, group, &GroupTotals { dead_lettered: 1, ..GroupTotals::default() });
    }

    /// Counts a checkpoint of popped messages.
    pub(crate) fn record_checkpoint(&mut self, now: Moment, pair: &TopicGroup) {
        self.add_group_totals(&pair.topic, &pair.group, &GroupTotals { checkpoints: 1, ..GroupTotals::default() })
            .checkpoints
            .add(now, 1);
        self.checkpoints.add(now, 1);
    }

    /// Counts popped messages that were acknowledged.
    pub(crate) fn record_acks(&mut self, now: Moment, pair: &TopicGroup, acks: u64) {
        self.add_group_totals(&pair.topic, &pair.group, &GroupTotals { acks, ..GroupTotals::default() })
            .acks
            .add(now, acks);
        self.acks.add(now, acks);
    }

    /// Counts a popped message that went to its retry topic.
    pub(crate) fn record_revive(&mut self, pair: &TopicGroup) {
        self.add_group_totals(&pair.topic, &pair.group, &GroupTotals { revived: 1, ..GroupTotals::default() });
    }

    fn add_group_totals(&mut self, topic: &Arc<str>, group: &Arc<str>, delta: &GroupTotals) -> &mut GroupStats {
        let key = TopicGroup { topic: stats_key_name(topic), group: stats_key_name(group) };
        let counts = self.pairs.entry(key).or_insert_with_key(|pair| {
            self.pairs_by_group.insert(group_topic_key(pair));
            new_pair_stats(&mut self.pair_slots_used)
        });
        counts.totals.add(delta);
        if !counts.has_own_series {
            self.other_pairs.add(delta);
        }
        counts
    }

    /// Creates a topic's series before its first message, so that Prometheus sees that message as an increase from 0.
    /// Does so only if a slot is free and `is_likely_used` returns true.
    pub(crate) fn preregister_topic(&mut self, topic: &Arc<str>, is_likely_used: impl FnOnce() -> bool) {
        if self.topic_slots.len() < TOPIC_SERIES_MAX && !self.topics.contains_key(topic) && is_likely_used() {
            self.topic_names.insert(Arc::clone(topic));
            self.topics.insert(Arc::clone(topic), new_topic_stats(&mut self.topic_slots, topic));
        }
    }

    /// Like `preregister_topic`, for a topic and a group that consumes it.
    pub(crate) fn preregister_pair(&mut self, pair: &TopicGroup, is_likely_used: impl FnOnce() -> bool) {
        if self.pair_slots_used < TOPIC_GROUP_SERIES_MAX && !self.pairs.contains_key(pair) && is_likely_used() {
            self.pairs_by_group.insert(group_topic_key(pair));
            self.pairs.insert(pair.clone(), new_pair_stats(&mut self.pair_slots_used));
        }
    }

    /// Returns the number of topics and topic-group pairs without their own series.
    #[must_use]
    pub(crate) fn aggregated_series_count(&self) -> usize {
        self.topics.len() + self.pairs.len() - self.topic_slots.len() - self.pair_slots_used
    }

    /// Returns the combined counts of the topics without their own series, indexed by [`MessageKind`].
    #[must_use]
    pub(crate) fn other_topics(&self) -> &[KindCounts; MessageKind::ALL.len()] {
        &self.other_topics
    }

    /// Returns the combined totals of the topic-group pairs without their own series.
    #[must_use]
    pub(crate) fn other_pairs(&self) -> GroupTotals {
        self.other_pairs
    }

    /// The counts of a topic.
    #[must_use]
    pub(crate) fn topic(&self, topic: &str) -> Option<&TopicStats> {
        self.topics.get(topic).map(|stats| &**stats)
    }

    /// Iterates over the topics that have their own series.
    pub(crate) fn topics_with_own_series(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topic_slots.iter()
    }

    /// The counts of every topic.
    #[cfg(test)]
    fn topics(&self) -> impl Iterator<Item = (&Arc<str>, &TopicStats)> {
        self.topics.iter().map(|(name, stats)| (name, &**stats))
    }

    /// Iterates over the counts of the topic-group pairs that sort after `after`.
    pub(crate) fn pairs(&self, after: Option<&TopicGroup>) -> impl Iterator<Item = (&TopicGroup, &GroupStats)> {
        self.pairs.range((after.map_or(Unbounded, Excluded), Unbounded))
    }

    /// Finds a counter by its Java name and key. Returns `None` if the name is unsupported or nothing was counted for
    /// the key. The `BROKER_` counters ignore `key`, and `BROKER_PUT_NUMS` and `BROKER_GET_NUMS` are returned even if
    /// they have counted nothing.
    #[must_use]
    pub(crate) fn find(&self, counter_name: &str, key: &str) -> Option<&WindowedCounter> {
        let topic = || self.topics.get(key).map(|stats| &**stats);
        let group = || {
            let (topic, group) = key.split_once('@')?;
            self.pairs.get(&TopicGroup { topic: topic.into(), group: group.into() })
        };
        let found = match counter_name {
            name::TOPIC_PUT_NUMS => topic().map(|stats| &stats.put_nums),
            name::TOPIC_PUT_SIZE => topic().map(|stats| &stats.put_size),
            name::GROUP_GET_NUMS => group().map(|stats| &stats.get_nums),
            name::GROUP_GET_SIZE => group().map(|stats| &stats.get_size),
            name::SNDBCK_PUT_NUMS => group().map(|stats| &stats.send_back),
            name::BROKER_PUT_NUMS => return Some(&self.stored),
            name::BROKER_GET_NUMS => return Some(&self.delivered),
            name::GROUP_CK_NUMS => group().map(|stats| &stats.checkpoints),
            name::GROUP_ACK_NUMS => group().map(|stats| &stats.acks),
            name::BROKER_CK_NUMS => Some(&self.checkpoints),
            name::BROKER_ACK_NUMS => Some(&self.acks),
            _ => None,
        };
        found.filter(|counter| counter.is_used())
    }

    /// Forgets a deleted topic.
    pub(crate) fn remove_topic(&mut self, topic: &str) {
        self.remove_topic_key(topic);
        let first = TopicGroup { topic: topic.into(), group: "".into() };
        let pairs = self.pairs.range(first..).map(|(pair, _)| pair).take_while(|pair| &*pair.topic == topic);
        for pair in pairs.cloned().collect::<Vec<_>>() {
            self.remove_pair_key(&pair);
        }
    }

    /// Forgets a deleted group.
    pub(crate) fn remove_group(&mut self, group: &str) {
        let first: (Arc<str>, Arc<str>) = (group.into(), "".into());
        let pairs = self.pairs_by_group.range(first..).take_while(|(other, _)| **other == *group);
        for (group, topic) in pairs.cloned().collect::<Vec<_>>() {
            self.remove_pair_key(&TopicGroup { topic, group });
        }
    }

    /// Removes a topic's own counts, and frees its series slot for a new key.
    fn remove_topic_key(&mut self, topic: &str) {
        self.topic_names.remove(topic);
        self.topic_slots.remove(topic);
        self.topics.remove(topic);
    }

    /// Removes a pair's counts, and frees its series slot for a new key.
    fn remove_pair_key(&mut self, pair: &TopicGroup) {
        self.pairs_by_group.remove(&group_topic_key(pair));
        self.pair_slots_used -= usize::from(self.pairs.remove(pair).is_some_and(|stats| stats.has_own_series));
    }

    /// Returns the totals at the last two midnights.
    #[must_use]
    pub(crate) fn daily_totals(&self) -> DailyTotals {
        self.daily_totals
    }

    /// Returns a counter's rate per second over the last 10 s, 60 s and 600 s, or over the available samples if they
    /// cover less.
    #[must_use]
    pub(crate) fn rates(&self, now: Moment, counter: impl Fn(&Totals) -> u64) -> [f64; 3] {
        let current = counter(&self.totals());
        RATE_WINDOWS_MILLIS.map(|window| {
            let start =
                self.recent_totals.iter().rfind(|(at, _)| now.since(*at) >= window).or(self.recent_totals.front());
            let Some((at, start_totals)) = start else { return 0.0 };
            let millis = now.since(*at);
            if millis <= 0 { 0.0 } else { (current - counter(start_totals)) as f64 * 1000.0 / millis as f64 }
        })
    }

    /// Returns the broker's rates over the last 10 to 20 seconds.
    #[must_use]
    pub(crate) fn recent_rates(&self, now: Moment) -> MessageRates {
        MessageRates { stored: self.stored.recent_rate(now), delivered: self.delivered.recent_rate(now) }
    }

    /// Returns the broker's rates in each 10-second interval of the last ten minutes, oldest first.
    #[must_use]
    pub(crate) fn rate_history(&self) -> Vec<MessageRates> {
        let intervals = self.recent_totals.iter().zip(self.recent_totals.iter().skip(1));
        let rates = intervals.map(|((start, before), (end, after))| MessageRates {
            stored: windowed_counter::per_second(after.stored - before.stored, end.since(*start)),
            delivered: windowed_counter::per_second(after.delivered - before.delivered, end.since(*start)),
        });
        rates.collect()
    }

    fn totals(&self) -> Totals {
        Totals {
            stored: self.stored.total(),
            delivered: self.delivered.total(),
            pulls_found: self.pulls_found.total(),
            pulls_missed: self.pulls_missed.total(),
        }
    }

    /// When the next sample is due.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Moment {
        let pause = if self.sampling.is_some() { 0 } else { MINUTE_WINDOW_SAMPLE_MILLIS };
        self.minute_window_sampled_at.map_or_else(Moment::default, |last| last.plus(pause))
    }

    /// Takes the samples that are due. `day` identifies the current calendar day in local time. `exists(topic, None)`
    /// reports whether a topic still exists, and `exists(topic, Some(pair))` whether the pair still has consumer
    /// offsets.
    pub(crate) fn run_maintenance(
        &mut self,
        now: Moment,
        day: i64,
        exists: impl Fn(&str, Option<&TopicGroup>) -> bool,
    ) {
        self.roll_day(day);
        if self.sampling.is_none() {
            self.start_sampling_if_due(now);
        }
        self.continue_sampling(now, exists);
    }

    /// If samples are due, samples the broker's totals and starts a round over the topics and pairs.
    fn start_sampling_if_due(&mut self, now: Moment) {
        let has_elapsed = |last: Option<Moment>, millis| last.is_none_or(|last| now.since(last) >= millis);
        let due = DueWindows {
            minute_window: has_elapsed(self.minute_window_sampled_at, MINUTE_WINDOW_SAMPLE_MILLIS),
            hour_window: has_elapsed(self.hour_window_sampled_at, HOUR_WINDOW_SAMPLE_MILLIS),
            day_window: has_elapsed(self.day_window_sampled_at, HOUR_MILLIS),
        };
        if !due.minute_window {
            return;
        }
        self.minute_window_sampled_at = Some(now);
        self.roll_minute(now);
        self.recent_totals.push_back((now, self.totals()));
        if self.recent_totals.len() > RECENT_SAMPLES_MAX {
            self.recent_totals.pop_front();
        }
        if due.hour_window {
            self.hour_window_sampled_at = Some(now);
        }
        if due.day_window {
            self.day_window_sampled_at = Some(now);
        }
        let totals = [
            &mut self.stored,
            &mut self.delivered,
            &mut self.pulls_found,
            &mut self.pulls_missed,
            &mut self.checkpoints,
            &mut self.acks,
        ];
        for counter in totals {
            counter.take_samples(now, &due);
        }
        self.sampling = Some(SamplingRound::new(due));
    }

    /// Once a minute has passed, keeps its put latencies as those of the last minute and starts a new histogram.
    fn roll_minute(&mut self, now: Moment) {
        let began = *self.minute_started_at.get_or_insert(now);
        if now.since(began) >= MINUTE_MILLIS {
            self.minute_started_at = Some(now);
            self.put_latency_last_minute = Some(std::mem::take(&mut self.put_latency_current_minute));
        }
    }

    /// When the calendar day has changed, records the current totals as those at the start of today.
    fn roll_day(&mut self, day: i64) {
        if self.daily_totals.day == 0 {
            self.daily_totals.day = day;
        } else if self.daily_totals.day != day {
            self.daily_totals = DailyTotals {
                put_at_start_of_yesterday: self.daily_totals.put_at_start_of_today,
                put_at_start_of_today: self.stored.total(),
                delivered_at_start_of_yesterday: self.daily_totals.delivered_at_start_of_today,
                delivered_at_start_of_today: self.delivered.total(),
                day,
            };
        }
    }
}

/// Returns the name under which a topic or group is counted. Light message queues and `%LMQ%` groups are too many to
/// count separately, so they share the name `%LMQ%` (Java: `LmqBrokerStatsManager`).
fn stats_key_name(name: &Arc<str>) -> Arc<str> {
    if is_lmq(name) { LMQ_PREFIX.into() } else { Arc::clone(name) }
}

fn group_topic_key(pair: &TopicGroup) -> (Arc<str>, Arc<str>) {
    (Arc::clone(&pair.group), Arc::clone(&pair.topic))
}

/// Creates a topic's counts, and takes a series slot if one is free.
fn new_topic_stats(slots: &mut BTreeSet<Arc<str>>, topic: &Arc<str>) -> Box<TopicStats> {
    let has_own_series = slots.len() < TOPIC_SERIES_MAX && slots.insert(Arc::clone(topic));
    Box::new(TopicStats { has_own_series, ..TopicStats::default() })
}

/// Creates a pair's counts, and takes a series slot if one is free.
fn new_pair_stats(slots_used: &mut usize) -> GroupStats {
    let has_own_series = *slots_used < TOPIC_GROUP_SERIES_MAX;
    *slots_used += usize::from(has_own_series);
    GroupStats { has_own_series, ..GroupStats::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::body::stats::BrokerStatsItem;

    fn record_put(stats: &mut Stats, at: i64, topic: &str, messages: u64) {
        stats.record_put(Moment(at), &topic.into(), Some(MessageKind::Normal), messages, messages);
    }

    /// Takes the samples that are due at `at` milliseconds on calendar day `day`, as if no topic or group existed.
    fn run_maintenance(stats: &mut Stats, at: i64, day: i64) {
        stats.run_maintenance(Moment(at), day, |_, _| false);
    }

    #[test]
    fn a_window_reports_the_difference_between_its_newest_and_oldest_sample() {
        let mut stats = Stats::default();
        record_put(&mut stats, 10_000_000, "t", 50);
        run_maintenance(&mut stats, 10_000_000, 1);
        for sample in 1..=7 {
            record_put(&mut stats, 10_000_000, "t", 10);
            run_maintenance(&mut stats, 10_000_000 + sample * 10_000, 1);
        }
        let read = stats.find(name::TOPIC_PUT_NUMS, "t").unwrap().read();
        // The minute window keeps seven samples, which span the last six puts. The day window is sampled once an hour,
        // so it covers only the first put.
        let expected = BrokerStatsItem { sum: 60, tps: 1.0, avgpt: 10.0 };
        assert_eq!(read.stats_minute, expected);
        assert_eq!(read.stats_day, BrokerStatsItem { sum: 50, tps: 50.0 / 3600.0, avgpt: 50.0 });
        assert!(stats.find(name::TOPIC_PUT_NUMS, "u").is_none());
    }

    #[test]
    fn put_latency_is_reported_per_minute() {
        let mut stats = Stats::default();
        run_maintenance(&mut stats, 10_000_000, 1);
        stats.record_put_latency(Duration::from_micros(12_900));
        // Returns the number of puts in the bucket from 10 to 50 ms, and the sum of all latencies.
        let counts =
            |stats: &Stats| (stats.put_latency_last_minute().buckets[2], stats.put_latency_last_minute().sum_millis);
        assert_eq!(counts(&stats), (1, 12), "during the first minute, the puts so far are reported");
        run_maintenance(&mut stats, 10_060_000, 1);
        stats.record_put_latency(Duration::from_millis(30));
        assert_eq!(counts(&stats), (1, 12));
        run_maintenance(&mut stats, 10_120_000, 1);
        assert_eq!(counts(&stats), (1, 30));
        run_maintenance(&mut stats, 10_180_000, 1);
        assert_eq!(counts(&stats), (0, 0));
        assert_eq!((stats.put_latency().count(), stats.put_latency().max_millis), (2, 30));
    }

    #[test]
    fn daily_totals_roll_over_at_midnight() {
        let mut stats = Stats::default();
        run_maintenance(&mut stats, 0, 10);
        stats.stored.add(Moment(1), 5);
        run_maintenance(&mut stats, 2, 11);
        stats.stored.add(Moment(3), 2);
        run_maintenance(&mut stats, 4, 12);
        let daily_totals = stats.daily_totals();
        assert_eq!((daily_totals.put_at_start_of_yesterday, daily_totals.put_at_start_of_today), (5, 7));
    }

    #[test]
    fn topics_beyond_the_series_limit_are_aggregated() {
        let mut stats = Stats::default();
        for number in 0..=TOPIC_SERIES_MAX {
            record_put(&mut stats, 1, &format!("t{number}"), 1);
        }
        let aggregated = |stats: &Stats| -> Vec<String> {
            stats.topics().filter(|(_, stats)| !stats.has_own_series()).map(|(topic, _)| topic.to_string()).collect()
        };
        let others = |stats: &Stats| stats.other_topics()[0].messages;
        assert_eq!((aggregated(&stats), others(&stats)), (vec![format!("t{TOPIC_SERIES_MAX}")], 1));
        stats.remove_topic("t0");
        record_put(&mut stats, 2, "new", 1);
        assert_eq!(
            aggregated(&stats),
            [format!("t{TOPIC_SERIES_MAX}")],
            "existing topics keep their series assignment"
        );
        record_put(&mut stats, 2, "newer", 1);
        assert_eq!((aggregated(&stats).len(), others(&stats)), (2, 2));
        stats.remove_topic("newer");
        assert_eq!((aggregated(&stats).len(), others(&stats)), (1, 2), "the aggregated total must not decrease");
        assert_eq!(stats.topics_with_own_series().count(), TOPIC_SERIES_MAX);
        assert!(stats.topics_with_own_series().all(|topic| stats.topic(topic).unwrap().has_own_series()));
    }

    #[test]
    fn aggregated_pair_totals_never_decrease() {
        let (mut stats, topic) = (Stats::default(), Arc::<str>::from("t"));
        let group = |number: usize| Arc::<str>::from(format!("g{number}"));
        for number in 0..TOPIC_GROUP_SERIES_MAX + 2 {
            stats.record_delivery(Moment(1), &topic, &group(number), 3, 30);
        }
        stats.record_send_back(Moment(1), &topic, &group(TOPIC_GROUP_SERIES_MAX), true);
        let others = GroupTotals { messages: 6, bytes: 60, sent_back: 1, dead_lettered: 1, ..GroupTotals::default() };
        assert_eq!(stats.other_pairs(), others);
        stats.remove_group(&group(TOPIC_GROUP_SERIES_MAX));
        assert_eq!(stats.other_pairs(), others);
    }

    #[test]
    fn idle_stats_expire_but_existing_topics_keep_their_totals() {
        let mut stats = Stats::default();
        record_put(&mut stats, 1, "t", 1);
        record_put(&mut stats, 1, "gone", 1);
        stats.run_maintenance(Moment(IDLE_EXPIRY_MILLIS + 2), 1, |topic, _| topic == "t");
        assert_eq!(stats.topics().map(|(topic, _)| &**topic).collect::<Vec<_>>(), ["t"]);
        assert!(stats.find(name::TOPIC_PUT_NUMS, "t").is_none());
        record_put(&mut stats, IDLE_EXPIRY_MILLIS + 3, "t", 1);
        assert_eq!(stats.topic("t").unwrap().counts_for(MessageKind::Normal).messages, 2);
    }

    #[test]
    fn the_index_by_group_follows_additions_and_deletions() {
        let mut stats = Stats::default();
        let pair = |topic: &str, group: &str| TopicGroup { topic: topic.into(), group: group.into() };
        for group in ["f", "g", "g2"] {
            stats.record_revive(&pair("t", group));
            stats.preregister_pair(&pair("u", group), || true);
        }
        stats.remove_group("g");
        assert_eq!((stats.pairs.len(), stats.pair_slots_used), (4, 4));
        stats.remove_topic("u");
        assert_eq!(stats.pairs.keys().cloned().collect::<Vec<_>>(), [pair("t", "f"), pair("t", "g2")]);
        assert_eq!(stats.pairs_by_group, stats.pairs.keys().map(group_topic_key).collect::<BTreeSet<_>>());
    }
}
