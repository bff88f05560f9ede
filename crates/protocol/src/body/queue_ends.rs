//! Body of the response to QUEUE_ENDS, a request that only mqcontainer supports. In it, one mqcontainer broker sends
//! the max offsets (the "ends") of its queues to another. A large result can be fetched in pages, with one request per
//! page.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Request field: the size limit of the response's body. Without it, the response has all queue ends.
pub const PAGE_BYTES_FIELD: &str = "pageBytes";

/// Response field of every page except the last: the last topic that the page covers. To get the next page, a request
/// repeats this field, and receives the topics that sort after it in byte order.
pub const AFTER_TOPIC_FIELD: &str = "afterTopic";

/// The largest page, which is well within the maximum frame size.
pub const PAGE_BYTES_MAX: usize = 8 << 20;

/// The max offsets of the queues that ever had a message, or one page of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueEnds {
    /// The queue offset of the next message, by topic and queue id.
    pub ends: BTreeMap<String, BTreeMap<i32, i64>>,
    /// The commit log offset at which this snapshot was taken: `ends` accounts for at least the messages before it, and
    /// possibly for later ones.
    pub position: i64,
}
