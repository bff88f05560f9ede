//! Carries out a queue's decision on a record that is out of sequence (`consume_queue/sequence.rs`), and lists the
//! damage that the record points to.

use std::ops::Range;
use std::sync::Arc;

use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::topic_name;

use crate::commit_log::damage::{DamageKind, DamagedRange};
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::queue::{ConsumeQueueEntry, OffsetSource, PushOutcome, Queue, is_valid_offset};
use crate::consume_queue::sequence::{Evidence, Jump, Sequence, Step};
use crate::consume_queue::table::QueueTable;
use crate::record::checksum::{self, Checksum};
use crate::record::corruption::is_lost_message_placeholder;
use crate::record::range_of;

/// What the store's owner must know about a change of a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QueueChange {
    /// Change in the number of entries in memory.
    pub(crate) tail_growth: isize,
    /// Whether entries were dropped, which must then be erased from the files.
    pub(crate) has_dropped_entries: bool,
}

impl QueueChange {
    fn and(self, other: QueueChange) -> QueueChange {
        QueueChange {
            tail_growth: self.tail_growth + other.tail_growth,
            has_dropped_entries: self.has_dropped_entries || other.has_dropped_entries,
        }
    }
}

/// Describes a record as a jump that is held back.
pub(crate) fn jump_of(sequence: &Sequence, found: QueueOffset, entry: ConsumeQueueEntry) -> Jump {
    let ConsumeQueueEntry { physical_offset: position, size, tags_code } = entry;
    Jump { expected: sequence.expected, found: found.0, is_enqueued: false, position, size, tags_code }
}

/// Decides on a record whose offset in a queue is `found`, and lists the record if the queue does not take it.
pub(super) fn decide(log: &CommitLog, sequence: &Sequence, record: &RecordView<'_>, found: QueueOffset) -> Step {
    if found.0 == sequence.expected {
        return Step::Follow;
    }
    let position = record.physical_offset;
    let finding = log.damage.at(position);
    let checksum = checksum::verify(record.bytes);
    let puts_header_in_doubt = |kind: DamageKind| {
        kind == DamageKind::Unidentified
            || matches!(kind, DamageKind::Suspect | DamageKind::OutOfSequence) && checksum == Checksum::Mismatch
    };
    let evidence = Evidence {
        is_trusted: found.0 == 0 && log.may_be_from_java(position) && !is_lost_message_placeholder(record)
            || checksum == Checksum::Valid,
        awaits_repair: finding.is_some_and(|it| puts_header_in_doubt(it.kind) && it.awaits_repair()),
        missing_entries_max: log.damage.missing_entries_max(&since_last_entry(log, sequence, position)),
    };
    let step = if is_valid_offset(found) { sequence.step(found.0, evidence) } else { Step::Hold };
    let refused = match step {
        Step::Hold => range_of(record),
        Step::Undo(jump) => jump.position..jump.position + i64::from(jump.size),
        Step::Follow | Step::FollowForNow | Step::Confirm(_) => return step,
    };
    log.damage.add(DamagedRange::new(DamageKind::OutOfSequence, refused));
    // The previous record may be the damaged one, if it has the same offset or its own jump was never confirmed.
    let is_disputed = found.0 == sequence.expected - 1 || sequence.jump.is_some_and(|jump| jump.is_enqueued);
    if let Some(last) = sequence.last_position.filter(|_| is_disputed) {
        log.damage.add(DamagedRange::new(DamageKind::Suspect, last..last + 1));
    }
    step
}

/// Prepares a queue for `record`, which `step` adds to it.
pub(super) fn prepare(
    log: &CommitLog,
    queues: &QueueTable,
    queue: &Arc<Queue>,
    step: Step,
    record: Jump,
    source: OffsetSource,
) -> QueueChange {
    let mut change = QueueChange::default();
    match step {
        Step::Confirm(held) => {
            let change = accept(log, queues, queue, held, list_gap(log, queue, held), source);
            log.damage.confirm(&(held.position..held.position + 1));
            return change;
        }
        Step::Undo(jump) => {
            change = QueueChange { tail_growth: -queue.drop_entries_from(jump.expected), has_dropped_entries: true };
        }
        Step::Follow | Step::FollowForNow | Step::Hold => {}
    }
    change.and(keep_gap(log, queues, queue, record, list_gap(log, queue, record), source))
}

