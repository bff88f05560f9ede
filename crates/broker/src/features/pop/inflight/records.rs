//! Checkpoints and acks as records of the revive topic (Java: `PopMessageProcessor.buildCkMsg`, `PopReviveService`). A
//! *lease* is the state of one in-flight message of a checkpoint.
//!
//! Java sends each record through a timer, so that it arrives when the invisible time ends. mqcontainer appends it to
//! the topic at once. That halves the writes, and a broker that takes over knows which messages are in flight.
//!
//! A Java broker that takes over the store can read these records too. However, it revives checkpoints in the order in
//! which they are stored, so one that is invisible for hours would block all later ones. Such a checkpoint is therefore
//! written with a tag that Java ignores. For Java, it gets a *twin*: a copy in Java's format that is sent through a
//! timer. The checkpoint's acks get twins as well.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use mqcontainer_protocol::body::pop::{CheckpointExtras, ReviveBody};
use mqcontainer_protocol::ids::{Millis, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::json::{self, JsonError};
use mqcontainer_protocol::pop::BATCH_MAX;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_store::NewMessage;

use super::{Checkpoint, CheckpointKey, GroupQueue, Lease, Phase};
use crate::tables::offsets::TopicGroup;

mod tag {
    pub(crate) const CHECKPOINT: &str = "ck";
    pub(crate) const ACK: &str = "ack";
    pub(crate) const BATCH_ACK: &str = "bAck";
    // Java ignores records with the following tags.
    pub(crate) const LONG_CHECKPOINT: &str = "longCk";
    pub(crate) const ORDERED_CHECKPOINT: &str = "orderCk";
    pub(crate) const RESET: &str = "reset";
    pub(crate) const REVIVE_MARKER: &str = "revival";
}

/// A checkpoint whose invisible time exceeds this is also sent through a timer.
const LONG_INVISIBLE_MILLIS: i64 = 120_000;

/// The timer of a checkpoint fires this long before the timers of its acks (Java: `ackTimeInterval`).
pub(crate) const ACK_DELAY_MILLIS: i64 = 1_000;

/// Returns whether an unordered checkpoint is invisible for longer than `LONG_INVISIBLE_MILLIS`. Only such a checkpoint
/// and its acks may get twins, which are sent through timers.
#[must_use]
pub(crate) fn has_long_invisible_time(key: &CheckpointKey) -> bool {
    !key.is_ordered && key.invisible_time > LONG_INVISIBLE_MILLIS
}

/// Builds the revive records of one broker at one point in time. Records meant for timers carry their due time in
/// `TIMER_DELIVER_MS`.
pub(crate) struct RecordBuilder<'a> {
    /// The revive topic.
    pub topic: &'a Arc<str>,
    /// The broker name, which is part of a checkpoint's identity in the records.
    pub broker_name: &'a str,
    /// The broker's address.
    pub host: SocketAddr,
    /// The current wall-clock time.
    pub now: Millis,
    /// Whether timers are enabled (`timerWheelEnable`).
    pub has_timers: bool,
}

