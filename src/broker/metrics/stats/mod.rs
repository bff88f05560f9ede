//! Counts per topic and group over Java's three windows (Java: `BrokerStatsManager`, `StatsItem`), and the broker's
//! totals for `brokerStatus` (Java: `StoreStatsService`).
//!
//! The windows of a key are dropped after two days without activity, and all its counts when its topic or group is
//! deleted, so short-lived keys do not leak memory. A total never decreases while its key exists, and neither does the
//! shared total of the keys that have no series of their own.

mod counts;
pub mod series;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;

use crate::protocol::ids::Moment;
use crate::store::Appended;

use crate::broker::offsets::TopicGroup;
pub use counts::{GroupStats, GroupTotals, KindCounts, MessageKind, SIZE_BOUNDS, Sizes, TopicStats};
use series::{Due, HOUR_MILLIS, MINUTES_MILLIS, SECONDS_MILLIS, Series};

/// Names of the series as `mqadmin statsAll` and the dashboard ask for them (Java: `Stats`).
pub mod name {
    /// Messages stored per topic.
    pub const TOPIC_PUT_NUMS: &str = "TOPIC_PUT_NUMS";
    /// Bytes stored per topic.
    pub const TOPIC_PUT_SIZE: &str = "TOPIC_PUT_SIZE";
    /// Messages handed out per `topic@group`.
    pub const GROUP_GET_NUMS: &str = "GROUP_GET_NUMS";
    /// Bytes handed out per `topic@group`.
    pub const GROUP_GET_SIZE: &str = "GROUP_GET_SIZE";
    /// Messages given back per `topic@group`.
    pub const SNDBCK_PUT_NUMS: &str = "SNDBCK_PUT_NUMS";
    /// Messages stored, key = cluster name.
    pub const BROKER_PUT_NUMS: &str = "BROKER_PUT_NUMS";
    /// Messages handed out, key = cluster name.
    pub const BROKER_GET_NUMS: &str = "BROKER_GET_NUMS";
    /// Checkpoints of pops per `topic@group`.
    pub const GROUP_CK_NUMS: &str = "GROUP_CK_NUMS";
    /// Messages acknowledged per `topic@group`.
    pub const GROUP_ACK_NUMS: &str = "GROUP_ACK_NUMS";
    /// Checkpoints of pops, key = cluster name.
    pub const BROKER_CK_NUMS: &str = "BROKER_CK_NUMS";
    /// Messages acknowledged, key = cluster name.
    pub const BROKER_ACK_NUMS: &str = "BROKER_ACK_NUMS";
}

const MINUTE_MILLIS: i64 = 60_000;
/// The windows of `putTps` and its like.
const RATE_MILLIS: [i64; 3] = [10_000, 60_000, 600_000];
/// Samples every 10 s that reach back ten minutes.
const RECENT_MAX: usize = 62;
/// Topics that have series of their own in the metrics, first come first served; the others share theirs.
pub const TOPICS_SHOWN_MAX: usize = 1_000;
/// The same of pairs of topic and group.
pub const PAIRS_SHOWN_MAX: usize = 2_000;
const FORGET_MILLIS: i64 = 2 * 24 * HOUR_MILLIS;

/// Upper bounds of the buckets of `putMessageDistributeTime` in milliseconds, exclusive but for the first; a last bucket is
/// above them (Java: `StoreStatsService`).
pub const PUT_MILLIS_BOUNDS: [i64; 12] = [0, 10, 50, 100, 200, 500, 1_000, 2_000, 3_000, 4_000, 5_000, 10_000];

/// How long puts took: the write of their batch to the page cache and, where the producer waits for it, the sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutLatency {
    /// Puts in each bucket of [`PUT_MILLIS_BOUNDS`] and above, not cumulated.
    pub buckets: [u64; PUT_MILLIS_BOUNDS.len() + 1],
    /// Sum in milliseconds.
    pub sum_millis: u64,
    /// The longest in milliseconds.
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

    /// Puts.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// A bound that the `share` (0 to 1) of all puts stays below, in milliseconds; the longest put for the last bucket.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
    pub fn quantile(&self, share: f64) -> f64 {
        let wanted = self.count() as f64 * share;
        let mut seen = 0.0;
        for (count, bound) in self.buckets.iter().zip(PUT_MILLIS_BOUNDS) {
            seen += *count as f64;
            if seen >= wanted {
                return bound.min(self.max_millis) as f64;
            }
        }
        self.max_millis as f64
    }
}

