//! A delayed message comes when its time has come by one of the clocks of whoever delivers it, and soon after that.

/// Clocks run differently fast, and a step of the wall clock is noticed when it is longer.
const TOLERANCE_MILLIS: i64 = 200;

/// A message that was to wait for `delay` comes after `waited`. `ahead` says how far the wall clock of the member that delivers it was ahead of the one by which
/// its time was written down, each time since it was stored.
pub fn check(delay: i64, waited: i64, clock_offsets: &[i64]) -> Result<(), String> {
    if delay - waited - clock_offsets.iter().max().map_or(0, |clock_offsets| *clock_offsets.max(&0)) <= TOLERANCE_MILLIS
    {
        return Ok(());
    }
    Err(format!("it comes after {waited} of {delay} ms, and clocks were ahead by {clock_offsets:?} only"))
}

/// A message has not come for so long after its time.
pub fn check_late(late: i64, max_late: i64) -> Result<(), String> {
    if late <= max_late { Ok(()) } else { Err(format!("it has not come {late} ms after its time")) }
}

#[test]
fn early_and_late_deliveries_are_detected() {
    assert_eq!(check(1_000, 1_000, &[0]), Ok(()));
    assert!(check(1_000, 500, &[0]).is_err());
    // The clock was set forward meanwhile; one that is behind makes nothing come early.
    assert_eq!(check(1_000, 500, &[0, 600]), Ok(()));
    assert!(check(1_000, 500, &[-5_000]).is_err());
    assert_eq!(check_late(10, 10), Ok(()));
    assert!(check_late(11, 10).is_err());
}
