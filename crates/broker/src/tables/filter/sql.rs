//! SQL92 filtering for pulls. It reads whole records, because only they hold the properties (Java:
//! `ExpressionMessageFilter`).
//!
//! - If some messages match, the pull gets them.
//! - If none match, the pull reads on. After `SKIPPED_MESSAGES_MAX` skipped messages, or at its deadline, it gets an
//!   empty response with the offset at which to continue.
//! - If there are no new messages, a long poll is suspended and reads again when one arrives.
//!
//! A consumer with a selective filter therefore gets few responses, and never a message that does not match. The work
//! that one turn may spend on parsing expressions is limited too.

use std::collections::HashMap;
use std::sync::Arc;

use mqcontainer_protocol::filter::is_tag_type;
use mqcontainer_protocol::ids::{Moment, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::sql92::{Filter, SyntaxError};
use mqcontainer_store::{GetStatus, ReadBatch, ReadError, ReadMode, ReadRequest, ReadResult, View};

use super::budget::FilterBudget;
use crate::basics::error::Error;

/// The maximum number of messages that a pull skips before the consumer is sent the next offset.
pub(crate) const SKIPPED_MESSAGES_MAX: i64 = 10_000;

/// The maximum number of messages that one read examines before other tasks get to run.
const READ_MESSAGES_MAX: i64 = 1_000;

/// A read ends once it has collected this many bytes (Java: `maxTransferBytesOnMessageInMemory`).
const READ_BYTES_TARGET: usize = 256 * 1024;

/// The maximum search time of a pull without long polling. Clients time out after 30 s.
pub(crate) const SHORT_POLL_SEARCH_MILLIS: i64 = 5_000;

/// The maximum total size of cached expressions. Beyond it the cache is cleared, and those in use are parsed again.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// The cost of parsing one byte of an expression. Hashing one byte for a cache lookup costs 1.
const PARSE_COST_PER_BYTE: usize = 16;

/// The cost of lookups and parsing after which a turn accepts no more requests. It equals the cost of parsing 32 KiB.
const TURN_COST_MAX: usize = PARSE_COST_PER_BYTE * (32 << 10);

/// A pull's search for matching messages: its filter, how many more messages it may skip, and its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlSearch {
    filter: Arc<Filter>,
    skips_left: i64,
    deadline: Moment,
}

impl SqlSearch {
    /// Creates a search that has not skipped any messages.
    #[must_use]
    pub fn new(filter: Arc<Filter>, deadline: Moment) -> SqlSearch {
        SqlSearch { filter, skips_left: SKIPPED_MESSAGES_MAX, deadline }
    }

    /// Adds `messages` to the number of skipped messages, and returns whether the search may continue.
    pub(crate) fn record_skipped(&mut self, now: Moment, messages: i64) -> bool {
        self.skips_left -= messages;
        self.skips_left > 0 && now < self.deadline
    }

    /// Returns whether any message has been skipped.
    #[must_use]
    pub(crate) fn has_skipped(&self) -> bool {
        self.skips_left < SKIPPED_MESSAGES_MAX
    }

    /// Reads up to `max_matches` matching messages from `start`. A `CacheOnly` read may end early with the matches so
    /// far, when it reaches records that are not in the page cache.
    pub(crate) fn read(
        &self,
        view: &View,
        topic: &str,
        queue: QueueId,
        start: QueueOffset,
        max_matches: usize,
        read_mode: ReadMode,
    ) -> Result<ReadBatch, ReadError> {
        let (mut records, mut lengths) = (Vec::new(), Vec::new());
        let mut last_read: Option<ReadResult> = None;
        let mut budget = FilterBudget::new(read_mode);
        let messages_max = READ_MESSAGES_MAX.min(self.skips_left);
        loop {
            let from = last_read.as_ref().map_or(start, |read| read.next);
            let request = ReadRequest {
                topic,
                queue,
                from,
                max_messages: (max_matches - lengths.len())
                    .min(usize::try_from(messages_max - (from - start)).unwrap_or(1)),
                max_bytes: READ_BYTES_TARGET,
                filter: None,
            };
            let batch = match (view.read_batch(&request, read_mode), last_read) {
                (Ok(batch), _) if has_advanced(&batch.result, from) => batch,
                // The read failed or made no progress. If it was the first read, its result is returned unchanged.
                // Otherwise the matches of the earlier reads are returned.
                (result, None) => return result,
                (_, Some(read)) => return Ok(filtered_batch(read, records, lengths)),
            };
            let next = self.filter_batch(&batch, &request, &mut budget, &mut records, &mut lengths)?;
            let read = ReadResult { next, ..batch.result };
            // Half of `max_matches` is enough. Each read fetches only as many messages as there are matches still
            // missing, so filling the rest would take many small reads.
            let is_enough = lengths.len() * 2 >= max_matches || records.len() >= READ_BYTES_TARGET;
            if is_enough || budget.is_spent() || read.next - start >= messages_max {
                return Ok(filtered_batch(read, records, lengths));
            }
            last_read = Some(read);
        }
    }

