//! Queues go on where they were, whatever has expired: at the leader, and at every follower that may lead one day.

use std::collections::BTreeMap;

/// The number of the next message, by topic and queue.
pub type MaxOffsets = BTreeMap<String, BTreeMap<i32, i64>>;

/// The leader's queue goes on with `next`; `newest` is the highest number that a producer was told.
pub fn check_next(queue: i32, next: i64, newest: i64) -> Result<(), String> {
    if next <= newest {
        return Err(format!("queue {queue} goes on with {next}, and {newest} was given"));
    }
    Ok(())
}

/// All followers count as the leader does.
pub fn check_follower(member: usize, leader: &MaxOffsets, follower: &MaxOffsets) -> Result<(), String> {
    if leader != follower {
        return Err(format!("the queues of the leader end at {leader:?}, those of member {member} at {follower:?}"));
    }
    Ok(())
}

#[test]
fn a_queue_whose_offsets_restart_is_detected() {
    let ends = |end: i64| MaxOffsets::from([("T".to_owned(), BTreeMap::from([(2, end)]))]);
    assert_eq!(check_next(2, 8, 7), Ok(()));
    assert!(check_next(2, 7, 7).is_err());
    assert_eq!(check_follower(1, &ends(8), &ends(8)), Ok(()));
    assert!(check_follower(1, &ends(8), &MaxOffsets::new()).is_err());
}
