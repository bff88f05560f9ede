//! A container's responses to the requests with which `mqcontainer reload --all` orders and restarts the hosts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::security::SecurityState;

/// What a container is doing (GET_HOST_STATE).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostState {
    /// A random number that changes with every start.
    pub incarnation: i64,
    /// What the process as a whole is doing.
    pub activity: Activity,
    /// Whether the container is in maintenance.
    pub is_in_maintenance: bool,
    /// The number of its brokers that are masters.
    pub masters: usize,
    /// The brokers by broker name, of which a host of a cluster file has one replica each, and `[controller]`.
    pub servers: BTreeMap<String, Readiness>,
    /// How it is secured.
    pub security: Option<SecurityState>,
}

/// What the process of a container is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    /// It has not finished the first start attempt of every server.
    Starting,
    /// It is not changing.
    #[default]
    Serving,
    /// A reload is running.
    Reloading,
    /// It has accepted a restart.
    Restarting,
}

/// The state of a broker or Controller. Each text is a sentence that names the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// It is ready by the rules of `/readyz`.
    Ready,
    /// It runs, but waits for other servers or is catching up.
    Waiting(String),
    /// It does not run.
    Failed(String),
}

/// The result of the checks before a restart, if they have passed (CHECK_RESTART).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartCheck {
    /// The path of the program that would run.
    pub program: String,
    /// The output of its `--version`.
    pub version: String,
    /// How long clients and load balancers need to find the container again, if no handover hides its restart.
    pub rejoin_wait_millis: u64,
}

/// How a container would treat the sender as a peer (CHECK_PEER_ACCESS). It contains nothing derived from a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAccess {
    /// Which of the container's credentials have signed the request, if any.
    pub signed_with: Option<CredentialPair>,
    /// The container's settings in force.
    pub policy: PeerPolicy,
}

/// One of the two pairs of credentials that a container accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CredentialPair {
    /// The pair with which it signs.
    Main,
    /// The pair that it only accepts.
    Alternate,
}

/// How a container connects to other containers, and what it requires of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPolicy {
    /// Whether a port that other containers use requires credentials.
    pub requires_credentials: bool,
    /// The remoting ports.
    pub remoting: TlsPolicy,
    /// The HA and DLedger ports.
    pub replication: TlsPolicy,
}

/// The use of TLS on one kind of port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsPolicy {
    /// Whether outgoing connections use TLS.
    pub connects_with_tls: bool,
    /// Whether incoming connections may use TLS.
    pub accepts_tls: bool,
    /// Whether incoming connections may use plaintext.
    pub accepts_plaintext: bool,
}
