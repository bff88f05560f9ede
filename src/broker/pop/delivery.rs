//! Messages that were read become leases and answers, unless their group has moved meanwhile.

use std::borrow::Cow;

use bytes::BytesMut;

use super::Context;
use super::PopEffect;
use super::long_poll::{Kind, Reading};
use super::reader::{Batch, Harvest, Message, Portion};
use super::requests::{nothing, notification, pop_header};
use super::revive_log_reader::OWN_QUEUE;
use super::service::Tenure;
use crate::broker::engine::context::Turn;
use crate::broker::engine::request::ok;
use crate::broker::error::Error;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::inflight::{Checkpoint, GroupQueue, Stamp};
use crate::protocol::command::Command;
use crate::protocol::headers::pop::PopResponse;
use crate::protocol::ids::{Millis, QueueOffset};
use crate::protocol::pop::{Handle, OffsetInfos, Source};
use crate::protocol::properties::{self, key};
use crate::protocol::record::{self, BodyCrc, NewRecord, RecordView};

/// A poll goes on over messages that it does not want for so long after its time is over.
const OVERTIME_MILLIS: i64 = 200;

impl Tenure {
    pub fn grant(&mut self, Harvest { pair, starts, batches }: Harvest, cx: &mut Context<'_>) {
        self.polls.reads -= 1;
        self.polls.wake(&pair);
        let reading = self.polls.get_mut(&pair).map(|known| std::mem::replace(&mut known.reading, Reading::No));
        match batches {
            _ if reading != Some(Reading::Yes) => {}
            Ok(batches) => {
                starts.iter().for_each(|(queue, start)| self.start_at(queue, *start, cx));
                batches.into_iter().for_each(|batch| self.grant_batch(&pair, batch, cx));
            }
            Err(reason) => {
                let (error, polls) = (Error::Read { reason }, self.polls.take(&pair, &|_| true));
                cx.effects
                    .extend(polls.iter().map(|poll| PopEffect::Reply { to: poll.to, response: error.to_response() }));
            }
        }
    }

    fn grant_batch(&mut self, pair: &TopicGroup, mut batch: Batch, cx: &mut Context<'_>) {
        let (to, kind) = (batch.poll.to, batch.poll.kind);
        let is_current = kind != Kind::Pop || batch.portions.iter().all(|portion| self.is_current(portion, &batch));
        if !is_current || !self.polls.of(pair).any(|poll| poll.to == to) {
            return;
        }
        // A queue that cannot be read on is not tried over and over.
        let is_stuck = batch.portions.iter().any(|portion| portion.covered.is_empty() && portion.lost.is_empty());
        let pop_time = self.pop_time(&batch, cx.turn);
        for portion in &batch.portions {
            portion.lost.iter().for_each(|offset| self.give_up(&portion.queue, *offset, cx));
        }
        match kind {
            Kind::Pop => self.lease_batch(&mut batch, pop_time, cx),
            Kind::Notification | Kind::Peek => self.note_passed(pair, &batch),
        }
        batch.portions.retain(|portion| !portion.messages.is_empty());
        if !batch.portions.is_empty() {
            let answer = match kind {
                Kind::Notification => notification(true, false),
                Kind::Pop | Kind::Peek => found(pair, &batch, pop_time, cx.turn),
            };
            self.journal.answers.push((to, answer));
        } else if is_stuck || cx.turn.time.steady.since(batch.poll.until) >= OVERTIME_MILLIS {
            cx.effects.push(nothing(&batch.poll, cx.turn));
        } else {
            return;
        }
        self.polls.take(pair, &|poll| poll.to == to);
    }

    /// Whether the group stands where it stood when the read began.
    fn is_current(&self, portion: &Portion, batch: &Batch) -> bool {
        let Some(cursor) = self.leases.cursor(&portion.queue) else { return false };
        let checkpoint = |message: &Message| self.leases.find(&portion.queue, message.lease.offset).map(|(id, ..)| id);
        cursor.next == portion.covered.start
            && (batch.is_repetition || !(batch.poll.is_ordered && cursor.is_blocked()))
            && portion.messages.iter().all(|message| message.before.is_none() || message.before == checkpoint(message))
    }

    /// Now, but later than any checkpoint that it replaces: pop times tell the checkpoints of a message apart.
    fn pop_time(&self, batch: &Batch, turn: &Turn) -> Millis {
        let replaced = batch.portions.iter().flat_map(|Portion { queue, messages, .. }| {
            messages.iter().filter_map(|message| self.leases.find(queue, message.lease.offset))
        });
        replaced
            .map(|(_, before, _)| before.stamp.pop_time.plus(1))
            .fold(turn.time.wall.max(self.earliest_pop_time), Millis::max)
    }

    fn note_passed(&mut self, pair: &TopicGroup, batch: &Batch) {
        let mut all = self.polls.get_mut(pair).into_iter().flat_map(|subscription| &mut subscription.waiting);
        if let Some(waiting) = all.find(|waiting| waiting.poll.to == batch.poll.to) {
            waiting.passed.extend(batch.portions.iter().map(|portion| (portion.queue.clone(), portion.covered.end)));
        }
    }

