//! Why a Controller does not start, or refuses a request.

use std::io;
use std::path::PathBuf;

use crate::config;
use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::headers::HeaderError;
use crate::protocol::json::JsonError;

/// Why a Controller does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Its folder cannot be made, read or locked.
    #[error("{}: {source}; give each Controller a controllerStorePath that it may write", path.display())]
    Directory {
        /// The folder.
        path: PathBuf,
        /// What the operating system says.
        source: io::Error,
    },
    /// Its file is not what it wrote.
    #[error("{} is damaged ({reason}): delete it, and the Controller copies what the others of its group have", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// What a Java Controller has left cannot be read.
    #[error("{}, the log of Java's Controller: {source}; move it away, and this one copies what the others of its group have", path.display())]
    JavaLog {
        /// The folder of its files.
        path: PathBuf,
        /// What is wrong.
        source: io::Error,
    },
    /// The group was founded with other members.
    #[error("{} is of a group of {members}: controllerDLegerPeers may give them other addresses, but not name other members", path.display())]
    MembershipMismatch {
        /// The file.
        path: PathBuf,
        /// Those of the file.
        members: String,
    },
}

/// Why a request is refused; the text is the remark of the answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(" request type {0} not supported")]
    Unsupported(i32),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("the body cannot be read: {0}")]
    Body(#[from] JsonError),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Config(#[from] config::Errors),
    #[error(
        "the change holds only until the Controller's process ends, because configStorePath cannot be written: {0}"
    )]
    NotPersisted(String),
    #[error("too many requests wait for this Controller, or it is stopping")]
    Busy,
    #[error("this Controller does not lead, ask {0}")]
    NotLeader(String),
    #[error("the Controllers have no leader now: a majority of them must run and reach each other")]
    NoLeader,
    #[error("no broker {0} is known")]
    UnknownGroup(String),
    #[error(
        "this replica of {0} is not known: it must apply for an id first; a Java broker does when its file brokerIdentity is deleted"
    )]
    Unregistered(String),
    #[error("id {0} cannot be had, ask for the next free one")]
    IdTaken(i64),
    #[error("the Controller knows too many replicas: remove those that are gone with mqadmin cleanBrokerMetadata")]
    TooManyReplicas,
    #[error("replica {0} is not the master")]
    NotMaster(i64),
    #[error("the master epoch is {0} now")]
    FencedMasterEpoch(i32),
    #[error("the epoch of the SyncStateSet is {0} now")]
    FencedSyncStateSet(i32),
    #[error("replica {0} is not known")]
    UnknownReplica(i64),
    #[error("replica {0} sends no heartbeats")]
    NotAlive(i64),
    #[error("the SyncStateSet stays: {0}")]
    NotAltered(&'static str),
    #[error("the master is gone, and no replica of the SyncStateSet can take over")]
    NoMaster,
    #[error("nobody was elected: a master must be alive and in the SyncStateSet, see mqadmin getSyncStateSet")]
    NotElected,
    #[error("nothing was cleaned: {0}")]
    NotCleaned(String),
}

impl Error {
    /// With Java's code.
    pub(super) fn to_response(&self) -> Command {
        let code = match self {
            Error::Unsupported(_) => response::REQUEST_CODE_NOT_SUPPORTED,
            Error::Config(errors) if errors.is_black_listed() => response::NO_PERMISSION,
            Error::Header(_) | Error::Body(_) | Error::Config(_) | Error::NotPersisted(_) => response::SYSTEM_ERROR,
            Error::Invalid(_) | Error::TooManyReplicas => response::CONTROLLER_INVALID_REQUEST,
            Error::Busy => response::SYSTEM_BUSY,
            Error::NotLeader(_) | Error::NoLeader => response::CONTROLLER_NOT_LEADER,
            Error::UnknownGroup(_) => response::CONTROLLER_BROKER_METADATA_NOT_EXIST,
            Error::Unregistered(_) => response::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED,
            Error::IdTaken(_) => response::CONTROLLER_BROKER_ID_INVALID,
            Error::NotMaster(_) => response::CONTROLLER_INVALID_MASTER,
            Error::FencedMasterEpoch(_) => response::CONTROLLER_FENCED_MASTER_EPOCH,
            Error::FencedSyncStateSet(_) => response::CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH,
            Error::UnknownReplica(_) => response::CONTROLLER_INVALID_REPLICAS,
            Error::NotAlive(_) => response::CONTROLLER_BROKER_NOT_ALIVE,
            Error::NotAltered(_) => response::CONTROLLER_ALTER_SYNC_STATE_SET_FAILED,
            Error::NoMaster => response::CONTROLLER_MASTER_NOT_AVAILABLE,
            Error::NotElected => response::CONTROLLER_ELECT_MASTER_FAILED,
            Error::NotCleaned(_) => response::CONTROLLER_INVALID_CLEAN_BROKER_METADATA,
        };
        Command { code, remark: Some(self.to_string()), ..Command::default() }
    }
}
