//! Invariant: a delayed message is not delivered until it is due by the monotonic clock or by the wall clock of the
//! delivering broker. After all faults have healed, every delayed message has been delivered.

/// Allowed error. A broker does not notice a wall clock step that is smaller than this.
const SLACK_MILLIS: i64 = 100;

/// Checks one delivery. `early` holds the milliseconds by which the delivery precedes the due time, first by the
/// monotonic clock and then by the wall clock.
pub fn check_not_early(body: &str, early: [i64; 2]) -> Result<(), String> {
    if early.into_iter().all(|early| early > SLACK_MILLIS) {
        return Err(format!("the delayed message {body} was delivered too early, by {early:?} ms"));
    }
    Ok(())
}

/// Checks, long after all faults have healed, that no due message is undelivered. `waiting` holds the physical offsets
/// of such messages.
pub fn check_all_delivered(waiting: &[i64]) -> Result<(), String> {
    match waiting.first() {
        Some(offset) => {
            Err(format!("the delayed message at {offset} and {} others were not delivered", waiting.len() - 1))
        }
        None => Ok(()),
    }
}

#[test]
fn early_and_missing_deliveries_are_detected() {
    assert_eq!(check_not_early("1", [0, -5_000]), Ok(()));
    assert_eq!(check_not_early("1", [5_000, 0]), Ok(()));
    assert!(check_not_early("1", [5_000, 3_600_000]).is_err());
    assert_eq!(check_all_delivered(&[]), Ok(()));
    assert!(check_all_delivered(&[100]).is_err());
}
