//! Shared code for tests that use the store without a broker: test messages, and store options derived from an
//! ordinary broker configuration.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer::internal;
use mqcontainer_config::{Broker, Config};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer_store::{NewMessage, Options};

use super::{TestResult, broker_table, configuration};

/// Builds a message with a 1 KiB body for the given queue.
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

/// Returns the configuration of a broker that keeps its data in `root`, with the TOML `lines` added to its table.
pub fn broker(root: &Path, lines: &str) -> TestResult<Broker> {
    let text = configuration(root, 10_811, 9_876, &(broker_table("measured", 10_911) + lines));
    let (config, _warnings) = Config::load(&root.join("container.toml"), text.as_bytes(), &internal::host_env())?;
    Ok(config.brokers.into_iter().next().ok_or("the configuration has no broker")?)
}

/// Returns the store options of the configuration that `broker` builds from the same arguments.
pub fn options(root: &Path, lines: &str) -> TestResult<Options> {
    let broker = broker(root, lines)?;
    Ok(Options::new(broker.store, broker.delay_levels))
}
