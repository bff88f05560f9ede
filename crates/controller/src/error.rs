//! Errors of Controller startup and of request handling. In startup errors, "group" means the Raft group of the
//! Controllers.

use std::io;
use std::path::PathBuf;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::resync::UNRELATED_LOG_FIELD;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::generation::{Generation, REFUSED_FIELD};
use mqcontainer_protocol::headers::HeaderError;
use mqcontainer_protocol::headers::incarnation::DuplicateId;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::json::JsonError;

/// An error that prevents a Controller from starting.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The store directory cannot be created, read or locked.
    #[error("{}: {source}; give each Controller a controllerStorePath that it may write", path.display())]
    Directory {
        /// The store directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The Controller's state file is corrupt.
    #[error("{} is corrupt ({reason}): move it away while the other Controllers run, and this one copies their \
         state. If none has it, start a new group as described in docs/deployment/controllers.md", path.display())]
    Corrupt {
        /// The state file.
        path: PathBuf,
        /// A description of the corruption.
        reason: String,
    },
    /// The log left by a Java Controller cannot be read.
    #[error("{}, the log of a Java Controller: {source}; move it away once the other Controllers run with their state, \
         and this one copies it", path.display())]
    JavaLog {
        /// The directory of the Java log.
        path: PathBuf,
        /// The read or parse error.
        source: io::Error,
    },
    /// The configured members differ from those with which the group was created.
    #[error("{} belongs to a group of {members}: controllerDLegerPeers may give them other addresses, but not name \
         other members", path.display())]
    MembershipMismatch {
        /// The state file.
        path: PathBuf,
        /// The members recorded in the file.
        members: String,
    },
}

/// The reason for rejecting a request. Its text becomes the remark of the response. The text of `Unsupported` copies
/// Java's remark, including the leading space.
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
    Config(#[from] mqcontainer_config::Errors),
    #[error(
        "the change holds only until the Controller's process ends, because configStorePath cannot be written: {0}"
    )]
    NotPersisted(String),
    #[error("this Controller has reached its limit of {0} waiting requests, or it is stopping")]
    Busy(usize),
    #[error("this Controller is not the leader; send the request to {0}")]
    NotLeader(String),
    #[error(
        "the Controllers have no leader now: a majority of them must run and reach each other, or all \
         of them if one has a new, copied or restored directory"
    )]
    NoLeader,
    #[error("no broker {0} is known")]
    UnknownBrokerName(String),
    #[error(
        "this replica of {0} is not known: it must apply for an id first; a Java broker does when its file \
         brokerIdentity is deleted"
    )]
    Unregistered(String),
    #[error("id {0} is not available; request the next free id")]
    IdTaken(i64),
    #[error(
        "replica {id} may still be running at {address}, or has newer messages there, so this process gets no role \
         yet. Once that replica responds, a copy at another address receives a new id. If this state lasts, start that \
         replica, or give this copy an address of its own and delete its file brokerIdentity. If the other store is \
         gone for good, give up its messages with {}",
        Advice::forget_replica_at(name, id, "ADDRESS")
    )]
    IdInUse { name: String, id: i64, address: String },
    #[error("replica {id} is running at {address}, so this process is a copy and needs an id of its own")]
    DuplicateId { id: i64, address: String },
    #[error(
        "the commit log of this replica is unrelated to the one that {0} has now, so the replica keeps it and gets no \
         role. Choose a log with {advice}, where the address is this replica's or the master's",
        advice = Advice::keep_log(.0)
    )]
    UnrelatedLog(String),
    #[error(
        "this replica has generation {refused} of {name}, but these Controllers serve generation {present}. Give it \
         the Controllers of its own group, or choose a log with {}. If no replica of generation {present} is left, \
         run {}",
        Advice::keep_log(name),
        Advice::forget_broker_at(name, "ADDRESS")
    )]
    OtherGeneration { name: String, present: Generation, refused: Generation },
    /// The values are the limit and what it counts.
    #[error(
        "the Controller has reached its limit of {0} {1}: remove unused replicas with {advice}",
        advice = Advice::forget_replica("NAME", "ID")
    )]
    LimitReached(usize, &'static str),
    #[error("replica {0} is not the master")]
    NotMaster(i64),
    /// The request names an outdated master epoch. The value is the current one.
    #[error("the master epoch is {0} now")]
    FencedMasterEpoch(i32),
    /// The request names an outdated epoch of the SyncStateSet. The value is the current one.
    #[error("the epoch of the SyncStateSet is {0} now")]
    FencedSyncStateSet(i32),
    #[error("replica {0} is not known")]
    UnknownReplica(i64),
    #[error("replica {0} sends no heartbeats")]
    NotAlive(i64),
    #[error("the SyncStateSet was not changed: {0}")]
    SyncStateSetNotAltered(&'static str),
    #[error("the master is gone, and no replica of the SyncStateSet can take over")]
    NoMaster,
    #[error("no master was elected: a master must be alive and in the SyncStateSet, see {}", Advice::status())]
    NotElected,
    #[error(
        "the master keeps its role, because replica {from} cannot reach replica {to} at its address; check the name \
         resolution and the firewall, and try again"
    )]
    Unreachable { from: i64, to: i64 },
    #[error("the master keeps its role, because replica {0} may lack messages; try again when it has caught up")]
    InDoubt(i64),
    /// `mqadmin cleanBrokerMetadata` removed no replica, for this reason.
    #[error("nothing was cleaned: {0}")]
    NotCleaned(String),
}

