//! Offset resets in lite topics, requested by a subscription's offset option or by an administrator for all lite topics
//! of a parent topic.
//!
//! Each lite topic is one queue. The queue's name is the `topic` of a `TopicGroup`, and a *lease* records the group's
//! in-flight messages in that queue. A `Scan` is a store read that runs outside the broker's actor.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::body::lite::{OffsetKind, OffsetOption};
use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::lite;
use mqcontainer_store::{LMQ_QUEUE_ID, ReadError, ReadMode, View};

use super::{Lite, LiteContext, LiteEffect, ReadOutcome};
use crate::basics::error::Error;
use crate::basics::scan::Scan;
use crate::tables::offsets::reset_lookup::ResetLookup;
use crate::tables::offsets::{TOPIC_GROUPS_MAX, TopicGroup};

/// In an offset option of kind [`OffsetKind::Policy`], the value `FROM_FIRST` selects the queue's min offset and
/// `FROM_END` its max offset. `FROM_CURRENT` keeps the group's offset.
const FROM_CURRENT: i64 = 0;
const FROM_FIRST: i64 = 1;
const FROM_END: i64 = 2;
pub(super) const RESET_TO_FIRST: OffsetOption = OffsetOption { kind: OffsetKind::Policy, value: FROM_FIRST };

/// Checks that the value of an offset option is one that its kind can have.
pub(super) fn check_offset_option(OffsetOption { kind, value }: OffsetOption) -> Result<(), Error> {
    let expected = match kind {
        OffsetKind::Policy if !matches!(value, FROM_CURRENT | FROM_FIRST | FROM_END) => {
            "0 (the group's offset), 1 (the oldest message) or 2 (the end)"
        }
        _ if value < 0 => "0 or more",
        _ => return Ok(()),
    };
    Err(Error::InvalidParameter { reason: format!("the value of offsetOption is {value}, expected {expected}") })
}

/// An offset that was looked up by timestamp. It is invalid if the queue has been recreated since, which changes the
/// queue's incarnation number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResolvedOffset {
    queue_incarnation: u64,
    offset: QueueOffset,
}

/// Resolved offsets by queue name.
pub(super) type ResolvedOffsets = BTreeMap<Arc<str>, ResolvedOffset>;

/// Finds, for each queue, the offset of the first message stored at or after `time`, or the max offset if `time` is
/// `None`. Queues that do not exist are skipped. Blocks on disk reads.
pub(super) fn resolve_offsets(
    view: &View,
    queues: impl IntoIterator<Item = Arc<str>>,
    time: Option<Millis>,
) -> Result<ResolvedOffsets, ReadError> {
    let mut resolved = ResolvedOffsets::new();
    for queue in queues {
        let Some(queue_incarnation) = view.lite_queue_incarnation(&queue) else { continue };
        let offset = match time {
            Some(time) => view.offset_by_time(&queue, LMQ_QUEUE_ID, time, Boundary::Lower, ReadMode::Blocking)?,
            None => view.queue_range(&queue, LMQ_QUEUE_ID).max,
        };
        resolved.insert(queue, ResolvedOffset { queue_incarnation, offset });
    }
    Ok(resolved)
}

/// The offset lookup for an administrator's reset of a group's offsets in all lite topics of a parent topic.
#[derive(Debug)]
pub(crate) struct ResetScan(pub(crate) ResetLookup);

impl<E: From<ReadOutcome>> Scan<E> for ResetScan {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let resolved = resolve_offsets(view, view.lite_queues(Some(&self.0.topic)), self.0.time)?;
        Ok(ReadOutcome::Reset(self.0.clone(), Ok(resolved)).into())
    }

    fn failure_event(&self, reason: String) -> E {
        ReadOutcome::Reset(self.0.clone(), Err(reason)).into()
    }
}

impl Lite {
    /// Moves a group's offset as a subscription's offset option requests. The offset for a timestamp must already be in
    /// `resolved`.
    pub(super) fn apply_offset_option(
        &mut self,
        context: &mut LiteContext<'_>,
        topic_group: TopicGroup,
        option: OffsetOption,
        resolved: &ResolvedOffsets,
    ) {
        let range = context.broker.view.queue_range(&topic_group.topic, LMQ_QUEUE_ID);
        let current = context.offsets.committed(&topic_group, LMQ_QUEUE_ID);
        let target = match (option.kind, option.value) {
            (OffsetKind::Policy, FROM_FIRST) => Some(range.min),
            (OffsetKind::Policy, FROM_END) => Some(range.max),
            (OffsetKind::Policy, _) => None,
            (OffsetKind::Offset, offset) => Some(QueueOffset(offset)),
            (OffsetKind::TailN, count) => Some(QueueOffset(current.unwrap_or(range.max).0.saturating_sub(count))),
            (OffsetKind::Timestamp, _) => resolved
                .get(&topic_group.topic)
                .and_then(|resolved| resolved.offset_if_current(context, &topic_group.topic)),
        };
        if let Some(target) = target {
            self.move_offset_to(context, &topic_group, target);
        }
    }

