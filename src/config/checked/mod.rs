//! Types that cannot be wrong: built only from values that passed the table's kinds and bounds and the rules between keys.
//!
//! Nothing mutates them later; a run-time change builds a new [`Broker`] (`super::update`).

mod broker;
mod container;
mod controller_mode;
mod dledger;
mod group;
mod lite;
mod pop;
mod replication;
mod store;
mod timers;
mod transactions;

use std::path::PathBuf;

use super::declarations::BrokerDeclarations;
use super::raw::RawEntry;

pub use broker::{
    Addresses, Broker, BrokerLimits, DelayLevels, Ports, Registration, Requests, Role, STORE_FILES, Topics,
};
pub use container::{Container, ContainerLimits, ContainerPorts, Controller, Http, LogFile, Namesrv, Proxy};
pub use controller_mode::ControllerMode;
pub use dledger::{Dledger, Peer, member};
pub use group::Group;
pub use lite::Lite;
pub use pop::Pop;
pub use replication::Replication;
pub use store::{Flush, FlushDiskType, KeyIndex, Retention, StoreOptions, Transfer};
pub use timers::Timers;
pub use transactions::Transactions;

/// Everything a process of this program does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `[container]`.
    pub container: Container,
    /// `[http]`; none when there is no such table.
    pub http: Option<Http>,
    /// `[namesrv]`; none when there is no such table.
    pub namesrv: Option<Namesrv>,
    /// `[proxy]`; none when there is no such table.
    pub proxy: Option<Proxy>,
    /// `[controller]`; none without such a table and without `enableControllerInNamesrv`.
    pub controller: Option<Controller>,
    /// `[[broker]]` in the order of the file, then `brokerConfigPaths`.
    pub brokers: Vec<Broker>,
    /// Where the brokers are named, for those who change that.
    pub(in crate::config) declarations: BrokerDeclarations,
    /// `[defaults]`, for brokers that come later.
    pub(in crate::config) defaults: Vec<RawEntry>,
    /// What relative paths are relative to.
    pub(in crate::config) current_dir: PathBuf,
}

impl Config {
    /// Whether the brokers register at the NameServer inside only, which begins when they do.
    #[must_use]
    pub fn uses_only_embedded_namesrv(&self) -> bool {
        let is_embedded = |address: &String| {
            let address = address.parse::<std::net::SocketAddr>().ok();
            self.namesrv.as_ref().zip(address).is_some_and(|(embedded, address)| {
                address.port() == embedded.port && (address.ip().is_loopback() || address.ip() == embedded.bind)
            })
        };
        self.container.namesrv_addrs.iter().all(is_embedded)
    }
}
