//! Replicated state of the Controllers: the replicas, master and SyncStateSet of each broker name. Java:
//! `ReplicasInfoManager`.
//!
//! A lease is a period, renewed by heartbeat responses, during which a mqcontainer master may accept writes and no
//! other master is elected. An operator removes a replica with `mqadmin cleanBrokerMetadata`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::error::Error;
use crate::protocol::body::controller::SyncStateSet;
use crate::protocol::command::Command;
use crate::protocol::headers::controller::MasterInfo;
use crate::protocol::ids::BrokerId;
use crate::protocol::json::to_java;

/// Maximum number of replicas per broker name, including decommissioned ones that were never removed.
pub(super) const REPLICAS_MAX: usize = 256;

/// Maximum length in bytes of a name, an address or a check code (`registerCheckCode`).
const TEXT_BYTES_MAX: usize = 300;

/// Maximum lease duration, regardless of the master's heartbeat timeout.
pub(super) const LEASE_MILLIS_MAX: i64 = 10_000;

/// All broker groups, keyed by broker name.
pub(super) type Groups = BTreeMap<String, Group>;

/// The replicas that share one broker name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) cluster: String,
    /// The greatest id ever assigned. The id of a removed replica is not offered again.
    pub(super) last_id: i64,
    pub(super) replicas: Vec<Replica>,
    pub(super) master: Option<Master>,
    pub(super) master_epoch: i32,
    /// The SyncStateSet, in ascending order; empty before the first election.
    pub(super) in_sync: Vec<i64>,
    /// The epoch of the SyncStateSet, which increases with each change of the set and with each election of a master.
    pub(super) in_sync_epoch: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Replica {
    pub(super) id: i64,
    pub(super) address: String,
    /// The check code (`registerCheckCode`) that the replica sent when it applied for its id. It distinguishes a retry
    /// by the same broker from another broker's application for that id.
    pub(super) check_code: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Master {
    pub(super) id: i64,
    /// The incarnation (one run of the broker) that was elected. `None` for a Java broker, which uses no lease, and for
    /// any master that a Java Controller elected.
    #[serde(rename = "life")]
    pub(super) incarnation: Option<i64>,
    /// The longest lease that any Controller leader grants this master.
    pub(super) lease_millis: i64,
}

impl Group {
    pub(super) fn replica(&self, id: i64) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.id == id)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = i64> {
        self.replicas.iter().map(|replica| replica.id)
    }

    pub(super) fn master_id(&self) -> Option<i64> {
        self.master.map(|master| master.id)
    }

    pub(super) fn master_address(&self) -> Option<&str> {
        self.replica(self.master_id()?).map(|replica| replica.address.as_str())
    }

    /// Inserts a replica, keeping `replicas` sorted by id.
    pub(super) fn add(&mut self, replica: Replica) {
        self.last_id = self.last_id.max(replica.id);
        self.replicas.insert(self.replicas.partition_point(|other| other.id < replica.id), replica);
    }

    /// Replaces the SyncStateSet and increments its epoch.
    pub(super) fn set_in_sync(&mut self, ids: Vec<i64>) {
        self.in_sync = ids;
        self.in_sync_epoch = self.in_sync_epoch.saturating_add(1);
    }

    /// Removes the master and increments `master_epoch`. The SyncStateSet is kept, because it determines the
    /// eligible successors.
    pub(super) fn clear_master(&mut self) {
        self.master = None;
        self.master_epoch = self.master_epoch.saturating_add(1);
    }

    /// Builds a success response with the SyncStateSet as its body.
    pub(super) fn sync_state_set_response(&self) -> Command {
        let set = SyncStateSet { sync_state_set: self.in_sync.clone(), sync_state_set_epoch: self.in_sync_epoch };
        Command { body: to_java(&set).into(), ..Command::default() }
    }

    /// Builds a success response with the SyncStateSet as its body and the master in its header.
    pub(super) fn master_response(&self) -> Command {
        let mut response = self.sync_state_set_response();
        let info = MasterInfo {
            master_id: self.master_id().map(BrokerId),
            master_address: self.master_address(),
            master_epoch: Some(self.master_epoch),
            sync_state_set_epoch: Some(self.in_sync_epoch),
        };
        info.encode(&mut response.ext);
        response
    }
}

/// Checks the length of a request field that will be stored, and returns an owned copy.
pub(super) fn validated_text(field: &str, text: &str) -> Result<String, Error> {
    match (1..=TEXT_BYTES_MAX).contains(&text.len()) {
        true => Ok(text.to_owned()),
        false => Err(Error::Invalid(format!("{field} has {} bytes, not 1 to {TEXT_BYTES_MAX}", text.len()))),
    }
}