impl RecordBuilder<'_> {
    /// Builds the record of a checkpoint with its current leases. `next` is the offset at which the group resumes.
    #[must_use]
    pub(crate) fn checkpoint(&self, checkpoint: &Checkpoint, next: QueueOffset) -> NewMessage {
        let Checkpoint { key, leases, .. } = checkpoint;
        // These are the fields that only mqcontainer writes. Before retention deletes an in-flight message, the broker
        // copies it to the internal topic `POP_KEPT`. `retention_copy_offsets` are the queue offsets of those copies.
        let extras = CheckpointExtras {
            attempt_id: checkpoint.attempt_id.as_deref().map(Cow::Borrowed),
            retention_copy_offsets: values_unless_all_default(leases, None, |lease| {
                lease.retention_copy_offset.map(|copy| copy.0)
            }),
            is_ack_deferred: checkpoint.is_ack_deferred,
            may_be_passed: checkpoint.may_be_passed,
            next_pop_offset: next.0,
            min_physical_offset: checkpoint.min_physical_offset().0,
            redeliveries: values_unless_all_default(leases, 0, |lease| lease.redeliveries),
            delivered_at: values_unless_all_default(leases, key.pop_time.0, |lease| lease.delivered_at.0),
        };
        let has_long_remaining_invisible_time =
            self.has_timers && has_long_invisible_time(key) && key.visible_at().since(self.now) > LONG_INVISIBLE_MILLIS;
        let tag = match key.is_ordered {
            true => tag::ORDERED_CHECKPOINT,
            false if has_long_remaining_invisible_time => tag::LONG_CHECKPOINT,
            false => tag::CHECKPOINT,
        };
        let body = ReviveBody { extras: Some(extras), ..self.checkpoint_body(checkpoint) };
        self.message(key.revive_queue, tag, &body, self.now)
    }

    /// Builds a checkpoint's twin: a record in Java's format, to be sent through a timer.
    #[must_use]
    pub(crate) fn checkpoint_for_timer(&self, checkpoint: &Checkpoint) -> NewMessage {
        let due_at = checkpoint.key.visible_at().plus(-ACK_DELAY_MILLIS);
        self.message(checkpoint.key.revive_queue, tag::CHECKPOINT, &self.checkpoint_body(checkpoint), due_at)
    }

    /// Builds the record that ends the checkpoint's leases at `offsets`.
    #[must_use]
    pub(crate) fn ack(&self, key: &CheckpointKey, offsets: &[QueueOffset]) -> NewMessage {
        self.ack_at(key, offsets, self.now)
    }

    /// Builds the revive marker. Reviving a message appends three records: this marker, the message's copy for the
    /// retry topic, and the ack. If a crash loses only the ack, the marker followed by the copy counts as the ack, so
    /// that the message is not revived twice.
    #[must_use]
    pub(crate) fn revive_marker(&self, key: &CheckpointKey, offset: QueueOffset) -> NewMessage {
        let body = ReviveBody { acked_offset: Some(offset.0), ..self.key_body(key) };
        self.message(key.revive_queue, tag::REVIVE_MARKER, &body, self.now)
    }

    /// Builds an ack to be sent through a timer. It is always due after the checkpoint's timer, even if that timer is
    /// already overdue.
    #[must_use]
    pub(crate) fn ack_for_timer(&self, key: &CheckpointKey, offsets: &[QueueOffset]) -> NewMessage {
        self.ack_at(key, offsets, key.visible_at().max(self.now.plus(ACK_DELAY_MILLIS)))
    }

    /// Builds the record of an offset reset. Each checkpoint records the offset at which its group resumes. This record
    /// invalidates that offset in the queue's earlier checkpoints, so that loading them does not undo the reset.
    #[must_use]
    pub(crate) fn reset(&self, revive_queue: QueueId, queue: &GroupQueue) -> NewMessage {
        self.message(revive_queue, tag::RESET, &self.queue_body(queue), self.now)
    }

    fn ack_at(&self, key: &CheckpointKey, offsets: &[QueueOffset], due_at: Millis) -> NewMessage {
        let (tag, acked, batch_acked_offsets) = match offsets {
            [only] => (tag::ACK, only.0, Vec::new()),
            _ => (tag::BATCH_ACK, -1, offsets.iter().map(|offset| offset.0).collect()),
        };
        self.message(
            key.revive_queue,
            tag,
            &ReviveBody { acked_offset: Some(acked), batch_acked_offsets, ..self.key_body(key) },
            due_at,
        )
    }

    fn checkpoint_body<'b>(&'b self, checkpoint: &'b Checkpoint) -> ReviveBody<'b> {
        let Checkpoint { key, leases, .. } = checkpoint;
        ReviveBody {
            acked_bits: Some(0),
            offset_deltas: leases.iter().map(|lease| lease.offset - key.start).collect(),
            invisible_time: Some(key.invisible_time),
            message_count: Some(leases.len()),
            suspended: Some(checkpoint.skips_attempt_count),
            ..self.key_body(key)
        }
    }

    fn key_body<'b>(&'b self, key: &'b CheckpointKey) -> ReviveBody<'b> {
        ReviveBody { pop_time: key.pop_time.0, start_offset: key.start.0, ..self.queue_body(&key.queue) }
    }

    fn queue_body<'b>(&'b self, queue: &'b GroupQueue) -> ReviveBody<'b> {
        ReviveBody {
            broker_name: Cow::Borrowed(self.broker_name),
            group: Cow::Borrowed(&queue.topic_group.group),
            queue: queue.id.0,
            topic: Cow::Borrowed(&queue.topic_group.topic),
            ..ReviveBody::default()
        }
    }

    /// Builds a record whose `TIMER_DELIVER_MS` is `due_at`. Even records that bypass timers need an accurate value:
    /// once a Java broker has read a record, it assumes that it has seen all acks that were due by that record's
    /// `TIMER_DELIVER_MS`.
    fn message(&self, queue: QueueId, tag: &str, body: &ReviveBody<'_>, due_at: Millis) -> NewMessage {
        let mut digits = itoa::Buffer::new();
        let pairs = [(key::TAGS, tag), (key::TIMER_DELIVER_MS, digits.format(due_at.0))];
        let mut text = String::with_capacity(pairs.iter().map(|(name, value)| name.len() + value.len() + 2).sum());
        pairs.iter().for_each(|(name, value)| properties::append(&mut text, name, value));
        NewMessage {
            topic: Arc::clone(self.topic),
            queue,
            flag: 0,
            sys_flag: 0,
            born: self.now,
            born_host: self.host,
            store_host: self.host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            properties: text.into(),
            body: json::to_java(body).into(),
        }
    }
}

