//! Pulls that look for messages by their properties, which only the records have (Java: `ExpressionMessageFilter`).
//!
//! ```text
//! pull --read--> some of them are wanted: answered
//!        ^  |--> none: goes on behind them, up to MESSAGES_MAX; then its consumer is told how far it is
//!        |  '--> nothing new: held
//!        '-- a message comes --'
//! ```
//!
//! So a consumer that wants little hears little, and never of a message that it does not want.

use std::collections::HashMap;
use std::sync::Arc;

use crate::protocol::filter::is_tag_type;
use crate::protocol::ids::{Moment, QueueId, QueueOffset};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::sql92::{Filter, SyntaxError};
use crate::store::{GetStatus, ReadBatch, ReadError, ReadMode, ReadRequest, ReadResult, View};

use super::budget::FilterBudget;
use crate::broker::error::Error;

/// Messages that one pull passes over at most before its consumer is told.
pub const SKIPPED_MESSAGES_MAX: i64 = 10_000;

/// One read looks at so many of them at most, then others have their turn.
const READ_MESSAGES_MAX: i64 = 1_000;

/// Bytes that a read collects before it is enough, as in Java's `maxTransferBytesOnMessageInMemory`.
const READ_BYTES_TARGET: usize = 256 * 1024;

/// A pull that is not held looks for so long at most: clients give up after 30 s.
pub const UNSUSPENDED_SEARCH_MILLIS: i64 = 5_000;

/// Bytes of the expressions that are kept; when there are more, those in use are read again.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// Parsing one byte of an expression costs as much as hashing this many for a cache lookup.
const PARSE_COST: usize = 16;

/// The work on expressions after which a turn of the broker ends: that of parsing 32 KiB.
const TURN_COST_MAX: usize = PARSE_COST * (32 << 10);

/// Characters of an expression in the log.
const LOGGED_CHARS_MAX: usize = 200;

/// What a pull looks for, and how far it may still go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlSearch {
    filter: Arc<Filter>,
    messages_left: i64,
    deadline: Moment,
}

impl SqlSearch {
    /// A search that has not begun.
    #[must_use]
    pub fn new(filter: Arc<Filter>, deadline: Moment) -> SqlSearch {
        SqlSearch { filter, messages_left: SKIPPED_MESSAGES_MAX, deadline }
    }

    /// Passes over messages; whether it may go on behind them.
    pub fn skip(&mut self, now: Moment, messages: i64) -> bool {
        self.messages_left -= messages;
        self.messages_left > 0 && now < self.deadline
    }

    /// Whether it has passed over any.
    #[must_use]
    pub fn has_skipped(&self) -> bool {
        self.messages_left < SKIPPED_MESSAGES_MAX
    }

    /// Reads up to `wanted` matching messages from `start`. Without patience this may end early, with what was found by then.
    pub(in crate::broker) fn read(
        &self,
        view: &View,
        topic: &str,
        queue: QueueId,
        start: QueueOffset,
        max_matches: usize,
        read_mode: ReadMode,
    ) -> Result<ReadBatch, ReadError> {
        let (mut records, mut lengths) = (Vec::new(), Vec::new());
        let mut last: Option<ReadResult> = None;
        let mut budget = FilterBudget::new(read_mode);
        let messages_max = READ_MESSAGES_MAX.min(self.messages_left);
        loop {
            let from = last.as_ref().map_or(start, |read| read.next);
            let request = ReadRequest {
                topic,
                queue,
                from,
                max_messages: (max_matches - lengths.len())
                    .min(usize::try_from(messages_max - (from - start)).unwrap_or(1)),
                max_bytes: READ_BYTES_TARGET,
                filter: None,
            };
            let batch = match (view.read_batch(&request, read_mode), last) {
                (Ok(batch), _) if has_advanced(&batch.read, from) => batch,
                (batch, None) => return batch,
                (_, Some(read)) => return Ok(filtered_batch(read, records, lengths)),
            };
            let next = self.filter_batch(&batch, from, &mut budget, &mut records, &mut lengths)?;
            let read = ReadResult { next, ..batch.read };
            // With less than half of the room left, a read would be for few messages.
            let is_enough = lengths.len() * 2 >= max_matches || records.len() >= READ_BYTES_TARGET;
            if is_enough || budget.is_spent() || read.next - start >= messages_max {
                return Ok(filtered_batch(read, records, lengths));
            }
            last = Some(read);
        }
    }

