//! Fields by which replicas decide which of them may found their group.

use super::header;
use crate::ids::PhysicalOffset;

header! {
    /// Added to the response to 1007 GET_BROKER_EPOCH_CACHE.
    FoundingFields = "FoundingFields" {
        /// Whether the replica has held a client's message, a topic or a consumer group.
        has_held_data: bool => "heldData",
        /// Whether it is a master now.
        is_master: bool => "master",
        /// Whether it can win the first election of its group, and has yet to see one.
        is_candidate: bool => "candidate",
        /// The epoch of the last byte of its log.
        log_epoch: i32 => "logEpoch",
        /// The end of its log.
        log_end: PhysicalOffset => "logEnd",
    }
}

header! {
    /// Added to the response to 1005 CONTROLLER_GET_METADATA_INFO by a Controller with state but no leader.
    ControllerStateFlag = "ControllerStateFlag" {
        /// Whether the Controller's log has an entry.
        has_state: bool => "hasState" or false,
    }
}
