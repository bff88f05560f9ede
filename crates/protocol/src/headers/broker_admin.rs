//! Headers for broker configuration and HA coordination (request codes 26, 905, 906, 908, 1007, 990441).

use super::header;
use crate::ids::{BrokerId, PhysicalOffset};

header! {
    /// Response to 26 GET_BROKER_CONFIG; the body holds the properties.
    BrokerConfigResponse<'a> = "GetBrokerConfigResponseHeader" {
        /// The version of the configuration, a `DataVersion` as JSON.
        version: &'a str => "version" or "",
    }
}

header! {
    /// A NameServer's notification that the smallest broker id in a replica group has changed (905
    /// NOTIFY_MIN_BROKER_ID_CHANGE).
    MinBrokerIdChange<'a> = "NotifyMinBrokerIdChangeRequestHeader" {
        /// The new smallest broker id.
        min_broker_id: Option<BrokerId> => "minBrokerId",
        /// The broker name of the replica group.
        broker_name: Option<&'a str> => "brokerName",
        /// The address of the broker with the smallest id.
        min_broker_address: Option<&'a str> => "minBrokerAddr",
        /// Address of the broker that left.
        offline_broker_address: Option<&'a str> => "offlineBrokerAddr",
        /// The HA address of the broker with the smallest id.
        ha_broker_address: Option<&'a str> => "haBrokerAddr",
    }
}

header! {
    /// Exchanges HA addresses between master and slave (906 EXCHANGE_BROKER_HA_INFO). Request and response have the
    /// same fields.
    ExchangeHaInfo<'a> = "ExchangeHAInfoRequestHeader, ExchangeHAInfoResponseHeader" {
        /// HA address of the master.
        master_ha_address: Option<&'a str> => "masterHaAddress",
        /// The offset up to which the master's commit log is flushed.
        master_flush_offset: Option<PhysicalOffset> => "masterFlushOffset",
        /// Address of the master.
        master_address: Option<&'a str> => "masterAddress",
    }
}

header! {
    /// Response to 1007 GET_BROKER_EPOCH_CACHE. Only mqcontainer sends this header; Java's response has no header.
    EpochCacheResponse<'a> = "GetBrokerEpochCacheResponseHeader" {
        /// The HA address from which the commit log can be replicated.
        ha_server_address: Option<&'a str> => "haServerAddr",
    }
}

header! {
    /// Resets the recorded flush offset of the master (908 RESET_MASTER_FLUSH_OFFSET).
    ResetMasterFlushOffsetRequest = "ResetMasterFlushOffsetHeader" {
        /// The new flush offset.
        master_flush_offset: PhysicalOffset => "masterFlushOffset",
    }
}

header! {
    /// Makes a master stop expecting a slave (990441 FORGET_SLAVE).
    ForgetSlaveRequest = "ForgetSlaveRequest" {
        /// The slave's id.
        broker_id: BrokerId => "brokerId",
    }
}
