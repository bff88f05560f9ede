//! Seeded random number generator for election timeouts.

/// The SplitMix64 generator (Steele, Lea, Flood 2014). It is good enough to keep two members from always starting
/// elections at the same time.
#[derive(Clone, Copy, Debug)]
pub(super) struct SplitMix64(pub(super) u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Returns a random number in `min..=max`, or `min` if `min > max`.
    pub(super) fn between(&mut self, min: i64, max: i64) -> i64 {
        let span = u64::try_from(max.saturating_sub(min)).unwrap_or(0).saturating_add(1);
        min.saturating_add(i64::try_from(self.next() % span).unwrap_or(0))
    }
}

#[test]
fn between_covers_the_inclusive_range() {
    let mut rng = SplitMix64(7);
    let drawn: std::collections::BTreeSet<i64> = (0..200).map(|_| rng.between(-1, 2)).collect();
    assert_eq!(drawn, [-1, 0, 1, 2].into());
    assert_eq!((rng.between(5, 5), rng.between(5, 4)), (5, 5));
}
