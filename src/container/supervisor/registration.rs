//! A broker's NameServer registration: its content, and address changes at run time.

use std::time::Duration;

use mqcontainer_broker::StartedBroker;
use mqcontainer_broker::messages::action::RegistrationInfo;
use mqcontainer_config::advice::Advice;

use crate::container::shared::Shared;

use super::ports::BrokerPorts;
use crate::cluster::registration::RegistrationUpdate;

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
    let credentials = shared.security.credentials_for_namesrv_and_controller(&config.access);
    RegistrationUpdate::new(config, info, is_online, credentials)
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
