//! Moving a group in lite topics: by the offset option of a subscription, or by an administrator in all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::LiteEffect;
use super::{Lite, Parts, What};
use crate::broker::engine::event::Event;
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::broker::offsets::reset_plan::OffsetSearch;
use crate::broker::offsets::{PAIRS_MAX, TopicGroup};
use crate::protocol::body::lite::{OffsetKind, OffsetOption};
use crate::protocol::headers::offset::Boundary;
use crate::protocol::ids::{Millis, QueueOffset};
use crate::protocol::lite;
use crate::store::{LITE_QUEUE, Patience, ReadError, View};

/// Values of [`OffsetKind::Policy`]; any other goes on where the group is.
const FROM_FIRST: i64 = 1;
const FROM_END: i64 = 2;
pub(super) const REWIND: OffsetOption = OffsetOption { kind: OffsetKind::Policy, value: FROM_FIRST };

/// An offset that was found for a time. It means nothing in a queue that was made again since.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    serial: u64,
    offset: QueueOffset,
}

/// Positions by queue.
pub(super) type Positions = BTreeMap<Arc<str>, Position>;

/// The first message from a time on in each of these queues that exists; their ends without a time. Blocks.
pub(super) fn positions(
    view: &View,
    queues: impl IntoIterator<Item = Arc<str>>,
    time: Option<Millis>,
) -> Result<Positions, ReadError> {
    let mut found = Positions::new();
    for queue in queues {
        let Some(serial) = view.lite_serial(&queue) else { continue };
        let offset = match time {
            Some(time) => view.offset_by_time(&queue, LITE_QUEUE, time, Boundary::Lower, Patience::MayBlock)?,
            None => view.queue_range(&queue, LITE_QUEUE).max,
        };
        found.insert(queue, Position { serial, offset });
    }
    Ok(found)
}

/// An administrator's reset of a group in all lite topics of a parent.
#[derive(Debug)]
pub(super) struct Reset(pub(super) OffsetSearch);

impl Scan for Reset {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        if patience == Patience::CachedOnly {
            return Err(ReadError::WouldBlock);
        }
        let found = positions(view, view.lite_queues(Some(&self.0.topic)), self.0.time)?;
        Ok(What::Reset(self.0.clone(), Ok(found)).into())
    }

    fn failed(&self, reason: String) -> Event {
        What::Reset(self.0.clone(), Err(reason)).into()
    }
}

impl Lite {
    /// Moves a group as a subscription asks. A time was looked up before, and is among the `positions`.
    pub(super) fn seek(&mut self, parts: &mut Parts<'_>, pair: TopicGroup, option: OffsetOption, found: &Positions) {
        let range = parts.turn.view.queue_range(&pair.topic, LITE_QUEUE);
        let current = parts.offsets.committed(&pair, LITE_QUEUE);
        let target = match (option.kind, option.value) {
            (OffsetKind::Policy, FROM_FIRST) => Some(range.min),
            (OffsetKind::Policy, FROM_END) => Some(range.max),
            (OffsetKind::Policy, _) => None,
            (OffsetKind::Offset, offset) => Some(QueueOffset(offset)),
            (OffsetKind::TailN, count) => Some(QueueOffset(current.unwrap_or(range.max).0.saturating_sub(count))),
            (OffsetKind::Timestamp, _) => found.get(&pair.topic).and_then(|found| found.offset_in(parts, &pair.topic)),
        };
        if let Some(target) = target {
            self.move_to(parts, &pair, target);
        }
    }

    /// Moves the group in the lite topics. The parent's own queues follow, and that reset answers once the offsets
    /// are on disk.
    pub(super) fn reset(&mut self, parts: &mut Parts<'_>, search: OffsetSearch, found: Positions) -> Result<(), Error> {
        parts.catalogue.group(&search.group)?;
        let pair = |topic: &Arc<str>| TopicGroup { topic: Arc::clone(topic), group: Arc::clone(&search.group) };
        let new = found.keys().filter(|queue| !parts.offsets.has(&pair(queue))).count();
        if new > 0 && parts.offsets.pairs() + new > PAIRS_MAX {
            return Err(Error::TableFull { what: "consumer offsets", limit: PAIRS_MAX });
        }
        for (queue, position) in &found {
            if let Some(offset) = position.offset_in(parts, queue) {
                self.move_to(parts, &pair(queue), offset);
            }
        }
        parts.effects.push(LiteEffect::FindOffsets(Box::new(search)));
        Ok(())
    }

    /// Gives a group the offsets of another one, in the lite topics of one parent or of all.
    pub(super) fn clone_offsets(&mut self, parts: &mut Parts<'_>, parent: Option<&str>, from: &str, to: &Arc<str>) {
        let is_meant = |queue: &str| lite::split(queue).is_some_and(|(of, _)| parent.is_none_or(|parent| parent == of));
        let queues: Vec<Arc<str>> = parts.offsets.topics_of(from).filter(|queue| is_meant(queue)).cloned().collect();
        for topic in queues {
            if let Some(offset) = parts.offsets.get(&topic, from, LITE_QUEUE) {
                self.move_to(parts, &TopicGroup { topic, group: Arc::clone(to) }, offset);
            }
        }
    }

    /// What is in flight no longer counts, even if the offset stays the same.
    fn move_to(&mut self, parts: &mut Parts<'_>, pair: &TopicGroup, target: QueueOffset) {
        let range = parts.turn.view.queue_range(&pair.topic, LITE_QUEUE);
        // An offset for a queue without a message would stay for ever.
        if range.max.0 == 0 {
            return;
        }
        let target = target.clamp(range.min, range.max);
        parts.offsets.commit(parts.turn.time.wall, &pair.topic, &pair.group, LITE_QUEUE, target);
        self.leases.revoke(pair);
        self.inherited.group_moved(&pair.group);
        if target < range.max {
            self.subscriptions.hint(&pair.topic, Some(&pair.group));
        }
    }
}

impl Position {
    fn offset_in(self, parts: &Parts<'_>, queue: &str) -> Option<QueueOffset> {
        (parts.turn.view.lite_serial(queue) == Some(self.serial)).then_some(self.offset)
    }
}
