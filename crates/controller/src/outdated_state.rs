//! Recovery of Controllers whose state is older than what the replicas know, as after a restore from a backup.
//!
//! Such Controllers would use a master epoch twice, or elect a replica that has left the SyncStateSet since. A running
//! replica reports the newest assignment (master and SyncStateSet) that it has received, and the Controllers adopt it.
//! A replica that has restarted knows only the epochs in its log. If one of those is new to the Controllers, they
//! cannot know the SyncStateSet, and compare the logs of all replicas instead. They do the same if their own
//! directories show that they are copies (`storage.rs`), unless the master is still running.
//!
//! Controllers that may have been restored skip a random number of epochs, so that two logs never share one by
//! accident. Of two unrelated states they keep only one. It holds no messages, and the replicas with the other origin
//! keep their logs and get no role.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::headers::incarnation::KnownAssignment;

use super::election::{EPOCH_SAFETY_MARGIN, Election};
use super::groups::{Groups, LEASE_MILLIS_MAX, Master, REPLICA_IDS};
use super::liveness::Heartbeat;

impl Election<'_> {
    /// Adopts the newest assignment that a replica reports, if it is newer than the group's.
    pub(super) fn adopt_newer_assignment(&mut self) {
        let (group, now) = (&mut *self.group, self.context.now);
        let heartbeats = self.liveness.heartbeats.iter().chain(&self.liveness.newcomers);
        let newest = heartbeats
            .filter(|(id, heartbeat)| group.replica(**id).is_some() && heartbeat.is_connected(now))
            .filter_map(|(_, heartbeat)| valid_assignment(heartbeat))
            .max_by_key(|(epoch, known)| (*epoch, known.sync_state_set_epoch));
        let Some((epoch, known)) = newest else { return };
        // A group without a SyncStateSet is new, and its first election compares all logs.
        if group.in_sync.is_empty() || (epoch, known.sync_state_set_epoch) <= (group.master_epoch, group.in_sync_epoch)
        {
            return;
        }
        tracing::warn!(
            broker = group.name,
            stored_epoch = group.master_epoch,
            epoch,
            in_sync = %known.sync_state_set,
            "a replica knows a newer master or SyncStateSet than the Controllers, which were probably restored from a \
             backup; they continue with the replica's state"
        );
        let master_id = known.master_id.map(|id| id.0);
        if (epoch, master_id) != (group.master_epoch, group.master_id()) {
            let master_heartbeat = master_id.and_then(|id| self.liveness.heartbeats.get(&id));
            let lease_millis = master_heartbeat.map_or(LEASE_MILLIS_MAX, Heartbeat::lease_millis);
            group.master = master_id.map(|id| Master { id, incarnation: known.master_life, lease_millis });
            group.master_epoch = epoch;
            // Replicas that are down may know still higher epochs.
            group.next_epoch_min = group.next_epoch_min.max(Some(epoch.saturating_add(EPOCH_SAFETY_MARGIN)));
        }
        group.in_sync = known.sync_state_set.to_vec();
        group.in_sync.sort_unstable();
        group.in_sync.dedup();
        group.in_sync_epoch = known.sync_state_set_epoch;
        group.is_in_sync_unknown = false;
        group.last_id = group.in_sync.iter().copied().fold(group.last_id, i64::max);
    }

    /// Trusts the SyncStateSet again if its master is still running. Only that master can have changed the set, and
    /// `adopt_newer_assignment` has taken over what it knows, provided that it is connected.
    pub(super) fn trust_set_of_running_master(&mut self) {
        let heartbeat = self.group.master_id().and_then(|id| self.liveness.heartbeats.get(&id));
        if self.has_running_master() && heartbeat.is_some_and(|heartbeat| heartbeat.is_connected(self.context.now)) {
            self.group.is_in_sync_unknown = false;
        }
    }

    fn has_running_master(&self) -> bool {
        self.group.master.is_some_and(|master| {
            let heartbeat = self.liveness.live_heartbeat(master.id, self.context.now);
            heartbeat.is_some_and(|heartbeat| heartbeat.incarnation() == master.incarnation)
        })
    }

    /// Handles a restarted replica whose log has an epoch that these Controllers do not know. A master that runs with
    /// their lease keeps its role, because it may have acknowledged messages since.
    pub(super) fn on_unknown_log_epoch(&mut self, log_epoch: i32) {
        if self.has_running_master() || self.group.in_sync.is_empty() {
            return;
        }
        tracing::warn!(
            broker = self.group.name,
            stored_epoch = self.group.master_epoch,
            log_epoch,
            "a replica's commit log has a newer epoch than the Controllers know, which were probably restored from a \
             backup; start all replicas so that the longest log is elected, or choose one with {}",
            Advice::elect(&self.group.name)
        );
        self.group.master_epoch = log_epoch;
        self.group.clear_master();
        self.group.next_epoch_min = self.group.next_epoch_min.max(Some(log_epoch.saturating_add(EPOCH_SAFETY_MARGIN)));
        self.group.is_in_sync_unknown = true;
    }
}

/// Marks the SyncStateSets of a state that may come from a backup as unknown, and returns whether there were any. A
/// group without a log origin has had only Java or 0.1.0 masters, which do not report their set.
pub(super) fn distrust_sync_state_sets(groups: &mut Groups) -> bool {
    let has_changed = groups.edit_each(|group| {
        let is_affected = group.log_origin.is_some() && !group.in_sync.is_empty();
        group.is_in_sync_unknown |= is_affected;
        is_affected
    });
    if has_changed {
        tracing::warn!(
            "the Controllers' state may come from a backup; a broker name whose master is not running waits for all of \
             its replicas, unless you choose one with {}",
            Advice::elect("NAME")
        );
    }
    has_changed
}

/// Returns the assignment in a heartbeat and its master epoch, if a Controller can have made that assignment.
fn valid_assignment(heartbeat: &Heartbeat) -> Option<(i32, &KnownAssignment)> {
    let (report, known) = heartbeat.report.as_ref().zip(heartbeat.known_assignment.as_ref())?;
    let set = &known.sync_state_set;
    let is_valid = !set.is_empty()
        && set.iter().all(|id| REPLICA_IDS.contains(id))
        && known.master_id.is_none_or(|master| set.contains(&master.0));
    is_valid.then_some((report.known_epoch, known))
}
