//! Options of a broker group: member discovery and acting master (Java: `BrokerConfig`).

use std::time::Duration;

use crate::values::Values;

/// A broker's options as a member of its broker group, the master and slaves that share a `brokerName`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// `enableSlaveActingMaster`: the live broker with the smallest id performs the duties reserved for the master.
    /// Always `false` in Controller mode.
    pub acting_master: bool,
    /// `skipPreOnline`: go online immediately instead of first catching up with the other brokers of the group.
    pub skip_pre_online: bool,
    /// `enableRemoteEscape`: an acting master may forward messages to masters outside this container.
    pub remote_escape: bool,
    /// `lockInStrictMode`: an ordered consumer gets a queue lock only if more than half of `totalReplicas` grant it.
    pub strict_lock: bool,
    /// `brokerNotActiveTimeoutMillis`: time without a heartbeat after which NameServers unregister the broker.
    pub not_active_timeout: Duration,
    /// `syncBrokerMemberGroupPeriod`: how often the group's members are fetched from the NameServers.
    pub member_period: Duration,
    /// `compatibleWithOldNameSrv`: use heartbeats and queries that NameServers older than 5.0 also support.
    pub old_name_servers: bool,
}

impl Group {
    pub(super) fn from_values(values: &Values) -> Group {
        Group {
            acting_master: values.bool("enableSlaveActingMaster") && !values.bool("enableControllerMode"),
            skip_pre_online: values.bool("skipPreOnline"),
            remote_escape: values.bool("enableRemoteEscape"),
            strict_lock: values.bool("lockInStrictMode"),
            not_active_timeout: values.duration("brokerNotActiveTimeoutMillis"),
            member_period: values.duration("syncBrokerMemberGroupPeriod"),
            old_name_servers: values.bool("compatibleWithOldNameSrv"),
        }
    }
}
