//! Configuration loading: turns `container.toml` and stock Java `.conf` files into validated options.
//!
//! ```text
//! container.toml --raw--------+
//!                             +--> values: key defaults < [defaults] < include < [[broker]]
//! broker-b.conf --properties--+        | types and ranges from keys/, ${brokerName} substituted
//!                                      v
//!                     rules between keys (role, ports, paths) --> checked: Config, Broker, StoreOptions
//!                                      ^
//!          mqadmin updateBrokerConfig --update
//! ```
//!
//! In the diagram, `raw`, `properties`, `values`, `rules`, `checked` and `update` are modules, and `a < b` means that
//! `b` overrides `a`. Every key is declared once, in `keys/`. The defaults, `mqcontainer check`, `container.toml` and
//! docs/reference/configuration.md are based on those declarations. Loading does not stop at the first problem, but
//! reports each one with its file and line. Options are immutable once built.
//!
//! `cluster_file` first turns a file with `[hosts]` into the tables of one host.
//!
//! `diff` compares a running configuration with its file for `mqcontainer reload`, and `risks` lists the changes that
//! need a confirmation.
//!
//! The module does no I/O: files, environment variables and addresses come in through [`HostEnv`]. It must not depend
//! on the code that uses the options.

mod access;
mod acl_files;
mod address_server;
mod address_updates;
mod archive;
mod checked;
mod cluster_file;
mod controller;
mod data_dirs;
mod declarations;
mod deprecated;
mod diff;
mod encoding;
mod error;
mod exposure;
mod file_kind;
mod host_env;
mod java_paths;
mod java_server;
mod java_store;
pub mod keys;
mod load;
mod memory_limit;
mod metrics_port;
mod name_servers;
mod parse_value;
mod peer_history;
mod properties;
mod proxy;
mod proxy_json;
mod quotas;
mod raw;
mod reference_docs;
mod resolve;
mod risks;
mod rules;
mod secrets;
mod security;
pub(crate) mod security_directory;
mod summary;
mod system_properties;
mod time_zone;
mod tls;
mod toml_memory;
pub mod units;
mod update;
mod update_request;
mod values;
mod variables;

pub(crate) use address_server::{AddressServer, address_server_of_tools};
pub(crate) use address_updates::contains_address_key;
pub(crate) use checked::parse_member_number;
pub use checked::{
    Addresses, Broker, BrokerLimits, Config, Container, ContainerLimits, ContainerPorts, Controller, DelayLevels,
    Dledger, Flush, FlushDiskType, Group, Http, KeyIndex, Lite, LogFile, Namesrv, Peer, Pop, Ports, Proxy,
    Registration, Replication, Requests, Retention, Role, STORE_OPEN_FILES_MAX, StoreOptions, Timers, Topics,
    Transactions, Transfer,
};
pub use checked::{ArchiveOptions, ArchiveTimes, BrokerAccess, PortAccess, Security, Whitelist};
pub use checked::{ClientNetworks, ControllerMode};
pub(crate) use cluster_file::{ClusterFile, ClusterHost, HostChoice, MACHINE_NAME_VARIABLE};
pub(crate) use data_dirs::DefaultDataDir;
#[expect(deprecated, reason = "the former names stay reachable")]
pub use deprecated::{Outside, Place, STORE_FILES, text_of_properties};
pub(crate) use diff::KeyChange;
pub(crate) use encoding::{UTF8_BYTE_ORDER_MARK, decode as decode_text, decode_yaml_text};
pub use error::{Error, Errors, PathCollision, SourceLocation, Warning, Warnings};
pub use host_env::{HostEnv, ReadFile, Variable};
pub(crate) use java_server::{JavaOptions, JavaServer, Override};
pub(crate) use memory_limit::memory_limit;
pub(crate) use metrics_port::MetricsAddress;
pub use properties::properties_text;
pub use reference_docs::{document, ignored_keys};
pub(crate) use rules::normalize_path;
pub(crate) use secrets::is_reference as is_secret_reference;
pub use summary::summary;
pub use tls::Tls;
pub(crate) use toml_memory::check_toml_memory;
pub(crate) use update::rewrite_content;
pub use update::{Change, rewrite};
pub(crate) use update_request::BrokerUpdate;
pub(crate) use values::Value;
pub(crate) use variables::has_shell_substitution;

/// The configuration used when there is no `container.toml`: a NameServer, a master with its slave and a DLedger group
/// on loopback.
pub const BUILT_IN: &str = include_str!("../../container.toml");

/// The file name under which [`BUILT_IN`] appears in messages.
pub const BUILT_IN_NAME: &str = "built-in container.toml";

#[cfg(test)]
mod tests;