    /// Resets one group's offsets in the lite topics, then starts the reset of the parent topic's own queues. That
    /// second reset responds to the request once the offsets are on disk. Other groups are not affected.
    pub(crate) fn reset(
        &mut self,
        context: &mut LiteContext<'_>,
        lookup: ResetLookup,
        resolved: ResolvedOffsets,
    ) -> Result<(), Error> {
        // Fail if the group has been deleted, or a later request has changed its offsets, since the lookup began.
        context.metadata.group(&lookup.group)?;
        context.recent_changes.check_not_superseded(&lookup)?;
        let topic_group = |topic: &Arc<str>| TopicGroup { topic: Arc::clone(topic), group: Arc::clone(&lookup.group) };
        let new_pair_count = resolved.keys().filter(|queue| !context.offsets.contains(&topic_group(queue))).count();
        if new_pair_count > 0 && context.offsets.topic_group_count() + new_pair_count > TOPIC_GROUPS_MAX {
            return Err(Error::TableFull { what: "consumer offsets", limit: TOPIC_GROUPS_MAX });
        }
        for (queue, target) in &resolved {
            let Some(offset) = target.offset_if_current(context, queue) else { continue };
            let pair = topic_group(queue);
            // The group would start there anyway, and an offset would make the lite topic count as its lag.
            let is_needless = !context.offsets.contains(&pair)
                && self.leases.get(&pair).is_none()
                && offset <= context.broker.view.queue_range(queue, LMQ_QUEUE_ID).min;
            if !is_needless {
                self.move_offset_to(context, &pair, offset);
            }
        }
        // The parent topic's own queues are reset last.
        context.effects.push(LiteEffect::FindResetOffsets(Arc::new(lookup)));
        Ok(())
    }

    /// Copies one group's offsets to another group, for the lite topics of one parent or of all parents.
    pub(crate) fn clone_offsets(
        &mut self,
        context: &mut LiteContext<'_>,
        parent: Option<&str>,
        source_group: &str,
        target_group: &Arc<str>,
    ) {
        let is_selected = |queue: &str| {
            lite::split(queue).is_some_and(|(queue_parent, _)| parent.is_none_or(|parent| parent == queue_parent))
        };
        let queues: Vec<Arc<str>> =
            context.offsets.topics_of(source_group).filter(|queue| is_selected(queue)).cloned().collect();
        for topic in queues {
            if let Some(offset) = context.offsets.get(&topic, source_group, LMQ_QUEUE_ID) {
                self.move_offset_to(context, &TopicGroup { topic, group: Arc::clone(target_group) }, offset);
            }
        }
    }

    /// Sets a group's offset and invalidates its in-flight messages, even if the offset does not change.
    fn move_offset_to(&mut self, context: &mut LiteContext<'_>, topic_group: &TopicGroup, target: QueueOffset) {
        let range = context.broker.view.queue_range(&topic_group.topic, LMQ_QUEUE_ID);
        // A queue that never had a message is skipped, because an offset stored for it would never be cleaned up.
        if range.max.0 == 0 {
            return;
        }
        let target = target.clamp(range.min, range.max);
        context.offsets.commit(context.broker.time.wall, &topic_group.topic, &topic_group.group, LMQ_QUEUE_ID, target);
        self.leases.revoke(topic_group);
        // Also invalidate the group's receipt handles that were issued before a restart or failover.
        self.inherited_handles.on_offset_reset(&topic_group.group);
        if target < range.max {
            self.subscriptions.mark_ready(&topic_group.topic, Some(&topic_group.group));
        }
    }
}

impl ResolvedOffset {
    /// Returns the offset, unless `queue` was deleted or recreated after the lookup.
    fn offset_if_current(self, context: &LiteContext<'_>, queue: &str) -> Option<QueueOffset> {
        (context.broker.view.lite_queue_incarnation(queue) == Some(self.queue_incarnation)).then_some(self.offset)
    }
}
