//! Delivery of due delayed messages to their real topic (Java: `ScheduleMessageService`).
//!
//! If retention is about to delete the file of a waiting message, the message is *copied forward*: rewritten as a timer
//! message at the end of the commit log. An *acting slave* (a slave acting as master) cannot write, so it forwards due
//! messages to another master, which RocketMQ calls an *escape*.
//!
//! `ha` is the broker's replication state.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::record::checksum;
use mqcontainer_store::{Append, Appended, NewMessage, ReadError, ReadMode, View, timers};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::internal_messages::schedule_as_timer;
use crate::basics::request::ok;
use crate::basics::scan::Scan;
use crate::features::ha::HaState;
use crate::features::retry::send_back::warn_dead_letter_failed;
use crate::features::scheduled::ScheduledMessages;
use crate::features::scheduled::delay::levels::{Due, queue_of};
use crate::features::scheduled::delay::reader::{DelayedEntry, read_delayed_entries};
use crate::features::send::property_limit;
use crate::features::transactions::Transactions;
use crate::messages::action::{Action, AfterAppend, AfterEscape};
use crate::messages::event::Event;
use crate::tables::filter::retry::RetryFilter;
use crate::tables::metadata::Metadata;
use crate::tables::metrics::stats::{MessageKind, Stats};

/// Delay before a level is read again if the read failed or its next message waits for a topic deletion to finish.
const RETRY_MILLIS: i64 = 1_000;

/// Handles the entries read from a delay level. Due messages are delivered, and the first one that is not due sets
/// the time of the next read.
pub(crate) fn on_delay_level_read(
    metadata: &Metadata,
    schedule: &mut ScheduledMessages,
    ha: &mut HaState,
    context: &BrokerContext,
    level: usize,
    from: QueueOffset,
    entries: Result<Vec<DelayedEntry>, String>,
    actions: &mut Vec<Action>,
) {
    if schedule.delays.end_outdated_read(level) {
        return;
    }
    let entries = match entries {
        Ok(entries) => entries,
        Err(reason) => {
            tracing::warn!(broker = %context.label, level, reason, "cannot read a delay level; the read will be retried");
            schedule.delays.on_read_done(level, from, &[], Some(context.time.plus(RETRY_MILLIS)));
            return;
        }
    };
    let mut next_offset = entries.first().map_or(from, |entry| entry.offset);
    // A gap before the first entry means that the messages from `from` on are no longer stored here.
    if next_offset > from {
        mark_missing_if_others_may_have_it(schedule, ha, context, level, from);
    }
    let mut offsets_in_delivery = Vec::new();
    let mut next_read_at = None;
    for entry in entries {
        // Skip a message that was copied forward, because its timer delivers it.
        if entry.is_copied_forward == Some(true) && context.config.timers.enabled && !context.is_slave() {
            next_offset = entry.offset + 1;
            continue;
        }
        let due = schedule.delays.due(context.time, level, entry.offset, entry.due);
        let replacement_timer =
            entry.record.as_ref().and_then(|record| to_replacement_timer(metadata, context, record, due));
        // Stop at a message that is not due yet, unless it can be copied forward or dropped as cancelled now.
        if let (
            Due::At(due),
            None | Some(Err(UndeliveredReason::TopicDeletionPending | UndeliveredReason::Unreadable)),
        ) = (due, &replacement_timer)
        {
            next_read_at = Some(due);
            break;
        }
        // It is unknown whether this message already has a copy. The task that read the level did not check,
        // because retention had not yet selected the file for deletion. Read again to avoid a second copy.
        if matches!(replacement_timer, Some(Ok(_))) && entry.is_copied_forward.is_none() {
            next_read_at = Some(context.time);
            break;
        }
        if !ha.may_deliver_delayed(context) {
            break;
        }
        let to_deliver = entry.record.as_ref().map(|record| due_message(metadata, context, record));
        if matches!(to_deliver, Some(Err(UndeliveredReason::TopicDeletionPending))) {
            next_read_at = Some(context.time.plus(RETRY_MILLIS));
            break;
        }
        next_offset = entry.offset + 1;
        if matches!(to_deliver, Some(Err(UndeliveredReason::Cancelled))) {
            continue;
        }
        // A message that retention has deleted or that cannot be parsed is undeliverable, and must not block the
        // level.
        let Some(Ok(message)) = to_deliver else {
            tracing::warn!(broker = %context.label, level, offset = %entry.offset, "delayed message is gone");
            // An elected master then hands over, because another replica may have an intact copy.
            ha.condition.has_met_corruption |= entry.is_corrupt;
            mark_missing_if_others_may_have_it(schedule, ha, context, level, entry.offset);
            continue;
        };
        offsets_in_delivery.push(entry.offset);
        actions.push(delivery_action(
            metadata,
            context,
            level,
            entry.offset,
            replacement_timer.and_then(Result::ok).unwrap_or(message),
        ));
    }
    schedule.delays.on_read_done(level, next_offset, &offsets_in_delivery, next_read_at);
}

