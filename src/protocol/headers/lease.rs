//! What our brokers and Controllers say to each other in further fields of Java's requests; Java passes them over. docs/deployment/controller-mode.md has the rules.

use super::header;
use crate::protocol::ids::BrokerId;

header! {
    /// Beside the header of a heartbeat (904), which then wants an answer.
    ReplicaReport = "ReplicaReport" {
        /// Drawn at each start.
        life: i64 => "life",
        /// The newest master epoch that it obeys.
        known_epoch: i32 => "knownEpoch",
        /// It will never again write as master of this epoch, or of an earlier one.
        spent_epoch: i32 => "spentEpoch",
        /// It may have lost bytes that it has acknowledged.
        in_doubt: bool => "inDoubt" or false,
        /// Its disk is full, or hangs.
        unfit: bool => "unfit" or false,
        /// This life is ending.
        stopping: bool => "stopping" or false,
        /// It is never to be elected.
        learner: bool => "asyncLearner" or false,
    }
}

header! {
    /// The answer of the Controllers' leader to such a heartbeat; the body is the SyncStateSet.
    LeaseResponse<'a> = "LeaseResponse" {
        /// Rises with every election, and when the group loses its master.
        master_epoch: i32 => "masterEpoch",
        /// Absent while there is no master.
        master_id: Option<BrokerId> => "masterBrokerId",
        /// Its address for clients.
        master_address: Option<&'a str> => "masterAddress",
        /// The life in which it was elected; absent for a Java broker.
        master_life: Option<i64> => "masterLife",
        /// For so long nobody else is elected; 0 for all but the master.
        lease_millis: i64 => "leaseMillis",
        /// The master is to make way.
        hand_over: bool => "handOver" or false,
        /// `enableElectUncleanMaster`.
        elects_unclean: bool => "electsUnclean" or false,
        /// The replicas whose heartbeats come, such as `1;2`.
        alive_ids: Option<&'a str> => "aliveBrokerIds",
    }
}

header! {
    /// Beside the header of 1001; and of 1013, when a replica applies for the id that it has had.
    AlterFence = "AlterFence" {
        /// The set may be the same as before: its new epoch voids the requests that are still on their way.
        fences: bool => "fences" or false,
    }
}

header! {
    /// Beside the header of 906, question and answer, between two replicas of ours.
    ReplicaGreeting<'a> = "ReplicaGreeting" {
        /// Who speaks.
        broker_id: BrokerId => "brokerId",
        /// The newest master epoch that it obeys.
        master_epoch: i32 => "masterEpoch",
        /// Where it takes requests.
        address: Option<&'a str> => "brokerAddr",
        /// A master asks the other one not to lead for a moment; in the answer, it will not.
        promise: bool => "promise" or false,
        /// A master says that it relies on no promise that it has asked for so far.
        releases: bool => "releases" or false,
    }
}
