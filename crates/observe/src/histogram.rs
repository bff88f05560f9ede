//! Histograms with fixed buckets, which components keep themselves and a scrape copies.
//!
//! The owner passes its ascending, inclusive upper bounds with each value, so that a histogram holds only counts.
//! `BUCKETS` is one more than the number of bounds: the last bucket takes the values above all of them.

use std::sync::atomic::{AtomicU64, Ordering};

/// A histogram that one task updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Histogram<const BUCKETS: usize> {
    /// The number of values in each bucket, not cumulative.
    pub buckets: [u64; BUCKETS],
    /// The sum of all values.
    pub sum: u64,
}

impl<const BUCKETS: usize> Default for Histogram<BUCKETS> {
    fn default() -> Self {
        Histogram { buckets: [0; BUCKETS], sum: 0 }
    }
}

impl<const BUCKETS: usize> Histogram<BUCKETS> {
    /// Counts one value.
    pub fn record(&mut self, bounds: &[u64], value: u64) {
        self.buckets[bucket_of(bounds, value)] += 1;
        self.sum = self.sum.saturating_add(value);
    }

    /// Returns the number of values.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Adds the values of a histogram with the same bounds.
    pub fn merge(&mut self, other: &Self) {
        for (count, added) in self.buckets.iter_mut().zip(other.buckets) {
            *count += added;
        }
        self.sum = self.sum.saturating_add(other.sum);
    }
}

/// A histogram that several threads update, and that a scrape reads without a lock.
#[derive(Debug)]
pub struct AtomicHistogram<const BUCKETS: usize> {
    buckets: [AtomicU64; BUCKETS],
    sum: AtomicU64,
}

impl<const BUCKETS: usize> Default for AtomicHistogram<BUCKETS> {
    fn default() -> Self {
        AtomicHistogram { buckets: [const { AtomicU64::new(0) }; BUCKETS], sum: AtomicU64::new(0) }
    }
}

impl<const BUCKETS: usize> AtomicHistogram<BUCKETS> {
    /// Counts one value.
    pub fn record(&self, bounds: &[u64], value: u64) {
        self.buckets[bucket_of(bounds, value)].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(value, Ordering::Relaxed);
    }

    /// Returns the current counts.
    #[must_use]
    pub fn load(&self) -> Histogram<BUCKETS> {
        let buckets = self.buckets.each_ref().map(|count| count.load(Ordering::Relaxed));
        Histogram { buckets, sum: self.sum.load(Ordering::Relaxed) }
    }
}

fn bucket_of(bounds: &[u64], value: u64) -> usize {
    bounds.partition_point(|bound| *bound < value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive_and_the_last_bucket_takes_larger_values() {
        let mut plain = Histogram::<3>::default();
        let atomic = AtomicHistogram::<3>::default();
        for value in [0, 10, 11, 20, 21] {
            plain.record(&[10, 20], value);
            atomic.record(&[10, 20], value);
        }
        assert_eq!(plain, Histogram { buckets: [2, 2, 1], sum: 62 });
        assert_eq!(plain.count(), 5);
        assert_eq!(atomic.load(), plain);
    }
}