/// All counts of a broker.
#[derive(Debug, Default)]
pub struct Stats {
    /// Not in order: every put looks its topic up, and of ten thousand a tree compares fourteen.
    topics: HashMap<Arc<str>, Box<TopicStats>>,
    groups: BTreeMap<TopicGroup, GroupStats>,
    topics_shown: usize,
    pairs_shown: usize,
    /// What was stored in topics without series of their own.
    other_topics: [KindCounts; MessageKind::ALL.len()],
    /// The same of pairs of topic and group.
    other_pairs: GroupTotals,
    /// Messages stored.
    pub put: Series,
    /// Messages handed out.
    pub got: Series,
    /// Pulls that found messages, and pulls that did not.
    pub found: Series,
    /// Pulls that found nothing.
    pub missed: Series,
    checkpoints: Series,
    acks: Series,
    /// Sends refused by the store.
    pub put_failed: u64,
    /// Bytes stored.
    pub put_bytes: u64,
    put_latency: PutLatency,
    put_latency_minute: PutLatency,
    put_latency_last_minute: Option<PutLatency>,
    minute_began: Option<Moment>,
    /// The last ten minutes, oldest first.
    recent: VecDeque<(Moment, Totals)>,
    /// Totals at the last two midnights, for "today" and "yesterday".
    mornings: Mornings,
    sampled_seconds: Option<Moment>,
    sampled_minutes: Option<Moment>,
    sampled_hour: Option<Moment>,
}

/// What was counted in all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Messages stored.
    pub put: u64,
    /// Messages handed out.
    pub got: u64,
    /// Pulls that found messages.
    pub found: u64,
    /// Pulls that found none.
    pub missed: u64,
}

/// Totals at midnight (`msgPutTotalYesterdayMorning` and its like).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mornings {
    /// Messages stored before yesterday's midnight.
    pub put_yesterday: u64,
    /// Messages stored before today's midnight.
    pub put_today: u64,
    /// Messages handed out before yesterday's midnight.
    pub got_yesterday: u64,
    /// Messages handed out before today's midnight.
    pub got_today: u64,
    day: i64,
}

impl Stats {
    /// Counts a put that is over, by how long the write of its batch took.
    pub fn put_took(&mut self, took: Duration) {
        self.put_lasted(i64::try_from(took.as_millis()).unwrap_or(i64::MAX));
    }

    /// Counts a put that is over, by milliseconds.
    pub fn put_lasted(&mut self, millis: i64) {
        self.put_latency.add(millis);
        self.put_latency_minute.add(millis);
    }

    /// How long all puts took.
    #[must_use]
    pub fn put_latency(&self) -> &PutLatency {
        &self.put_latency
    }

    /// How long the puts of the last whole minute took, which is what Java's `putMessageDistributeTime` and `putLatency99`
    /// say; before a minute is over, those there were.
    #[must_use]
    pub fn put_latency_last_minute(&self) -> &PutLatency {
        self.put_latency_last_minute.as_ref().unwrap_or(&self.put_latency_minute)
    }

    /// Counts one put of `messages` (at least one) with `bytes` in all; without a kind it is left out of the metrics by message type.
    pub fn put(&mut self, now: Moment, topic: &Arc<str>, kind: Option<MessageKind>, messages: u64, bytes: u64) {
        self.put.add(now, messages);
        self.put_bytes += bytes;
        let stats = self.topics.entry(Arc::clone(topic)).or_insert_with(|| new_topic(&mut self.topics_shown));
        stats.put_nums.add(now, messages);
        stats.put_size.add(now, bytes);
        let Some(kind) = kind else { return };
        stats.kinds[kind as usize].put(messages, bytes);
        if !stats.is_shown {
            self.other_topics[kind as usize].put(messages, bytes);
        }
    }

    /// The same for what an append has stored.
    pub fn appended(&mut self, now: Moment, topic: &Arc<str>, kind: Option<MessageKind>, appended: &Appended) {
        self.put(now, topic, kind, appended.physical.len() as u64, appended.bytes());
    }

