//! What a producer is told of messages that are stored. The turn notes a few numbers; whoever has time makes the answer of them.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};

use smallvec::SmallVec;

use crate::broker::engine::context::Turn;
use crate::protocol::codes::response;
use crate::protocol::command::{Command, ExtFields};
use crate::protocol::headers::send::SendResponse;
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::message_id;
use crate::protocol::properties::key;
use crate::protocol::short_text::ShortText;
use crate::store::Appended;

/// The id of a message of a broker with an IPv6 address, and a comma.
const ID_BYTES_MAX: usize = 57;
/// Memory for ids that a thread keeps.
const ID_BUFFER_RETAINED_BYTES: usize = 8 << 10;

thread_local! {
    /// Memory for the ids that an answer names.
    static IDS: RefCell<String> = const { RefCell::new(String::new()) };
}

/// The makings of the answer to a send.
#[derive(Debug)]
pub(crate) struct SendReceipt {
    /// The queue the producer is told.
    pub(crate) queue: QueueId,
    /// UNIQ_KEY; none for a batch.
    pub(crate) unique_key: Option<ShortText>,
    /// Of a timer.
    pub(crate) recall_handle: Option<Box<str>>,
    /// The fields of the request, which nobody needs any more: memory for those of the answer.
    pub(super) recycled_fields: ExtFields,
}

/// What the turn has found out.
#[derive(Debug)]
pub(crate) struct AppendPosition {
    store_host: SocketAddr,
    queue_offset: QueueOffset,
    physical_offsets: SmallVec<[PhysicalOffset; 1]>,
    region: ShortText,
    trace_on: bool,
}

impl AppendPosition {
    pub(crate) fn new(turn: &Turn, Appended { queue_offset, physical, .. }: Appended) -> AppendPosition {
        let (region, trace_on) = (turn.config.requests.region_id.as_str().into(), turn.config.requests.trace_on);
        AppendPosition { store_host: turn.store_host(), queue_offset, physical_offsets: physical, region, trace_on }
    }
}

impl Default for AppendPosition {
    fn default() -> AppendPosition {
        let (queue_offset, physical, region, trace_on) = Default::default();
        AppendPosition {
            store_host: (Ipv4Addr::UNSPECIFIED, 0).into(),
            queue_offset,
            physical_offsets: physical,
            region,
            trace_on,
        }
    }
}

impl SendReceipt {
    pub(crate) fn new(queue: QueueId, unique_key: Option<ShortText>) -> SendReceipt {
        SendReceipt { queue, unique_key, recall_handle: None, recycled_fields: ExtFields::default() }
    }

    /// About what the answer will hold.
    pub(super) fn held_bytes(&self, position: &AppendPosition) -> usize {
        self.recycled_fields.held_bytes() + position.physical_offsets.len() * ID_BYTES_MAX
    }

    pub(crate) fn into_response(self, position: &AppendPosition) -> Command {
        let mut ext = self.recycled_fields;
        ext.clear();
        IDS.with_borrow_mut(|ids| {
            for offset in &position.physical_offsets {
                if !ids.is_empty() {
                    ids.push(',');
                }
                message_id::encode_into(position.store_host, *offset, ids);
            }
            let header = SendResponse {
                msg_id: ids,
                queue_id: self.queue,
                queue_offset: position.queue_offset,
                transaction_id: self.unique_key.as_deref(),
                recall_handle: self.recall_handle.as_deref(),
                ..SendResponse::default()
            };
            header.encode(&mut ext);
            ids.clear();
            ids.shrink_to(ID_BUFFER_RETAINED_BYTES);
        });
        ext.set_text(key::MSG_REGION, &position.region);
        ext.set_text(key::TRACE_SWITCH, if position.trace_on { "true" } else { "false" });
        Command { code: response::SUCCESS, ext, ..Command::default() }
    }
}
