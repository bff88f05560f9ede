//! Commit log records that delete lite topics (lightweight sub-topics of a parent topic). Only the leader (master)
//! writes them. Every replica applies them when it builds its consume queues from the log, in dispatch and in recovery.
//! All replicas therefore have the same lite topics, regardless of their clocks.
//!
//! Such a record is a message in queue [`LITE_DELETIONS_QUEUE`] of the system topic [`topic_name::LITE_JOURNAL`]. Its
//! body has one [`LiteDeletion`] on each line. Java brokers and older mqcontainer releases store the record but
//! ignore it, and keep expiring lite topics on their own.

use std::fmt;
use std::sync::Arc;

use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::{lite, topic_name};

use super::lmq::LMQ_QUEUE_ID;
use super::queue::OffsetSource;
use super::table::QueueTable;
use crate::record::corruption;

/// The queue of [`topic_name::LITE_JOURNAL`] that holds these records.
pub const LITE_DELETIONS_QUEUE: QueueId = QueueId(0);

/// One deletion, which is one line in the body of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteDeletion<'a> {
    /// A lite topic has expired. The deletion is ignored if the queue received a message between the expiry decision
    /// and this record.
    Expired {
        /// The name of its queue.
        queue: &'a str,
        /// The queue's max offset when the expiry was decided.
        end: QueueOffset,
    },
    /// This parent topic was deleted, and all its lite topics with it.
    Parent(&'a str),
}

impl<'a> LiteDeletion<'a> {
    /// Parses the deletions in the body of a record. Unknown lines, which a later release may add, are skipped.
    pub fn parse_all(body: &'a [u8]) -> impl Iterator<Item = LiteDeletion<'a>> {
        std::str::from_utf8(body).unwrap_or_default().lines().filter_map(LiteDeletion::parse)
    }

    fn parse(line: &'a str) -> Option<LiteDeletion<'a>> {
        match line.split_once(' ')? {
            ("expired", rest) => {
                let (end, queue) = rest.split_once(' ')?;
                // Reject a name that is not that of a lite queue.
                lite::split(queue)?;
                Some(LiteDeletion::Expired { queue, end: QueueOffset(end.parse().ok()?) })
            }
            ("parent", topic) => Some(LiteDeletion::Parent(topic)),
            _ => None,
        }
    }
}

impl fmt::Display for LiteDeletion<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LiteDeletion::Expired { queue, end } => write!(f, "expired {end} {queue}"),
            LiteDeletion::Parent(topic) => write!(f, "parent {topic}"),
        }
    }
}

/// Removes the queues that a record deletes. A corrupt record deletes nothing. Returns the name of each removed queue
/// and the number of entries that it held in memory. The caller must schedule the deletion of their files.
///
/// A master may already have appended later messages whose offsets continue a removed queue. That queue is then
/// recreated at those offsets instead of restarting at 0. Such messages can exist only if
/// `offset_source` is `Local` or `Inherited`, which means that this broker is the master.
pub(crate) fn apply(queues: &QueueTable, record: &RecordView<'_>, offset_source: OffsetSource) -> Vec<(String, usize)> {
    if record.topic != topic_name::LITE_JOURNAL
        || record.queue_id != LITE_DELETIONS_QUEUE
        || corruption::is_lost_message_placeholder(record)
    {
        return Vec::new();
    }
    let names = LiteDeletion::parse_all(record.body).flat_map(|deletion| match deletion {
        LiteDeletion::Expired { queue, end } => {
            let unchanged = queues.get(queue, LMQ_QUEUE_ID).filter(|queue| queue.range().max <= end);
            unchanged.map(|queue| Arc::clone(&queue.topic)).into_iter().collect()
        }
        LiteDeletion::Parent(topic) => queues.lite_queue_names(Some(topic)),
    });
    names.map(|name| (name.to_string(), queues.remove_during_dispatch(&name, offset_source))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_skips_unknown_lines_and_expiries_of_non_lite_topics() {
        let known = [LiteDeletion::Expired { queue: "%LMQ%$t$a b", end: QueueOffset(3) }, LiteDeletion::Parent("t")];
        let body = format!("{}\nexpired 3 orders\nexpired x %LMQ%$t$a\nrenamed a b\n{}\n", known[0], known[1]);
        assert_eq!(LiteDeletion::parse_all(body.as_bytes()).collect::<Vec<_>>(), known);
    }
}
