//! Limits the SQL92 filtering that one read may do.
//!
//! Clients control the size of both the filter expression and the message properties, so a limit on the number of
//! messages does not bound the work. A read ends when its budget is spent, and the broker continues with a new read
//! after other tasks have run.

use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_store::{ReadError, ReadMode};

/// The maximum work of one read, in the units of [`mqcontainer_protocol::sql92::Evaluation::cost`].
const READ_COST_MAX: usize = 500_000;

/// Reading this many bytes of a record costs one unit.
const RECORD_BYTES_PER_UNIT: usize = 8;

/// The work that one read has done.
#[derive(Debug)]
pub(crate) struct FilterBudget {
    cost_spent: usize,
    read_mode: ReadMode,
}

impl FilterBudget {
    /// Creates the budget for a new read.
    #[must_use]
    pub(crate) fn new(read_mode: ReadMode) -> FilterBudget {
        FilterBudget { cost_spent: 0, read_mode }
    }

    /// Whether the read must end before the next message.
    #[must_use]
    pub(crate) fn is_spent(&self) -> bool {
        self.cost_spent >= READ_COST_MAX
    }

    /// Returns whether a message matches the filter, and adds the cost of the evaluation to the work done.
    ///
    /// # Errors
    /// [`ReadError::WouldBlock`] if this message alone would exceed the budget of a `CacheOnly` read. Such a read runs
    /// on an async runtime thread and an evaluation cannot be interrupted, so the caller must repeat the read on the
    /// I/O pool.
    pub(crate) fn evaluate_and_charge(&mut self, filter: &Filter, record: &RecordView<'_>) -> Result<bool, ReadError> {
        let properties = record.properties_text();
        let evaluation = filter.prepare(&properties);
        // One message may meet the filters of many members.
        let is_too_costly = evaluation.cost() > READ_COST_MAX || self.cost_spent > 2 * READ_COST_MAX;
        if is_too_costly && self.read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        self.cost_spent = self
            .cost_spent
            .saturating_add(evaluation.cost())
            .saturating_add(record.bytes.len() / RECORD_BYTES_PER_UNIT);
        Ok(evaluation.matches())
    }
}
