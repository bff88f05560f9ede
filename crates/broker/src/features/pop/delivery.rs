//! Delivery of popped messages: turns the result of a store read into responses and *leases* (one record per in-flight
//! message). The result is discarded if the group's *cursor*, its next offset to pop in a queue, moved during the read.
//!
//! A *poll* is a waiting pop, notification or peek request. The *write buffer* collects a turn's records for the revive
//! topic. A response with messages waits there until its checkpoints are written.
//!
//! An in-flight message is *lost* if the store no longer has it, or if it is a retry that the group's retry filter
//! rejects. `cx` holds the parts of the broker that POP borrows for a call.

use std::borrow::Cow;

use bytes::BytesMut;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::PopResponse;
use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::pop::{Handle, OffsetInfos, Source};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::{self, BodyCrc, NewRecord, RecordView};
use mqcontainer_store::record::checksum;

use super::inflight::{Checkpoint, CheckpointKey, GroupQueue};
use super::long_poll::{Poll, PollKind, ReadState};
use super::reader::{PollBatch, PoppedMessage, QueueBatch, ReadResult};
use super::requests::{empty_response, notification_response, pop_header};
use super::revive_log_reader::DEFAULT_REVIVE_QUEUE;
use super::service::PopService;
use super::{Context, PopEffect};
use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::ok;
use crate::tables::offsets::TopicGroup;

/// How long after its deadline a poll may keep scanning past messages that its filter rejects.
const SCAN_PAST_DEADLINE_MILLIS: i64 = 200;

impl PopService {
    /// Delivers the result of a store read to the polls of one group and topic.
    pub(crate) fn deliver(&mut self, result: ReadResult, cx: &mut Context<'_>) {
        let ReadResult { topic_group, batches, obstacles } = result;
        self.polls.reads_in_progress -= 1;
        self.polls.wake(&topic_group);
        let mut unused_credit = 0;
        let read_state = self.polls.get_mut(&topic_group).map(|poll_queue| {
            unused_credit = std::mem::take(&mut poll_queue.credit_in_read);
            std::mem::replace(&mut poll_queue.read_state, ReadState::Idle)
        });
        match batches {
            // Discard the result: the polls are gone, or the group's offset was reset during the read.
            _ if read_state != Some(ReadState::InProgress) => {}
            Ok(batches) => {
                let is_complete = obstacles.is_empty();
                for obstacle in obstacles {
                    self.polls.add_obstacle(cx.broker.time.steady, &topic_group, obstacle);
                }
                for batch in batches {
                    let popped_count = self.deliver_batch(&topic_group, batch, is_complete, cx);
                    unused_credit = unused_credit.saturating_sub(popped_count);
                }
            }
            Err(reason) => {
                let (error, polls) = (Error::Read { reason }, self.polls.take(&topic_group, &|_| true));
                cx.effects.extend(
                    polls.iter().map(|poll| PopEffect::Reply { to: poll.request_id, response: error.to_response() }),
                );
            }
        }
        cx.throttles.refund(&topic_group.group, unused_credit);
    }