impl Error {
    /// Converts the error to a response with the code that the Java Controller uses.
    pub(super) fn to_response(&self) -> Command {
        let code = match self {
            Error::Unsupported(_) => response::REQUEST_CODE_NOT_SUPPORTED,
            Error::Config(errors) if errors.is_black_listed() => response::NO_PERMISSION,
            Error::Header(_) | Error::Body(_) | Error::Config(_) | Error::NotPersisted(_) => response::SYSTEM_ERROR,
            Error::Invalid(_) | Error::LimitReached(..) | Error::OtherGeneration { .. } => {
                response::CONTROLLER_INVALID_REQUEST
            }
            Error::Busy(_) => response::SYSTEM_BUSY,
            Error::NotLeader(_) | Error::NoLeader => response::CONTROLLER_NOT_LEADER,
            Error::UnknownBrokerName(_) => response::CONTROLLER_BROKER_METADATA_NOT_EXIST,
            Error::Unregistered(_) => response::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED,
            Error::IdTaken(_) | Error::IdInUse { .. } | Error::DuplicateId { .. } | Error::UnrelatedLog(_) => {
                response::CONTROLLER_BROKER_ID_INVALID
            }
            Error::NotMaster(_) => response::CONTROLLER_INVALID_MASTER,
            Error::FencedMasterEpoch(_) => response::CONTROLLER_FENCED_MASTER_EPOCH,
            Error::FencedSyncStateSet(_) => response::CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH,
            Error::UnknownReplica(_) => response::CONTROLLER_INVALID_REPLICAS,
            Error::NotAlive(_) => response::CONTROLLER_BROKER_NOT_ALIVE,
            Error::SyncStateSetNotAltered(_) => response::CONTROLLER_ALTER_SYNC_STATE_SET_FAILED,
            Error::NoMaster => response::CONTROLLER_MASTER_NOT_AVAILABLE,
            Error::NotElected | Error::Unreachable { .. } | Error::InDoubt(_) => {
                response::CONTROLLER_ELECT_MASTER_FAILED
            }
            Error::NotCleaned(_) => response::CONTROLLER_INVALID_CLEAN_BROKER_METADATA,
        };
        let mut response = Command { code, remark: Some(self.to_string()), ..Command::default() };
        if let Error::DuplicateId { id, .. } = self {
            DuplicateId { id: BrokerId(*id) }.encode(&mut response.ext);
        }
        if let Error::UnrelatedLog(_) = self {
            response.ext.set_text(UNRELATED_LOG_FIELD, "true");
        }
        if let Error::OtherGeneration { .. } = self {
            response.ext.set_text(REFUSED_FIELD, "true");
        }
        response
    }
}