    fn lease_batch(&mut self, batch: &mut Batch, pop_time: Millis, cx: &mut Context<'_>) {
        let (poll, now) = (&batch.poll, cx.turn.time.steady);
        for Portion { queue, messages, covered, .. } in &mut batch.portions {
            self.leases.cursor_mut(queue).next = covered.end;
            for Message { lease, before, .. } in messages.iter_mut() {
                // It may have been copied forward during the read.
                let before = before.and_then(|_| self.leases.find(queue, lease.offset));
                *lease = before.map_or(*lease, |(.., lease)| lease);
                if !batch.is_repetition {
                    let counts = before.is_some_and(|(_, checkpoint, _)| !checkpoint.is_suspended);
                    (lease.since, lease.repeats) = (pop_time, lease.repeats.saturating_add(counts.into()));
                }
            }
            if let Some(first) = messages.first() {
                let stamp = Stamp {
                    start: first.lease.offset,
                    pop_time,
                    invisible_time: poll.invisible_time,
                    revive_queue: OWN_QUEUE,
                    is_ordered: poll.is_ordered,
                    queue: queue.clone(),
                };
                let leases = messages.iter().map(|message| message.lease).collect();
                self.lease(Checkpoint { attempt: poll.attempt.clone(), ..Checkpoint::new(stamp, leases, now) });
                let bytes = messages.iter().map(|message| message.record.len() as u64).sum();
                cx.stats.handed_out(now, &queue.pair.topic, &queue.pair.group, messages.len() as u64, bytes);
                cx.stats.got.add(now, messages.len() as u64);
                cx.stats.found.add(now, 1);
            }
            cx.offsets.pulled(&queue.pair.topic, &queue.pair.group, queue.id, covered.end);
            self.moved(queue, cx);
        }
    }

    /// The store has a message in flight no more.
    pub fn give_up(&mut self, queue: &GroupQueue, offset: QueueOffset, cx: &mut Context<'_>) {
        if self.leases.find(queue, offset).is_some() {
            tracing::warn!(broker = %cx.turn.identity, of = %queue.pair, queue = %queue.id, %offset, "popped message is gone");
            self.finish(queue, offset, cx);
        }
    }
}

/// The answer with messages.
fn found(pair: &TopicGroup, batch: &Batch, pop_time: Millis, turn: &Turn) -> Command {
    let header = PopResponse { rest_num: batch.rest as i64, ..pop_header(&batch.poll, pop_time) };
    let all = batch.portions.iter().flat_map(|portion| &portion.messages);
    let mut body = BytesMut::with_capacity(all.map(|message| message.record.len()).sum());
    let mut infos = OffsetInfos::default();
    for Portion { queue, messages, .. } in &batch.portions {
        let offsets: Vec<_> = messages.iter().map(|message| message.lease.offset).collect();
        let (source, start) = (Source::of(&queue.pair.topic), offsets.first().copied().unwrap_or_default());
        // Clients take the order count for all attempts, and ignore it for a retry that carries its handle.
        let counts_in_header = batch.poll.is_ordered && queue.pair.topic == pair.topic;
        infos.add(source, queue.id, start, &offsets);
        if counts_in_header {
            let counts: Vec<_> = messages.iter().map(|message| (message.lease.offset, message.lease.repeats)).collect();
            infos.add_order_counts(source, queue.id, &counts);
        }
        let is_renamed =
            queue.pair.topic != pair.topic && batch.poll.kind == Kind::Pop && !turn.config.pop.names_retry_topic;
        for message in messages {
            let handle = Handle {
                start,
                pop_time,
                invisible_time: header.invisible_time,
                revive_queue: header.revive_qid,
                source,
                broker_name: &turn.identity.name,
                queue: queue.id,
                offset: message.lease.offset,
            };
            let repeats = if counts_in_header { 0 } else { message.lease.repeats };
            let is_as_stored = !is_renamed && repeats == 0 && message.lease.copy.is_none();
            let renamed = is_renamed.then_some((&*pair.topic, handle));
            if is_as_stored || put_changed(message, queue, renamed, repeats, &mut body).is_none() {
                body.extend_from_slice(&message.record);
            }
        }
    }
    let mut answer = Command { remark: Some("FOUND".to_owned()), body: body.freeze().into(), ..ok() };
    PopResponse {
        start_offset_info: Some(&infos.starts),
        msg_offset_info: Some(&infos.offsets),
        order_count_info: batch.poll.is_ordered.then_some(&infos.order_counts),
        ..header
    }
    .encode(&mut answer.ext);
    answer
}

/// Writes a message as one of `queue`. One of a retry topic that is `renamed` to the popped topic carries its handle, which its consumer could
/// not make then. None when its properties have no room for that.
fn put_changed(
    message: &Message,
    queue: &GroupQueue,
    renamed: Option<(&str, Handle<'_>)>,
    repeats: i32,
    body: &mut BytesMut,
) -> Option<()> {
    let stored = RecordView::parse(&message.record, BodyCrc::Trust).ok()?;
    let mut text: Cow<'_, str> = stored.properties_text();
    if let Some((_, handle)) = renamed {
        properties::set(text.to_mut(), key::POP_CK, &handle.to_string());
    }
    let changed = NewRecord {
        topic: renamed.map_or(&queue.pair.topic, |(topic, _)| topic),
        queue_id: queue.id,
        reconsume_times: stored.reconsume_times.saturating_add(repeats),
        properties: text.as_bytes(),
        ..stored.to_new()
    };
    let start = body.len();
    record::encode(&changed, body).ok()?;
    record::patch(&mut body[start..], message.lease.offset, stored.physical_offset, stored.store_timestamp);
    Some(())
}