/// Returns whether a message is a consumer's retry that has become obsolete: while it waited in a delay level or timer,
/// the group's offsets were reset, or the group or the original topic was deleted.
fn is_discarded_retry(metadata: &Metadata, target: &str, message: &RecordView<'_>) -> bool {
    topic_name::is_retry(target)
        && metadata
            .topics
            .get(target)
            .is_some_and(|(topic, config)| !RetryFilter::for_pull_group(topic, &config.attributes).accepts(message))
}

/// Records that a message is missing locally, if another broker may still have it. The saved delay offset then does not
/// pass the message, so that the other broker can deliver it later.
fn mark_missing_if_others_may_have_it(
    schedule: &mut ScheduledMessages,
    ha: &HaState,
    context: &BrokerContext,
    level: usize,
    offset: QueueOffset,
) {
    if ha.others_may_have_more_messages(context) {
        schedule.delays.mark_missing(level, offset);
    }
}

/// Builds the timer that replaces a delayed message whose commit log file retention is about to delete. The copy is a
/// timer because appending it to the level's queue again would restart the delay. Returns `None` if the message need
/// not or cannot be replaced, and an error if the message must not or cannot be delivered.
fn to_replacement_timer(
    metadata: &Metadata,
    context: &BrokerContext,
    record: &Bytes,
    due: Due,
) -> Option<Result<NewMessage, UndeliveredReason>> {
    // Retention wants to delete the commit log below the offset `expiring_before`.
    let (now, expiring_before) = (
        context.time,
        context.view.pending_deletion_end().filter(|_| context.config.timers.enabled && !context.is_slave())?,
    );
    let time = match due {
        // A due message is simply delivered, unless the disk has no space left for deliveries.
        Due::Now if context.view.bytes_available_for_pending_work() > 0 => return None,
        Due::Now => now.wall,
        Due::At(due) => due.wall.min(now.wall.plus(due.steady.since(now.steady))),
    };
    let original =
        RecordView::parse(record, BodyCrc::Trust).ok().filter(|record| record.physical_offset < expiring_before)?;
    let mut timer = due_message(metadata, context, record);
    if let Ok(message) = &mut timer {
        schedule_as_timer(context, message, time);
        // Store a backlink (the original's commit log offset) in a field that a timer does not otherwise use, so that
        // `features/scheduled/delay/copies.rs` can tell which messages have already been copied.
        message.prepared_transaction_offset = timers::encode_backlink(original.physical_offset);
        if message.properties.len() > properties::LENGTH_MAX {
            return None;
        }
    }
    Some(timer)
}

/// Returns the action that delivers a message: a master appends it, and an acting slave forwards it to another master.
fn delivery_action(
    metadata: &Metadata,
    context: &BrokerContext,
    level: usize,
    offset: QueueOffset,
    mut message: NewMessage,
) -> Action {
    property_limit::shrink_to_limit(&mut message);
    if context.is_slave() {
        let then = AfterEscape::Delayed { level, offset };
        return escape_action(metadata, message, then);
    }
    let then = AfterAppend::Delayed { level, offset, topic: Arc::clone(&message.topic) };
    Action::Append { messages: Append { messages: [message].into() }, then }
}

/// Returns the action that forwards a message to another master for storage, which RocketMQ calls an escape.
pub(crate) fn escape_action(metadata: &Metadata, message: NewMessage, then: AfterEscape) -> Action {
    let queues = metadata.topics.get(&message.topic).map_or(1, |(_, config)| config.write_queue_nums);
    Action::Escape { message: Box::new(message), write_queue_count: queues, then }
}

