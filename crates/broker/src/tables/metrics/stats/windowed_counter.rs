//! A counter with Java's minute, hour and day windows (`StatsItem`).
//!
//! The minute window is sampled every 10 s, the hour window every 10 min and the day window every hour. A window's
//! value is the difference between its newest and its oldest sample, so the windows keep 7, 7 and 25 samples. As in
//! Java, a window starts with a zero sample one period before its first real one. `avgpt` is Java's name for the
//! average value per event.

use std::collections::VecDeque;

use mqcontainer_protocol::body::stats::{BrokerStatsData, BrokerStatsItem};
use mqcontainer_protocol::ids::Moment;

pub(super) const MINUTE_WINDOW_SAMPLE_MILLIS: i64 = 10_000;
pub(super) const HOUR_WINDOW_SAMPLE_MILLIS: i64 = 600_000;
pub(super) const HOUR_MILLIS: i64 = 3_600_000;

/// The counter's running totals at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample {
    at: Moment,
    value: u64,
    event_count: u64,
}

/// The samples of one window, oldest first.
#[derive(Debug, Default)]
struct Window {
    samples: VecDeque<Sample>,
}

impl Window {
    fn add_sample(&mut self, sample: Sample, period_millis: i64, samples_max: usize) {
        if self.samples.is_empty() {
            self.samples.push_back(Sample { at: sample.at.plus(-period_millis), value: 0, event_count: 0 });
        }
        self.samples.push_back(sample);
        while self.samples.len() > samples_max {
            self.samples.pop_front();
        }
    }

    fn read(&self) -> BrokerStatsItem {
        let (Some(first), Some(last)) = (self.samples.front(), self.samples.back()) else {
            return BrokerStatsItem::default();
        };
        let sum = last.value - first.value;
        let event_count = last.event_count - first.event_count;
        let millis = last.at.since(first.at).max(1);
        BrokerStatsItem {
            sum: i64::try_from(sum).unwrap_or(i64::MAX),
            tps: sum as f64 * 1000.0 / millis as f64,
            avgpt: if event_count > 0 { sum as f64 / event_count as f64 } else { 0.0 },
        }
    }
}

/// A counter with its sampled windows.
#[derive(Debug, Default)]
pub(crate) struct WindowedCounter {
    value: u64,
    event_count: u64,
    last_updated: Moment,
    /// Boxed so that a topic's counters, which every send updates, stay close together in memory. `None` until the
    /// counter has been used and then sampled.
    windows: Option<Box<Windows>>,
}

#[derive(Debug, Default)]
struct Windows {
    minute: Window,
    hour: Window,
    day: Window,
}

impl WindowedCounter {
    /// Adds `value` as one event.
    pub(crate) fn add(&mut self, now: Moment, value: u64) {
        self.value += value;
        self.event_count += 1;
        self.last_updated = now;
    }

    /// Returns the sum of all values added.
    #[must_use]
    pub(crate) fn total(&self) -> u64 {
        self.value
    }

    /// Returns whether `add` was ever called.
    pub(super) fn is_used(&self) -> bool {
        self.event_count > 0
    }

    /// Returns the time of the last `add`.
    pub(super) fn last_updated(&self) -> Moment {
        self.last_updated
    }

    /// Returns the sum, rate and average of the minute, hour and day windows.
    #[must_use]
    pub(crate) fn read(&self) -> BrokerStatsData {
        let Some(windows) = &self.windows else { return BrokerStatsData::default() };
        let Windows { minute, hour, day } = &**windows;
        BrokerStatsData { stats_minute: minute.read(), stats_hour: hour.read(), stats_day: day.read() }
    }

    /// Returns the rate per second since the sample before the newest one, that is, over the last 10 to 20 seconds.
    #[must_use]
    pub(crate) fn recent_rate(&self, now: Moment) -> f64 {
        match self.windows.as_ref().and_then(|windows| windows.minute.samples.iter().nth_back(1)) {
            Some(start) => per_second(self.value - start.value, now.since(start.at)),
            None => per_second(self.value, MINUTE_WINDOW_SAMPLE_MILLIS),
        }
    }

    pub(super) fn take_samples(&mut self, now: Moment, due: &DueWindows) {
        if !self.is_used() {
            return;
        }
        let sample = Sample { at: now, value: self.value, event_count: self.event_count };
        let windows = self.windows.get_or_insert_default();
        if due.minute_window {
            windows.minute.add_sample(sample, MINUTE_WINDOW_SAMPLE_MILLIS, 7);
        }
        if due.hour_window {
            windows.hour.add_sample(sample, HOUR_WINDOW_SAMPLE_MILLIS, 7);
        }
        if due.day_window {
            windows.day.add_sample(sample, HOUR_MILLIS, 25);
        }
    }
}

/// Returns the rate of `count` events in `millis` milliseconds.
pub(super) fn per_second(count: u64, millis: i64) -> f64 {
    count as f64 * 1000.0 / millis.max(1) as f64
}

/// Which windows get a sample now.
#[derive(Debug)]
pub(super) struct DueWindows {
    pub(super) minute_window: bool,
    pub(super) hour_window: bool,
    pub(super) day_window: bool,
}
