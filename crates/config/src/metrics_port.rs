//! The port on which a broker serves its own metrics, as each broker of a Java container does.

use std::net::IpAddr;

use super::checked::{Broker, Config};
use super::keys::Section;
use super::raw::RawEntry;
use super::resolve::equals_keyword;

/// Java's default of `metricsPromExporterPort`.
pub(super) const DEFAULT_METRICS_PORT: u16 = 5557;

const TYPE_KEY: &str = "metricsExporterType";
const HOST_KEY: &str = "metricsPromExporterHost";
const PORT_KEY: &str = "metricsPromExporterPort";

/// The address of a broker's metrics port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricsAddress {
    /// An IP address or a host name.
    pub host: String,
    /// `metricsPromExporterPort`.
    pub port: u16,
}

impl MetricsAddress {
    pub(super) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
    }
}

impl Config {
    /// Returns where `broker` serves its metrics. It has no port of its own if `[http]` listens on the same port number.
    pub fn metrics_address(&self, broker: &Broker) -> Option<MetricsAddress> {
        let values = &broker.values;
        let text = |key: &str| if values.is_set(key) { values.text(key) } else { "" };
        let port = if values.is_set(PORT_KEY) { values.number(PORT_KEY) } else { DEFAULT_METRICS_PORT };
        let is_http_port = self.http.as_ref().is_some_and(|http| http.listen.port() == port);
        if !text(TYPE_KEY).eq_ignore_ascii_case("PROM") || is_http_port {
            return None;
        }
        let host = match text(HOST_KEY) {
            "" => self.container.bind.to_string(),
            host => host.to_owned(),
        };
        Some(MetricsAddress { host, port })
    }
}

/// Returns whether `entry` turns on one of Java's exporters that `section` does not provide.
pub(super) fn is_unavailable_exporter(section: Section, entry: &RawEntry) -> bool {
    entry.key == TYPE_KEY
        && (section.knows(TYPE_KEY) || entry.properties_info.is_some())
        && !equals_keyword(&entry.value, "DISABLE")
        && !(section == Section::Broker && equals_keyword(&entry.value, "PROM"))
}