/// Returns one value per lease, or an empty vector if all values equal `default`.
fn values_unless_all_default<T: PartialEq>(leases: &[Lease], default: T, value: impl Fn(&Lease) -> T) -> Vec<T> {
    if leases.iter().all(|lease| value(lease) == default) { Vec::new() } else { leases.iter().map(value).collect() }
}

/// A decoded record of the revive topic.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReviveRecord {
    /// Messages are in flight.
    Checkpoint {
        /// The in-flight messages.
        checkpoint: Box<Checkpoint>,
        /// The offset at which the group resumes. Java's records and timer twins do not carry it.
        next: Option<QueueOffset>,
    },
    /// Leases have ended.
    Ack {
        /// The consumer group and the queue of the leases.
        queue: GroupQueue,
        /// The pop time of the leases' checkpoint.
        pop_time: Millis,
        /// The queue offsets of the acknowledged messages.
        offsets: Vec<QueueOffset>,
    },
    /// An ack that is valid only if the next record in the commit log is the retry copy. See
    /// [`RecordBuilder::revive_marker`].
    ReviveMarker(Box<ReviveRecord>),
    /// See [`RecordBuilder::reset`].
    Reset(GroupQueue),
}

/// The reason why a record of the revive topic is skipped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReviveRecordError {
    /// The body is not JSON of the expected form.
    #[error(transparent)]
    Body(#[from] JsonError),
    /// The tag is unknown.
    #[error("it is neither a checkpoint nor an ack")]
    Tag,
    /// The record is about another broker. A Java slave that acted as master wrote it here.
    #[error("it is about messages of the broker {0}")]
    OtherBroker(String),
}

