//! Turns the archive on for a group of whole brokers. `store/archive` simulates the archive's own faults in depth. These
//! runs check that the broker gives it the right policy and role in each HA mode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_config::Broker;
use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_store::{ArchiveAccess, ArchiveCache, ReadMode, ScanLimit, View};

use super::cluster::{Cluster, Mode};
use crate::store::archive::coverage::Coverage;
use crate::store::archive::network::{Connection, Network};

/// Longer than any run, whatever happens to the clocks.
const RETENTION: Duration = Duration::from_hours(24 * 3_650);
/// Short enough for many steps in a run of some seconds.
const CLEANING_INTERVAL: Duration = Duration::from_millis(300);
const FAILURE_PERCENT: u64 = 5;

/// The bucket of a group, and the requests between its archives.
pub struct GroupArchive {
    network: Arc<Network>,
    has_bucket: bool,
    /// The incarnation of each member that was last connected.
    incarnations: BTreeMap<usize, u64>,
}

impl GroupArchive {
    /// Odd seeds use a bucket, and even seeds each store's directory.
    pub fn new(seed: u64) -> GroupArchive {
        let network = Arc::new(Network::new(seed, Coverage::default(), || {}));
        network.state().failure_percent = FAILURE_PERCENT;
        GroupArchive { network, has_bucket: seed % 2 == 1, incarnations: BTreeMap::new() }
    }

    /// Archives all ordinary topics.
    pub fn configure(config: &mut Arc<Broker>) {
        let config = Arc::make_mut(config);
        config.archive.default_retention = Some(RETENTION);
        config.store.retention.clean_interval = CLEANING_INTERVAL;
    }

    pub fn access(&self, member: usize) -> ArchiveAccess {
        let connection = Connection::new(&self.network, member, member as u64);
        let bucket = self.has_bucket.then(|| Arc::new(connection) as Arc<dyn ObjectStore>);
        ArchiveAccess { bucket, cache: ArchiveCache::new(0) }
    }
}

impl<M: Mode> Cluster<M> {
    /// Tells the archives of group 0 which members run and which one leads. It must be called regularly.
    pub fn connect_archives(&mut self, leader: Option<usize>) {
        let GroupArchive { network, incarnations, .. } = self.archive.as_mut().unwrap();
        network.apply_late_changes(if self.is_fault_phase { 5 } else { 100 });
        network.state().leader = leader;
        network.state().failure_percent = if self.is_fault_phase { FAILURE_PERCENT } else { 0 };
        for (index, member) in self.members.iter_mut().enumerate().filter(|(_, member)| member.group == 0) {
            let incarnation = self.processes[index].incarnation;
            match member.running.as_mut().map(|running| &mut running.machine.store) {
                Some(_) if incarnations.insert(index, incarnation) == Some(incarnation) => {}
                Some(store) => {
                    store.set_archive_peers(Arc::new(Connection::new(network, index, index as u64)));
                    network.state().views.insert(index, store.view().with_archive_reads());
                }
                None => drop(network.state().views.remove(&index)),
            }
        }
    }
}

impl Drop for GroupArchive {
    fn drop(&mut self) {
        self.network.forget_views();
    }
}

pub fn is_healthy(view: &View) -> bool {
    view.archive_status().is_some_and(|status| !status.is_impaired())
}

/// Returns the records of a queue, which must start at offset 0 and have no gap.
pub fn read_whole_queue(view: &View, topic: &str, queue: QueueId) -> Result<Vec<Bytes>, String> {
    let view = view.with_archive_reads();
    let mut records = Vec::new();
    let limit = ScanLimit { messages: usize::MAX, bytes: usize::MAX };
    while (records.len() as i64) < view.queue_range(topic, queue).max.0 {
        let from = QueueOffset(records.len() as i64);
        let scan = view.scan_queue(topic, queue, from, limit, ReadMode::Blocking).map_err(|error| error.to_string())?;
        let is_missing = scan.entries.first().is_none_or(|entry| entry.offset != from);
        let batch: Option<Vec<_>> = scan.entries.into_iter().map(|entry| entry.record).collect();
        records.extend(batch.filter(|_| !is_missing).ok_or(format!("queue {queue} has lost messages from {from} on"))?);
    }
    Ok(records)
}
