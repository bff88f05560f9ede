//! Errors that the NameServer returns to peers, and its startup errors.

use std::path::PathBuf;

use mqcontainer_protocol::body::register::RegisterError;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::headers::HeaderError;
use mqcontainer_protocol::json::JsonError;
use mqcontainer_protocol::networks::NetworkError;

use super::duplicate_master::Reason;
use super::table::{KvRefused, RegistrationError};

/// The error for a refused request. Its response has the code that Java uses ([`Error::code`]), and the `Display` text
/// as its remark.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request code is not supported. The remark copies Java's, including its leading space.
    #[error(" request type {0} not supported")]
    UnknownCode(i32),
    /// A header field is missing or malformed.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The addresses that a broker advertises for other networks are invalid.
    #[error("register broker failed: {0}")]
    Networks(#[from] NetworkError),
    /// A body cannot be read.
    #[error("the body cannot be read: {0}")]
    Body(#[from] JsonError),
    /// A registration cannot be read.
    #[error("the registration cannot be read: {0}")]
    Registration(#[from] RegisterError),
    /// The body's checksum does not match the header.
    #[error("crc32 not match: the header says {expected}, the body has {found}")]
    Checksum {
        /// The checksum in the header.
        expected: i32,
        /// The checksum of the body.
        found: i32,
    },
    /// The route table refused a registration, because it is invalid or the table is full.
    #[error(transparent)]
    Refused(#[from] RegistrationError),
    /// Another master with the same broker name is alive.
    #[error(
        "register broker failed: {name} already has a live master at {holder}, which {reason} than this one at \
         {address}: stop one of the two and remove it from its container's configuration file, or give it another \
         brokerName{}",
        if *has_less {
            ". This master has a shorter commit log and will not take over automatically: to move the broker here, \
             stop the other master first, copy its store, and restart this one"
        } else {
            ""
        }
    )]
    SecondMaster {
        /// Broker name.
        name: String,
        /// The address of the registered master.
        holder: String,
        /// The address of the master that tried to register.
        address: String,
        /// The reason why the registered master wins.
        reason: Reason,
        /// Whether the master that tried to register has less data, that is, a shorter commit log than the registered
        /// one.
        has_less: bool,
    },
    /// Two masters have the same broker name, and one of them does not respond to queries.
    #[error(
        "register broker failed: {name} has a master at {holder}, and either it or this one at {address} accepts \
         connections but does not respond, so the conflict cannot be resolved yet: try again"
    )]
    Undecided {
        /// Broker name.
        name: String,
        /// The address of the registered master.
        holder: String,
        /// The address of the master that tried to register.
        address: String,
    },
    /// A key-value pair was refused, because a name is empty or the size limit is reached.
    #[error(transparent)]
    KvRefused(#[from] KvRefused),
    /// No broker serves the topic.
    #[error(
        "No topic route info in name server for the topic: {topic}\nSee \
         https://rocketmq.apache.org/docs/bestPractice/06FAQ for further details."
    )]
    NoRoute {
        /// The topic.
        topic: String,
    },
    /// The key-value configuration has no such key.
    #[error("No config item, Namespace: {namespace} Key: {key}")]
    NoKey {
        /// Namespace.
        namespace: String,
        /// Key.
        key: String,
    },
    /// The key-value configuration has no such namespace.
    #[error("No config item, Namespace: {namespace}")]
    NoNamespace {
        /// Namespace.
        namespace: String,
    },
    /// The configuration key may not be changed remotely.
    #[error("Can not update config in black list: {key}")]
    BlackListed {
        /// The key.
        key: String,
    },
    /// The configuration key is unknown, or cannot change while the NameServer runs.
    #[error("{key} {}", if *known { "can only be changed in the configuration file" } else { "is not a key of the NameServer" })]
    FixedKey {
        /// The key.
        key: String,
        /// Whether the NameServer has such a key.
        known: bool,
    },
    /// The value is not valid for its configuration key.
    #[error("{key}: {value:?} is not {expected}")]
    WrongValue {
        /// The key.
        key: String,
        /// The given value, truncated to 64 characters.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// The body is not valid properties text.
    #[error("string2Properties error: line {line} is not UTF-8 or has a malformed \\u escape")]
    NotProperties {
        /// The line number, starting at 1; 0 if the body is not UTF-8.
        line: usize,
    },
    /// A change could not be written to its file; the change is in force but would not survive a restart.
    #[error("the change is in force, but could not be written to {path}: {reason}")]
    NotWritten {
        /// The file.
        path: String,
        /// The I/O error text.
        reason: String,
    },
    /// The NameServer is stopping, or its task has failed.
    #[error("the NameServer has stopped")]
    Stopped,
    /// The request queue is full.
    #[error("the NameServer has {limit} requests waiting, try again later")]
    Busy {
        /// The limit.
        limit: usize,
    },
}

impl Error {
    /// Returns the response code, which is the one that Java uses for the same case.
    #[must_use]
    pub fn code(&self) -> i32 {
        match self {
            Error::UnknownCode(_) => response::REQUEST_CODE_NOT_SUPPORTED,
            Error::NoRoute { .. } => response::TOPIC_NOT_EXIST,
            Error::NoKey { .. } | Error::NoNamespace { .. } => response::QUERY_NOT_FOUND,
            Error::BlackListed { .. } => response::NO_PERMISSION,
            Error::Busy { .. } | Error::Undecided { .. } => response::SYSTEM_BUSY,
            Error::Refused(refused) if refused.is_full() => response::SYSTEM_BUSY,
            _ => response::SYSTEM_ERROR,
        }
    }
}

/// An error that prevents a NameServer from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The key-value configuration file exists but cannot be read.
    #[error("kvConfigPath {}: {reason}; repair the file, or move it away to start without key-value configuration", path.display())]
    KvConfig {
        /// The file.
        path: PathBuf,
        /// The read or parse error.
        reason: String,
    },
}
