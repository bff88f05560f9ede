//! Controller mode options of a broker (Java: `BrokerConfig`, `MessageStoreConfig`). A field's comment begins with the
//! configuration key that sets it.

use std::path::PathBuf;
use std::time::Duration;

use crate::values::Values;

/// Options of a broker whose role is assigned by a Controller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControllerMode {
    /// `controllerAddr`: at least one `host:port`.
    pub controllers: Vec<String>,
    /// `controllerHeartBeatTimeoutMills`: time without a heartbeat after which the Controller replaces this broker as
    /// master.
    pub heartbeat_timeout: Duration,
    /// `syncBrokerMetadataPeriod`: maximum interval between queries to the Controller for the current master.
    pub metadata_period: Duration,
    /// `allAckInSyncStateSet`: whether a send is acknowledged only when the whole SyncStateSet has the message.
    pub all_ack: bool,
    /// `haMaxTimeSlaveNotCatchup`: the maximum time for which a slave may lag before it is removed from the
    /// SyncStateSet.
    pub slave_patience: Duration,
    /// `asyncLearner`: whether the broker replicates without joining the SyncStateSet, and so is never elected.
    pub is_learner: bool,
    /// `brokerElectionPriority`: among replicas with equal commit logs, the one with the smallest value is elected.
    pub election_priority: i32,
    /// `storePathBrokerIdentity`: the file that stores the broker id assigned by the Controller.
    pub identity_file: PathBuf,
    /// `storePathEpochFile`: the file that records the commit log offset at which each master epoch starts.
    pub epoch_file: PathBuf,
    /// Whether `allAckInSyncStateSet` is set explicitly.
    pub(super) is_all_ack_set: bool,
    /// Whether `minInSyncReplicas` is set explicitly.
    pub(super) is_min_in_sync_set: bool,
}

impl ControllerMode {
    /// Returns the file that holds a replica's id until the Controller has confirmed it.
    pub fn temp_identity_file(&self) -> PathBuf {
        let mut path = self.identity_file.clone();
        path.as_mut_os_string().push("-temp");
        path
    }

    /// Returns `None` unless `enableControllerMode` is set.
    pub(super) fn from_values(values: &Values) -> Option<ControllerMode> {
        values.bool("enableControllerMode").then(|| ControllerMode {
            controllers: values.list("controllerAddr"),
            heartbeat_timeout: values.duration("controllerHeartBeatTimeoutMills"),
            metadata_period: values.duration("syncBrokerMetadataPeriod"),
            all_ack: values.bool("allAckInSyncStateSet"),
            slave_patience: values.duration("haMaxTimeSlaveNotCatchup"),
            is_learner: values.bool("asyncLearner"),
            election_priority: values.number("brokerElectionPriority"),
            identity_file: values.path("storePathBrokerIdentity"),
            epoch_file: values.path("storePathEpochFile"),
            is_all_ack_set: values.is_set("allAckInSyncStateSet"),
            is_min_in_sync_set: values.is_set("minInSyncReplicas"),
        })
    }
}
