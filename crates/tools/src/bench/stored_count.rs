//! Counting of stored messages by the queues' max offsets. One-way messages get no response, so this is the only way to
//! detect that a broker rejected them.

use std::time::Duration;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{MaxOffsetRequest, OffsetResponse};

use super::Error;
use super::cluster::{Cluster, TargetQueue};
use super::interval::IntervalStats;

/// A message may be stored some time after it was sent, so the count is final only when it has not changed for this
/// long.
const SETTLE_TIME: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The target queues of each broker, and the sum of their max offsets before the load.
pub(super) struct StoredMessageCounter {
    queues_by_broker: Vec<Vec<TargetQueue>>,
    initial_sums: Vec<u64>,
}

impl StoredMessageCounter {
    /// Records the sum of each broker's max offsets. Must be called before the load starts.
    pub(super) async fn take_baseline(
        cluster: &Cluster,
        queues_by_broker: &[Vec<TargetQueue>],
    ) -> Result<StoredMessageCounter, Error> {
        let mut initial_sums = Vec::new();
        for targets in queues_by_broker {
            initial_sums.push(fetch_max_offset_sum(cluster, targets).await?);
        }
        Ok(StoredMessageCounter { queues_by_broker: queues_by_broker.to_vec(), initial_sums })
    }

    /// Waits until the brokers have stored the messages still in transit, that is, until their max offsets stop
    /// growing.
    pub(super) async fn wait_for_pending_messages(&self, cluster: &Cluster) {
        for targets in &self.queues_by_broker {
            // No sum reaches `u64::MAX`, so the wait ends only when the sum stops changing.
            if let Err(error) = wait_until_settled(cluster, targets, u64::MAX).await {
                tracing::debug!(%error, "cannot fetch the max offsets of the queues");
            }
        }
    }

    /// After the load, counts messages that were sent but not stored as failures. `sent` holds the statistics of each
    /// broker.
    pub(super) async fn count_unstored_as_failed(&self, cluster: &Cluster, sent: &mut [IntervalStats]) {
        for ((targets, initial_sum), sent) in self.queues_by_broker.iter().zip(&self.initial_sums).zip(sent) {
            match wait_until_settled(cluster, targets, initial_sum + sent.messages).await {
                Ok(final_sum) => {
                    sent.limit_to_stored(final_sum.saturating_sub(*initial_sum), "not stored by the broker")
                }
                Err(_) => sent.limit_to_stored(0, "the broker does not say whether it was stored"),
            }
        }
    }
}

/// Polls the sum of the queues' max offsets until it reaches `expected` or stops changing, and returns it.
async fn wait_until_settled(cluster: &Cluster, targets: &[TargetQueue], expected: u64) -> Result<u64, Error> {
    let (mut last_sum, mut unchanged_for) = (fetch_max_offset_sum(cluster, targets).await?, Duration::ZERO);
    while last_sum < expected && unchanged_for < SETTLE_TIME {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current_sum = fetch_max_offset_sum(cluster, targets).await?;
        unchanged_for = if current_sum == last_sum { unchanged_for + POLL_INTERVAL } else { Duration::ZERO };
        last_sum = current_sum;
    }
    Ok(last_sum)
}

async fn fetch_max_offset_sum(cluster: &Cluster, targets: &[TargetQueue]) -> Result<u64, Error> {
    let master = cluster.master_of(&targets[0]).await;
    let max_offsets =
        cluster.map_concurrently(targets, async |target| fetch_max_offset(cluster, &master, target).await).await?;
    Ok(max_offsets.iter().sum())
}

async fn fetch_max_offset(cluster: &Cluster, master: &str, target: &TargetQueue) -> Result<u64, Error> {
    let operation = "max offset";
    let mut command = Command { code: request::GET_MAX_OFFSET, ..Command::default() };
    MaxOffsetRequest { topic: &target.topic, queue_id: target.queue, ..MaxOffsetRequest::default() }
        .encode(&mut command.ext);
    let response = cluster.request_broker(operation, master, command).await?;
    let malformed = |reason| Error::Malformed { what: operation, address: master.to_owned(), reason };
    let max_offset = OffsetResponse::decode(&response.ext).map_err(|error| malformed(error.to_string()))?;
    Ok(u64::try_from(max_offset.offset.0).unwrap_or(0))
}
