//! Classification of an offset reset, per queue, as a skip (forwards) or a rewind (backwards). The module performs no
//! I/O.
//!
//! A skip discards the queue's in-flight messages and retries. A rewind keeps every unacknowledged message. A queue
//! whose offset does not change counts as skipped only if the whole request is a skip: no queue moves backwards, and
//! either some queue moves forwards or the target is the current end of all queues. For example, a rewind to a past
//! time leaves an idle queue at its end, but must not discard that queue's retries.

use std::ops::Range;

use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};

/// A target time at most this far in the past counts as "now". This allows for the time that an admin tool needs to
/// connect after it reads its clock, and for a small clock skew.
const NOW_TOLERANCE_MILLIS: i64 = 5_000;

/// The target of an offset reset, as requested by the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResetTarget {
    /// The end of each queue, as with `mqadmin skipAccumulatedMessage`.
    End,
    /// The first message from this time on.
    Time(Millis),
    /// Offsets that the request specifies, or that are copied from another group.
    Offsets,
    /// An offset that the request specifies, and that must skip nothing even if it is the end of the queue.
    Rewind,
}

/// The change of a group's offset in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueReset {
    /// The queue.
    pub queue: QueueId,
    /// The consumer offset before the reset.
    pub from: QueueOffset,
    /// The consumer offset after the reset.
    pub to: QueueOffset,
    /// The max offset of the queue.
    pub max_offset: QueueOffset,
}

/// Returns the queues in which the reset is a skip, as ranges of queue ids. `resets` must be sorted by queue.
#[must_use]
pub(crate) fn skipped_queues(target: ResetTarget, resets: &[QueueReset], now: Millis) -> Vec<Range<i32>> {
    if target == ResetTarget::Rewind {
        return Vec::new();
    }
    let is_past = matches!(target, ResetTarget::Time(time) if time.plus(NOW_TOLERANCE_MILLIS) < now);
    let is_to_end = !is_past && resets.iter().all(|reset| reset.to >= reset.max_offset);
    let (any_back, any_forward) =
        (resets.iter().any(|reset| reset.to < reset.from), resets.iter().any(|reset| reset.to > reset.from));
    // A reset to the end always skips, even if it appears to move backwards because consumers have advanced since the
    // max offset was looked up.
    let skips_all = target == ResetTarget::End || !any_back && (any_forward || is_to_end);
    let mut ranges: Vec<Range<i32>> = Vec::new();
    for id in resets.iter().filter(|reset| skips_all || reset.to > reset.from).map(|reset| reset.queue.0) {
        match ranges.last_mut() {
            Some(last) if last.end == id => last.end += 1,
            _ => ranges.push(id..id + 1),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the skipped queue ranges as text. Each element of `moves` is the consumer offset of one queue before and
    /// after the reset. Every queue has the max offset 9, and the current time is 60,000 ms.
    fn skipped_ranges(target: ResetTarget, moves: &[(i64, i64)]) -> String {
        let moves = moves.iter().zip(0..).map(|((from, to), id)| QueueReset {
            queue: QueueId(id),
            from: QueueOffset(*from),
            to: QueueOffset(*to),
            max_offset: QueueOffset(9),
        });
        format!("{:?}", skipped_queues(target, &moves.collect::<Vec<_>>(), Millis(60_000)))
    }

    #[test]
    fn a_queue_is_skipped_if_it_moves_forwards_or_the_whole_request_is_a_skip() {
        let (past, now) = (ResetTarget::Time(Millis(0)), ResetTarget::Time(Millis(59_000)));
        assert_eq!(skipped_ranges(past, &[(9, 5), (9, 9)]), "[]");
        assert_eq!(skipped_ranges(now, &[(5, 5), (9, 9)]), "[]", "a repeated rewind skips no queue");
        assert_eq!(skipped_ranges(past, &[(9, 9), (9, 9)]), "[]", "a rewind at an idle broker skips no queue");
        assert_eq!(skipped_ranges(now, &[(9, 9), (9, 9)]), "[0..2]");
        assert_eq!(skipped_ranges(past, &[(1, 5), (9, 9)]), "[0..2]");
        assert_eq!(skipped_ranges(past, &[(1, 5), (1, 5), (9, 5), (1, 5)]), "[0..2, 3..4]");
        assert_eq!(skipped_ranges(ResetTarget::Offsets, &[(9, 9)]), "[0..1]");
        assert_eq!(skipped_ranges(ResetTarget::End, &[(9, 8)]), "[0..1]");
    }
}
