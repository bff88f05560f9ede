//! A broker's NameServer registration: its content, and address changes at run time.

use std::time::Duration;

use mqcontainer_broker::StartedBroker;
use mqcontainer_broker::messages::action::RegistrationInfo;
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::register::RegisterBrokerBody;
use mqcontainer_protocol::body::topic::TopicConfigAndMapping;

use crate::container::shared::Shared;

use super::ports::BrokerPorts;
use crate::cluster::registration::{ActingMasterOptions, Registration, RegistrationUpdate};

/// How long the response to REMOVE_BROKER waits for the NameServers to forget the broker.
const FORGET_TIMEOUT: Duration = Duration::from_secs(2);

/// Builds the registration that is sent to the NameServers for a broker. `is_online` is false while the broker is
/// pre-online, which means that it still waits for the other brokers of its group.
pub(crate) fn registration(
    shared: &Shared,
    config: &mqcontainer_config::Broker,
    started: &StartedBroker,
    is_online: bool,
) -> RegistrationUpdate {
    let info: RegistrationInfo = started.registrations.borrow().clone();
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
        credentials: shared.security.credentials_for_namesrv_and_controller(&config.access),
        body: RegisterBrokerBody { topic_config_serialize_wrapper: topics, ..RegisterBrokerBody::default() },
    };
    RegistrationUpdate { registration, topics: Some(info.topics) }
}

/// Tells the NameServers that a broker was stopped on purpose, so that they do not report its name as missing.
pub(super) async fn announce_removal(shared: &Shared, config: &mqcontainer_config::Broker) {
    // No NameServer knows a standby, and its removal says nothing about the main site's replicas.
    if config.is_standby() {
        return;
    }
    let admin = shared.admin_client(config);
    for error in admin.with_timeout(FORGET_TIMEOUT).forget_missing_broker(&config.identity.name).await {
        tracing::warn!(
                    broker = %config.identity,
                    %error,
                    "a NameServer was not told of the removal; if it reports the broker as missing, run {}",
        Advice::forget_broker(&config.identity.name)
                );
    }
}

/// Applies a run-time change of a broker's advertised address or NameServers, before the broker registers again.
pub(super) async fn apply_address_changes(
    shared: &Shared,
    ports: &BrokerPorts,
    previous: &mqcontainer_config::Broker,
    current: &mqcontainer_config::Broker,
) {
    if current.client_endpoint() != previous.client_endpoint() {
        ports.set_advertised_address(current.client_endpoint());
    }
    if current.name_servers() != previous.name_servers() {
        shared.registrar.set_name_servers(current.name_servers()).await;
    }
}
