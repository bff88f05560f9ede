//! Tells lost consume queues from deleted topics at the first start after Java, which records neither a sum of its queues
//! nor its deletions.
//!
//! The queues' entries show which log files have records that are in no queue, and only those files are read. `verdict`
//! then judges each topic:
//!
//! | Messages | Consequence |
//! |---|---|
//! | Deleted | They are listed in `deletedTopics`, so that no replay restores them. |
//! | Live | The queues are rebuilt. |
//! | In doubt | They are listed too, and reported. Their queue continues after their offsets. |
//!
//! Doubt remains for a queue that no group has read and whose directory is gone, if it has had no message since the oldest
//! one of the topic's other queues. A topic that was deleted and created again leaves exactly the same files. An operator
//! can still restore a hidden message, but nobody can take back a delivery.
//!
//! Light message queues are not checked, because no table lists them and Java deletes them without a trace.

mod verdict;

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use mqcontainer_config::advice::Advice;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::topic_name;

use self::verdict::{Run, Traces, Verdict};
use super::execute::RecoveryTarget;
use super::plan::{DiskState, plan};
use super::scan::load_separate_queues;
use super::{Phase, Progress};
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::consume_queue::table::QueueTable;
use crate::dispatch::dispatcher::has_queue_offset;
use crate::error::Error;
use crate::files::layout;
use crate::read_mode::ReadMode;

/// The number of queue entries that are read at once.
const ENTRIES_PER_READ: usize = 16_384;

/// Java's directory for the queues of batch topics, which have none in `consumequeue`.
const BATCH_QUEUES: &str = "batchconsumequeue";

/// What recovery must do about the messages that are in no queue.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) has_lost_queues: bool,
    /// The max offsets of the queues whose messages are in doubt.
    ends: Vec<(Arc<str>, QueueId, i64)>,
}

impl Outcome {
    /// Makes the queues in doubt continue after their hidden messages. Call it after the replay, which reloads the queues.
    pub(crate) fn save_ends(&self, queues: &QueueTable, disk: &dyn Disk) -> Result<(), Error> {
        if self.ends.is_empty() {
            return Ok(());
        }
        self.ends.iter().for_each(|(topic, queue, end)| queues.add_reported_end(topic, *queue, *end));
        queues.ends_file.save(disk, queues)
    }
}

/// Judges the messages that are in no queue, if Java was the last to use the store, and saves the deletions.
pub(crate) fn check(
    target: &RecoveryTarget<'_>,
    disk: &Arc<dyn Disk>,
    disk_state: &DiskState,
    progress: &Progress,
) -> Result<Outcome, Error> {
    let mut outcome = Outcome::default();
    let (checkpoint, plan) = (disk_state.checkpoint, plan(disk_state));
    // A checkpoint that recovery has lowered looks like Java's, but has no time for the queues.
    let is_lowered = disk_state.crashed && checkpoint.queues_flushed_time == Millis(0);
    let is_due = checkpoint.may_be_from_java() && !is_lowered && !plan.is_log_empty;
    let Some(tables) = target.options.java_tables.as_deref().filter(|_| is_due) else { return Ok(outcome) };
    let mut survey = Survey { target, replay_start: plan.start, topics: HashMap::new(), orphans: BTreeMap::new() };
    let result = survey.run(disk, disk_state, progress);
    progress.enter(Phase::Loading);
    if let Err(error) = result {
        let advice = Advice::verify(target.options.broker_name());
        tracing::warn!(%error, "cannot check whether Java's consume queues are complete; run {advice}");
        return Ok(outcome);
    }
    // Java may not have dispatched the records that are replayed.
    let may_be_undispatched = disk_state.crashed || target.options.commit_offset_source.is_some();
    let store = &target.options.store;
    for (topic, Orphans { traces, newest_time, has_lost_tail }) in survey.orphans {
        if disk.exists(&store.root.join(BATCH_QUEUES).join(&*topic)) {
            continue;
        }
        let exists = traces.live_from.is_some() || tables.topics.as_ref().is_none_or(|topics| topics.contains(&topic));
        let is_vouched_for = |queue: QueueId, run: Run| {
            let has_dir = || disk.exists(&layout::queue_dir(&store.consume_queue(), &topic, queue.0));
            may_be_undispatched && run.first >= plan.start
                || exists && (tables.consumed_queues.contains(&(Arc::clone(&topic), queue)) || has_dir())
        };
        let Verdict { last_hidden, first_lost, in_doubt } = traces.judge(is_vouched_for);
        if has_lost_tail || first_lost.is_some_and(|first| first < plan.start) {
            tracing::error!(%topic, "consume queue files are missing; rebuilding the queues from the commit log");
            outcome.has_lost_queues = true;
        }
        if let Some(last) = last_hidden {
            target.deleted_topics.add(&topic, last + 1, newest_time);
        }
        if exists && !in_doubt.is_empty() {
            let queues = Vec::from_iter(in_doubt.iter().map(|(queue, _)| queue.0));
            tracing::warn!(%topic, ?queues,
                "messages that are in no queue stay hidden, because Java may have deleted their topic and created it \
                 again. If it did not, stop the broker, remove the topic's line from deletedTopics, delete \
                 consumequeue, and reset the topic's groups after the start");
            outcome.ends.extend(in_doubt.into_iter().map(|(queue, end)| (Arc::clone(&topic), queue, end)));
        }
    }
    target.deleted_topics.save(disk.as_ref(), target.log.start())?;
    Ok(outcome)
}

