//! Periodic sampling of the counters of all topics and topic-group pairs, from which their rates are computed.
//!
//! A round of sampling proceeds in slices, between which the broker serves requests. A *key* is a topic or a
//! topic-group pair. Each of a key's counters keeps samples for three windows: the last minute, hour and day. The day
//! window is sampled once an hour. That hourly round also discards the samples of *idle* keys, whose counters have not
//! changed for `IDLE_EXPIRY_MILLIS`.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqcontainer_protocol::ids::Moment;

use super::windowed_counter::{DueWindows, WindowedCounter};
use super::{IDLE_EXPIRY_MILLIS, Stats};
use crate::tables::offsets::TopicGroup;

/// The maximum number of topics, and of pairs, in one slice.
const SLICE_KEYS_MAX: usize = 2_048;

/// The progress of one round of sampling.
#[derive(Debug)]
pub(super) struct SamplingRound {
    /// The windows that this round samples.
    due: DueWindows,
    /// The last topic sampled so far. The next slice starts after it.
    last_topic: Option<Arc<str>>,
    /// The last topic-group pair sampled so far. The next slice starts after it.
    last_pair: Option<TopicGroup>,
}

impl SamplingRound {
    pub(super) fn new(due: DueWindows) -> SamplingRound {
        SamplingRound { due, last_topic: None, last_pair: None }
    }

    /// Samples the counters of one key. If the key is found to be idle, resets its counters instead and returns `true`.
    fn sample_or_reset_idle(&self, now: Moment, counters: &mut [&mut WindowedCounter]) -> bool {
        let has_expired = |counter: &&mut WindowedCounter| {
            !counter.is_used() || now.since(counter.last_updated()) >= IDLE_EXPIRY_MILLIS
        };
        let is_idle = self.due.day_window && counters.iter().all(has_expired);
        for counter in counters {
            match is_idle {
                true => **counter = WindowedCounter::default(),
                false => counter.take_samples(now, &self.due),
            }
        }
        is_idle
    }
}

impl Stats {
    /// Samples the next slice of the round in progress. An idle key is removed if `exists` reports that its topic or
    /// pair is gone. Otherwise the key loses only its windowed counters and keeps its cumulative totals.
    pub(super) fn continue_sampling(&mut self, now: Moment, exists: impl Fn(&str, Option<&TopicGroup>) -> bool) {
        let Some(mut round) = self.sampling.take() else { return };
        let unsampled_range = (round.last_topic.clone().map_or(Unbounded, Excluded), Unbounded);
        let topics: Vec<_> =
            self.topic_names.range::<Arc<str>, _>(unsampled_range).take(SLICE_KEYS_MAX).cloned().collect();
        for topic in &topics {
            let Some(stats) = self.topics.get_mut(topic) else { continue };
            if round.sample_or_reset_idle(now, &mut [&mut stats.put_nums, &mut stats.put_size]) && !exists(topic, None)
            {
                self.remove_topic_key(topic);
            }
        }
        let unsampled_range = (round.last_pair.clone().map_or(Unbounded, Excluded), Unbounded);
        let (mut pair_count, mut deleted_pairs) = (0, Vec::new());
        for (pair, stats) in self.pairs.range_mut::<TopicGroup, _>(unsampled_range).take(SLICE_KEYS_MAX) {
            if round.sample_or_reset_idle(now, &mut stats.counters_mut()) && !exists(&pair.topic, Some(pair)) {
                deleted_pairs.push(pair.clone());
            }
            pair_count += 1;
            round.last_pair = Some(pair.clone());
        }
        deleted_pairs.iter().for_each(|pair| self.remove_pair_key(pair));
        if topics.len() == SLICE_KEYS_MAX || pair_count == SLICE_KEYS_MAX {
            round.last_topic = topics.last().cloned().or(round.last_topic);
            self.sampling = Some(round);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::metrics::stats::name;

    #[test]
    fn a_round_samples_every_key_in_slices() {
        let mut stats = Stats::default();
        let topics: Vec<Arc<str>> = (0..=2 * SLICE_KEYS_MAX).map(|index| format!("t{index}").into()).collect();
        topics.iter().for_each(|topic| stats.record_put(Moment(1), topic, None, 1, 1));
        let mut sampled_counts = Vec::new();
        while stats.next_deadline() <= Moment(1) {
            stats.run_maintenance(Moment(1), 0, |_, _| true);
            let is_sampled =
                |topic: &&Arc<str>| stats.find(name::TOPIC_PUT_NUMS, topic).unwrap().read().stats_minute.sum == 1;
            sampled_counts.push(topics.iter().filter(is_sampled).count());
        }
        assert_eq!(sampled_counts, [SLICE_KEYS_MAX, 2 * SLICE_KEYS_MAX, topics.len()]);
    }
}
