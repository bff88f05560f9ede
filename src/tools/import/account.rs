//! What an import meets on its way, for the operator. Pure.

use std::collections::HashMap;

use crate::protocol::ids::{Millis, QueueOffset};
use crate::protocol::properties::key;
use crate::protocol::record::RecordView;
use crate::protocol::sys_flag;
use crate::protocol::topic_name;

/// Counts over all records.
#[derive(Debug, Default)]
pub(super) struct Account {
    /// Messages, those before the entries included.
    pub(super) messages: u64,
    /// Bytes of their records.
    pub(super) bytes: u64,
    /// Entries that carry no message.
    pub(super) skipped: u64,
    /// Numbers that are missing within queues.
    pub(super) missing: u64,
    /// Numbers that went back: a topic was deleted and made anew.
    pub(super) restarts: u64,
    /// Messages of the timer wheel that are due later than now.
    pub(super) timers: u64,
    /// When the first and the last of them were stored.
    pub(super) times: Option<(Millis, Millis)>,
    /// By topic, by queue: the number that should come next.
    topics: HashMap<String, HashMap<i32, QueueOffset>>,
}

impl Account {
    /// One more record.
    pub(super) fn note(&mut self, record: &RecordView<'_>, now: Millis) {
        self.messages += 1;
        self.bytes += record.bytes.len() as u64;
        let first = self.times.map_or(record.store_timestamp, |(first, _)| first);
        self.times = Some((first, record.store_timestamp));
        if record.topic == topic_name::WHEEL_TIMER {
            let due = record.property(key::TIMER_OUT_MS).and_then(|due| due.parse().ok());
            self.timers += u64::from(due.is_some_and(|due| Millis(due) > now));
        }
        let transaction = sys_flag::transaction(record.sys_flag);
        if !matches!(transaction, sys_flag::TRANSACTION_PREPARED | sys_flag::TRANSACTION_ROLLBACK) {
            self.number(record.topic, record.queue_id.0, record.queue_offset);
        }
    }

    fn number(&mut self, topic: &str, queue: i32, found: QueueOffset) {
        // Looked up before it is made: most topics are known, and a name on the heap for each record is not wanted.
        if !self.topics.contains_key(topic) {
            self.topics.insert(topic.to_owned(), HashMap::new());
        }
        let Some(queues) = self.topics.get_mut(topic) else { return };
        let next = queues.entry(queue).or_insert(found);
        self.missing += u64::try_from(found.0.saturating_sub(next.0)).unwrap_or(0);
        self.restarts += u64::from(found < *next);
        *next = QueueOffset(found.0.saturating_add(1));
    }

    /// Topics and their queues.
    pub(super) fn queues(&self) -> (usize, usize) {
        (self.topics.len(), self.topics.values().map(HashMap::len).sum())
    }

    /// Topics that messages are of.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::dledger_entry::testing::{Message, record};
    use crate::protocol::record::BodyCrc;

    fn account(messages: &[Message<'_>]) -> Account {
        let mut account = Account::default();
        for message in messages {
            let bytes = record(0, message);
            account.note(&RecordView::parse(&bytes, BodyCrc::Check).unwrap(), Millis(1000));
        }
        account
    }

    fn numbered(offsets: &[i64]) -> (u64, u64) {
        let messages: Vec<Message<'_>> =
            offsets.iter().map(|offset| Message { queue_offset: *offset, ..Message::default() }).collect();
        let account = account(&messages);
        assert_eq!((account.messages, account.queues()), (offsets.len() as u64, (1, 1)));
        (account.missing, account.restarts)
    }

    #[test]
    fn numbers_are_counted_from_the_first_that_is_there() {
        assert_eq!(numbered(&[7, 8, 9]), (0, 0));
        assert_eq!(numbered(&[7, 10, 11, 13]), (3, 0));
        assert_eq!(numbered(&[7, 8, 0, 1]), (0, 1));
    }

    #[test]
    fn messages_without_a_number_and_timers_are_told_apart() {
        let prepared = Message { sys_flag: sys_flag::TRANSACTION_PREPARED, queue_offset: 0, ..Message::default() };
        let timer = |due| Message { topic: topic_name::WHEEL_TIMER, properties: due, ..Message::default() };
        let account = account(&[
            Message::default(),
            prepared,
            timer("TIMER_OUT_MS\u{1}1001\u{2}"),
            timer("TIMER_OUT_MS\u{1}999\u{2}"),
        ]);
        assert_eq!((account.messages, account.timers, account.queues()), (4, 1, (2, 2)));
        assert_eq!(account.times, Some((Millis(2), Millis(2))));
    }
}
