//! A delayed message comes at its time: not before both clocks say so, the steady one and the wall clock of who delivers it, and, once
//! everything is whole, all have come.

/// A wall clock that is set by less than this is not noticed.
const SLACK_MILLIS: i64 = 100;

/// A message comes; `early` is by how much before its time, by each clock.
pub fn check_not_early(body: &str, early: [i64; 2]) -> Result<(), String> {
    if early.into_iter().all(|early| early > SLACK_MILLIS) {
        return Err(format!("the delayed message {body} comes too early, by {early:?} ms"));
    }
    Ok(())
}

/// Everything is whole for long; where those are that are due and have not come.
pub fn check_all_delivered(waiting: &[i64]) -> Result<(), String> {
    match waiting.first() {
        Some(offset) => {
            Err(format!("the delayed message at {offset} has not come, nor have {} others", waiting.len() - 1))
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
