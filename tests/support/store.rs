//! What measurements of the store alone share: its messages, and the options of a broker that is configured like any other.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer::config::{Broker, Config};
use mqcontainer::container;
use mqcontainer::protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer::store::{NewMessage, Options};

use super::{Outcome, broker_table, configuration};

/// A message of 1 KiB for one of the queues.
pub fn message(topic: &str, queue: i32, properties: Bytes) -> NewMessage {
    let host = ([127, 0, 0, 1], 10_911).into();
    NewMessage {
        topic: Arc::from(topic),
        queue: QueueId(queue),
        flag: 0,
        sys_flag: 0,
        born: Millis(1_700_000_000_000),
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        properties,
        body: Bytes::from_static(&[b'x'; 1024]),
    }
}

/// A broker that keeps everything in `root`, with these lines in its table.
pub fn broker(root: &Path, lines: &str) -> Outcome<Broker> {
    let text = configuration(root, 10_811, 9_876, &(broker_table("measured", 10_911) + lines));
    let (config, _warnings) = Config::load(&root.join("container.toml"), text.as_bytes(), &container::outside())?;
    Ok(config.brokers.into_iter().next().ok_or("there is no broker")?)
}

/// The options of its store.
pub fn options(root: &Path, lines: &str) -> Outcome<Options> {
    let broker = broker(root, lines)?;
    Ok(Options::new(broker.store, broker.delay_levels))
}