    /// Returns the number of messages popped. `is_complete` is false if the read has met an obstacle. A poll without
    /// messages is then planned again.
    fn deliver_batch(
        &mut self,
        topic_group: &TopicGroup,
        mut batch: PollBatch,
        is_complete: bool,
        cx: &mut Context<'_>,
    ) -> usize {
        let (request_id, kind) = (batch.poll.request_id, batch.poll.kind);
        let is_current = kind != PollKind::Pop
            || batch.queue_batches.iter().all(|queue_batch| self.is_unchanged_since_read(queue_batch, &batch));
        if !is_current || !self.polls.iter_for(topic_group).any(|poll| poll.request_id == request_id) {
            return 0;
        }
        // A poll that gets no messages normally waits for another read. If this read made no progress in a queue, the
        // poll gets an empty response instead, so that the same read is not repeated forever.
        let is_stuck =
            batch.queue_batches.iter().any(|QueueBatch { scanned, undeliverable_offsets, stopped_from, .. }| {
                scanned.is_empty() && undeliverable_offsets.is_empty() && stopped_from.is_none()
            });
        self.polls.add_stops(cx.broker.time.steady, topic_group, &batch.poll, &batch.queue_batches);
        let pop_time = self.pop_time(&batch, cx.broker);
        for queue_batch in &batch.queue_batches {
            queue_batch
                .undeliverable_offsets
                .iter()
                .for_each(|offset| self.drop_lost_message(&queue_batch.queue, *offset, cx));
        }
        match kind {
            PollKind::Pop => self.put_batch_in_flight(&mut batch, pop_time, cx),
            PollKind::Notification | PollKind::Peek => self.record_scanned_offsets(topic_group, &batch),
        }
        batch.queue_batches.retain(|queue_batch| !queue_batch.messages.is_empty());
        if !batch.queue_batches.is_empty() {
            let response = match kind {
                PollKind::Notification => {
                    let (has_messages, is_polling_full) = (true, false);
                    notification_response(has_messages, is_polling_full)
                }
                PollKind::Pop | PollKind::Peek => messages_response(topic_group, &batch, pop_time, cx.broker),
            };
            self.write_buffer.responses.push((request_id, response));
        } else if is_complete
            && (is_stuck || cx.broker.time.steady.since(batch.poll.deadline) >= SCAN_PAST_DEADLINE_MILLIS)
        {
            cx.effects.push(self.response_without_messages(topic_group, &batch.poll, cx.broker));
        } else {
            return 0;
        }
        self.polls.remove_served(topic_group, request_id);
        let message_count = batch.queue_batches.iter().map(|queue_batch| queue_batch.messages.len()).sum();
        if kind == PollKind::Pop { message_count } else { 0 }
    }

    /// Builds the response to a poll that gets no messages: an error if its queues have some that cannot be read.
    pub(crate) fn response_without_messages(
        &self,
        topic_group: &TopicGroup,
        poll: &Poll,
        context: &BrokerContext,
    ) -> PopEffect {
        match self.polls.get(topic_group).and_then(|poll_queue| poll_queue.obstacles.error_for(poll)) {
            Some(reason) => {
                let response = Error::Read { reason: reason.to_owned() }.to_response();
                PopEffect::Reply { to: poll.request_id, response }
            }
            None => empty_response(poll, context),
        }
    }

    /// Returns whether the group's cursor and leases in the queue are unchanged since the read began.
    fn is_unchanged_since_read(&self, queue_batch: &QueueBatch, batch: &PollBatch) -> bool {
        let Some(cursor) = self.leases.cursor(&queue_batch.queue) else { return false };
        let current_checkpoint =
            |message: &PoppedMessage| self.leases.find(&queue_batch.queue, message.lease.offset).map(|(id, ..)| id);
        // An ordered pop gets nothing while in-flight messages block the queue. The exception is a pop that repeats an
        // earlier one (the same `attemptId`), which gets those in-flight messages again.
        cursor.next == queue_batch.scanned.start
            && (batch.is_repeated_attempt || !(batch.poll.is_ordered && cursor.is_blocked()))
            && queue_batch.messages.iter().all(|message| {
                message.previous_checkpoint.is_none() || message.previous_checkpoint == current_checkpoint(message)
            })
    }

    /// Returns the pop time for a batch. This is the current time, raised if necessary to exceed the pop time of every
    /// checkpoint that the batch replaces, because the pop time distinguishes the checkpoints of one message.
    fn pop_time(&self, batch: &PollBatch, context: &BrokerContext) -> Millis {
        let replaced = batch.queue_batches.iter().flat_map(|QueueBatch { queue, messages, .. }| {
            messages.iter().filter_map(|message| self.leases.find(queue, message.lease.offset))
        });
        replaced
            .map(|(_, checkpoint, _)| checkpoint.key.pop_time.plus(1))
            .fold(context.time.wall.max(self.earliest_pop_time), Millis::max)
    }

    /// Remembers how far a notification or peek has scanned each queue, so that its next read continues from there.
    fn record_scanned_offsets(&mut self, topic_group: &TopicGroup, batch: &PollBatch) {
        let mut waiting_polls =
            self.polls.get_mut(topic_group).into_iter().flat_map(|poll_queue| &mut poll_queue.waiting);
        if let Some(waiting) = waiting_polls.find(|waiting| waiting.poll.request_id == batch.poll.request_id) {
            waiting.scanned_to.extend(
                batch.queue_batches.iter().map(|queue_batch| (queue_batch.queue.clone(), queue_batch.scanned.end)),
            );
        }
    }