/// Adds a held record that the master has in its queue. The master vouches for the gap before it, so that is not listed.
pub(crate) fn accept_from_master(log: &CommitLog, queues: &QueueTable, queue: &Arc<Queue>, held: Jump) -> QueueChange {
    let missing = missing_in_damage(log, queue, held.found, held.position);
    accept(log, queues, queue, held, missing, OffsetSource::Replicated)
}

/// Returns how many messages between the end of a queue and its record at `position` may lie in known damage.
pub(crate) fn missing_in_damage(log: &CommitLog, queue: &Queue, found: i64, position: PhysicalOffset) -> i64 {
    let sequence = queue.sequence();
    log.damage.missing_entries_max(&since_last_entry(log, &sequence, position)).min(found - sequence.expected)
}

/// Returns whether a queue must begin with blanks for the `missing` messages before its first record. It would otherwise
/// start at that record, and consumers would move past the messages that a repair restores.
pub(crate) fn needs_leading_blanks(log: &CommitLog, queue: &Queue, missing: i64) -> bool {
    missing > 0 && queue.sequence().is_empty && log.damage.awaited_by_blanks().is_some()
}

/// Adds a held record to its queue. Damage may hold the `missing` messages before it.
fn accept(
    log: &CommitLog,
    queues: &QueueTable,
    queue: &Arc<Queue>,
    held: Jump,
    missing: i64,
    source: OffsetSource,
) -> QueueChange {
    let entry = ConsumeQueueEntry { physical_offset: held.position, size: held.size, tags_code: held.tags_code };
    keep_gap(log, queues, queue, held, missing, source).and(push(queues, queue, held.found, entry, source))
}

/// Keeps the `missing` offsets before `record` if a repair may fill them.
fn keep_gap(
    log: &CommitLog,
    queues: &QueueTable,
    queue: &Arc<Queue>,
    record: Jump,
    missing: i64,
    source: OffsetSource,
) -> QueueChange {
    if needs_leading_blanks(log, queue, missing) {
        return push(queues, queue, record.found - missing, ConsumeQueueEntry::BLANK, source);
    }
    QueueChange::default()
}

fn push(
    queues: &QueueTable,
    queue: &Arc<Queue>,
    offset: i64,
    entry: ConsumeQueueEntry,
    source: OffsetSource,
) -> QueueChange {
    let pushed = queue.push(QueueOffset(offset), entry, source, &queues.slabs);
    queues.add_to_write_lists(queue, pushed.write_lists);
    QueueChange { tail_growth: pushed.tail_growth, has_dropped_entries: pushed.outcome == PushOutcome::Restarted }
}

/// Lists the offsets that `record` skips, unless something explains them. Returns how many of them damage may hold.
fn list_gap(log: &CommitLog, queue: &Queue, record: Jump) -> i64 {
    let sequence = queue.sequence();
    let skipped = record.found - sequence.expected;
    let range = since_last_entry(log, &sequence, record.position);
    let explained = log.damage.missing_entries_max(&range);
    if skipped <= 0 || explained > 0 {
        return skipped.min(explained);
    }
    let is_from_java = log.may_be_from_java(record.position);
    if sequence.is_empty {
        // The earlier messages may have expired, or may have been deleted with their topic.
        if is_from_java || topic_name::is_lmq(&queue.topic) || sequence.expected == 0 && log.start().0 > 0 {
            return 0;
        }
        log.damage
            .add(DamagedRange::new(DamageKind::Suspect, record.position..record.position + i64::from(record.size)));
        if skipped > 1 {
            return 0;
        }
    }
    let gap = DamagedRange::new(DamageKind::Gap, range);
    log.damage.add(if is_from_java { gap.inherited() } else { gap });
    skipped
}

fn since_last_entry(log: &CommitLog, sequence: &Sequence, position: PhysicalOffset) -> Range<PhysicalOffset> {
    sequence.last_position.unwrap_or_default().max(log.start())..position
}