/// Handles the result of forwarding a message to another master.
pub(crate) fn on_escaped(
    transactions: &mut Transactions,
    schedule: &mut ScheduledMessages,
    stats: &mut Stats,
    context: &BrokerContext,
    then: AfterEscape,
    result: Result<(), String>,
    actions: &mut Vec<Action>,
) {
    match (then, result) {
        (AfterEscape::HalfMessage { generation, offset }, result) => {
            transactions.on_escaped(context, (generation, offset), result);
        }
        (AfterEscape::Timer(message), result) => {
            if let Err(error) = &result {
                tracing::warn!(broker = %context.label, topic = %message.topic, error, "cannot deliver a timer message through another master; it will be retried, and later timers \
                     wait for it");
            }
            schedule.timers.on_escaped(context.time.steady, *message, result.is_ok());
        }
        (AfterEscape::Delayed { level, offset }, Ok(())) => {
            // The broker that stores the message counts its bytes.
            stats.record_delivery(context.time.steady, &schedule.topic, &schedule.group, 1, 0);
            schedule.delays.on_escaped(context.time, level, offset);
        }
        (AfterEscape::Delayed { level, offset }, Err(error)) => {
            tracing::warn!(broker = %context.label, level, %offset, error, "cannot deliver a delayed message through another master; it will be retried");
            schedule.delays.on_delivery_failed(context.time, level, offset);
        }
        (AfterEscape::SendBack { to, group, topic, is_dead_letter }, Ok(())) => {
            stats.record_send_back(context.time.steady, &topic, &group, is_dead_letter);
            actions.push(Action::Reply { to, response: ok() });
        }
        (AfterEscape::SendBack { to, group, topic, is_dead_letter }, Err(reason)) => {
            let error = Error::NoMasterAvailable { broker: context.config.addresses.client.to_string(), reason };
            if is_dead_letter {
                warn_dead_letter_failed(context, &topic, &group, &error);
            }
            actions.push(Action::Reply { to, response: error.to_response() });
        }
    }
}

/// Counts a delivery as Java does: as consumed from the schedule topic by a system group, and as put into its real
/// topic, including retry topics (`ScheduleMessageService.PutResultProcess.onSuccess`).
pub(crate) fn count_delivery(
    metadata: &Metadata,
    schedule: &ScheduledMessages,
    stats: &mut Stats,
    context: &BrokerContext,
    topic: &Arc<str>,
    appended: &Appended,
) {
    // A message that was replaced by a timer is counted when that timer is delivered.
    if **topic == *topic_name::WHEEL_TIMER {
        return;
    }
    // Use the interned topic name, so that the stats do not keep a separate string alive for every message.
    let topic = metadata.topics.get(topic).map_or(topic, |(name, _)| name).clone();
    stats.record_append(context.time.steady, &topic, Some(MessageKind::Delay), appended);
    let (messages, bytes) = (appended.physical_offsets.len() as u64, appended.bytes());
    stats.record_delivery(context.time.steady, &schedule.topic, &schedule.group, messages, bytes);
}

/// The reason why a delayed or timer message is not delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UndeliveredReason {
    /// The message's topic is being deleted, and the deletion is not final yet.
    TopicDeletionPending,
    /// The topic was deleted after the message was sent, or the message is a retry that was discarded.
    Cancelled,
    /// The record is corrupt or has no destination topic or queue.
    Unreadable,
}