/// The part of the log that a queue's entries span.
struct Extent {
    /// The position of the message with offset 0, if the queue still has that.
    origin: Option<PhysicalOffset>,
    last: Option<PhysicalOffset>,
    max_offset: i64,
}

/// The records of one log file that are in a queue.
#[derive(Clone, Copy)]
struct Coverage {
    bytes: i64,
    end: PhysicalOffset,
}

/// The records of one topic that are in no queue.
struct Orphans {
    traces: Traces,
    newest_time: Millis,
    /// Whether some continue a queue, and lie before the replay.
    has_lost_tail: bool,
}

struct Survey<'a> {
    target: &'a RecoveryTarget<'a>,
    replay_start: PhysicalOffset,
    /// The queues that have had an entry.
    topics: HashMap<Arc<str>, BTreeMap<QueueId, Extent>>,
    orphans: BTreeMap<Arc<str>, Orphans>,
}

impl Survey<'_> {
    fn run(&mut self, disk: &Arc<dyn Disk>, disk_state: &DiskState, progress: &Progress) -> Result<(), Error> {
        let queues = load_separate_queues(self.target.options, disk, disk_state.log_start)?;
        // Deleting all queues is the way to ask for a rebuild.
        if queues.max_offset_sum() == 0 {
            return Ok(());
        }
        let log = self.target.log;
        progress.begin_replay(disk_state.files_end - disk_state.log_start);
        let coverage = self.read_queues(&queues, progress)?;
        let mut checked_bytes: i64 = coverage.values().map(|covered| covered.bytes).sum();
        let (mut base, mut is_log_end) = (PhysicalOffset(disk_state.log_start), false);
        while base.0 < disk_state.files_end && !is_log_end {
            let covered = coverage.get(&base.0).copied().unwrap_or(Coverage { bytes: 0, end: base });
            let from = if covered.end - base == covered.bytes { covered.end } else { base };
            walk_pieces(log, from, log.file_end(base), |piece| {
                match piece {
                    Piece::Record(record) => self.visit(&record),
                    Piece::Unframed(range) => is_log_end = range.start >= self.replay_start,
                    Piece::Blank(_) => {}
                }
                Ok(if is_log_end { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            checked_bytes += disk_state.segment_bytes - covered.bytes;
            progress.set_replayed(checked_bytes, 0);
            base = log.file_end(base);
        }
        Ok(())
    }

    /// Notes the extent of each queue, and returns the coverage of the log files by their start.
    fn read_queues(&mut self, queues: &QueueTable, progress: &Progress) -> Result<BTreeMap<i64, Coverage>, Error> {
        let (mut coverage, mut total_bytes) = (BTreeMap::<i64, Coverage>::new(), 0);
        for queue in queues.all() {
            let range = queue.range();
            if topic_name::is_lmq(&queue.topic) || range.max.0 == 0 {
                continue;
            }
            let mut extent = Extent { origin: None, last: None, max_offset: range.max.0 };
            for from in (range.min.0..range.max.0).step_by(ENTRIES_PER_READ) {
                let read = queues.read(&queue, from, ENTRIES_PER_READ, ReadMode::Blocking);
                let entries = read.or_else(|error| error.into_failure().map(|()| Vec::new()))?;
                for (offset, entry) in (from..).zip(entries).filter(|(_, entry)| !entry.is_blank()) {
                    let (position, size) = (entry.physical_offset, i64::from(entry.size));
                    let file = self.target.log.file_start(position);
                    let covered = coverage.entry(file).or_insert(Coverage { bytes: 0, end: position });
                    *covered = Coverage { bytes: covered.bytes + size, end: covered.end.max(position + size) };
                    extent.origin = extent.origin.or((offset == 0).then_some(position));
                    extent.last = Some(position);
                    total_bytes += size;
                }
                progress.set_replayed(total_bytes, 0);
            }
            self.topics.entry(Arc::clone(&queue.topic)).or_default().insert(queue.id, extent);
        }
        Ok(coverage)
    }

    fn visit(&mut self, record: &RecordView<'_>) {
        let (topic, position, offset) = (record.topic, record.physical_offset, record.queue_offset.0);
        let queues = self.topics.get(topic);
        let extent = queues.and_then(|queues| queues.get(&record.queue_id));
        let precedes = extent.is_some_and(|extent| Some(position) < extent.origin);
        let continues = extent.is_some_and(|extent| Some(position) > extent.last && offset >= extent.max_offset);
        if extent.is_some() && !precedes && !continues
            || !has_queue_offset(record)
            || topic_name::is_lmq(topic)
            || self.target.deleted_topics.covers(topic, position, record.store_timestamp)
        {
            return;
        }
        let orphans = self.orphans.entry(topic.into()).or_insert_with(|| {
            // A queue whose first message has expired is older than the whole log. System topics are never deleted.
            let origins = queues.into_iter().flat_map(BTreeMap::values).map(|it| it.origin.unwrap_or_default());
            let live_from = if topic_name::is_system(topic) { Some(PhysicalOffset(0)) } else { origins.min() };
            Orphans { traces: Traces { live_from, ..Traces::default() }, newest_time: Millis(0), has_lost_tail: false }
        });
        orphans.newest_time = orphans.newest_time.max(record.store_timestamp);
        if precedes {
            orphans.traces.last_deleted = Some(position);
        } else if continues {
            orphans.has_lost_tail |= position < self.replay_start;
        } else {
            orphans.traces.add(record.queue_id, offset, position);
        }
    }
}
