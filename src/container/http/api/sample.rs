//! The metrics sample behind the JSON API: a snapshot of every broker, and the totals that are computed from those
//! snapshots. The sample is cached and shared between requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_admin::PendingWork;
use mqcontainer_broker::Snapshot;
use mqcontainer_broker::tables::metrics::snapshot::MessageRates;
use mqcontainer_protocol::ids::BrokerIdentity;

use super::Components;
use super::cache::CollectionCost;
use super::groups::{self, GroupRow};
use super::list::Rows;
use crate::container::http::scrape::collect_snapshots;
use crate::container::supervisor::status::{BrokerStatus, State};

/// The result of one collection of metrics.
pub(super) struct MetricsSample {
    /// The snapshots, keyed by each broker's configured identity. The identity inside a snapshot is unsuitable as a
    /// key, because its broker id changes in an election.
    snapshots: BTreeMap<BrokerIdentity, Arc<Snapshot>>,
    /// The pending work of the masters.
    pub(super) pending: BTreeMap<BrokerIdentity, PendingWork>,
    /// The brokers from which the NameServers keep producers away.
    pub(super) drained: BTreeSet<BrokerIdentity>,
    /// The consumer groups, summed over all snapshots.
    pub(super) groups: Rows<GroupRow>,
    /// The sum of the brokers' rate histories, oldest first.
    pub(super) rate_history: Vec<MessageRates>,
}

impl MetricsSample {
    /// Takes a snapshot of every broker. The `CollectionCost` determines how long the sample is cached.
    pub(super) async fn collect(components: &Components) -> (MetricsSample, CollectionCost) {
        let (mut snapshots, mut is_complete, mut cost) = (BTreeMap::new(), true, CollectionCost::default());
        for (broker, snapshot) in collect_snapshots(components.supervisor.brokers(), &components.env).await {
            cost.brokers += 1;
            // Skip a broker that has no snapshot or is hung. A hung broker's snapshot dates from before the hang, so
            // its rates and lags are outdated.
            let Some(snapshot) = snapshot.filter(|_| !broker.state.is_stalled(components.env.clock.monotonic())) else {
                is_complete &= !matches!(broker.state, State::Serving(_));
                continue;
            };
            cost.entries += snapshot.incoming.len() + snapshot.outgoing.len() + snapshot.lags.len();
            cost.entries += snapshot.aggregated_series_count;
            snapshots.insert(broker.identity, snapshot);
        }
        let mut groups = groups::rows(snapshots.values().map(Arc::as_ref).collect()).await;
        groups.is_complete &= is_complete;
        let rate_history = sum_histories(snapshots.values().map(|snapshot| &snapshot.rate_history[..]));
        let pending = collect_pending_work(components).await;
        let drained = snapshots.keys().filter(|broker| components.registrar.is_drained(broker)).cloned().collect();
        (MetricsSample { snapshots, pending, drained, groups, rate_history }, cost)
    }

    /// Returns a broker's snapshot, unless the broker has stopped or hung since it was taken.
    pub(super) fn snapshot_of(&self, broker: &BrokerStatus, now: Duration) -> Option<&Snapshot> {
        let is_responsive = matches!(broker.state, State::Serving(_)) && !broker.state.is_stalled(now);
        self.snapshots.get(&broker.identity).filter(|_| is_responsive).map(|snapshot| &**snapshot)
    }
}

async fn collect_pending_work(components: &Components) -> BTreeMap<BrokerIdentity, PendingWork> {
    let query = |broker: BrokerStatus| async move {
        let State::Serving(serving) = &broker.state else { return None };
        let pending = serving.handle.pending_work(&components.env).await?;
        Some((broker.identity, PendingWork::new(pending)))
    };
    join_all(components.supervisor.brokers().into_iter().map(query)).await.into_iter().flatten().collect()
}

/// Adds up histories that end at the same time but may differ in length.
fn sum_histories<'a>(histories: impl Iterator<Item = &'a [MessageRates]>) -> Vec<MessageRates> {
    let mut newest_first: Vec<MessageRates> = Vec::new();
    for history in histories {
        newest_first.resize(newest_first.len().max(history.len()), MessageRates::default());
        for (sum, rates) in newest_first.iter_mut().zip(history.iter().rev()) {
            sum.stored += rates.stored;
            sum.delivered += rates.delivered;
        }
    }
    newest_first.reverse();
    newest_first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_are_aligned_at_their_newest_interval() {
        let history = |rates: &[f64]| -> Vec<MessageRates> {
            rates.iter().map(|rate| MessageRates { stored: *rate, delivered: 2.0 * rate }).collect()
        };
        let (short, long) = (history(&[10.0]), history(&[1.0, 2.0, 3.0]));
        assert_eq!(sum_histories([&short[..], &long[..]].into_iter()), history(&[1.0, 2.0, 13.0]));
    }
}