impl ReviveRecord {
    /// Decodes a record of the broker `broker_name`.
    ///
    /// # Errors
    /// [`ReviveRecordError`] if the record is malformed or belongs to another broker.
    pub(crate) fn read(
        record: &RecordView<'_>,
        broker_name: &str,
        now: Now,
    ) -> Result<ReviveRecord, ReviveRecordError> {
        let body: ReviveBody<'_> = json::from_java(record.body)?;
        if !body.broker_name.is_empty() && body.broker_name != broker_name {
            return Err(ReviveRecordError::OtherBroker(body.broker_name.into_owned()));
        }
        let topic_group = TopicGroup { topic: (*body.topic).into(), group: (*body.group).into() };
        let (queue, pop_time) = (GroupQueue { topic_group, id: QueueId(body.queue) }, Millis(body.pop_time));
        match record.property(key::TAGS).unwrap_or_default() {
            tag::RESET => Ok(ReviveRecord::Reset(queue)),
            tag @ (tag::ACK | tag::REVIVE_MARKER) => {
                let ack = ReviveRecord::Ack {
                    queue,
                    pop_time,
                    offsets: body.acked_offset.into_iter().map(QueueOffset).collect(),
                };
                Ok(if tag == tag::ACK { ack } else { ReviveRecord::ReviveMarker(Box::new(ack)) })
            }
            tag::BATCH_ACK => Ok(ReviveRecord::Ack {
                queue,
                pop_time,
                offsets: body.batch_acked_offsets.into_iter().map(QueueOffset).collect(),
            }),
            tag @ (tag::CHECKPOINT | tag::LONG_CHECKPOINT | tag::ORDERED_CHECKPOINT) => {
                let key = CheckpointKey {
                    start: QueueOffset(body.start_offset.max(0)),
                    pop_time,
                    invisible_time: body.invisible_time.unwrap_or(0).max(0),
                    revive_queue: record.queue_id,
                    is_ordered: tag == tag::ORDERED_CHECKPOINT,
                    queue,
                };
                let next = body.extras.as_ref().map(|extras| QueueOffset(extras.next_pop_offset.max(0)));
                Ok(ReviveRecord::Checkpoint { checkpoint: Box::new(parse_checkpoint(key, body, record, now)), next })
            }
            _ => Err(ReviveRecordError::Tag),
        }
    }
}

fn parse_checkpoint(key: CheckpointKey, body: ReviveBody<'_>, record: &RecordView<'_>, now: Now) -> Checkpoint {
    let extras = body.extras.unwrap_or_default();
    let indexes = (0..body.message_count.unwrap_or(0).min(BATCH_MAX)).zip(0..);
    let unacked = indexes.filter(|(index, _)| body.acked_bits.unwrap_or(0) >> index & 1 == 0);
    let leases = unacked.map(|(index, default_delta)| Lease {
        offset: QueueOffset(
            key.start.0.saturating_add(body.offset_deltas.get(index).map_or(default_delta, |delta| *delta).max(0)),
        ),
        delivered_at: extras.delivered_at.get(index).copied().map_or(key.pop_time, Millis),
        redeliveries: extras.redeliveries.get(index).copied().unwrap_or(0),
        physical_offset: PhysicalOffset(extras.min_physical_offset),
        revive_position: Some((record.queue_id, record.queue_offset)),
        retention_copy_offset: extras.retention_copy_offsets.get(index).copied().flatten().map(QueueOffset),
    });
    let mut leases: smallvec::SmallVec<Lease, 1> = leases.collect();
    leases.sort_by_key(|lease| lease.offset);
    leases.dedup_by_key(|lease| lease.offset);
    let visible_at = now.wall.plus(key.remaining_millis(now.wall));
    // Acks of this checkpoint may still be waiting in timers, so its messages stay invisible until those timers are
    // due. That is when the invisible time ends or, if the checkpoint's own timer fired late, `ACK_DELAY_MILLIS` after
    // the checkpoint was stored.
    let last_ack_due = visible_at.max(record.store_timestamp.min(now.wall).plus(ACK_DELAY_MILLIS));
    let acks_due_by = (!key.is_ordered).then_some(last_ack_due);
    let checkpoint = Checkpoint {
        phase: Phase::Invisible(now.steady.plus(acks_due_by.unwrap_or(visible_at).since(now.wall).max(0))),
        skips_attempt_count: body.suspended.unwrap_or(false),
        attempt_id: extras.attempt_id.as_deref().map(Arc::from),
        acks_due_by,
        may_be_passed: extras.may_be_passed,
        ..Checkpoint::new(key, leases, now.steady)
    };
    if extras.is_ack_deferred { checkpoint.with_deferred_ack() } else { checkpoint }
}
