//! Invariant: queue offsets continue where they left off, even after messages have expired. This holds at the leader
//! and at every follower, since a follower may become the leader.

use std::collections::BTreeMap;

/// The max offset (the offset of the next message) by topic and queue id.
pub type MaxOffsets = BTreeMap<String, BTreeMap<i32, i64>>;

/// Checks that the leader's next queue offset, `next`, is above `newest`, the highest offset returned to a producer.
pub fn check_next(queue: i32, next: i64, newest: i64) -> Result<(), String> {
    if next <= newest {
        return Err(format!("queue {queue} continues at offset {next}, but offset {newest} was already assigned"));
    }
    Ok(())
}

/// Checks that a follower has the same max offsets as the leader.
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