    /// Counts messages that were handed out.
    pub fn handed_out(&mut self, now: Moment, topic: &Arc<str>, group: &Arc<str>, messages: u64, bytes: u64) {
        let counts = self.count(topic, group, &GroupTotals { messages, bytes, ..GroupTotals::default() });
        counts.get_nums.add(now, messages);
        counts.get_size.add(now, bytes);
    }

    /// Counts a message that a consumer gave back, to be tried again or, when it is `dead`, for the dead letter queue.
    pub fn given_back(&mut self, now: Moment, topic: &Arc<str>, group: &Arc<str>, dead: bool) {
        let more = GroupTotals { sent_back: 1, dead: u64::from(dead), ..GroupTotals::default() };
        self.count(topic, group, &more).send_back.add(now, 1);
    }

    /// Counts a message that a consumer itself sent to the dead letter queue.
    pub fn buried(&mut self, topic: &Arc<str>, group: &Arc<str>) {
        self.count(topic, group, &GroupTotals { dead: 1, ..GroupTotals::default() });
    }

    /// Counts a checkpoint of popped messages.
    pub fn checkpointed(&mut self, now: Moment, pair: &TopicGroup) {
        self.count(&pair.topic, &pair.group, &GroupTotals { checkpoints: 1, ..GroupTotals::default() })
            .checkpoints
            .add(now, 1);
        self.checkpoints.add(now, 1);
    }

    /// Counts popped messages that were acknowledged.
    pub fn acknowledged(&mut self, now: Moment, pair: &TopicGroup, acks: u64) {
        self.count(&pair.topic, &pair.group, &GroupTotals { acks, ..GroupTotals::default() }).acks.add(now, acks);
        self.acks.add(now, acks);
    }

    /// Counts a popped message that went to its retry topic.
    pub fn revived(&mut self, pair: &TopicGroup) {
        self.count(&pair.topic, &pair.group, &GroupTotals { revived: 1, ..GroupTotals::default() });
    }

