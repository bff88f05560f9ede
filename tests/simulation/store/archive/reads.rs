//! Compares a replica's reads with the history. A read may fail while the replica reports trouble. It may never skip a
//! message that the replica must have, or return one that is hidden, lost or altered.

use bytes::Bytes;
use mqcontainer_protocol::headers::offset::Boundary;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::{FloorLimits, KeyQuery, ReadError, ReadMode, ReadRequest, ScanLimit, View};

use super::history::{History, Message};
use super::world::{QUEUES, TOPICS, World};

/// The ways to read a queue in order.
#[derive(Clone, Copy, Debug)]
pub enum Walk {
    Pull,
    Scan,
}

/// Reads one topic on one replica.
pub struct TopicReader<'w> {
    history: &'w History,
    view: View,
    member: usize,
    topic: &'static str,
    /// The messages before this position must be hidden.
    floor: PhysicalOffset,
    /// The messages before this position may be hidden.
    highest_floor: PhysicalOffset,
    /// A replica that lacks manifests holds reads back only for the topics that are archived now. It may therefore skip
    /// the archived messages of a topic that has lost its retention.
    may_lack_archive: bool,
}

struct Batch {
    records: Vec<Bytes>,
    next: QueueOffset,
}

impl<'w> TopicReader<'w> {
    fn messages(&self) -> impl Iterator<Item = &'w Message> {
        let dispatched = self.view.dispatched();
        self.history.messages.iter().filter(move |it| it.topic == self.topic && it.position < dispatched)
    }

    fn is_in_log(&self, message: &Message) -> bool {
        message.position >= self.view.log_range().0
    }

    fn is_required(&self, message: &Message) -> bool {
        message.position >= self.highest_floor
            && (message.must_be_archived && !self.may_lack_archive || self.is_in_log(message))
    }

    fn describe(&self, message: &Message) -> String {
        let Message { topic, queue, offset, position, .. } = message;
        let log = self.view.log_range();
        format!("message {topic}/{queue}/{offset} at {position} on n{}, whose log is {log:?}", self.member)
    }

    /// Returns the message whose record a read has returned.
    fn identify(&self, record: &Bytes) -> &'w Message {
        let position = RecordView::parse(record, BodyCrc::Check).unwrap().physical_offset;
        let message = self.history.message_at(position).filter(|message| message.record == record);
        let message = message.unwrap_or_else(|| panic!("n{} serves a foreign record at {position}", self.member));
        assert_eq!(message.topic, self.topic);
        assert!(position >= self.floor, "{} has returned from below the floor {}", self.describe(message), self.floor);
        message
    }

    fn read(&self, queue: QueueId, from: QueueOffset, walk: Walk) -> Result<Batch, ReadError> {
        let topic = self.topic;
        Ok(match walk {
            Walk::Pull => {
                let request = ReadRequest { topic, queue, from, max_messages: 5, max_bytes: 1 << 20, filter: None };
                let result = self.view.read(&request, ReadMode::Blocking)?;
                Batch { records: result.messages, next: result.next }
            }
            Walk::Scan => {
                let limit = ScanLimit { messages: 5, bytes: 1 << 20 };
                let scan = self.view.scan_queue(topic, queue, from, limit, ReadMode::Blocking)?;
                Batch { records: scan.entries.into_iter().filter_map(|entry| entry.record).collect(), next: scan.next }
            }
        })
    }

    /// Reads a queue from offset 0, as a consumer would, and returns its messages.
    pub fn walk(&self, queue: QueueId, walk: Walk) -> Result<Vec<&'w Message>, ReadError> {
        let mut required = self.messages().filter(|it| it.queue == queue && self.is_required(it)).peekable();
        let range = self.view.queue_range(self.topic, queue);
        if let Some(first) = required.peek() {
            assert!(range.min <= first.offset, "the min offset {} is above {}", range.min, self.describe(first));
        }
        let mut found = Vec::new();
        let mut from = QueueOffset(0);
        loop {
            let batch = self.read(queue, from, walk)?;
            for message in batch.records.iter().map(|record| self.identify(record)) {
                let is_in_place = message.queue == queue && (from..batch.next).contains(&message.offset);
                assert!(is_in_place, "a {walk:?} from {from} returns {}", self.describe(message));
                required.next_if(|next| next.position == message.position);
                found.push(message);
            }
            // An incomplete follower does not know a queue that has no message in its log, and shows it as empty.
            let is_unknown = range.max.0 == 0 && self.view.archive_status().is_some_and(|it| it.is_incomplete);
            if let Some(skipped) = required.peek().filter(|next| next.offset < batch.next || batch.next <= from) {
                assert!(is_unknown, "a {walk:?} from {from} to {} skips {}", batch.next, self.describe(skipped));
            }
            if batch.next <= from {
                assert!(found.is_sorted_by(|a, b| a.offset < b.offset), "a {walk:?} repeats or reorders messages");
                return Ok(found);
            }
            from = batch.next;
        }
    }

    fn first_from(&self, queue: QueueId, from: QueueOffset) -> Result<Option<QueueOffset>, ReadError> {
        Ok(self.walk(queue, Walk::Pull)?.into_iter().map(|message| message.offset).find(|offset| *offset >= from))
    }

    /// Looks a message up by its commit log offset, its key and its store time.
    fn look_up(&self, message: &Message) -> Result<(), ReadError> {
        let Message { topic, queue, offset, store_time, .. } = *message;
        let is_required = self.is_required(message);
        let check = |kind: &str, record: Option<Bytes>| {
            let found = record.map(|record| self.identify(&record).position);
            let is_right = found.map_or(!is_required, |position| position == message.position);
            assert!(is_right, "a lookup by {kind} finds {found:?} for {}", self.describe(message));
        };
        check("offset", self.view.message_at(message.position, ReadMode::Blocking)?.into_record());
        let query =
            KeyQuery { topic, key: &message.key, is_tag: false, max: 8, begin: Millis(0), end: Millis(i64::MAX) };
        check("key", self.view.query_key_with_archive(&query)?.records.pop());
        if is_required && self.view.queue_range(topic, queue).max.0 > 0 {
            for boundary in [Boundary::Lower, Boundary::Upper] {
                let found = self.view.offset_by_time(topic, queue, store_time, boundary, ReadMode::Blocking)?;
                // While a file is being deleted, the result can be an expired message directly before the right one.
                let is_right = found == offset
                    || boundary == Boundary::Lower && found < offset && self.first_from(queue, found)? == Some(offset);
                assert!(is_right, "a search by time ({boundary:?}) finds {found} for {}", self.describe(message));
            }
        }
        Ok(())
    }
}

