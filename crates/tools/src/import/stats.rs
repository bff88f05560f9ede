//! Statistics of an import, for the operator's summary. This module does no I/O.

use std::collections::HashMap;

use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::sys_flag;
use mqcontainer_protocol::topic_name;

/// Statistics of all the records that an import has read.
#[derive(Debug, Default)]
pub(super) struct ImportStats {
    /// Number of messages, including those that the broker stored before it switched to DLedger.
    pub(super) messages: u64,
    /// Total size of the message records.
    pub(super) bytes: u64,
    /// Number of DLedger-internal entries, which carry no message and are not imported.
    pub(super) skipped_entries: u64,
    /// Number of queue offsets that were skipped between consecutive messages of a queue.
    pub(super) missing_offsets: u64,
    /// Number of times that a queue offset repeated or went backwards, as it does when a topic is deleted and
    /// recreated.
    pub(super) offset_restarts: u64,
    /// Timer wheel messages that are not due yet.
    pub(super) pending_timers: u64,
    /// Store timestamps of the first and the last record.
    pub(super) store_time_range: Option<(Millis, Millis)>,
    /// The next expected queue offset, by topic and queue ID.
    next_offsets: HashMap<String, HashMap<i32, QueueOffset>>,
}

impl ImportStats {
    pub(super) fn add_record(&mut self, record: &RecordView<'_>, now: Millis) {
        self.messages += 1;
        self.bytes += record.bytes.len() as u64;
        let first = self.store_time_range.map_or(record.store_timestamp, |(first, _)| first);
        self.store_time_range = Some((first, record.store_timestamp));
        if record.topic == topic_name::WHEEL_TIMER {
            let due = record.property(key::TIMER_OUT_MS).and_then(|due| due.parse().ok());
            self.pending_timers += u64::from(due.is_some_and(|due| Millis(due) > now));
        }
        // Prepared and rolled-back records get no consume queue entry, so their queue offsets are not tracked.
        let transaction = sys_flag::transaction(record.sys_flag);
        if !matches!(transaction, sys_flag::TRANSACTION_PREPARED | sys_flag::TRANSACTION_ROLLBACK) {
            self.track_offset(record.topic, record.queue_id.0, record.queue_offset);
        }
    }

    fn track_offset(&mut self, topic: &str, queue: i32, offset: QueueOffset) {
        // Look the topic up before inserting it, to avoid allocating its name for every record.
        if !self.next_offsets.contains_key(topic) {
            self.next_offsets.insert(topic.to_owned(), HashMap::new());
        }
        let Some(queues) = self.next_offsets.get_mut(topic) else { return };
        let next = queues.entry(queue).or_insert(offset);
        self.missing_offsets += u64::try_from(offset.0.saturating_sub(next.0)).unwrap_or(0);
        self.offset_restarts += u64::from(offset < *next);
        *next = QueueOffset(offset.0.saturating_add(1));
    }

    /// Returns the number of topics and the number of queues.
    pub(super) fn topic_and_queue_counts(&self) -> (usize, usize) {
        (self.next_offsets.len(), self.next_offsets.values().map(HashMap::len).sum())
    }

    /// Returns the names of the topics that have messages.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.next_offsets.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::dledger_entry::testing::{Message, record};
    use mqcontainer_protocol::record::BodyCrc;

    fn stats_of(messages: &[Message<'_>]) -> ImportStats {
        let mut stats = ImportStats::default();
        for message in messages {
            let bytes = record(0, message);
            stats.add_record(&RecordView::parse(&bytes, BodyCrc::Check).unwrap(), Millis(1000));
        }
        stats
    }

    /// Returns `missing_offsets` and `offset_restarts` for one queue whose messages have these queue offsets.
    fn offset_anomalies(offsets: &[i64]) -> (u64, u64) {
        let messages: Vec<Message<'_>> =
            offsets.iter().map(|offset| Message { queue_offset: *offset, ..Message::default() }).collect();
        let stats = stats_of(&messages);
        assert_eq!((stats.messages, stats.topic_and_queue_counts()), (offsets.len() as u64, (1, 1)));
        (stats.missing_offsets, stats.offset_restarts)
    }

    #[test]
    fn offset_gaps_are_counted_from_the_first_present_offset() {
        assert_eq!(offset_anomalies(&[7, 8, 9]), (0, 0));
        assert_eq!(offset_anomalies(&[7, 10, 11, 13]), (3, 0));
        assert_eq!(offset_anomalies(&[7, 8, 0, 1]), (0, 1));
    }

    #[test]
    fn each_restart_of_a_queue_is_counted() {
        assert_eq!(offset_anomalies(&[7, 8, 0, 1, 0]), (0, 2));
        assert_eq!(offset_anomalies(&[0, 0]), (0, 1), "the queue had one message before it was recreated");
        assert_eq!(offset_anomalies(&[7, 0, 3]), (2, 1), "gaps are counted from the restart");
    }

    #[test]
    fn all_records_count_as_messages_and_only_future_timers_as_pending() {
        let prepared = Message { sys_flag: sys_flag::TRANSACTION_PREPARED, queue_offset: 0, ..Message::default() };
        let timer = |due| Message { topic: topic_name::WHEEL_TIMER, properties: due, ..Message::default() };
        let stats = stats_of(&[
            Message::default(),
            prepared,
            timer("TIMER_OUT_MS\u{1}1001\u{2}"),
            timer("TIMER_OUT_MS\u{1}999\u{2}"),
        ]);
        assert_eq!((stats.messages, stats.pending_timers, stats.topic_and_queue_counts()), (4, 1, (2, 2)));
        assert_eq!(stats.store_time_range, Some((Millis(2), Millis(2))));
    }
}
