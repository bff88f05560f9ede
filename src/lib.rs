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
//! ARCHITECTURE.md is the map of the code.

// On systems other than Linux, the library is empty, so that a build fails only with the explanation in main.rs.
#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod cli;
mod cluster;
mod container;
mod dev;
mod java_commands;

#[doc(inline)]
pub use container::{Addresses, BrokerStatus, Configuration, Container, NotReady, StartError, State};
#[doc(inline)]
pub use mqcontainer_admin as admin;
#[doc(inline)]
pub use mqcontainer_auth::{Credentials, Secret};
#[doc(inline)]
pub use mqcontainer_config::{Errors, Warning};

/// Descriptions of the configuration.
pub mod config {
    #[doc(inline)]
    pub use mqcontainer_config::keys;
}

/// The request codes and headers for [`admin::AdminClient::call`].
pub mod protocol {
    #[doc(inline)]
    pub use mqcontainer_protocol::{codes, headers};
}

/// The connections of an [`admin::AdminClient`].
pub mod remoting {
    #[doc(inline)]
    pub use mqcontainer_remoting::{Limits, TlsClient, TlsClientOptions, TlsError, Transport};
}

/// Types that appear in the signatures of [`Container`] and [`admin`].
pub mod types {
    #[doc(inline)]
    pub use {
        crate::container::Serving,
        mqcontainer_config::{Error as ConfigError, PathCollision, Role, SourceLocation},
        mqcontainer_namesrv::StartError as NameServerStartError,
        mqcontainer_protocol::body::MessageQueue,
        mqcontainer_protocol::body::access::{PolicyEntryInfo, PolicyInfo, UserInfo},
        mqcontainer_protocol::body::connection::{Connection, ConsumerConnection},
        mqcontainer_protocol::body::controller::{ReplicaIdentity, ReplicasInfo},
        mqcontainer_protocol::body::group::{
            CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy, GroupRetryPolicyType,
        },
        mqcontainer_protocol::body::group::{SimpleSubscriptionData, SubscriptionGroupConfig},
        mqcontainer_protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel, SubscriptionData},
        mqcontainer_protocol::body::progress::{ConsumeStats, OffsetWrapper},
        mqcontainer_protocol::body::route::{BrokerData, QueueData, TopicRouteData},
        mqcontainer_protocol::body::static_topic::TopicQueueMappingInfo,
        mqcontainer_protocol::body::stats::{HaClientRuntimeInfo, HaConnectionRuntimeInfo, HaRuntimeInfo},
        mqcontainer_protocol::body::topic::{TopicConfig, TopicFilterType, TopicOffset, TopicStatsTable},
        mqcontainer_protocol::command::{Body, Command, ExtFields, Serialization},
        mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, Millis},
        mqcontainer_protocol::raft::MemberId,
        mqcontainer_remoting::{CallError, CloseReason, Limits, PushError, Transport},
        mqcontainer_remoting::{KeyPassword, TlsAlgorithms, TlsClient, TlsClientOptions, TlsError, TlsIdentity},
    };
}

/// What the program and the tests need. It can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::cli::{BUILT_IN, main};
    pub use crate::cluster::registration::{ActingMasterOptions, NameServerStatus, Registrar, Registration};
    pub use crate::container::{environment, host_env};
    pub use crate::java_commands::arguments::{Arguments, BROKER_WITH_PROXY};
}
