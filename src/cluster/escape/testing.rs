//! Sample message shared by the tests of the escape bridge, which forwards messages to other masters.

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer_protocol::{properties, sys_flag};
use mqcontainer_store::NewMessage;

/// Returns a sample message for queue 2 of `topic`, with the given properties and a `reconsume_times` of 3.
pub(crate) fn message(topic: &str, properties: &[(&str, &str)]) -> NewMessage {
    NewMessage {
        topic: topic.into(),
        queue: QueueId(2),
        flag: 7,
        sys_flag: sys_flag::COMPRESSED | sys_flag::BORN_HOST_V6 | sys_flag::STORE_HOST_V6,
        born: Millis(5),
        born_host: ([127, 0, 0, 1], 1).into(),
        store_host: ([127, 0, 0, 1], 2).into(),
        reconsume_times: 3,
        prepared_transaction_offset: PhysicalOffset(0),
        properties: properties::from_pairs(properties.iter().copied()).into(),
        body: Bytes::from_static(b"body"),
    }
}
