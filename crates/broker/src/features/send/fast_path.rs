//! An ordinary send on its way through the fast path (`broker/handlers/send/fast_path.rs`).

use std::net::SocketAddr;
use std::sync::Arc;

use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::record::NewRecord;
use mqcontainer_protocol::short_text::ShortText;
use mqcontainer_store::{AppendItem, PrehashedMessages};

use super::result::{AppendResponseFields, SendResponseDraft};
use crate::basics::durability::Durability;
use crate::basics::request::RequestId;
use crate::tables::metrics::stats::MessageKind;

/// The state of a fast-path send, passed from the connection task to the broker actor and back in a single allocation.
#[derive(Debug)]
pub(crate) struct FastPathSend {
    pub(crate) topic: ShortText,
    pub(crate) sys_flag: i32,
    pub(crate) born_timestamp: Millis,
    pub(crate) born_host: SocketAddr,
    pub(crate) reconsume_times: i32,
    pub(crate) kind: MessageKind,
    pub(crate) is_batch: bool,
    pub(crate) messages: PrehashedMessages,
    pub(crate) response_draft: SendResponseDraft,
    /// Filled in after the append.
    pub(crate) append_fields: AppendResponseFields,
}

/// A fast-path send that has passed the broker's checks and is ready to be appended.
#[derive(Debug)]
pub struct AcceptedSend {
    pub(crate) request_id: RequestId,
    pub(crate) topic: Arc<str>,
    pub(crate) durability: Durability,
    pub(crate) send: Box<FastPathSend>,
}

impl AcceptedSend {
    /// Returns this send's messages in the form in which the store appends them.
    pub(crate) fn append_item(&self, store_host: SocketAddr) -> AppendItem<'_> {
        let send = &*self.send;
        // The fields that all messages of the send share. The store fills in each message's flag, body and properties.
        let template = NewRecord {
            topic: &self.topic,
            queue_id: send.response_draft.queue,
            flag: 0,
            sys_flag: send.sys_flag,
            born_timestamp: send.born_timestamp,
            born_host: send.born_host,
            store_host,
            reconsume_times: send.reconsume_times,
            prepared_transaction_offset: PhysicalOffset(0),
            body: &[],
            properties: &[],
        };
        AppendItem::Prehashed { topic: &self.topic, template, messages: &send.messages }
    }
}
