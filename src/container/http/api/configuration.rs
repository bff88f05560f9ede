//! `/api/v1/config`: the effective configuration of one component, which is the container, NameServer, Controller,
//! Proxy or a broker. It lists every implemented key with its current value, except secrets. GET_BROKER_CONFIG and the
//! corresponding NameServer and Controller requests report the same values.

use std::collections::BTreeMap;

use serde::Serialize;

use super::sample::MetricsSample;
use super::{ApiError, Components};

#[derive(Serialize)]
pub(super) struct Configuration {
    /// The names of all components whose configuration can be requested.
    components: Vec<String>,
    /// The component to which `keys` belong.
    component: String,
    /// The value of each configuration key.
    keys: BTreeMap<String, String>,
}

/// Returns the configuration of `component`, or by default that of the container. A running broker's configuration is
/// taken from its metrics snapshot in `sample`, which includes the changes made at run time.
pub(super) fn build(
    container: &Components,
    sample: &MetricsSample,
    component: Option<String>,
) -> Result<Configuration, ApiError> {
    let component = component.unwrap_or_else(|| "container".to_owned());
    let services = [
        ("container", Some(container.admin.container_config().effective())),
        ("namesrv", container.namesrv.as_ref().map(|namesrv| namesrv.effective_config())),
        ("controller", container.controller.as_ref().map(|controller| controller.handle.config().effective())),
        ("proxy", container.config.proxy.as_ref().map(|proxy| proxy.effective())),
    ];
    let brokers = container.supervisor.brokers();
    let service_names = services.iter().filter(|(_, keys)| keys.is_some()).map(|(name, _)| (*name).to_owned());
    let components = service_names.chain(brokers.iter().map(|broker| broker.display_name())).collect();
    let broker_values = || {
        let broker = brokers.iter().find(|broker| broker.display_name() == component)?;
        match sample.snapshot_of(broker, container.env.clock.monotonic()) {
            Some(snapshot) => Some(snapshot.config.effective()),
            None => Some(container.supervisor.initial_config(&broker.identity)?.effective()),
        }
    };
    let service_values = services.into_iter().find(|(name, _)| *name == component).and_then(|(_, keys)| keys);
    let keys = service_values.or_else(broker_values).ok_or(ApiError::NoSuchComponent)?;
    Ok(Configuration { components, component, keys })
}