    fn count(&mut self, topic: &Arc<str>, group: &Arc<str>, more: &GroupTotals) -> &mut GroupStats {
        let key = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(group) };
        let counts = self.groups.entry(key).or_insert_with(|| new_pair(&mut self.pairs_shown));
        counts.totals.add(more);
        if !counts.is_shown {
            self.other_pairs.add(more);
        }
        counts
    }

    /// A topic that is probably used has series from now on, if there is a place, so that its first messages are seen as a growth from 0.
    pub fn expect_topic(&mut self, topic: &Arc<str>, is_probable: impl FnOnce() -> bool) {
        if self.topics_shown < TOPICS_SHOWN_MAX && !self.topics.contains_key(topic) && is_probable() {
            self.topics.insert(Arc::clone(topic), new_topic(&mut self.topics_shown));
        }
    }

    /// The same of a topic and a group that consumes it.
    pub fn expect_pair(&mut self, pair: &TopicGroup, is_probable: impl FnOnce() -> bool) {
        if self.pairs_shown < PAIRS_SHOWN_MAX && !self.groups.contains_key(pair) && is_probable() {
            self.groups.insert(pair.clone(), new_pair(&mut self.pairs_shown));
        }
    }

    /// Topics and pairs without series of their own.
    #[must_use]
    pub fn left_out(&self) -> usize {
        self.topics.len() + self.groups.len() - self.topics_shown - self.pairs_shown
    }

    /// What was stored in topics without series of their own, by [`MessageKind`].
    #[must_use]
    pub fn other_topics(&self) -> &[KindCounts; MessageKind::ALL.len()] {
        &self.other_topics
    }

    /// What became of messages of pairs without series of their own.
    #[must_use]
    pub fn other_pairs(&self) -> GroupTotals {
        self.other_pairs
    }

    /// The counts of a topic.
    #[must_use]
    pub fn topic(&self, topic: &str) -> Option<&TopicStats> {
        self.topics.get(topic).map(|stats| &**stats)
    }

    /// The counts of every topic.
    pub fn topics(&self) -> impl Iterator<Item = (&Arc<str>, &TopicStats)> {
        self.topics.iter().map(|(name, stats)| (name, &**stats))
    }

    /// The counts of every topic and group behind `after`.
    pub fn groups(&self, after: Option<&TopicGroup>) -> impl Iterator<Item = (&TopicGroup, &GroupStats)> {
        self.groups.range((after.map_or(Unbounded, Excluded), Unbounded))
    }

    /// A series by its Java name and key; `None` for a name we do not keep or a key that saw nothing.
    #[must_use]
    pub fn find(&self, series: &str, key: &str) -> Option<&Series> {
        let topic = || self.topics.get(key).map(|stats| &**stats);
        let group = || {
            let (topic, group) = key.split_once('@')?;
            self.groups.get(&TopicGroup { topic: topic.into(), group: group.into() })
        };
        let found = match series {
            name::TOPIC_PUT_NUMS => topic().map(|stats| &stats.put_nums),
            name::TOPIC_PUT_SIZE => topic().map(|stats| &stats.put_size),
            name::GROUP_GET_NUMS => group().map(|stats| &stats.get_nums),
            name::GROUP_GET_SIZE => group().map(|stats| &stats.get_size),
            name::SNDBCK_PUT_NUMS => group().map(|stats| &stats.send_back),
            name::BROKER_PUT_NUMS => return Some(&self.put),
            name::BROKER_GET_NUMS => return Some(&self.got),
            name::GROUP_CK_NUMS => group().map(|stats| &stats.checkpoints),
            name::GROUP_ACK_NUMS => group().map(|stats| &stats.acks),
            name::BROKER_CK_NUMS => Some(&self.checkpoints),
            name::BROKER_ACK_NUMS => Some(&self.acks),
            _ => None,
        };
        found.filter(|series| series.is_used())
    }

    /// Forgets a deleted topic.
    pub fn remove_topic(&mut self, topic: &str) {
        self.topics.remove(topic);
        self.groups.retain(|key, _| &*key.topic != topic);
        self.count_shown();
    }

    /// Forgets a deleted group.
    pub fn remove_group(&mut self, group: &str) {
        self.groups.retain(|key, _| &*key.group != group);
        self.count_shown();
    }

    /// Some were forgotten: as many new ones may have series of their own.
    fn count_shown(&mut self) {
        self.topics_shown = self.topics.values().filter(|stats| stats.is_shown).count();
        self.pairs_shown = self.groups.values().filter(|stats| stats.is_shown).count();
    }

    /// Totals at the last midnights.
    #[must_use]
    pub fn mornings(&self) -> Mornings {
        self.mornings
    }

    /// Per second over the last 10 s, 60 s and 600 s, or over what there is of them.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "rates for people")]
    pub fn rates(&self, now: Moment, of: impl Fn(&Totals) -> u64) -> [f64; 3] {
        let current = of(&self.totals());
        RATE_MILLIS.map(|window| {
            let start = self.recent.iter().rfind(|(at, _)| now.since(*at) >= window).or(self.recent.front());
            let Some((at, then)) = start else { return 0.0 };
            let millis = now.since(*at);
            if millis <= 0 { 0.0 } else { (current - of(then)) as f64 * 1000.0 / millis as f64 }
        })
    }

    fn totals(&self) -> Totals {
        Totals { put: self.put.total(), got: self.got.total(), found: self.found.total(), missed: self.missed.total() }
    }

    /// When the next sample is due.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        self.sampled_seconds.map_or_else(Moment::default, |last| last.plus(SECONDS_MILLIS))
    }

    /// Takes the samples that are due; `day` is the number of the local day. `is_there` says whether a topic still exists, or a group's progress
    /// in it.
    pub fn upkeep(&mut self, now: Moment, day: i64, is_there: impl Fn(&str, Option<&TopicGroup>) -> bool) {
        self.roll_day(day);
        let is_over = |last: Option<Moment>, millis| last.is_none_or(|last| now.since(last) >= millis);
        let due = Due {
            seconds: is_over(self.sampled_seconds, SECONDS_MILLIS),
            minutes: is_over(self.sampled_minutes, MINUTES_MILLIS),
            hour: is_over(self.sampled_hour, HOUR_MILLIS),
        };
        if !due.seconds {
            return;
        }
        self.sampled_seconds = Some(now);
        self.roll_minute(now);
        self.recent.push_back((now, self.totals()));
        if self.recent.len() > RECENT_MAX {
            self.recent.pop_front();
        }
        if due.minutes {
            self.sampled_minutes = Some(now);
        }
        if due.hour {
            self.sampled_hour = Some(now);
            self.forget(now, is_there);
        }
        let per_topic = self.topics.values_mut().flat_map(|stats| [&mut stats.put_nums, &mut stats.put_size]);
        let per_group = self.groups.values_mut().flat_map(GroupStats::series);
        let totals =
            [&mut self.put, &mut self.got, &mut self.found, &mut self.missed, &mut self.checkpoints, &mut self.acks];
        for series in per_topic.chain(per_group).chain(totals) {
            series.sample(now, &due);
        }
    }

    /// Whatever is gone goes; of what is only idle the totals stay.
    fn forget(&mut self, now: Moment, is_there: impl Fn(&str, Option<&TopicGroup>) -> bool) {
        let is_idle = |series: &Series| !series.is_used() || now.since(series.touched()) >= FORGET_MILLIS;
        self.topics.retain(|topic, stats| {
            let idle = is_idle(&stats.put_nums);
            if idle {
                (stats.put_nums, stats.put_size) = Default::default();
            }
            !idle || is_there(topic, None)
        });
        self.groups.retain(|pair, stats| {
            let idle = stats.series().iter().all(|series| is_idle(series));
            if idle {
                stats.series().into_iter().for_each(|series| *series = Series::default());
            }
            !idle || is_there(&pair.topic, Some(pair))
        });
        self.count_shown();
    }

    fn roll_minute(&mut self, now: Moment) {
        let began = *self.minute_began.get_or_insert(now);
        if now.since(began) >= MINUTE_MILLIS {
            self.minute_began = Some(now);
            self.put_latency_last_minute = Some(std::mem::take(&mut self.put_latency_minute));
        }
    }

    fn roll_day(&mut self, day: i64) {
        if self.mornings.day == 0 {
            self.mornings.day = day;
        } else if self.mornings.day != day {
            self.mornings = Mornings {
                put_yesterday: self.mornings.put_today,
                put_today: self.put.total(),
                got_yesterday: self.mornings.got_today,
                got_today: self.got.total(),
                day,
            };
        }
    }
}

