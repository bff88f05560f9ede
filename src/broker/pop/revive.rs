//! Messages in flight are copied: to their group's retry topic when their time is over (Java: `PopReviveService`), and to the topic of kept
//! messages when retention wants their file before that.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

use super::PopEffect;
use super::reader::read_leased;
use super::service::{RETRY_MILLIS, Tenure};
use super::timer_records::as_timer;
use super::{Context, Found, Progress, Scanned, What};
use crate::broker::engine::context::Turn;
use crate::broker::engine::event::Event;
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::broker::filter::retry;
use crate::broker::pop::inflight::{Checkpoint, CheckpointId, GroupQueue, Lease, Leases, Phase, RevivePlace, records};
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::ids::{Millis, Moment, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::pop::Source;
use crate::protocol::properties::{self, key};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::{sys_flag, topic_name};
use crate::store::{Appended, NewMessage, Patience, ReadError, View};

/// Checkpoints whose time one turn ends at most.
const EXPIRIES_MAX: usize = 1_024;

/// Messages that one turn copies at most, and their bytes.
const COPIES_MAX: usize = 256;
const COPIED_BYTES: usize = 1 << 20;

/// A checkpoint whose acks may still be in timers is looked at so often.
const LOOK_AGAIN_MILLIS: i64 = 200;

/// A message to be copied.
#[derive(Clone, Debug)]
pub(super) struct Original {
    id: CheckpointId,
    queue: GroupQueue,
    lease: Lease,
    record: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(super) struct Revival {
    is_reading: bool,
    not_before: Moment,
    originals: Vec<Original>,
    /// The table has all acks whose timers were due by then.
    pub acks_known: Millis,
    /// And those due by this time, once the revive topic is read up to these ends.
    barrier: Option<(Millis, Vec<RevivePlace>)>,
    /// Checkpoints with messages that retention wants, and when they are looked for next.
    endangered: VecDeque<CheckpointId>,
    next_search: Moment,
}

impl Revival {
    pub fn found(&mut self, originals: Result<Vec<Original>, String>, turn: &Turn) {
        self.is_reading = false;
        match originals {
            Ok(originals) => self.originals = originals,
            Err(reason) => {
                tracing::warn!(broker = %turn.identity, reason, "popped messages not read, will be tried again");
                self.not_before = turn.time.steady.plus(RETRY_MILLIS);
            }
        }
    }

    pub fn next_deadline(&self, leases: &Leases) -> Option<Moment> {
        let has_work = leases.expired().next().is_some() || !self.endangered.is_empty();
        (has_work && !self.is_reading).then_some(self.not_before)
    }
}

impl Tenure {
    /// Ends the invisible times that are over.
    pub fn expire(&mut self, progress: Progress, cx: &Context<'_>) {
        let now = cx.turn.time.steady;
        for _ in 0..EXPIRIES_MAX {
            let Some((_, id)) = self.leases.first_hidden().filter(|(until, _)| *until <= now) else { break };
            let Some(Checkpoint { acks_until, stamp, .. }) = self.leases.get(id) else { break };
            // That time has come by the steady clock; the wall clock may have been set back.
            let acks_until = acks_until.map(|until| until.min(cx.turn.time.wall));
            let stays = stamp.is_ordered || !self.writes;
            if self.writes && acks_until.is_some_and(|until| !self.knows_acks(until, progress)) {
                self.leases.update(id, |checkpoint| checkpoint.phase = Phase::Hidden(now.plus(LOOK_AGAIN_MILLIS)));
            } else if stays {
                self.show(id);
            } else {
                self.leases.update(id, |checkpoint| checkpoint.phase = Phase::Expired);
            }
        }
    }

    /// Whether the table has all acks whose timers were due by then.
    pub fn knows_acks(&mut self, until: Millis, progress: Progress) -> bool {
        let Revival { acks_known, barrier, .. } = &mut self.revival;
        if barrier.is_none() && *acks_known < until && until <= progress.timers_fired {
            *barrier = Some((progress.timers_fired, self.log.ends()));
        }
        let is_read = |(queue, end): &RevivePlace| self.log.read_to(*queue) >= *end;
        if let Some((fired, _)) = barrier.take_if(|(_, ends)| ends.iter().all(is_read)) {
            *acks_known = fired;
        }
        until <= *acks_known
    }

    /// The next pop gets the messages from where they are.
    fn show(&mut self, id: CheckpointId) {
        self.leases.update(id, |checkpoint| {
            checkpoint.phase = Phase::Visible;
            self.polls.wake_reader_of(&checkpoint.stamp.queue.pair);
        });
    }

    /// Appends the copies of what was read, or has the next messages read.
    pub fn revive(&mut self, cx: &mut Context<'_>) {
        if !self.revival.originals.is_empty() {
            return std::mem::take(&mut self.revival.originals)
                .into_iter()
                .for_each(|original| self.copy(original, cx));
        }
        if !self.writes || self.is_stopping || self.revival.is_reading || cx.turn.time.steady < self.revival.not_before
        {
            return;
        }
        let before = self.find_endangered(cx.turn);
        let mut wanted = Vec::new();
        let endangered = self.revival.endangered.iter().map(|id| (*id, false));
        for (id, is_expired) in self.leases.expired().map(|id| (id, true)).take(COPIES_MAX / 2).chain(endangered) {
            let checkpoint =
                self.leases.get(id).filter(|checkpoint| (checkpoint.phase == Phase::Expired) == is_expired);
            let Some(Checkpoint { stamp, leases, .. }) = checkpoint else { continue };
            let leases = leases.iter().filter(|lease| is_expired || lease.physical < before);
            wanted.extend(leases.map(|lease| Original { id, queue: stamp.queue.clone(), lease: *lease, record: None }));
            if wanted.len() >= COPIES_MAX {
                break;
            }
        }
        if !wanted.is_empty() {
            self.revival.is_reading = true;
            cx.effects.push(PopEffect::Scan(Arc::new(ReadOriginals { tenure: self.number, wanted })));
        }
    }

    /// Keeps the list of endangered checkpoints up; returns before which place retention wants the log.
    fn find_endangered(&mut self, turn: &Turn) -> PhysicalOffset {
        let before = turn.view.expiring().unwrap_or_default();
        let is_endangered =
            |id: &CheckpointId| self.leases.get(*id).is_some_and(|checkpoint| checkpoint.physical() < before);
        let Revival { endangered, next_search, .. } = &mut self.revival;
        while endangered.pop_front_if(|id| !is_endangered(id)).is_some() {}
        if before.0 > 0 && endangered.is_empty() && turn.time.steady >= *next_search {
            *next_search = turn.time.steady.plus(RETRY_MILLIS);
            endangered.extend(self.leases.checkpoints().keys().copied().filter(is_endangered));
        }
        before
    }

    fn copy(&mut self, Original { id, queue, lease, record }: Original, cx: &mut Context<'_>) {
        // It may have been acknowledged or extended while it was read.
        let Some(checkpoint) = self.leases.get(id).filter(|known| known.lease(lease.offset).is_some()) else { return };
        // A reset of some queues does not know which retries in flight come from them. A copy would count as a new retry.
        let filter = retry::filter(cx.catalogue, cx.offsets, &queue.pair);
        let stored = record.as_ref().and_then(|record| RecordView::parse(record, BodyCrc::Trust).ok());
        if filter.zip(stored).is_some_and(|(filter, stored)| !filter.accepts(&stored)) {
            return self.finish(&queue, lease.offset, cx);
        }
        let Some((mut copy, mut text)) = record.and_then(|record| copy_of(&record, cx.turn)) else {
            return self.give_up(&queue, lease.offset, cx);
        };
        if checkpoint.phase != Phase::Expired {
            copy.properties = text.into();
            return cx.effects.push(self.append(smallvec![copy], What::Kept { id, lease }));
        }
        let Some(place) = retry_queue(&queue, cx) else { return self.show(id) };
        let stamp = &checkpoint.stamp;
        if copy.reconsume_times == 0 || properties::get(&text, key::FIRST_POP_TIME).is_none() {
            properties::set(&mut text, key::FIRST_POP_TIME, &lease.since.to_string());
        }
        properties::set(&mut text, key::ORIGIN_GROUP, &queue.pair.group);
        if !topic_name::is_retry(&queue.pair.topic) {
            properties::set(&mut text, key::ORIGIN_QUEUE_ID, &queue.id.to_string());
        }
        ((copy.topic, copy.queue), copy.properties) = (place, text.into());
        let attempts = lease.repeats.saturating_add((!checkpoint.is_suspended).into());
        copy.reconsume_times = copy.reconsume_times.saturating_add(attempts);
        let (writer, topic) = (self.writer(cx.turn), Arc::clone(&copy.topic));
        let mut records: SmallVec<_> =
            smallvec![writer.revival(stamp, lease.offset), copy, writer.ack(stamp, &[lease.offset])];
        if records::is_long(stamp) {
            records.extend(as_timer(cx.turn, stamp, writer.timed_ack(stamp, &[lease.offset])));
        }
        cx.effects.push(self.append(records, What::Retry { id, lease, topic }));
    }

    /// The copy of a message is in the retry topic `topic`; or it is not, and the message comes again from its place.
    pub fn retried(
        &mut self,
        id: CheckpointId,
        lease: Lease,
        topic: &Arc<str>,
        result: Result<Appended, Error>,
        cx: &mut Context<'_>,
    ) {
        let Some(queue) = self.leases.get(id).map(|checkpoint| checkpoint.stamp.queue.clone()) else { return };
        let Ok(appended) = result else { return self.show(id) };
        let bytes = appended.physical.get(2).map_or(0, |ack| *ack - appended.physical[1]);
        cx.stats.put(cx.turn.time.steady, topic, None, 1, bytes.unsigned_abs());
        cx.stats.revived(&queue.pair);
        self.leases.release(&queue, lease.offset);
        self.commits.copied(self.leases.cursor_mut(&queue), lease.physical);
        self.moved(&queue, cx);
        self.polls.wake_reader_of(&queue.pair);
    }

    /// The copy of a message is in the topic of kept ones, or not.
    pub fn kept(&mut self, id: CheckpointId, lease: Lease, result: Result<Appended, Error>, cx: &Context<'_>) {
        let Some(queue) = self.leases.get(id).map(|checkpoint| checkpoint.stamp.queue.clone()) else { return };
        let appended = match result {
            Ok(appended) => appended,
            Err(error) => {
                tracing::warn!(broker = %cx.turn.identity, of = %queue.pair, %error, "popped message not copied forward yet");
                self.revival.not_before = cx.turn.time.steady.plus(RETRY_MILLIS);
                return;
            }
        };
        self.leases.update(id, |checkpoint| {
            for known in checkpoint.leases.iter_mut().filter(|known| known.offset == lease.offset) {
                (known.copy, known.physical) = (Some(appended.queue_offset), appended.physical[0]);
            }
        });
        self.commits.copied(self.leases.cursor_mut(&queue), lease.physical);
        self.rewrite(id);
    }
}

/// A message as one of the topic of kept ones, and its properties apart.
fn copy_of(record: &Bytes, turn: &Turn) -> Option<(NewMessage, String)> {
    let stored = RecordView::parse(record, BodyCrc::Trust).ok()?;
    let mut text = stored.properties_text().into_owned();
    // The copy ends no transaction, and is in no light queue.
    properties::remove(&mut text, key::INNER_MULTI_DISPATCH);
    properties::remove(&mut text, key::INNER_MULTI_QUEUE_OFFSET);
    let copy = NewMessage {
        topic: topic_name::POP_KEPT.into(),
        queue: QueueId(0),
        sys_flag: sys_flag::with_transaction(stored.sys_flag, sys_flag::TRANSACTION_NONE),
        store_host: turn.store_host(),
        prepared_transaction_offset: PhysicalOffset(0),
        ..NewMessage::of_record(&stored, record)
    };
    Some((copy, text))
}

/// Where messages of a queue come again; the topic is made when it is missing. None when it cannot be, for example because its name would be
/// too long: the messages then come again from their own queue.
fn retry_queue(GroupQueue { pair, id }: &GroupQueue, cx: &mut Context<'_>) -> Option<(Arc<str>, QueueId)> {
    let (options, now) = (&cx.turn.config.pop, cx.turn.time.wall);
    let source = match topic_name::is_retry(&pair.topic) {
        // A copy in the retry topic of another group would reach that group too.
        true if retry::filter(cx.catalogue, cx.offsets, pair).is_none() => return None,
        true => Source::Topic,
        false if options.retry_v2 => Source::RetryV2,
        false => Source::RetryV1,
    };
    let name = source.topic(&pair.topic, &pair.group);
    topic_name::check_group(&pair.group).ok()?;
    cx.catalogue.check_open(cx.turn, &name).ok()?;
    let (_, popped) = cx.catalogue.topics.get(Source::popped_topic(&pair.topic, &pair.group))?;
    let queues = if options.separate_retry_queues { popped.write_queue_nums.max(1) } else { 1 };
    let is_new = cx.catalogue.topics.get(&name).is_none() && cx.turn.view.queue_range(&name, QueueId(0)).max.0 == 0;
    let (name, config) = cx.catalogue.topics.ensure(now, &name, queues, false, 0)?;
    if config.read_queue_nums < queues {
        cx.catalogue
            .topics
            .put(now, TopicConfig { read_queue_nums: queues, write_queue_nums: queues, ..(*config).clone() });
    }
    let id = if id.0 < queues { *id } else { QueueId(0) };
    // So that its lag is told before the group pops again.
    if is_new {
        cx.offsets.commit(now, &name, &pair.group, QueueId(0), QueueOffset(0));
    }
    Some((name, id))
}

#[derive(Debug)]
struct ReadOriginals {
    tenure: u64,
    wanted: Vec<Original>,
}

impl Scan for ReadOriginals {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        let (mut originals, mut bytes) = (Vec::new(), 0);
        for wanted in &self.wanted {
            let record = read_leased(view, &wanted.queue, &wanted.lease, patience)?;
            bytes += record.as_ref().map_or(0, Bytes::len);
            originals.push(Original { record, ..wanted.clone() });
            if bytes >= COPIED_BYTES {
                break;
            }
        }
        Ok(Event::Pop(Scanned { tenure: self.tenure, found: Found::Originals(Ok(originals)) }))
    }

    fn failed(&self, reason: String) -> Event {
        Event::Pop(Scanned { tenure: self.tenure, found: Found::Originals(Err(reason)) })
    }
}
