//! `mqcontainer`: many RocketMQ brokers in one process.
//!
//! To embed a container in your own program, use [`Container::launch`]:
//!
//! ```no_run
#![doc = include_str!("../examples/embed.rs")]
//! ```
//!
//! [`admin::AdminClient`] administers a cluster of mqcontainer or Java brokers.
//!
//! The server's internals are hidden from this documentation. Paths that an earlier release documented keep compiling,
//! and all others may change at any time. ARCHITECTURE.md is the map of the code.

// On systems other than Linux, the library is empty, so that a build fails only with the explanation in main.rs.
#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[doc(inline)]
pub use mqcontainer_admin as admin;

// Released internals are hidden only without `semver_checks`. `.ci/release` sets it, because cargo-semver-checks skips
// hidden items.

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod cli;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod config;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod container;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub use {mqcontainer_namesrv as namesrv, mqcontainer_protocol as protocol, mqcontainer_remoting as remoting};

mod dev;

// Modules that are always hidden are public only for tests and benchmarks.

#[doc(hidden)]
pub mod cluster;

#[doc(hidden)]
pub mod java_commands;

#[doc(hidden)]
pub use {
    mqcontainer_auth as auth, mqcontainer_broker as broker, mqcontainer_controller as controller,
    mqcontainer_env as env, mqcontainer_observe as observe, mqcontainer_ports as ports, mqcontainer_proxy as proxy,
    mqcontainer_quorum as quorum, mqcontainer_raft as raft, mqcontainer_replication as replication,
    mqcontainer_store as store, mqcontainer_tools as tools,
};

#[doc(inline)]
pub use auth::{Credentials, Secret};
#[doc(inline)]
pub use config::{Errors, Warning};
#[doc(inline)]
pub use container::{Addresses, BrokerStatus, Configuration, Container, NotReady, StartError, State};
#[cfg_attr(not(semver_checks), doc(hidden))]
pub use tools::bench;

/// Types that appear in the signatures of [`Container`] and [`admin`].
pub mod types {
    #[doc(inline)]
    pub use crate::{
        config::{Error as ConfigError, PathCollision, Role, SourceLocation},
        container::Serving,
        namesrv::StartError as NameServerStartError,
        protocol::body::MessageQueue,
        protocol::body::access::{PolicyEntryInfo, PolicyInfo, UserInfo},
        protocol::body::connection::{Connection, ConsumerConnection},
        protocol::body::controller::{ReplicaIdentity, ReplicasInfo},
        protocol::body::group::{
            CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy, GroupRetryPolicyType,
        },
        protocol::body::group::{SimpleSubscriptionData, SubscriptionGroupConfig},
        protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel, SubscriptionData},
        protocol::body::progress::{ConsumeStats, OffsetWrapper},
        protocol::body::route::{BrokerData, QueueData, TopicRouteData},
        protocol::body::static_topic::TopicQueueMappingInfo,
        protocol::body::stats::{HaClientRuntimeInfo, HaConnectionRuntimeInfo, HaRuntimeInfo},
        protocol::body::topic::{TopicConfig, TopicFilterType, TopicOffset, TopicStatsTable},
        protocol::command::{Body, Command, ExtFields, Serialization},
        protocol::ids::{BrokerId, BrokerIdentity, Millis},
        protocol::raft::MemberId,
        remoting::{CallError, CloseReason, Limits, PushError, Transport},
        remoting::{KeyPassword, TlsAlgorithms, TlsClient, TlsClientOptions, TlsError, TlsIdentity},
    };
}
