//! Validated option types. They are built only from values that passed the type and range checks of the key table
//! (`config/keys`) and the rules between keys.
//!
//! Types such as `Broker`, `Proxy`, `Controller` and `Group` hold the settings of a component, not the running
//! component. The options are immutable. A run-time change builds a new [`Broker`] (see `super::update`).

mod access;
mod archive;
mod broker;
mod container;
mod controller_mode;
mod dledger;
mod group;
mod lite;
mod networks;
mod pop;
mod replication;
mod security;
mod store;
mod timers;
mod transactions;

use std::path::PathBuf;

use super::declarations::BrokerDeclarations;
use super::diff::WrittenKeys;
use super::raw::RawEntry;

pub use access::{BrokerAccess, Whitelist};
pub(super) use archive::ArchiveTable;
pub use archive::{ArchiveOptions, ArchiveTimes};
pub(super) use broker::parse_network_addresses;
pub use broker::{
    Addresses, Broker, BrokerLimits, DelayLevels, Ports, Registration, Requests, Role, STORE_OPEN_FILES_MAX, Topics,
};
pub use container::{Container, ContainerLimits, ContainerPorts, Controller, Http, LogFile, Namesrv, Proxy};
pub use controller_mode::ControllerMode;
pub use dledger::parse_member_number;
pub use dledger::{Dledger, Peer};
pub use group::Group;
pub use lite::Lite;
pub use networks::ClientNetworks;
pub use pop::Pop;
pub use replication::Replication;
pub use security::{PortAccess, Security};
pub use store::{Flush, FlushDiskType, KeyIndex, Retention, StoreOptions, Transfer};
pub use timers::Timers;
pub use transactions::Transactions;

/// The complete configuration of one mqcontainer process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `[container]`.
    pub container: Container,
    /// `[http]`, or `None` if the table is absent. For a file in Java's format, the table is derived from Java's
    /// settings for the Prometheus exporter or from an environment variable (see `java_server.rs`).
    pub http: Option<Http>,
    /// `[namesrv]`, or `None` if the table is absent.
    pub namesrv: Option<Namesrv>,
    /// `[proxy]`, or `None` if the table is absent.
    pub proxy: Option<Proxy>,
    /// `[controller]`, or `None` if the table is absent and `enableControllerInNamesrv` is not set.
    pub controller: Option<Controller>,
    /// `[security]`.
    pub security: Security,
    /// `trusted_networks` of `[security]`, or `None` if neither that key nor its variable is set.
    pub trusted_networks: Option<mqcontainer_auth::AddressList>,
    /// `[tls]`.
    pub tls: super::Tls,
    /// `[archive]`. Each [`Broker`] has a copy.
    pub archive: ArchiveOptions,
    /// The times in `[archive]`.
    pub archive_times: ArchiveTimes,
    /// The brokers: first the `[[broker]]` tables in file order, then the files in `brokerConfigPaths`.
    pub brokers: Vec<Broker>,
    /// The host, if the file is a cluster file.
    pub cluster_host: Option<super::ClusterHost>,
    /// All hosts of a cluster file, sorted by id.
    pub listed_hosts: Vec<mqcontainer_protocol::body::hosts::ListedHost>,
    /// The addresses of their admin ports, by name.
    pub admin_addresses: std::collections::BTreeMap<String, String>,
    /// The `brokerIP1` and `brokerIP2` that a cluster file gives the replicas on the other hosts, with their ports.
    pub(crate) replica_endpoints: std::collections::BTreeSet<String>,
    /// The locations at which the brokers are declared, used to advise operators who add or remove a broker.
    pub(crate) declarations: BrokerDeclarations,
    /// `[defaults]`, kept for brokers that are added at run time.
    pub(crate) defaults: Vec<RawEntry>,
    /// The keys of `[security]`, `[tls]` and `[archive]` as they were written.
    pub(crate) written_keys: WrittenKeys,
    /// Base directory for relative paths.
    pub(crate) current_dir: PathBuf,
}

impl Config {
    /// Returns whether the brokers register only with the embedded NameServer, which starts together with them. Also
    /// returns true if no NameServer address is configured.
    #[must_use]
    pub fn uses_only_embedded_namesrv(&self) -> bool {
        let is_embedded = |address: &String| {
            let address = address.parse::<std::net::SocketAddr>().ok();
            self.namesrv.as_ref().zip(address).is_some_and(|(embedded, address)| {
                let is_local = address.ip().is_loopback() && embedded.bind.is_unspecified();
                address.port() == embedded.port && (is_local || address.ip() == embedded.bind)
            })
        };
        self.container.address_server.is_none() && self.container.namesrv_addrs.iter().all(is_embedded)
    }
}
