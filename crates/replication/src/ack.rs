//! Acknowledgement policy: how many replicas must hold a message before the producer gets a response, and whether the
//! message may be stored at all. This module does no I/O.
//!
//! The decision depends on the broker's role, on settings such as `inSyncReplicas`, and on how many replicas are alive
//! and in sync. It follows Java's `CommitLog.asyncPutMessage`, `needHandleHA` and `calcNeedAckNums`. Leader and
//! follower mean master and slave. The configured counts include the leader; the returned number of acknowledgements
//! does not.

use mqcontainer_config::{Replication, Role};
use mqcontainer_protocol::codes::NOT_ENOUGH_REPLICAS;

/// Replica counts of the group at the time a message arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// Members that the NameServers list as alive, including the leader.
    pub alive: usize,
    /// Followers in sync, the leader not included.
    pub in_sync: usize,
}

/// The error for a message that is rejected because too few replicas are in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{NOT_ENOUGH_REPLICAS}: {in_sync} of {needed}")]
pub struct NotEnoughReplicas {
    /// Replicas in sync, the leader included.
    pub in_sync: usize,
    /// Replicas needed, the leader included.
    pub needed: usize,
}

/// Returns the number of followers (slaves) that must acknowledge a message, or 0 if the producer need not wait.
///
/// `replica_counts` is `None` if `enableSlaveActingMaster` is off. As in Java, no message is then rejected for a lack of
/// replicas.
///
/// # Errors
/// Returns [`NotEnoughReplicas`] if the message must not be stored.
pub fn required_slave_acks(
    role: Role,
    options: &Replication,
    replica_counts: Option<ReplicaCounts>,
) -> Result<usize, NotEnoughReplicas> {
    if role != Role::SyncMaster {
        return Ok(0);
    }
    let configured_replicas = options.in_sync as usize;
    let Some(replica_counts) = replica_counts else { return Ok(configured_replicas.saturating_sub(1)) };
    let available_replicas = replica_counts.alive.min(replica_counts.in_sync + 1);
    // With `enableAutoInSyncReplicas`, the requirement drops to the available replicas, but not below
    // `minInSyncReplicas`.
    let needed = match options.auto_in_sync {
        true => configured_replicas.min(available_replicas).max(options.min_in_sync as usize),
        false => configured_replicas,
    };
    if needed > available_replicas {
        return Err(NotEnoughReplicas { in_sync: available_replicas, needed });
    }
    Ok(needed.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns options with the given `inSyncReplicas`, `minInSyncReplicas` and `enableAutoInSyncReplicas`.
    fn options(in_sync: u32, min_in_sync: u32, auto_in_sync: bool) -> Replication {
        Replication {
            master_ha_address: None,
            heartbeat: Duration::from_secs(5),
            housekeeping: Duration::from_secs(20),
            batch_bytes: 1,
            max_gap_not_in_sync: 1,
            flow_limit: None,
            slave_timeout: Duration::from_secs(3),
            in_sync,
            min_in_sync,
            total: 3,
            auto_in_sync,
        }
    }

    /// Checks the number of acknowledgements that a sync master needs. `group` is (members alive, followers in sync).
    /// `expected` is the number of acknowledgements, or the error's (replicas in sync, replicas needed).
    fn check(options: &Replication, group: Option<(usize, usize)>, expected: Result<usize, (usize, usize)>) {
        let counts = group.map(|(alive, in_sync)| ReplicaCounts { alive, in_sync });
        let actual = required_slave_acks(Role::SyncMaster, options, counts);
        assert_eq!(
            actual,
            expected.map_err(|(in_sync, needed)| NotEnoughReplicas { in_sync, needed }),
            "{options:?} {group:?}"
        );
    }

    #[test]
    fn without_acting_master_mode_a_sync_master_waits_and_never_rejects() {
        check(&options(1, 1, false), None, Ok(0));
        check(&options(2, 1, false), None, Ok(1));
        check(&options(3, 1, true), None, Ok(2));
    }

    #[test]
    fn acting_master_mode_rejects_writes_without_enough_replicas() {
        check(&options(2, 1, false), Some((3, 2)), Ok(1));
        check(&options(2, 1, false), Some((3, 0)), Err((1, 2)));
        check(&options(2, 1, false), Some((1, 2)), Err((1, 2)));
        check(&options(3, 1, true), Some((3, 1)), Ok(1));
        check(&options(3, 1, true), Some((3, 0)), Ok(0));
        check(&options(3, 2, true), Some((3, 0)), Err((1, 2)));
    }

    #[test]
    fn no_acks_are_needed_for_an_async_master_or_a_slave() {
        let group = Some(ReplicaCounts { alive: 1, in_sync: 0 });
        let options = options(3, 1, false);
        assert_eq!(required_slave_acks(Role::AsyncMaster, &options, group), Ok(0));
        assert_eq!(required_slave_acks(Role::Slave, &options, group), Ok(0));
    }
}