/// Builds the message to deliver from a stored record. As in Java, all properties are kept, including DELAY, REAL_TOPIC
/// and REAL_QID.
pub(crate) fn due_message(
    metadata: &Metadata,
    context: &BrokerContext,
    record: &Bytes,
) -> Result<NewMessage, UndeliveredReason> {
    let message = RecordView::parse(record, BodyCrc::Trust).map_err(|_| UndeliveredReason::Unreadable)?;
    let queue = message.property(key::REAL_QUEUE_ID).and_then(|queue| queue.parse().ok()).map(QueueId);
    let (topic, queue) = message.property(key::REAL_TOPIC).zip(queue).ok_or(UndeliveredReason::Unreadable)?;
    let destination = metadata.destination_queue(context, topic, queue, message.physical_offset);
    let queue =
        destination.map_err(|_| UndeliveredReason::TopicDeletionPending)?.ok_or(UndeliveredReason::Cancelled)?;
    if is_discarded_retry(metadata, topic, &message) {
        return Err(UndeliveredReason::Cancelled);
    }
    // The revive topic's name contains the cluster name, and a store written by Java may come from a cluster with
    // another name. A POP checkpoint or ack is therefore redirected to this cluster's revive topic.
    let is_revive_topic = topic.starts_with(topic_name::REVIVE_LOG_PREFIX);
    Ok(NewMessage {
        topic: if is_revive_topic { topic_name::revive_topic(&context.identity.cluster).into() } else { topic.into() },
        queue,
        flag: message.flag,
        sys_flag: message.sys_flag,
        born: message.born_timestamp,
        born_host: message.born_host,
        store_host: context.store_host(),
        reconsume_times: message.reconsume_times,
        prepared_transaction_offset: PhysicalOffset(0),
        properties: record.slice_ref(checksum::without_trailer(&message).properties),
        body: record.slice_ref(message.body),
    })
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test corrupts a file")]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use crate::testing::TestBroker;
    use mqcontainer_protocol::ids::{QueueId, QueueOffset};
    use mqcontainer_protocol::topic_name::SCHEDULE;
    use mqcontainer_quorum::testing::elected_leader;
    use mqcontainer_store::ReadMode;

    /// Corrupts the first of two delayed messages and lets both become due. The broker is a DLedger leader if
    /// `is_dledger_leader` is set. Returns the saved delay offsets, from which a restarted broker or the next leader
    /// resumes.
    fn saved_offsets_after_corruption(is_dledger_leader: bool) -> String {
        let mut broker = TestBroker::new();
        broker.create_topic("t");
        for body in ["one", "two"] {
            assert_eq!(broker.produce("t", 0, body, "DELAY\u{1}1\u{2}").code, 0);
        }
        let first = broker.machine.store.view().queue_entry(SCHEDULE, QueueId(0), QueueOffset(0), ReadMode::Blocking);
        // A record's body starts at byte 88.
        let body = first.unwrap().unwrap().physical_offset + 88;
        let file = broker.machine.core.context.config.store.commit_log.join("00000000000000000000");
        File::options().write(true).open(file).unwrap().write_all_at(b"0", body.0.unsigned_abs()).unwrap();
        if is_dledger_leader {
            (broker.machine.core.ha.log, _) = elected_leader(broker.now.steady.plus(1_000), 3);
        }
        broker.advance_millis(1_000);
        let view = broker.machine.store.view();
        assert_eq!(view.queue_range("t", QueueId(0)).max, QueueOffset(1), "only the intact message is delivered");
        broker.machine.core.schedule.delays.on_flushed(view.log_range().1);
        String::from_utf8(broker.machine.core.schedule.delays.to_json()).unwrap()
    }

    #[test]
    fn corrupt_delayed_message_is_left_to_the_next_leader() {
        let saved_offset_table = |is_dledger_leader: bool| {
            saved_offsets_after_corruption(is_dledger_leader).split_once("offsetTable").unwrap().1.to_owned()
        };
        // Outside a DLedger group no other broker has the corrupt message, so the offset of level 1 moves past both
        // messages, to 2. The DLedger leader's offset must not pass the corrupt first message, so its table is empty.
        assert_eq!([true, false].map(saved_offset_table), ["\":{}}", "\":{\"1\":2}}"]);
    }
}

/// Redirects a message with a delay level to the schedule topic (Java: `HookUtils.transformDelayLevelMessage`).
pub(crate) fn apply_delay_level(
    schedule: &ScheduledMessages,
    level: i32,
    topic: &mut Arc<str>,
    queue: &mut QueueId,
    properties: &mut String,
) {
    let Ok(level @ 1..) = usize::try_from(level) else { return };
    let level = level.min(schedule.delays.level_count());
    properties::set(properties, key::DELAY_TIME_LEVEL, &level.to_string());
    properties::set(properties, key::REAL_TOPIC, topic);
    properties::set(properties, key::REAL_QUEUE_ID, &queue.to_string());
    *topic = Arc::clone(&schedule.topic);
    *queue = queue_of(level);
}

/// Reads the next entries of a delay level's queue. The result is [`Event::DelayQueueRead`].
#[derive(Debug)]
pub(crate) struct DelayLevelScan {
    /// Delay level, from 1.
    pub(crate) level: usize,
    /// The first queue offset to read.
    pub(crate) from: QueueOffset,
}

impl Scan<Event> for DelayLevelScan {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<Event, ReadError> {
        let entries = read_delayed_entries(view, self.level, self.from, read_mode)?;
        Ok(Event::DelayQueueRead { level: self.level, from: self.from, entries: Ok(entries) })
    }

    fn failure_event(&self, reason: String) -> Event {
        Event::DelayQueueRead { level: self.level, from: self.from, entries: Err(reason) }
    }
}