fn new_topic(shown: &mut usize) -> Box<TopicStats> {
    Box::new(TopicStats { is_shown: has_room(shown, TOPICS_SHOWN_MAX), ..TopicStats::default() })
}

fn new_pair(shown: &mut usize) -> GroupStats {
    GroupStats { is_shown: has_room(shown, PAIRS_SHOWN_MAX), ..GroupStats::default() }
}

/// Takes a place, if there is one.
fn has_room(taken: &mut usize, places: usize) -> bool {
    let is_free = *taken < places;
    *taken += usize::from(is_free);
    is_free
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::body::stats::BrokerStatsItem;

    fn put(stats: &mut Stats, at: i64, topic: &str, messages: u64) {
        stats.put(Moment(at), &topic.into(), Some(MessageKind::Normal), messages, messages);
    }

    fn upkeep(stats: &mut Stats, at: i64, day: i64) {
        stats.upkeep(Moment(at), day, |_, _| false);
    }

    #[test]
    fn a_window_is_newest_minus_oldest() {
        let mut stats = Stats::default();
        put(&mut stats, 10_000_000, "t", 50);
        upkeep(&mut stats, 10_000_000, 1);
        for second in 1..=7 {
            put(&mut stats, 10_000_000, "t", 10);
            upkeep(&mut stats, 10_000_000 + second * 10_000, 1);
        }
        let read = stats.find(name::TOPIC_PUT_NUMS, "t").unwrap().read();
        let expect = BrokerStatsItem { sum: 60, tps: 1.0, avgpt: 10.0 };
        assert_eq!(read.stats_minute, expect);
        assert_eq!(read.stats_day, BrokerStatsItem { sum: 50, tps: 50.0 / 3600.0, avgpt: 50.0 });
        assert!(stats.find(name::TOPIC_PUT_NUMS, "u").is_none());
    }

    #[test]
    fn puts_are_shown_by_the_minute() {
        let mut stats = Stats::default();
        upkeep(&mut stats, 10_000_000, 1);
        stats.put_took(Duration::from_micros(12_900));
        let counts =
            |stats: &Stats| (stats.put_latency_last_minute().buckets[2], stats.put_latency_last_minute().sum_millis);
        assert_eq!(counts(&stats), (1, 12), "the first minute is not over");
        upkeep(&mut stats, 10_060_000, 1);
        stats.put_took(Duration::from_millis(30));
        assert_eq!(counts(&stats), (1, 12));
        upkeep(&mut stats, 10_120_000, 1);
        assert_eq!(counts(&stats), (1, 30));
        upkeep(&mut stats, 10_180_000, 1);
        assert_eq!(counts(&stats), (0, 0));
        assert_eq!((stats.put_latency().count(), stats.put_latency().max_millis), (2, 30));
    }

    #[test]
    fn midnight_moves_the_totals() {
        let mut stats = Stats::default();
        upkeep(&mut stats, 0, 10);
        stats.put.add(Moment(1), 5);
        upkeep(&mut stats, 2, 11);
        stats.put.add(Moment(3), 2);
        upkeep(&mut stats, 4, 12);
        let mornings = stats.mornings();
        assert_eq!((mornings.put_yesterday, mornings.put_today), (5, 7));
    }

    #[test]
    fn so_many_topics_have_series_of_their_own() {
        let mut stats = Stats::default();
        for number in 0..=TOPICS_SHOWN_MAX {
            put(&mut stats, 1, &format!("t{number}"), 1);
        }
        let hidden = |stats: &Stats| -> Vec<String> {
            stats.topics().filter(|(_, stats)| !stats.is_shown()).map(|(topic, _)| topic.to_string()).collect()
        };
        let others = |stats: &Stats| stats.other_topics()[0].messages;
        assert_eq!((hidden(&stats), others(&stats)), (vec![format!("t{TOPICS_SHOWN_MAX}")], 1));
        stats.remove_topic("t0");
        put(&mut stats, 2, "new", 1);
        assert_eq!(hidden(&stats), [format!("t{TOPICS_SHOWN_MAX}")], "those that are counted stay where they are");
        put(&mut stats, 2, "newer", 1);
        assert_eq!((hidden(&stats).len(), others(&stats)), (2, 2));
        stats.remove_topic("newer");
        assert_eq!((hidden(&stats).len(), others(&stats)), (1, 2), "what was counted for the others stays counted");
    }

    #[test]
    fn pairs_without_a_place_are_counted_together_and_never_less() {
        let (mut stats, topic) = (Stats::default(), Arc::<str>::from("t"));
        let group = |number: usize| Arc::<str>::from(format!("g{number}"));
        for number in 0..PAIRS_SHOWN_MAX + 2 {
            stats.handed_out(Moment(1), &topic, &group(number), 3, 30);
        }
        stats.given_back(Moment(1), &topic, &group(PAIRS_SHOWN_MAX), true);
        let others = GroupTotals { messages: 6, bytes: 60, sent_back: 1, dead: 1, ..GroupTotals::default() };
        assert_eq!(stats.other_pairs(), others);
        stats.remove_group(&group(PAIRS_SHOWN_MAX));
        assert_eq!(stats.other_pairs(), others);
    }

    #[test]
    fn what_nobody_uses_is_forgotten_but_for_the_totals_of_what_is_there() {
        let mut stats = Stats::default();
        put(&mut stats, 1, "t", 1);
        put(&mut stats, 1, "gone", 1);
        stats.upkeep(Moment(FORGET_MILLIS + 2), 1, |topic, _| topic == "t");
        assert_eq!(stats.topics().map(|(topic, _)| &**topic).collect::<Vec<_>>(), ["t"]);
        assert!(stats.find(name::TOPIC_PUT_NUMS, "t").is_none());
        put(&mut stats, FORGET_MILLIS + 3, "t", 1);
        assert_eq!(stats.topic("t").unwrap().of_kind(MessageKind::Normal).messages, 2);
    }
}
