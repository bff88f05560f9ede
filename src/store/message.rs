//! What the store is given to append, and what it says of that.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::commit_log::prepared::PreparedMessages;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::record::{NewRecord, RecordView};
use crate::protocol::sys_flag;

/// A message to store.
#[derive(Clone, Debug)]
pub struct NewMessage {
    /// Topic; checked for use as a folder name, nothing else.
    pub topic: Arc<str>,
    /// Queue, not negative.
    pub queue: QueueId,
    /// The user's flag.
    pub flag: i32,
    /// Bits of `protocol::sys_flag`; the IPv6 bits are set here.
    pub sys_flag: i32,
    /// When the client made it.
    pub born: Millis,
    /// The client's address.
    pub born_host: SocketAddr,
    /// This broker's address.
    pub store_host: SocketAddr,
    /// How often a consumer gave it back.
    pub reconsume_times: i32,
    /// Where the half message of a committed transaction lies, else 0.
    pub prepared_transaction_offset: PhysicalOffset,
    /// Properties as they will be stored.
    pub properties: Bytes,
    /// The body.
    pub body: Bytes,
}

impl NewMessage {
    /// The message of a record, which was parsed from `bytes`.
    #[must_use]
    pub fn from_record(record: &RecordView<'_>, bytes: &Bytes) -> NewMessage {
        NewMessage {
            topic: record.topic.into(),
            queue: record.queue_id,
            flag: record.flag,
            sys_flag: record.sys_flag,
            born: record.born_timestamp,
            born_host: record.born_host,
            store_host: record.store_host,
            reconsume_times: record.reconsume_times,
            prepared_transaction_offset: record.prepared_transaction_offset,
            properties: bytes.slice_ref(record.properties),
            body: bytes.slice_ref(record.body),
        }
    }

    /// What its record is made of.
    #[must_use]
    pub fn as_record(&self) -> NewRecord<'_> {
        NewRecord {
            topic: &self.topic,
            queue_id: self.queue,
            flag: self.flag,
            sys_flag: self.sys_flag,
            born_timestamp: self.born,
            born_host: self.born_host,
            store_host: self.store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: self.prepared_transaction_offset,
            body: &self.body,
            properties: &self.properties,
        }
    }

    /// Half and rolled back messages have number 0 and no place in a queue.
    pub(super) fn has_queue_offset(&self) -> bool {
        let transaction = sys_flag::transaction(self.sys_flag);
        transaction != sys_flag::TRANSACTION_PREPARED && transaction != sys_flag::TRANSACTION_ROLLBACK
    }
}

/// What is stored together or not at all: one message, or a client's batch.
#[derive(Clone, Debug)]
pub struct Append {
    /// Messages; those of one queue get consecutive numbers, all lie in one file.
    pub messages: SmallVec<[NewMessage; 1]>,
}

/// An append in any form.
#[derive(Clone, Copy, Debug)]
pub enum Entry<'a> {
    /// Any messages.
    Messages(&'a Append),
    /// Copies of messages that the log has accepted before. `maxMessageSize` does not apply: it may have been lowered since.
    Copies(&'a Append),
    /// Messages for one queue that another task has prepared.
    Prepared {
        /// The topic that they were prepared for.
        topic: &'a Arc<str>,
        /// What their records have in common; flag, body and properties do not count.
        template: NewRecord<'a>,
        /// The rest.
        messages: &'a PreparedMessages,
    },
}

impl Entry<'_> {
    /// Shows each of its records.
    pub(super) fn for_each_record(&self, mut visit: impl FnMut(&NewRecord<'_>)) {
        match self {
            Entry::Messages(append) | Entry::Copies(append) => {
                append.messages.iter().for_each(|message| visit(&message.as_record()))
            }
            Entry::Prepared { template, messages, .. } => {
                messages.records(template).for_each(|(record, _)| visit(&record))
            }
        }
    }
}

/// Where an [`Append`] went.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Number of the first message in its queue.
    pub queue_offset: QueueOffset,
    /// Where each record starts.
    pub physical: SmallVec<[PhysicalOffset; 1]>,
    /// End of the last record: durable once the log is flushed up to here.
    pub end: PhysicalOffset,
    /// Store time of all its records.
    pub store_time: Millis,
}

impl Appended {
    /// Bytes of its records, which lie together in one file (Java: `wroteBytes`).
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let start = self.physical.first().copied().unwrap_or(self.end);
        (self.end - start).unsigned_abs()
    }
}
