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

pub mod admin;

// Released internals are hidden only without `semver_checks`. `.ci/release` sets it, because cargo-semver-checks skips
// hidden items. Modules that are always hidden are public only for tests and benchmarks.

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod cli;

#[doc(hidden)]
pub mod java_commands;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod container;

#[doc(hidden)]
pub mod proxy;

#[doc(hidden)]
pub mod cluster;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod remoting;

#[doc(hidden)]
pub mod ports;

#[doc(hidden)]
pub mod broker;

#[doc(hidden)]
pub mod controller;

#[doc(hidden)]
pub mod quorum;

#[doc(hidden)]
pub mod store;

#[doc(hidden)]
pub mod replication;

#[doc(hidden)]
pub mod raft;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod namesrv;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod protocol;

#[cfg_attr(not(semver_checks), doc(hidden))]
pub mod config;

#[doc(hidden)]
pub mod auth;

#[doc(hidden)]
pub mod env;

#[doc(hidden)]
pub mod observe;

#[doc(hidden)]
pub mod tools;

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
