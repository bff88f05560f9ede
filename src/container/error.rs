//! Errors of container startup, store directory checks and admin requests.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use mqcontainer_protocol::ids::BrokerIdentity;

/// The reason why a container did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The operating system could not create threads or install the signal handlers.
    #[error(
        "threads of the process cannot be started: {0}; raise the limit of processes (ulimit -u) or lower \
         serverWorkerThreads and io_threads"
    )]
    Threads(io::Error),
    /// A port of the container or of an embedded service could not be opened, or TLS or the audit log could not be set
    /// up.
    #[error(transparent)]
    Port(#[from] mqcontainer_ports::Error),
    /// The HTTP endpoint could not bind its address.
    #[error("http cannot listen on {address}: {source}; set listen in [http] to another port")]
    Http {
        /// The configured listen address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The embedded NameServer did not start.
    #[error("the embedded NameServer did not start: {0}")]
    NameServer(#[from] mqcontainer_namesrv::StartError),
    /// The embedded Proxy did not start.
    #[error(transparent)]
    Proxy(#[from] mqcontainer_proxy::Error),
    /// None of the configured brokers started. The value is the number of configured brokers.
    #[error("none of the {0} brokers started")]
    NoBroker(usize),
    /// The embedded Controller did not start.
    #[error("the Controller did not start: {0}")]
    Controller(#[from] mqcontainer_controller::OpenError),
}

/// The reason why a broker may not use its configured store directory.
#[derive(Debug, thiserror::Error)]
pub enum StoreDirError {
    /// The directory belongs to another broker, or to another HA mode.
    #[error(transparent)]
    Foreign(mqcontainer_store::Error),
    /// The store's commit log is not at the configured location, or its end is missing.
    #[error(transparent)]
    Log(mqcontainer_store::Error),
    /// Two brokers are configured with the same directory.
    #[error("{} of {broker} is the same directory as {} of {other}: give each broker its own", path.display(), other_path.display())]
    Shared {
        /// The directory as configured for the first broker.
        path: PathBuf,
        /// The first broker.
        broker: String,
        /// The same directory as configured for the other broker, possibly under a different path.
        other_path: PathBuf,
        /// The other broker.
        other: String,
    },
    /// The configured directory has no messages, while the broker's messages are in another directory that no broker
    /// uses. The operator has probably overlooked that directory.
    #[error(
        "{} has no messages, but {} has some of {broker} and no broker uses it: set storePathRootDir = {full:?}, \
         or make {} yourself if the store is to begin empty", root.display(), full.display(), root.display()
    )]
    Overlooked {
        /// The configured store directory.
        root: PathBuf,
        /// The unused directory that holds the broker's messages.
        full: PathBuf,
        /// The broker's name.
        broker: String,
    },
}

/// The reason why an admin request to the container failed. The text becomes the response's remark and uses Java's
/// wording where Java has one (`BrokerContainerProcessor`).
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `ADD_BROKER` (902) has no `configPath`.
    #[error("addBroker config path is empty")]
    NoConfigPath,
    /// The configuration file of `ADD_BROKER` (902) cannot be read.
    #[error("addBroker properties empty: {} cannot be read on the container's host: {reason}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
    /// The body of `UPDATE_BROKER_CONFIG` (25) is not UTF-8.
    #[error("string2Properties error: the body is not UTF-8")]
    NotProperties,
    /// `UPDATE_BROKER_CONFIG` (25) would clear `namesrvAddr`, so clients could no longer find the brokers.
    #[error(
        "namesrvAddr is empty: clients find brokers through a NameServer only, name at least one (host:port;host:port)"
    )]
    NoNameServer,
    /// The file of `ADD_BROKER` (902) is invalid or conflicts with another broker, or the changes of
    /// `UPDATE_BROKER_CONFIG` (25) are invalid.
    #[error("{0}")]
    Config(mqcontainer_config::Errors),
    /// The broker of `ADD_BROKER` (902) is already in this container.
    #[error("{0} has already been added to current broker container")]
    AlreadyAdded(BrokerIdentity),
    /// The broker of `ADD_BROKER` (902) failed to start.
    #[error("start broker failed: {0}")]
    NotStarted(String),
    /// The broker of `ADD_BROKER` (902) was removed while it was starting.
    #[error("{0} was removed while it started")]
    RemovedMeanwhile(BrokerIdentity),
    /// The broker of `REMOVE_BROKER` (903) is not in this container.
    #[error("Broker not exist")]
    NotExist,
    /// This container has members of the DLedger group that `REMOVE_BROKER` (903) names, but the given broker id does
    /// not identify one of them.
    #[error(
        "Broker not exist: {wanted} matches none of the brokers with that name in this container, which are {here}"
    )]
    NotThatOne {
        /// The requested broker.
        wanted: BrokerIdentity,
        /// The group's members in this container, with the ids that clients see.
        here: String,
    },
    /// The container is shutting down.
    #[error("the container is stopping")]
    Stopping,
    /// Too many admin requests are in progress.
    #[error("{limit} changes of this container are under way, try again later")]
    Busy {
        /// The maximum number of admin requests that may change the container concurrently.
        limit: usize,
    },
    /// The request header cannot be decoded, or the request has failed for a reason that has no variant.
    #[error("{0}")]
    Header(String),
}

impl Error {
    /// Returns an error with this text. The type is released and exhaustive, so it cannot get further variants.
    pub(super) fn other(text: String) -> Error {
        Error::Header(text)
    }
}
