//! Decides whether the messages that a topic has in the log, but in no queue, were deleted or lost. It does no I/O.
//!
//! Java deletes all queues of a topic at once, and a queue that is created again starts at offset 0. All deleted messages of
//! a topic therefore precede all live ones, and messages whose offsets follow each other share their fate.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};

/// The newest messages of a queue without entries, back to offset 0 or to the start of the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) first: PhysicalOffset,
    pub(super) last: PhysicalOffset,
    /// The queue offset after the last message.
    pub(super) end: i64,
}

/// What the log and the remaining queues show about one topic.
#[derive(Debug, Default)]
pub(super) struct Traces {
    /// The topic has not been deleted since this position.
    pub(super) live_from: Option<PhysicalOffset>,
    /// The newest message after which its queue has started again.
    pub(super) last_deleted: Option<PhysicalOffset>,
    pub(super) runs: BTreeMap<QueueId, Run>,
}

pub(super) struct Verdict {
    /// The newest message that was deleted or may have been. No earlier one may be delivered.
    pub(super) last_hidden: Option<PhysicalOffset>,
    /// The oldest live message that is in no queue.
    pub(super) first_lost: Option<PhysicalOffset>,
    /// The hidden runs that nothing proves deleted, each with its end.
    pub(super) in_doubt: Vec<(QueueId, i64)>,
}

impl Traces {
    /// Adds the next message of a queue without entries.
    pub(super) fn add(&mut self, queue: QueueId, offset: i64, position: PhysicalOffset) {
        let mut run = Run { first: position, last: position, end: offset.saturating_add(1) };
        match self.runs.get(&queue) {
            Some(previous) if offset == 0 => self.last_deleted = self.last_deleted.max(Some(previous.last)),
            Some(previous) => run.first = previous.first,
            None => {}
        }
        self.runs.insert(queue, run);
    }

    /// `is_vouched_for` says whether something outside the log shows that a run is live. The log takes precedence.
    pub(super) fn judge(&self, is_vouched_for: impl Fn(QueueId, Run) -> bool) -> Verdict {
        let mut live_from = self.live_from.unwrap_or(PhysicalOffset(i64::MAX));
        let mut last_deleted = self.last_deleted.filter(|last| *last < live_from);
        let mut runs = Vec::from_iter(self.runs.iter().map(|(queue, run)| (*queue, *run)));
        runs.sort_by_key(|(_, run)| run.first);
        for (_, run) in &runs {
            if Some(run.first) < last_deleted && run.last < live_from {
                last_deleted = last_deleted.max(Some(run.last));
            }
        }
        runs.retain(|(_, run)| Some(run.last) > last_deleted);
        let vouched = runs.iter().filter(|(queue, run)| is_vouched_for(*queue, *run));
        live_from = vouched.map(|(_, run)| run.first).fold(live_from, PhysicalOffset::min);
        runs.sort_by_key(|(_, run)| run.last);
        let mut first_lost = None;
        while let Some((_, run)) = runs.pop_if(|(_, run)| run.last >= live_from) {
            live_from = live_from.min(run.first);
            first_lost = Some(first_lost.map_or(run.first, |first: PhysicalOffset| first.min(run.first)));
        }
        // Only damage makes the evidence contradict itself, and then no live message may be hidden.
        let last_hidden = runs.last().map(|(_, run)| run.last).or(last_deleted).filter(|last| *last < live_from);
        Verdict { last_hidden, first_lost, in_doubt: runs.iter().map(|(queue, run)| (*queue, run.end)).collect() }
    }
}