    /// Keeps the wanted records of a batch that was read at `from`, while the budget lasts. Returns the next offset.
    fn filter_batch(
        &self,
        batch: &ReadBatch,
        from: QueueOffset,
        budget: &mut FilterBudget,
        records: &mut Vec<u8>,
        lengths: &mut Vec<usize>,
    ) -> Result<QueueOffset, ReadError> {
        let mut rest = &batch.records[..];
        for (examined, length) in (1..).zip(&batch.lengths) {
            let (record, remaining) = rest.split_at(*length);
            rest = remaining;
            let Ok(view) = RecordView::parse(record, BodyCrc::Trust) else { continue };
            if budget.matches(&self.filter, &view)? {
                records.extend_from_slice(record);
                lengths.push(*length);
            }
            if budget.is_spent() {
                // No checksum covers the offset in the record, so it must not lead out of the batch.
                return Ok((view.queue_offset + 1).max(from + examined).min(batch.read.next));
            }
        }
        Ok(batch.read.next)
    }
}

/// Whether a read has seen messages, wanted or not, and says what comes behind them.
fn has_advanced(read: &ReadResult, from: QueueOffset) -> bool {
    let is_inside =
        matches!(read.status, GetStatus::Found | GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving);
    is_inside && read.next > from
}

fn filtered_batch(last: ReadResult, records: Vec<u8>, lengths: Vec<usize>) -> ReadBatch {
    let status = if lengths.is_empty() { GetStatus::NoMatchedMessage } else { GetStatus::Found };
    ReadBatch { read: ReadResult { status, bytes: records.len(), ..last }, records: records.into(), lengths }
}

/// The expressions of subscriptions, each read once.
#[derive(Debug, Default)]
pub struct FilterCache {
    by_expression: HashMap<String, Arc<Filter>>,
    bytes: usize,
    /// The work on expressions in the present turn.
    turn_cost: usize,
}

impl FilterCache {
    /// The filter of a subscription; none for tags. `is_enabled` is `enablePropertyFilter`.
    ///
    /// # Errors
    /// When it is another kind of expression, is switched off, or cannot be read.
    pub fn find(&mut self, is_enabled: bool, kind: &str, expression: &str) -> Result<Option<Arc<Filter>>, Error> {
        let unsupported = |reason| Err(Error::FilterUnsupported { kind: kind.to_owned(), reason });
        self.turn_cost += expression.len();
        match kind {
            _ if is_tag_type(Some(kind)) => Ok(None),
            "SQL92" if is_enabled => {
                let filter = self.get_or_parse(expression);
                filter.map(Some).map_err(|error| Error::SubscriptionIllegal { reason: error.to_string() })
            }
            "SQL92" => unsupported("its enablePropertyFilter is false"),
            _ => unsupported("there are TAG and SQL92"),
        }
    }

    /// Starts to count the work of a new turn.
    pub fn begin_turn(&mut self) {
        self.turn_cost = 0;
    }

    /// Whether this turn has done so much work on expressions that further requests must wait for the next one.
    #[must_use]
    pub fn is_turn_budget_spent(&self) -> bool {
        self.turn_cost >= TURN_COST_MAX
    }

    fn get_or_parse(&mut self, expression: &str) -> Result<Arc<Filter>, SyntaxError> {
        if let Some(filter) = self.by_expression.get(expression) {
            return Ok(Arc::clone(filter));
        }
        self.turn_cost += PARSE_COST * expression.len();
        let filter = Arc::new(Filter::parse(expression)?);
        if let Some(characters) = filter.ignored_from() {
            let expression: String = expression.chars().take(LOGGED_CHARS_MAX).collect();
            tracing::warn!(
                expression,
                characters,
                "of a consumer's SQL92 expression only so many characters count, as in Java"
            );
        }
        if self.bytes + expression.len() > CACHE_BYTES_MAX {
            (self.by_expression, self.bytes) = (HashMap::new(), 0);
        }
        self.bytes += expression.len();
        self.by_expression.insert(expression.to_owned(), Arc::clone(&filter));
        Ok(filter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_at_message_limit_or_deadline() {
        let search = || SqlSearch::new(Arc::new(Filter::parse("a = 1").unwrap()), Moment(10));
        let (mut one, mut other) = (search(), search());
        assert!(!one.has_skipped());
        assert!(one.skip(Moment(9), SKIPPED_MESSAGES_MAX - 1) && one.has_skipped());
        assert!(!one.skip(Moment(9), 1));
        assert!(!other.skip(Moment(10), 1));
    }

    #[test]
    fn expressions_are_cached_until_the_cache_is_full() {
        let mut filters = FilterCache::default();
        let mut find = |expression: &str| filters.find(true, "SQL92", expression).unwrap().unwrap();
        let first = find("a = 1");
        assert!(Arc::ptr_eq(&first, &find("a = 1")));
        for number in 0..=CACHE_BYTES_MAX / 60_000 {
            find(&format!("a = {number}{}", " ".repeat(60_000)));
        }
        assert!(!Arc::ptr_eq(&first, &find("a = 1")));
        assert!(filters.bytes <= CACHE_BYTES_MAX && filters.by_expression.len() < 10);
    }
}
