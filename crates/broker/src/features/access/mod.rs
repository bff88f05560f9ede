//! The ACL 2.0 users and policies of a broker: their file, the admin requests 3001 to 3010, and their replication
//! (Java: `AuthenticationMetadataManager` and `AuthorizationMetadataManager`, which replicate nothing).
//!
//! ```text
//! 3001-3010 --caller.rs, edit.rs--> UserSet --storage.rs--> users.json and the SharedAccessTable for request checks
//!                                    ^  |
//!             slave.rs: long poll ---+  +--> master.rs: responds, and counts the slaves' acks (replicas.rs)
//! ```
//!
//! Unlike topics, users never pass through the commit log, which any slave can read, or through the broker's actor (the
//! task that handles its other requests). The broker's entry point for requests, [`Handle`](crate::Handle),
//! passes requests about users and policies to separate tasks (`runtime/access/`, which has `slave.rs` and
//! `master.rs`).
//!
//! The user set (`auth::user_set`) holds the users and policies. It stamps every field and policy entry
//! with the time of its last change, and remembers deletions. Two user sets can therefore be merged in any order, and
//! the newer value always wins. A slave and its master exchange user sets in both directions, so it does not matter
//! which of them was down or lost its disk. A slave forwards admin changes to its master. A new master holds client
//! requests until it has merged the user sets of enough replicas.
//!
//! Invariants:
//! - A change is acknowledged only when it is on disk here and on the replicas that `replicas.rs` requires.
//! - The broker sends passwords only to a peer that has proved that it has a super user's key. This module verifies the
//!   proof itself, so the rule holds even if authentication is disabled on the broker.
//! - A broker does not start if its `users.json` is unreadable or corrupt and `users.json.bak` cannot replace it.

pub(crate) mod caller;
pub(crate) mod edit;
pub(crate) mod file;
pub(crate) mod java_master;
pub(crate) mod replicas;
mod seeds;
pub(crate) mod storage;

pub(crate) use file::LoadError;
pub(crate) use replicas::ReplicaGroupView;

use mqcontainer_auth::{Credentials, SharedAccessTable};
use mqcontainer_protocol::command::Command;

/// What a broker needs from its container to manage users.
#[derive(Clone, Debug, Default)]
pub struct AccessContext {
    /// The shared table in which the broker publishes its users and policies, and against which requests are checked.
    pub table: SharedAccessTable,
    /// The credentials with which the broker signs its requests to other brokers. Without them it replicates no users.
    pub credentials: Option<Credentials>,
    /// The credentials of the cluster's containers, each of which is a super user.
    pub container_credentials: Vec<Credentials>,
}

impl AccessContext {
    /// Returns whether a super user has signed `command`. Until the broker has loaded its users, only containers are.
    #[must_use]
    pub fn is_from_super_user(&self, command: &Command) -> bool {
        caller::Caller::identify(command, &self.table.get(), &self.container_credentials).is_super()
    }
}
