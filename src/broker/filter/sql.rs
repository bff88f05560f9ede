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
use crate::store::{Batch, GetStatus, Patience, Read, ReadError, ReadRequest, View};

use super::budget::FilterBudget;
use crate::broker::error::Error;

/// Messages that one pull passes over at most before its consumer is told.
pub const MESSAGES_MAX: i64 = 10_000;

/// One read looks at so many of them at most, then others have their turn.
const READ_MESSAGES_MAX: i64 = 1_000;

/// Bytes that a read collects before it is enough, as in Java's `maxTransferBytesOnMessageInMemory`.
const ENOUGH_BYTES: usize = 256 * 1024;

/// A pull that is not held looks for so long at most: clients give up after 30 s.
pub const UNHELD_MILLIS: i64 = 5_000;

/// Bytes of the expressions that are kept; when there are more, those in use are read again.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// Parsing one byte of an expression costs as much as hashing this many for a cache lookup.
const PARSE_COST: usize = 16;

/// The work on expressions after which a turn of the broker ends: that of parsing 32 KiB.
const TURN_COST_MAX: usize = PARSE_COST * (32 << 10);

/// Characters of an expression in the log.
const SHOWN_MAX: usize = 200;

/// What a pull looks for, and how far it may still go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    filter: Arc<Filter>,
    messages_left: i64,
    until: Moment,
}

impl Search {
    /// A search that has not begun.
    #[must_use]
    pub fn new(filter: Arc<Filter>, until: Moment) -> Search {
        Search { filter, messages_left: MESSAGES_MAX, until }
    }

    /// Passes over messages; whether it may go on behind them.
    pub fn pass(&mut self, now: Moment, messages: i64) -> bool {
        self.messages_left -= messages;
        self.messages_left > 0 && now < self.until
    }

    /// Whether it has passed over any.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.messages_left < MESSAGES_MAX
    }

    /// Reads up to `wanted` matching messages from `start`. Without patience this may end early, with what was found by then.
    pub(in crate::broker) fn read(
        &self,
        view: &View,
        topic: &str,
        queue: QueueId,
        start: QueueOffset,
        wanted: usize,
        patience: Patience,
    ) -> Result<Batch, ReadError> {
        let (mut records, mut lengths) = (Vec::new(), Vec::new());
        let mut last: Option<Read> = None;
        let mut budget = FilterBudget::new(patience);
        let messages_max = READ_MESSAGES_MAX.min(self.messages_left);
        loop {
            let from = last.as_ref().map_or(start, |read| read.next);
            let request = ReadRequest {
                topic,
                queue,
                from,
                max_messages: (wanted - lengths.len()).min(usize::try_from(messages_max - (from - start)).unwrap_or(1)),
                max_bytes: ENOUGH_BYTES,
                filter: None,
            };
            let batch = match (view.read_batch(&request, patience), last) {
                (Ok(batch), _) if has_moved(&batch.read, from) => batch,
                (batch, None) => return batch,
                (_, Some(read)) => return Ok(found(read, records, lengths)),
            };
            let next = self.sift(&batch, from, &mut budget, &mut records, &mut lengths)?;
            let read = Read { next, ..batch.read };
            // With less than half of the room left, a read would be for few messages.
            let is_enough = lengths.len() * 2 >= wanted || records.len() >= ENOUGH_BYTES;
            if is_enough || budget.is_spent() || read.next - start >= messages_max {
                return Ok(found(read, records, lengths));
            }
            last = Some(read);
        }
    }

    /// Keeps the wanted records of a batch that was read at `from`, while the budget lasts. Returns the next offset.
    fn sift(
        &self,
        batch: &Batch,
        from: QueueOffset,
        budget: &mut FilterBudget,
        records: &mut Vec<u8>,
        lengths: &mut Vec<usize>,
    ) -> Result<QueueOffset, ReadError> {
        let mut rest = &batch.records[..];
        for (examined, length) in (1..).zip(&batch.lengths) {
            let (record, behind) = rest.split_at(*length);
            rest = behind;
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
fn has_moved(read: &Read, from: QueueOffset) -> bool {
    let is_inside =
        matches!(read.status, GetStatus::Found | GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving);
    is_inside && read.next > from
}

fn found(last: Read, records: Vec<u8>, lengths: Vec<usize>) -> Batch {
    let status = if lengths.is_empty() { GetStatus::NoMatchedMessage } else { GetStatus::Found };
    Batch { read: Read { status, bytes: records.len(), ..last }, records: records.into(), lengths }
}

/// The expressions of subscriptions, each read once.
#[derive(Debug, Default)]
pub struct Filters {
    known: HashMap<String, Arc<Filter>>,
    bytes: usize,
    /// The work on expressions in the present turn.
    turn_cost: usize,
}

impl Filters {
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
                let filter = self.read(expression);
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
    pub fn is_turn_spent(&self) -> bool {
        self.turn_cost >= TURN_COST_MAX
    }

    fn read(&mut self, expression: &str) -> Result<Arc<Filter>, SyntaxError> {
        if let Some(filter) = self.known.get(expression) {
            return Ok(Arc::clone(filter));
        }
        self.turn_cost += PARSE_COST * expression.len();
        let filter = Arc::new(Filter::parse(expression)?);
        if let Some(characters) = filter.ignored_from() {
            let expression: String = expression.chars().take(SHOWN_MAX).collect();
            tracing::warn!(
                expression,
                characters,
                "of a consumer's SQL92 expression only so many characters count, as in Java"
            );
        }
        if self.bytes + expression.len() > KEPT_BYTES_MAX {
            (self.known, self.bytes) = (HashMap::new(), 0);
        }
        self.bytes += expression.len();
        self.known.insert(expression.to_owned(), Arc::clone(&filter));
        Ok(filter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_ends_after_its_messages_or_its_time() {
        let search = || Search::new(Arc::new(Filter::parse("a = 1").unwrap()), Moment(10));
        let (mut one, mut other) = (search(), search());
        assert!(!one.has_passed());
        assert!(one.pass(Moment(9), MESSAGES_MAX - 1) && one.has_passed());
        assert!(!one.pass(Moment(9), 1));
        assert!(!other.pass(Moment(10), 1));
    }

    #[test]
    fn expressions_are_read_once_as_long_as_there_is_room() {
        let mut filters = Filters::default();
        let mut find = |expression: &str| filters.find(true, "SQL92", expression).unwrap().unwrap();
        let first = find("a = 1");
        assert!(Arc::ptr_eq(&first, &find("a = 1")));
        for number in 0..=KEPT_BYTES_MAX / 60_000 {
            find(&format!("a = {number}{}", " ".repeat(60_000)));
        }
        assert!(!Arc::ptr_eq(&first, &find("a = 1")));
        assert!(filters.bytes <= KEPT_BYTES_MAX && filters.known.len() < 10);
    }
}
