//! Admission control: checks appends against the limits from the last disk usage check (`disk_space/limits.rs`). The
//! warning level (`diskSpaceWarningLevelRatio`) is the disk usage above which sends are rejected.
//!
//! An append has one of four priorities. `Send` (a new message) is allowed until the log reaches the position
//! `send_limit_offset` or the disk is marked as full. `PendingWork` (work that the broker has already accepted, such as
//! the delivery of a delayed message) is allowed until `pending_work_limit_offset`, and `Retry` somewhat further.
//! `Essential` (the broker's own records, and writes that let retention delete a file) is always allowed.
//!
//! A follower does not know the priorities of its leader's records. It treats all messages as pending work, and
//! recognizes the broker's own records by their topics.

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::{BodyCrc, NewRecord, RecordView, records};
use mqcontainer_protocol::topic_name;

use super::AppendTarget;
use super::message::AppendItem;
use crate::consume_queue::lmq;
use crate::disk_space::limits::{ByteLimits, Priority, QueueLimits};
use crate::disk_space::{send_limit_reason, usage_limit_reason};
use crate::error::AppendError;

/// The current disk space and inode limits for appends.
#[derive(Debug, Default)]
pub(crate) struct AppendLimits {
    /// The reason why sends are rejected; `None` while the disk has space.
    pub(crate) disk_full_reason: Option<String>,
    pub(crate) byte_limits: ByteLimits,
    /// Limits on the number of queues, which keep the disk from running out of inodes.
    pub(crate) queue_limits: QueueLimits,
    /// Whether the last disk usage check left no inodes for new queues.
    pub(crate) lacks_inodes: bool,
    /// The bytes of messages that a follower has accepted since it reached its limit.
    replicated_beyond_limit: u64,
}

impl AppendLimits {
    /// Checks whether an entry (a message or a batch) may be written at log offset `position`. `priority` is called
    /// only when disk space or inodes are short.
    pub(super) fn check(
        &self,
        target: AppendTarget<'_>,
        entry: &AppendItem<'_>,
        position: PhysicalOffset,
        priority: impl Fn() -> Priority,
    ) -> Result<(), AppendError> {
        if self.disk_full_reason.is_some() || position >= self.byte_limits.send_limit_offset {
            let ByteLimits { pending_work_limit_offset, retry_limit_offset, .. } = self.byte_limits;
            let is_admitted = match priority() {
                Priority::Send => false,
                Priority::PendingWork => position < pending_work_limit_offset,
                Priority::Retry => position < pending_work_limit_offset.max(retry_limit_offset),
                Priority::Essential => true,
            };
            if !is_admitted {
                return Err(AppendError::DiskFull(
                    self.disk_full_reason
                        .clone()
                        .unwrap_or_else(|| send_limit_reason(target.settings, self.byte_limits.send_limit)),
                ));
            }
        }
        if let Some(damage_end) = target.unknown_queue_ends_before {
            let mut is_known = true;
            entry.for_each_record(|record| is_known &= has_known_ends(target, record, damage_end));
            if !is_known {
                return Err(AppendError::AwaitingRepair);
            }
        }
        if target.queues.created_count() >= self.queue_limits.refuse_at_queue_count && priority() == Priority::Send {
            let mut needs_queue = false;
            entry.for_each_record(|record| needs_queue |= needs_new_queue(target, record));
            if needs_queue {
                let reason = usage_limit_reason(target.settings, "inodes");
                return Err(AppendError::DiskFull(format!("{reason}, and the message needs a new queue")));
            }
        }
        Ok(())
    }

    /// Checks whether a follower may write `chunk`, which holds whole records, at log offset `position`.
    pub(crate) fn admit_replicated(&mut self, position: PhysicalOffset, chunk: &[u8]) -> Result<(), AppendError> {
        let is_at_limit = position >= self.byte_limits.pending_work_limit_offset;
        let Some(reason) = self.disk_full_reason.as_ref().filter(|_| is_at_limit) else {
            self.replicated_beyond_limit = 0;
            return Ok(());
        };
        let message_bytes: u64 = records(chunk, BodyCrc::Trust)
            .flatten()
            .filter(|record| !is_control_record(record))
            .map(|record| record.bytes.len() as u64)
            .sum();
        if message_bytes > 0 && self.replicated_beyond_limit >= self.byte_limits.in_flight_allowance {
            return Err(AppendError::DiskFull(reason.clone()));
        }
        self.replicated_beyond_limit += message_bytes;
        Ok(())
    }
}

/// Returns whether each queue of a new record has a message after `damage_end`, so that its next offset is certain.
fn has_known_ends(target: AppendTarget<'_>, record: &NewRecord<'_>, damage_end: PhysicalOffset) -> bool {
    let is_known = |topic: &str, queue| {
        target.queues.get(topic, queue).is_some_and(|queue| queue.sequence().last_position >= Some(damage_end))
    };
    let lmqs = lmq::names_and_offsets(record.topic, record.properties);
    is_known(record.topic, record.queue_id) && lmqs.iter().all(|(name, _)| is_known(name, lmq::LMQ_QUEUE_ID))
}

/// Returns whether a record is one of the broker's own. POP also stores its checkpoints and acks as timers.
fn is_control_record(record: &RecordView<'_>) -> bool {
    let topic = match record.topic {
        topic_name::WHEEL_TIMER => properties::get_stored(record.properties, key::REAL_TOPIC),
        topic => Some(topic),
    };
    topic.is_some_and(topic_name::holds_control_records)
}

/// Returns whether a producer's message would create a queue or a light message queue. For a delayed or half message,
/// this checks the real topic, to which the message is delivered later. System, retry and dead letter topics are
/// exempt: their queues may be created even when inode usage is above the warning level.
fn needs_new_queue(target: AppendTarget<'_>, record: &NewRecord<'_>) -> bool {
    let property = |name| properties::get_stored(record.properties, name);
    let destination = match topic_name::is_system(record.topic) {
        true => property(key::REAL_TOPIC).zip(property(key::REAL_QUEUE_ID).and_then(|id| id.parse().ok()).map(QueueId)),
        false => Some((record.topic, record.queue_id)),
    };
    let is_exempt = |topic| topic_name::is_system(topic) || topic_name::is_retry(topic) || topic_name::is_dlq(topic);
    let Some((topic, queue)) = destination.filter(|(topic, _)| !is_exempt(topic)) else { return false };
    target.queues.get(topic, queue).is_none()
        || lmq::needs_new_lmq(target.at_startup, target.queues, topic, record.properties)
}
