//! Check-backs that reach no producer. They do not count, so their transactions stay open until a producer answers or an
//! operator gives them up.
//!
//! A check-back is a one-way request, so the only proof of its arrival is the producer's END_TRANSACTION, which may
//! leave the transaction undecided. gRPC clients send none in that case, so the Proxy does when it has passed the check-back on.

use mqcontainer_auth::RecordScope;
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::properties::key;

use super::Transactions;
use super::reader::StoredHalf;
use super::records;
use crate::basics::context::BrokerContext;

/// An unanswered check-back is repeated without a new copy until the log has grown by this much. Copies would fill the
/// disk during a long wait, but without any, the next master would have to replay the log from that half message on.
const REPLAYED_BYTES_MAX: i64 = 256 << 20;

impl Transactions {
    /// Records that a producer has answered the check-back of a half message without a decision.
    pub(crate) fn on_undecided(&mut self, offset: QueueOffset, physical: PhysicalOffset, scope: &RecordScope) {
        if self.table.get(offset).is_some_and(|half| half.physical == physical && scope.contains_topic(&half.topic)) {
            self.table.on_check_answered(offset);
        }
    }

    /// Begins to wait for the producer group of a due half message, if this broker's last check-back has reached nobody.
    /// Returns whether the round only has to repeat that check-back.
    pub(super) fn note_unanswered_check(&mut self, context: &BrokerContext, stored: &StoredHalf) -> bool {
        let Some(half) = self.table.get(stored.offset).filter(|half| half.has_unanswered_check && !half.is_replayed)
        else {
            return false;
        };
        let is_recent = context.view.dispatched() - half.physical < REPLAYED_BYTES_MAX;
        let group = records::property(&stored.message, key::PRODUCER_GROUP);
        if self.table.begin_wait(stored.offset, group) {
            tracing::warn!(broker = %context.label,
                "open transactions wait for producer group {group:?}, because no producer of it answers their \
                 check-backs. Start one and let it send a message to this broker, or give them up with {}",
                Advice::give_up_transactions(&context.identity.name, group));
        }
        is_recent
    }

    /// Returns the producer groups for which transactions wait, each with the number of those.
    pub(crate) fn awaited_groups(&self) -> impl Iterator<Item = (&str, u64)> {
        self.table.awaited_groups()
    }

    /// Gives up the transactions that wait for `group`, in a round that starts now. Returns their number.
    pub(crate) fn give_up_group(&mut self, context: &BrokerContext, group: &str) -> u64 {
        let count = self.table.give_up_group(group);
        if count > 0 {
            self.checker.begin_round_at(context.time.steady);
        }
        count
    }
}