impl World {
    pub fn reader(&self, member: usize, topic: &'static str) -> TopicReader<'_> {
        let view = self.members[member].view();
        let floor = self.history.floor(topic, view.dispatched());
        let highest_floor = self.history.highest_floor(topic);
        let status = view.archive_status().unwrap_or_default();
        // A new replica learns from another that an archive exists, and faults can delay that.
        let may_be_unaware = !view.uses_archive() && self.actions_left > 0;
        let may_lack_archive = (status.is_incomplete || status.damaged_objects > 0 || may_be_unaware)
            && !status.is_missing
            && !self.policy.0.contains_key(topic);
        TopicReader { history: &self.history, view, member, topic, floor, highest_floor, may_lack_archive }
    }

    pub fn check_random_reads(&mut self, member: usize) {
        let topic = TOPICS[self.rng.index(TOPICS.len())];
        let queue = QueueId(self.rng.below(QUEUES as u64) as i32);
        let walk = if self.rng.percent(50) { Walk::Pull } else { Walk::Scan };
        let random = self.rng.next() as usize;
        self.coverage.record_if(self.members[member].is_incomplete(), "reads of an incomplete replica");
        self.tolerate_failure(member, self.check_queue(member, topic, queue, walk));
        let reader = self.reader(member, topic);
        let messages: Vec<_> = reader.messages().collect();
        if let Some(message) = messages.get(random % messages.len().max(1)) {
            self.tolerate_failure(member, self.check_lookups(&reader, message));
        }
    }

    fn tolerate_failure<T>(&self, member: usize, result: Result<T, ReadError>) -> Option<T> {
        if let Err(error) = &result {
            let status = self.members[member].view().archive_status().unwrap_or_default();
            assert!(status.is_impaired(), "a read on n{member} fails although its archive seems healthy: {error}");
            self.coverage.record("reads that failed");
            self.coverage.record_if(status.damaged_objects > 0, "reads that found damage");
        }
        result.ok()
    }

    fn check_queue(&self, member: usize, topic: &'static str, queue: QueueId, walk: Walk) -> Result<(), ReadError> {
        let reader = self.reader(member, topic);
        let has_bucket = self.members[member].process.as_ref().is_some_and(|process| process.has_bucket);
        let situation = if has_bucket { "messages pulled from a bucket" } else { "messages pulled from a directory" };
        for message in reader.walk(queue, walk)? {
            self.coverage.record_if(!reader.is_in_log(message), situation);
        }
        Ok(())
    }

    fn check_lookups(&self, reader: &TopicReader<'_>, message: &Message) -> Result<(), ReadError> {
        reader.look_up(message)?;
        self.coverage
            .record_if(reader.is_required(message) && !reader.is_in_log(message), "archived messages looked up");
        self.coverage.record_if(message.position < reader.floor, "hidden messages looked up");
        Ok(())
    }

    /// Reads everything on every member. No read may fail.
    pub fn check_all_reads(&self) {
        for member in 0..self.members.len() {
            for topic in TOPICS {
                for queue in (0..QUEUES).map(QueueId) {
                    self.check_queue(member, topic, queue, Walk::Pull).unwrap();
                    self.check_queue(member, topic, queue, Walk::Scan).unwrap();
                }
                let reader = self.reader(member, topic);
                reader.messages().step_by(5).for_each(|message| self.check_lookups(&reader, message).unwrap());
            }
        }
    }

    /// Searches the floor for `limits` on the leader, checks that it hides exactly what they require, and appends it.
    pub fn enforce_limits(&mut self, topic: &'static str, limits: FloorLimits) {
        let end = self.flush_leader();
        let leader = self.leader.unwrap();
        let reader = self.reader(leader, topic);
        let Some(found) = self.tolerate_failure(leader, reader.view.find_floor(topic, limits, end)).flatten() else {
            return;
        };
        // A search ignores the failure of a read that only its count needs.
        let is_count_exact = reader.view.archive_status().is_none_or(|status| !status.is_impaired());
        let queues: Result<Vec<_>, _> = (0..QUEUES).map(|queue| reader.walk(QueueId(queue), Walk::Scan)).collect();
        let Some(queues) = self.tolerate_failure(leader, queues) else { return };
        let mut messages = queues.concat();
        messages.sort_by_key(|message| message.position);
        let mut bytes = 0;
        let kept = messages.iter().rev().take_while(|message| {
            bytes += message.record.len() as i64;
            limits.bytes_to_keep.is_none_or(|limit| bytes <= limit) && Some(message.store_time) >= limits.stored_before
        });
        let expired = messages.len() - kept.count();
        let hidden = messages.partition_point(|message| message.position < found.position);
        // A store whose clock has gone back and forth may take correct dates for wrong ones, and then hides less.
        let may_be_late = self.members[leader].has_had_wrong_clock && limits.stored_before.is_some();
        let is_right = hidden == expired || may_be_late && hidden < expired;
        assert!(is_right, "the floor {found:?} of {topic} hides {hidden} instead of {expired} for {limits:?}");
        assert!(found.messages == hidden as i64 || !is_count_exact, "the floor {found:?} of {topic} hides {hidden}");
        let situation = match limits.bytes_to_keep {
            Some(_) => "floors by size within the archive",
            None => "floors by age within the archive",
        };
        self.coverage.record_if(hidden > 0 && found.position < reader.view.log_range().0, situation);
        if hidden > 0 {
            self.append_floor(topic, found.position);
        }
    }
}
