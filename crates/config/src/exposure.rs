//! Warnings about ports that other machines can use without authentication. Such a port is called "open". A warning is
//! printed as `KEY: TEXT`, where the key is the one to set, so each text below starts in mid-sentence.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::LazyLock;

use super::checked::{Broker, Config};
use super::error::{SourceLocation, Warnings};
use crate::advice::Advice;

static OPEN_CLIENT_PORT_WARNING: LazyLock<String> = LazyLock::new(|| {
    with_remedy(
        "not set although the port listens beyond loopback, so anyone who reaches it can read, send and delete messages",
    )
});

static OPEN_INFRASTRUCTURE_PORTS_WARNING: LazyLock<String> = LazyLock::new(|| {
    with_remedy("not set although these ports listen beyond loopback, so anyone who reaches them can use them")
});

const OPEN_NAMESRV_WARNING: &str = "not set although access control is on, so anyone who reaches the NameServer can register a \
    false broker, collect the signed requests of clients and tools, and replay them with their rights; set it";

fn with_remedy(warning: &str) -> String {
    format!("{warning}; run {}, or set bindAddress to 127.0.0.1", Advice::secure())
}

impl Config {
    /// Adds warnings for the ports that listen beyond loopback without authentication.
    pub fn warn_unauthenticated_ports(&self, warnings: &mut Warnings) {
        for broker in &self.brokers {
            self.warn_if_broker_unprotected(broker, warnings);
        }
        if let Some(proxy) = self.proxy.as_ref().filter(|proxy| is_exposed(proxy.bind) && !proxy.access.is_enabled()) {
            warnings.push(&proxy.values.location, "authenticationEnabled", &OPEN_CLIENT_PORT_WARNING);
        }
        let open_ports = self.open_infrastructure_ports();
        let has_access_control = self.brokers.iter().any(|broker| broker.access.is_enabled())
            || self.proxy.as_ref().is_some_and(|proxy| proxy.access.is_enabled());
        if has_access_control && let Some((_, location)) = open_ports.iter().find(|(name, _)| *name == "namesrv") {
            warnings.push(location, "namesrv.require_credentials of [security]", OPEN_NAMESRV_WARNING);
        }
        if let Some((_, location)) = open_ports.first() {
            let names: Vec<&str> = open_ports.iter().map(|(name, _)| *name).collect();
            warnings.push(
                location,
                &format!("require_credentials of [security] ({})", names.join(", ")),
                &OPEN_INFRASTRUCTURE_PORTS_WARNING,
            );
        }
    }

    pub(super) fn warn_if_broker_unprotected(&self, broker: &Broker, warnings: &mut Warnings) {
        if is_exposed(self.container.bind) && !broker.access.is_enabled() {
            warnings.push(&broker.values.location("brokerName"), "authenticationEnabled", &OPEN_CLIENT_PORT_WARNING);
        }
    }

    /// Returns the open ports among those that `[security]` can protect. Each is given as its name in `[security]` and
    /// the place in the configuration where its bind address is set.
    fn open_infrastructure_ports(&self) -> Vec<(&'static str, SourceLocation)> {
        let (container, security) = (&self.container, &self.security);
        // Each listener below is `Some((bind address, parsed configuration section))`, or `None` if the port is not in
        // use. The section (`values`) provides the source location for the warning.
        let container_listener_if = |is_used: bool| is_used.then_some((container.bind, &container.values));
        let has_dledger_port = self.brokers.iter().any(|broker| broker.dledger.is_some());
        let has_ha_port = self.brokers.iter().any(|broker| broker.dledger.is_none());
        let controller = self.controller.as_ref().map(|settings| (settings.bind, &settings.values));
        // DLedger members and the Controller each have their own Raft port, and either may be the exposed one.
        let raft = container_listener_if(has_dledger_port).filter(|(ip, _)| is_exposed(*ip)).or(controller);
        let has_exposed_metrics = |broker: &&Broker| self.metrics_address(broker).is_some_and(|it| !it.is_loopback());
        let metrics = self.brokers.iter().find(has_exposed_metrics);
        let metrics = metrics.map(|broker| (IpAddr::from(Ipv4Addr::UNSPECIFIED), &broker.values));
        let http = self.http.as_ref().map(|settings| (settings.listen.ip(), &settings.values));
        let ports = [
            ("namesrv", &security.namesrv, self.namesrv.as_ref().map(|settings| (settings.bind, &settings.values))),
            ("controller", &security.controller, controller),
            // `container.ports` are the container's own admin ports.
            ("admin", &security.admin, container_listener_if(container.ports.are_enabled())),
            ("ha", &security.ha, container_listener_if(has_ha_port)),
            ("raft", &security.raft, raft),
            ("http", &security.http, http.filter(|(ip, _)| is_exposed(*ip)).or(metrics)),
        ];
        let open_ports = ports.into_iter().filter_map(|(name, access, listener)| {
            let (_, values) = listener.filter(|(ip, _)| is_exposed(*ip) && !access.requires_credentials)?;
            Some((name, values.location("bindAddress")))
        });
        open_ports.collect()
    }
}

fn is_exposed(bind: IpAddr) -> bool {
    !bind.to_canonical().is_loopback()
}