    /// Appends the matching records of `batch`, the result of `request`, to `records` and their sizes to `lengths`.
    /// Stops early once `budget`, the limit on the filtering work of one read, is spent. Returns the queue offset at
    /// which the next read starts.
    fn filter_batch(
        &self,
        batch: &ReadBatch,
        request: &ReadRequest<'_>,
        budget: &mut FilterBudget,
        records: &mut Vec<u8>,
        lengths: &mut Vec<usize>,
    ) -> Result<QueueOffset, ReadError> {
        let mut rest = &batch.records[..];
        for (examined_count, length) in (1..).zip(&batch.lengths) {
            let (record, remaining) = rest.split_at(*length);
            rest = remaining;
            let Ok(record_view) = RecordView::parse(record, BodyCrc::Trust) else { continue };
            if budget.evaluate_and_charge(&self.filter, &record_view)? {
                records.extend_from_slice(record);
                lengths.push(*length);
            }
            if budget.is_spent() {
                // The next read continues after this record. The queue offset in the record may be corrupt, because no
                // checksum covers it. Clamp the result to the batch's range.
                let offset = mqcontainer_protocol::lmq::offset_in(&record_view, request.topic);
                return Ok((offset + 1).max(request.from + examined_count).min(batch.result.next));
            }
        }
        Ok(batch.result.next)
    }
}

/// Returns whether a read moved past at least one message, matching or not.
fn has_advanced(read: &ReadResult, from: QueueOffset) -> bool {
    let is_within_queue =
        matches!(read.status, GetStatus::Found | GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving);
    is_within_queue && read.next > from
}

fn filtered_batch(last_read: ReadResult, records: Vec<u8>, lengths: Vec<usize>) -> ReadBatch {
    let status = if lengths.is_empty() { GetStatus::NoMatchedMessage } else { GetStatus::Found };
    ReadBatch { result: ReadResult { status, bytes: records.len(), ..last_read }, records: records.into(), lengths }
}

/// A cache of parsed SQL92 expressions.
#[derive(Debug, Default)]
pub(crate) struct FilterCache {
    by_expression: HashMap<String, Arc<Filter>>,
    expression_bytes: usize,
    /// The cost of lookups and parsing in the current turn.
    turn_cost: usize,
}

impl FilterCache {
    /// Returns the filter of a subscription, or `None` for a tag expression. `is_sql_enabled` is
    /// `enablePropertyFilter`.
    ///
    /// # Errors
    /// Fails if the expression type is unknown or disabled, or the expression cannot be parsed.
    pub(crate) fn get_or_parse_filter(
        &mut self,
        is_sql_enabled: bool,
        kind: &str,
        expression: &str,
    ) -> Result<Option<Arc<Filter>>, Error> {
        let unsupported = |reason| Err(Error::FilterUnsupported { kind: kind.to_owned(), reason });
        self.turn_cost += expression.len();
        match kind {
            _ if is_tag_type(Some(kind)) => Ok(None),
            "SQL92" if is_sql_enabled => {
                let filter = self.get_or_parse(expression);
                filter.map(Some).map_err(|error| Error::SubscriptionIllegal { reason: error.to_string() })
            }
            "SQL92" => unsupported("its enablePropertyFilter is false"),
            _ => unsupported("the supported types are TAG and SQL92"),
        }
    }

    /// Starts to count the work of a new turn.
    pub(crate) fn begin_turn(&mut self) {
        self.turn_cost = 0;
    }

    /// Whether this turn has done so much work on expressions that further requests must wait for the next one.
    #[must_use]
    pub(crate) fn is_turn_budget_spent(&self) -> bool {
        self.turn_cost >= TURN_COST_MAX
    }

    fn get_or_parse(&mut self, expression: &str) -> Result<Arc<Filter>, SyntaxError> {
        if let Some(filter) = self.by_expression.get(expression) {
            return Ok(Arc::clone(filter));
        }
        self.turn_cost += PARSE_COST_PER_BYTE * expression.len();
        let filter = Arc::new(Filter::parse(expression)?);
        if self.expression_bytes + expression.len() > CACHE_BYTES_MAX {
            (self.by_expression, self.expression_bytes) = (HashMap::new(), 0);
        }
        self.expression_bytes += expression.len();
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
        let (mut by_count, mut by_deadline) = (search(), search());
        assert!(!by_count.has_skipped());
        assert!(by_count.record_skipped(Moment(9), SKIPPED_MESSAGES_MAX - 1) && by_count.has_skipped());
        assert!(!by_count.record_skipped(Moment(9), 1));
        assert!(!by_deadline.record_skipped(Moment(10), 1));
    }

    #[test]
    fn expressions_are_cached_until_the_cache_is_full() {
        let mut filters = FilterCache::default();
        let mut get_filter =
            |expression: &str| filters.get_or_parse_filter(true, "SQL92", expression).unwrap().unwrap();
        let first = get_filter("a = 1");
        assert!(Arc::ptr_eq(&first, &get_filter("a = 1")));
        for number in 0..=CACHE_BYTES_MAX / 60_000 {
            get_filter(&format!("a = {number}{}", " ".repeat(60_000)));
        }
        assert!(!Arc::ptr_eq(&first, &get_filter("a = 1")));
        assert!(filters.expression_bytes <= CACHE_BYTES_MAX && filters.by_expression.len() < 10);
    }
}
