//! What brokers register with the NameServers, and when. The container's registrar (`cluster/registration/`) sends the
//! requests that `plan` makes due and `calls` builds. Nothing here does I/O.

pub mod calls;
pub mod plan;
pub mod simulated;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mqcontainer_auth::Credentials;
use mqcontainer_protocol::body::register::RegisterBrokerBody;
use mqcontainer_protocol::body::topic::TopicConfigAndMapping;
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, Millis};
use mqcontainer_protocol::networks::NetworkAddresses;

use crate::messages::action::RegistrationInfo;
use crate::tables::metadata::snapshot::RegisteredTopics;

/// The data that a broker registers with the NameServers.
#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    /// The broker's cluster, name and id as configured in the container. It never changes.
    pub identity: BrokerIdentity,
    /// The broker id to register. For a DLedger member it follows the role and is 0 for the leader.
    pub id: BrokerId,
    /// The `host:port` to which clients connect.
    pub address: String,
    /// The `host:port` to which slaves connect for replication.
    pub ha_address: String,
    /// The `host:port` to which the clients of each named network connect (`networks.addresses`).
    pub network_addresses: NetworkAddresses,
    /// The broker's zone, for zone-aware routing.
    pub zone: Option<String>,
    /// Heartbeat and member query settings. Present only with `enableSlaveActingMaster`.
    pub acting_master: Option<ActingMasterOptions>,
    /// Whether the group elects its master. Clients' routes then keep its queues during an election.
    pub uses_elections: bool,
    /// Whether the broker has data that a new, empty group with its name would hide. NameServers remember that.
    pub holds_data: bool,
    /// The generation of the broker's store. A NameServer routes to one generation of a name.
    pub generation: Generation,
    /// `registerNameServerPeriod`: interval between registrations. The registrar clamps it to between 10 and 60 s.
    pub period: Duration,
    /// `registerBrokerTimeoutMills`: timeout of a request to a NameServer.
    pub timeout: Duration,
    /// `forceRegister`: register every period. If false, first check with QUERY_DATA_VERSION whether the NameServer's
    /// topics are current.
    pub force_register: bool,
    /// The credentials that sign the requests to NameServers.
    pub credentials: Option<Credentials>,
    /// All topics with their version. In a `RegistrationUpdate` that has `topics`, it holds only the version.
    pub body: RegisterBrokerBody,
}

/// A new or changed registration. It may hold its topics as a snapshot of the broker's topic table. The topics are
/// copied out of the snapshot only when the registration is sent, so an update that a newer one replaces before then
/// costs no copy.
#[derive(Clone, Debug)]
pub struct RegistrationUpdate {
    /// What the broker registers.
    pub registration: Registration,
    /// The topics to send instead of those in `registration.body`.
    pub topics: Option<RegisteredTopics>,
}

impl RegistrationUpdate {
    /// Builds the registration of a broker. `is_online` is false while it is pre-online.
    pub fn new(
        config: &mqcontainer_config::Broker,
        info: RegistrationInfo,
        is_online: bool,
        credentials: Option<Credentials>,
    ) -> RegistrationUpdate {
        let acting_master_options = ActingMasterOptions {
            is_pre_online: !is_online,
            heartbeat_interval: config.registration.heartbeat_interval,
            not_active_timeout: config.group.not_active_timeout,
            member_query_interval: config.group.member_period,
            // `old_name_servers` is the flag `compatibleWithOldNameSrv`.
            uses_legacy_requests: config.group.old_name_servers,
        };
        // The body carries only the data version here. The topics themselves are passed in `RegistrationUpdate::topics`.
        let topics =
            TopicConfigAndMapping { data_version: info.topics.snapshot.version, ..TopicConfigAndMapping::default() };
        let registration = Registration {
            identity: config.identity.clone(),
            id: info.identity.id,
            address: config.client_endpoint(),
            ha_address: config.ha_endpoint(),
            network_addresses: config.network_addresses(),
            zone: config.zone().map(str::to_owned),
            acting_master: config.group.acting_master.then_some(acting_master_options),
            uses_elections: config.uses_elections(),
            holds_data: info.has_held_data,
            generation: info.generation,
            period: config.registration.period,
            timeout: config.registration.timeout,
            force_register: config.registration.force,
            credentials,
            body: RegisterBrokerBody { topic_config_serialize_wrapper: topics, ..RegisterBrokerBody::default() },
        };
        RegistrationUpdate { registration, topics: Some(info.topics) }
    }
}

impl From<Registration> for RegistrationUpdate {
    fn from(registration: Registration) -> RegistrationUpdate {
        RegistrationUpdate { registration, topics: None }
    }
}

/// Settings of a broker with `enableSlaveActingMaster`: its heartbeats to the NameServers, and its queries for the
/// members of its group (the brokers that share its broker name).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActingMasterOptions {
    /// Whether the broker is pre-online (still catching up before it serves clients). If so, it does not register, and
    /// only queries the group's members.
    pub is_pre_online: bool,
    /// `brokerHeartbeatInterval`: interval of heartbeats between registrations.
    pub heartbeat_interval: Duration,
    /// `brokerNotActiveTimeoutMillis`: the time without a heartbeat after which NameServers drop the broker.
    pub not_active_timeout: Duration,
    /// `syncBrokerMemberGroupPeriod`: interval of member queries.
    pub member_query_interval: Duration,
    /// `compatibleWithOldNameSrv`: whether to send only requests that NameServers before 5.0 also support.
    pub uses_legacy_requests: bool,
}

/// A NameServer's refusal to register a master because another master with the same broker name is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DuplicateMaster {
    /// The NameServer's error text.
    pub reason: String,
    /// Whether the refused master has a shorter commit log than the live one. If so, the refused master may lack
    /// messages and must not take over when the live master stops.
    pub has_shorter_log: bool,
}

/// The status of one NameServer as seen by the registrar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameServerStatus {
    /// The address as configured.
    pub address: String,
    /// Whether the last request got a response; `None` until the first request has ended.
    pub reachable: Option<bool>,
    /// The time of the last successful response.
    pub last_success: Option<Millis>,
    /// The time and reason of the last failure.
    pub last_error: Option<(Millis, String)>,
    /// This container's brokers that are registered with the NameServer, ordered by identity.
    pub registered: Vec<BrokerIdentity>,
}

impl NameServerStatus {
    /// Returns whether the NameServer has accepted this broker.
    pub fn has_registered(&self, identity: &BrokerIdentity) -> bool {
        self.registered.binary_search(identity).is_ok()
    }

    /// Returns a description of the refusal if every responding NameServer has no broker of this process and has refused
    /// its last request, as it does if the credentials are wrong. An outage of all NameServers does not count.
    pub fn refusal_by_all(servers: &[NameServerStatus]) -> Option<String> {
        let responding = servers.iter().filter(|server| server.reachable == Some(true));
        let reasons: Vec<&str> = responding.map(NameServerStatus::refusal).collect::<Option<_>>()?;
        Some(format!("every NameServer refuses the registration: {}", reasons.first()?))
    }

    fn refusal(&self) -> Option<&str> {
        let (failed_at, reason) = self.last_error.as_ref()?;
        let is_last_response = self.last_success.is_none_or(|succeeded_at| succeeded_at < *failed_at);
        (is_last_response && self.registered.is_empty()).then_some(reason)
    }
}
