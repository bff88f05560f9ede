//! JSON bodies of GET_LOG_STANDING and RESYNC, with which one of two conflicting commit logs is chosen.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::generation::Generation;
use crate::ids::PhysicalOffset;

/// The header field with which a Controller marks its rejection of a replica that has an unrelated log.
pub const UNRELATED_LOG_FIELD: &str = "unrelatedLog";

/// How often a diverged replica of an elected group queries the other replicas.
pub const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// The request GET_LOG_STANDING.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StandingRequest {
    /// The broker name that the recipient must have.
    pub broker_name: String,
    /// The caller's address, if it is a diverged replica that no NameServer lists. The recipient reports it instead.
    pub unlisted_replica: Option<String>,
    /// Whether an operator has chosen the recipient's generation, so that it no longer counts as superseded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_chosen: bool,
}

/// How a replica's commit log relates to the one that its group uses now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Standing {
    /// The replica writes the group's log.
    Master,
    /// The replica has a copy of the group's log, which may be incomplete.
    Matching,
    /// The replica keeps a log that it cannot continue from the master's.
    Diverged,
    /// The logs have not been compared.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The response to GET_LOG_STANDING.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogStanding {
    /// The replica's cluster.
    pub cluster_name: String,
    /// The address that the replica advertises.
    pub address: String,
    /// How its log relates to the group's.
    pub standing: Standing,
    /// The end of its log.
    pub log_end: PhysicalOffset,
    /// Whether it has never held a message, a topic or a consumer group.
    pub is_unused: bool,
    /// The addresses that it has recently received as [`StandingRequest::unlisted_replica`].
    pub unlisted_replicas: Vec<String>,
    /// Its Controllers, in Controller mode.
    pub controllers: Vec<String>,
    /// Whether those run Java.
    pub has_java_controllers: bool,
    /// The generation of its store.
    #[serde(skip_serializing_if = "Generation::is_first")]
    pub generation: Generation,
    /// What a choice between generations must know of it.
    pub place: Place,
}

/// A replica's place among the generations of its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Place {
    /// The addresses of the running replicas that it knows of and that a NameServer may not list.
    pub replicas: Vec<String>,
    /// The DLedger voters or the Controllers in its configuration.
    pub electors: Vec<String>,
    /// Whether its configuration makes it a learner.
    pub is_learner: bool,
    /// Whether it keeps its store closed.
    pub is_out: bool,
}

/// The request RESYNC. The recipient refuses it unless it is still in the state on which the caller has decided.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResyncRequest {
    /// The broker name that the recipient must have.
    pub broker_name: String,
    /// Whether the log that the group uses is being given up. Otherwise a master refuses.
    pub replaces_group_log: bool,
    /// Whether a replica that has held data refuses.
    pub only_if_unused: bool,
}
