//! Bodies in which brokers exchange the state of timer messages (request codes 60, 61).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::data_version::DataVersion;
use crate::ids::Millis;

/// A broker's progress with timer messages (60 GET_TIMER_CHECK_POINT). Java: `TimerCheckpoint.encode`, which is 7
/// big-endian 64-bit numbers and not JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerCheckpoint {
    /// The time up to which the timer wheel has been read: all messages due until then have been delivered.
    pub last_read: Millis,
    /// The position up to which Java's timer log has been flushed, in bytes.
    pub log_flushed: i64,
    /// The queue offset of the next message to process in the timer topic.
    pub queue_offset: i64,
    /// The master's `queue_offset`, as last known to a slave.
    pub master_queue_offset: i64,
    /// The checkpoint's version. A master that returns after an outage adopts a slave's checkpoint unless its own
    /// version is higher.
    pub version: DataVersion,
}

impl TimerCheckpoint {
    /// Decodes the checkpoint at the start of `bytes`, and returns it with the remaining bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<(TimerCheckpoint, &[u8])> {
        let numbers: &[[u8; 8]; 7] = bytes.as_chunks().0.first_chunk()?;
        let [last_read, log_flushed, queue_offset, master_queue_offset, state_version, timestamp, counter] =
            numbers.map(i64::from_be_bytes);
        let (last_read, version) = (Millis(last_read), DataVersion { counter, state_version, timestamp });
        Some((
            TimerCheckpoint { last_read, log_flushed, queue_offset, master_queue_offset, version },
            &bytes[size_of_val(numbers)..],
        ))
    }

    /// Encodes the checkpoint as a response body.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let DataVersion { counter, state_version, timestamp } = self.version;
        let positions = [self.last_read.0, self.log_flushed, self.queue_offset, self.master_queue_offset];
        positions.into_iter().chain([state_version, timestamp, counter]).flat_map(i64::to_be_bytes).collect()
    }
}

/// The numbers of pending timer messages by topic (61 GET_TIMER_METRICS). Java: `TimerMetricsSerializeWrapper`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TimerMetrics {
    /// The version of the table.
    pub data_version: DataVersion,
    /// The pending timer messages by topic.
    pub timing_count: BTreeMap<String, TimerCount>,
}

/// One topic's entry in `TimerMetrics`. Java: `TimerMetrics.Metric`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TimerCount {
    /// The number of pending timer messages.
    pub count: i64,
    /// Milliseconds since the Unix epoch: in Java when `count` last changed, in mqcontainer when it was sampled.
    pub time_stamp: i64,
}
