//! The lines that Java's servers print when they have started. Scripts and Testcontainers wait for them and count them,
//! so their wording is Java's and each appears once in the life of a process.

use std::net::SocketAddr;

use chrono::DateTime;
use mqcontainer_config::{Config, JavaServer};
use mqcontainer_protocol::ids::BrokerIdentity;

const SUCCESS: &str = "boot success. serializeType=JSON";

/// The lines that have not been printed yet.
#[derive(Debug)]
pub(super) struct BootLines {
    /// Each line with the broker, if any, that must be running before it is printed.
    pending: Vec<(Option<BrokerIdentity>, String)>,
    /// Whether the Proxy's line still has to be printed. It is not in `pending`, because it comes last and begins with
    /// the time at which it is printed.
    is_proxy_pending: bool,
}

impl BootLines {
    pub(super) fn new(server: JavaServer, config: &Config) -> BootLines {
        let namesrv_suffix = match config.container.namesrv_addrs.as_slice() {
            [] => String::new(),
            addresses => format!(" and name server is {}", addresses.join(";")),
        };
        let mut lines = Vec::new();
        if let Some(namesrv) = &config.namesrv {
            lines.push(format!("The Name Server {SUCCESS}, address {}", SocketAddr::new(namesrv.bind, namesrv.port)));
        }
        match server {
            JavaServer::NameServer if config.controller.is_some() => {
                lines.push(format!("The ControllerManager {SUCCESS}"));
            }
            JavaServer::Controller => lines.push(format!("The Controller Server {SUCCESS}")),
            JavaServer::Container => lines.push(format!("The broker container {SUCCESS}{namesrv_suffix}")),
            _ => {}
        }
        let broker_lines = config.brokers.iter().map(|broker| {
            let BrokerIdentity { name, id, .. } = &broker.identity;
            let line = match server {
                JavaServer::Container => format!("Broker [{name}-{id}] {SUCCESS}"),
                _ => format!("The broker[{name}, {}] {SUCCESS}{namesrv_suffix}", broker.client_endpoint()),
            };
            (Some(broker.identity.clone()), line)
        });
        let pending = lines.into_iter().map(|line| (None, line)).chain(broker_lines).collect();
        BootLines { pending, is_proxy_pending: config.proxy.is_some() }
    }

    /// Removes the lines that can be printed now, given the brokers that are running, and returns them as one text.
    pub(super) fn take_due(&mut self, running: &[&BrokerIdentity], now_millis: i64) -> String {
        let due =
            self.pending.extract_if(.., |(broker, _)| broker.as_ref().is_none_or(|broker| running.contains(&broker)));
        let mut text: String = due.map(|(_, line)| line + "\n").collect();
        if self.pending.is_empty() && std::mem::take(&mut self.is_proxy_pending) {
            let now = DateTime::from_timestamp_millis(now_millis).unwrap_or_default();
            text += &format!("{} rocketmq-proxy startup successfully\n", now.format("%a %b %d %H:%M:%S UTC %Y"));
        }
        text
    }
}