    /// Advances the group's cursors past the scanned offsets, and leases the batch's messages with one checkpoint per
    /// queue.
    fn put_batch_in_flight(&mut self, batch: &mut PollBatch, pop_time: Millis, cx: &mut Context<'_>) {
        let (poll, now) = (&batch.poll, cx.broker.time.steady);
        for QueueBatch { queue, messages, scanned, .. } in &mut batch.queue_batches {
            self.leases.cursor_mut(queue).next = scanned.end;
            for (index, PoppedMessage { lease, previous_checkpoint: previous, .. }) in messages.iter_mut().enumerate() {
                // Look the lease up again, because it may have changed during the read: the message may have been
                // copied to the internal topic `POP_KEPT` to protect it from retention.
                let previous = previous.and_then(|_| self.leases.find(queue, lease.offset));
                *lease = previous.map_or(*lease, |(.., lease)| lease);
                if !batch.is_repeated_attempt {
                    let counts_as_attempt = previous.is_some_and(|(_, checkpoint, _)| {
                        !checkpoint.skips_attempt_count && !checkpoint.is_ack_deferred
                    });
                    if index == 0 && previous.is_some() {
                        self.leases.exempt_ordered_redeliveries(queue);
                    }
                    (lease.delivered_at, lease.redeliveries) =
                        (pop_time, lease.redeliveries.saturating_add(counts_as_attempt.into()));
                }
            }
            if let Some(first) = messages.first() {
                let key = CheckpointKey {
                    start: first.lease.offset,
                    pop_time,
                    invisible_time: poll.invisible_time,
                    revive_queue: DEFAULT_REVIVE_QUEUE,
                    is_ordered: poll.is_ordered,
                    queue: queue.clone(),
                };
                let leases = messages.iter().map(|message| message.lease).collect();
                self.add_checkpoint(Checkpoint {
                    attempt_id: poll.attempt_id.clone(),
                    ..Checkpoint::new(key, leases, now)
                });
                let bytes = messages.iter().map(|message| message.record.len() as u64).sum();
                cx.stats.record_delivery(
                    now,
                    &queue.topic_group.topic,
                    &queue.topic_group.group,
                    messages.len() as u64,
                    bytes,
                );
                cx.stats.delivered.add(now, messages.len() as u64);
                cx.stats.pulls_found.add(now, 1);
            }
            cx.offsets.record_pull_offset(&queue.topic_group.topic, &queue.topic_group.group, queue.id, scanned.end);
            self.on_cursor_moved(queue, cx);
        }
    }

    /// Ends the lease of an in-flight message that is unreadable or that the retry filter rejects, and logs a warning.
    pub(crate) fn drop_lost_message(&mut self, queue: &GroupQueue, offset: QueueOffset, cx: &mut Context<'_>) {
        if self.leases.find(queue, offset).is_some() {
            tracing::warn!(broker = %cx.broker.label, topic_group = %queue.topic_group, queue = %queue.id, %offset, "an in-flight POP message will not be redelivered: it is no longer in the store, is corrupt, or is a retry that was discarded or belongs to another group");
            self.finish_message(queue, offset, cx);
        }
    }
}

/// Builds the response to a pop or peek that found messages.
fn messages_response(
    topic_group: &TopicGroup,
    batch: &PollBatch,
    pop_time: Millis,
    context: &BrokerContext,
) -> Command {
    let header = PopResponse { rest_num: batch.remaining_messages as i64, ..pop_header(&batch.poll, pop_time) };
    let all_messages = batch.queue_batches.iter().flat_map(|queue_batch| &queue_batch.messages);
    let mut body = BytesMut::with_capacity(all_messages.map(|message| message.record.len()).sum());
    let mut infos = OffsetInfos::default();
    for QueueBatch { queue, messages, .. } in &batch.queue_batches {
        let offsets: Vec<_> = messages.iter().map(|message| message.lease.offset).collect();
        let (source, start) =
            (Source::from_topic(&queue.topic_group.topic), offsets.first().copied().unwrap_or_default());
        // The header field `orderCountInfo` carries the redelivery counts of an ordered pop. It cannot be used for
        // messages of a retry topic, for two reasons. Clients overwrite a message's reconsume count with the header's
        // count, which would lose the earlier attempts. They also ignore the field if a message carries its own receipt
        // handle. The redeliveries of a retried message are therefore added to the reconsume count in the message
        // itself.
        let has_counts_in_header = batch.poll.is_ordered && queue.topic_group.topic == topic_group.topic;
        infos.add(source, queue.id, start, &offsets);
        if has_counts_in_header {
            let counts: Vec<_> =
                messages.iter().map(|message| (message.lease.offset, message.lease.redeliveries)).collect();
            infos.add_order_counts(source, queue.id, &counts);
        }
        let returns_actual_retry_topic = context.config.pop.names_retry_topic;
        // A retried message is shown under its original topic, unless `popResponseReturnActualRetryTopic` is set.
        let shows_original_topic = queue.topic_group.topic != topic_group.topic
            && batch.poll.kind == PollKind::Pop
            && !returns_actual_retry_topic;
        for message in messages {
            let handle = Handle {
                start,
                pop_time,
                invisible_time: header.invisible_time,
                revive_queue: header.revive_qid,
                source,
                broker_name: &context.identity.name,
                queue: queue.id,
                offset: message.lease.offset,
            };
            let redeliveries = if has_counts_in_header { 0 } else { message.lease.redeliveries };
            let needs_no_rewrite = !shows_original_topic
                && redeliveries == 0
                && message.lease.retention_copy_offset.is_none()
                && can_client_find_offset(message, queue);
            let original_topic_and_handle = shows_original_topic.then_some((&*topic_group.topic, handle));
            if needs_no_rewrite
                || encode_rewritten(message, queue, original_topic_and_handle, redeliveries, &mut body).is_none()
            {
                body.extend_from_slice(&message.record);
            }
        }
    }
    let mut response = Command { remark: Some("FOUND".to_owned()), body: body.freeze().into(), ..ok() };
    PopResponse {
        start_offset_info: Some(&infos.starts),
        msg_offset_info: Some(&infos.offsets),
        order_count_info: batch.poll.is_ordered.then_some(&infos.order_counts),
        ..header
    }
    .encode(&mut response.ext);
    response
}

/// Returns whether a client can find a message's offset in `queue` if the record is sent as stored. The offset in a
/// light message queue is in the properties, and Java's client looks there only if the reconsume count is 0.
fn can_client_find_offset(message: &PoppedMessage, queue: &GroupQueue) -> bool {
    !mqcontainer_protocol::topic_name::is_lmq(&queue.topic_group.topic)
        || RecordView::parse(&message.record, BodyCrc::Trust).is_ok_and(|stored| stored.reconsume_times == 0)
}

/// Encodes a message with the topic and id of `queue`, adding `redeliveries` to its reconsume count. For a retried
/// message, `original_topic_and_handle` holds the original topic to show instead, and the receipt handle to embed,
/// because the consumer cannot derive the handle without the name of the retry topic. Returns `None` if the handle does
/// not fit into the properties.
fn encode_rewritten(
    message: &PoppedMessage,
    queue: &GroupQueue,
    original_topic_and_handle: Option<(&str, Handle<'_>)>,
    redeliveries: i32,
    body: &mut BytesMut,
) -> Option<()> {
    let stored = RecordView::parse(&message.record, BodyCrc::Trust).ok()?;
    let mut properties_text: Cow<'_, str> = checksum::without_trailer(&stored).properties_text();
    if let Some((_, handle)) = original_topic_and_handle {
        properties::set(properties_text.to_mut(), key::POP_CK, &handle.to_string());
    }
    let rewritten = NewRecord {
        topic: original_topic_and_handle.map_or(&queue.topic_group.topic, |(topic, _)| topic),
        queue_id: queue.id,
        reconsume_times: stored.reconsume_times.saturating_add(redeliveries),
        properties: properties_text.as_bytes(),
        ..stored.to_new()
    };
    let start = body.len();
    record::encode(&rewritten, body).ok()?;
    record::patch(&mut body[start..], message.lease.offset, stored.physical_offset, stored.store_timestamp);
    Some(())
}
