//! Broker status, as shown by `/readyz`, `/brokers`, the metrics and the startup banner.
//!
//! The state "joining" is RocketMQ's pre-online phase: the broker has started but waits for the other brokers of its
//! group. A DLedger member is also "joining" whenever it knows no leader, at startup or later.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_broker::{
    CatchUpStatus, MasterAddresses, RaftStatus, ReplicaRole, ReplicaStatus, UpstreamStatus, follower_id,
};
use mqcontainer_config::Role;
use mqcontainer_config::advice::Advice;
use mqcontainer_ports::Admission;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_protocol::raft::MemberId;
use mqcontainer_remoting::Counters;
use mqcontainer_store::{Phase, Progress};

/// A serving broker that completes no turn for this long is considered stalled. Even an idle broker runs a turn every
/// second.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

/// A snapshot of one broker's status.
#[derive(Clone, Debug)]
pub struct BrokerStatus {
    /// Cluster, name and id.
    pub identity: BrokerIdentity,
    /// The configured `brokerRole`.
    pub role: Role,
    /// The address for clients. It is meaningful only if `brokerIP1` is an IP address and not a host name.
    pub address: SocketAddr,
    /// The `host:port` that is advertised to clients.
    pub endpoint: String,
    /// The store directory, `storePathRootDir`.
    pub store: PathBuf,
    /// The lifecycle state.
    pub state: State,
    /// Number of restarts after a failure.
    pub restarts: u64,
    /// The addresses of a slave's master.
    pub upstream: MasterAddresses,
    /// The name of the broker's DLedger group (`dLegerGroup`), or `None` outside DLedger mode.
    pub group: Option<Arc<str>>,
    /// The broker's member id in its DLedger group.
    pub member: Option<MemberId>,
    /// The Raft status of a DLedger member: its role, term and leader. Set only while it is serving.
    #[doc(hidden)]
    pub standing: Option<RaftStatus>,
}

/// The lifecycle state of a broker. Times are monotonic and come from `env::Clock`.
#[derive(Clone, Debug)]
pub enum State {
    /// The broker is opening its store.
    Starting {
        /// Progress of the store's recovery.
        progress: Arc<Progress>,
    },
    /// The broker is running.
    Serving(Serving),
    /// The broker failed to start or exited unexpectedly.
    Failed {
        /// The cause of the failure.
        reason: Arc<str>,
        /// Time of the next start attempt, or `None` if there will be none.
        restart_at: Option<Duration>,
    },
    /// The broker is shutting down.
    Stopping,
    /// The broker has stopped on request.
    Stopped,
}

/// Handles and statistics of a running broker.
#[derive(Clone)]
pub struct Serving {
    /// Handle for sending requests to the broker.
    #[doc(hidden)]
    pub handle: mqcontainer_broker::Handle,
    /// Admission control, which counts the broker's requests in flight.
    #[doc(hidden)]
    pub admission: Arc<Admission>,
    /// Traffic counters of `listenPort` and of the VIP channel port (`listenPort` - 2).
    #[doc(hidden)]
    pub ports: [Arc<Counters>; 2],
    /// Duration of the broker's startup.
    #[doc(hidden)]
    pub took: Duration,
    /// Number of messages that recovery had to re-read because the previous shutdown was not clean.
    pub recovered: u64,
    /// Number of messages in the store when the broker started serving.
    pub messages: i64,
    /// Set while the broker is pre-online, or is a DLedger member that knows no leader. The text says what the broker
    /// is waiting for. Until the broker first goes online, it is not registered and serves no clients. A DLedger member
    /// that loses its leader later stays registered.
    pub joining: Option<Arc<str>>,
    /// A divergence warning for operators, which describes the problem and how to resolve it. Set if the commit log
    /// has, or may have, diverged from that of the master or a slave.
    #[doc(hidden)]
    pub apart: Option<Arc<str>>,
}

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serving")
            .field("startup_duration", &self.startup_duration())
            .field("recovered", &self.recovered)
            .field("messages", &self.messages)
            .field("joining", &self.joining)
            .field("divergence", &self.divergence())
            .finish_non_exhaustive()
    }
}

impl Serving {
    /// Returns how long the broker's startup took.
    #[must_use]
    pub fn startup_duration(&self) -> Duration {
        self.took
    }

    /// Returns the warning that the commit log has, or may have, diverged from that of another replica.
    #[must_use]
    pub fn divergence(&self) -> Option<&str> {
        self.apart.as_deref()
    }

    /// Returns the time since the broker's last turn if it has reached `STALL_THRESHOLD`.
    fn stall_duration(&self, now: Duration) -> Option<Duration> {
        Some(self.handle.stage_metrics().time_since_last_turn(now))
            .filter(|stall_duration| *stall_duration >= STALL_THRESHOLD)
    }
}

/// Text that supplements the name of a state.
enum Detail {
    /// Says more about the state, as in "starting: opening ports".
    Explanation(String),
    /// Qualifies the state, as in "serving, but lacks 10 bytes". The text is what follows "but".
    Caveat(String),
}

impl Detail {
    fn after_state(&self, state: &str) -> String {
        match self {
            Detail::Explanation(_) => format!("{state}: {self}"),
            Detail::Caveat(_) => format!("{state}, {self}"),
        }
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Detail::Explanation(text) => f.write_str(text),
            Detail::Caveat(text) => write!(f, "but {text}"),
        }
    }
}

impl BrokerStatus {
    /// Returns the name shown to operators: the identity, plus the member name in a DLedger group.
    #[must_use]
    pub fn display_name(&self) -> String {
        self.identity.label(self.member)
    }

    /// Returns the role, term and leader of a DLedger member while it is serving.
    #[must_use]
    pub fn raft_status(&self) -> Option<RaftStatus> {
        self.standing
    }

    /// Returns the broker id that clients and `mqadmin clusterList` see. In DLedger and Controller mode it depends on
    /// the current role.
    #[must_use]
    pub fn id_for_clients(&self) -> BrokerId {
        if let Some(ReplicaStatus { role, id: Some(id), .. }) = self.controller_mode_status() {
            // `Fenced` is a master that currently rejects sends, for example because its lease has expired.
            return if matches!(role, ReplicaRole::Master | ReplicaRole::Fenced) { BrokerId::MASTER } else { id };
        }
        let is_leader = self.standing.is_some_and(|raft_status| raft_status.role == mqcontainer_raft::Role::Leader);
        match self.member {
            Some(_) if is_leader => BrokerId::MASTER,
            Some(member) => follower_id(member),
            None => self.identity.id,
        }
    }

    /// Returns details that supplement the state's name, or an empty string if there are none.
    #[must_use]
    pub fn detail(&self, now: Duration) -> String {
        self.find_detail(now).map(|detail| detail.to_string()).unwrap_or_default()
    }

    /// Returns the state's name together with its details.
    pub(crate) fn describe_state(&self, now: Duration) -> String {
        let state = self.state.name();
        self.find_detail(now).map_or_else(|| state.to_owned(), |detail| detail.after_state(state))
    }

    fn find_detail(&self, now: Duration) -> Option<Detail> {
        self.state.find_detail(now).or_else(|| {
            let replication = self.replication_progress().and_then(|progress| self.replication_detail(&progress));
            match (self.controller_mode_status(), replication) {
                (Some(replica), Some(replication)) => Some(Detail::Explanation(format!("{replica}; {replication}"))),
                (Some(replica), None) => Some(Detail::Explanation(replica.to_string())),
                (None, replication) => replication,
            }
        })
    }

    /// Returns whether the broker is ready. In a rolling restart, this means that the next broker may now be stopped or
    /// have its disk replaced.
    ///
    /// A ready broker serves clients and is not stalled. Its commit log has not diverged from that of its master or of
    /// a slave. If it replicates from a reachable master or leader, it has caught up.
    #[must_use]
    pub fn is_ready(&self, now: Duration) -> bool {
        let lacks_messages = match (self.replication_progress(), self.replication_source()) {
            (None, _) => false,
            (Some(progress), Some(_)) => progress.is_catching_up(),
            // A DLedger member without a known leader cannot tell whether it lacks messages, so assume that it does.
            (Some(_), None) => self.group.is_some(),
        };
        self.state.is_ready()
            && !self.state.is_stalled(now)
            && !self.state.has_diverged()
            && !lacks_messages
            && self.controller_mode_status().is_none_or(|replica| replica.is_ready())
    }

    /// Returns the Controller mode status (role, epoch and SyncStateSet) of a serving broker, or `None` if it is not
    /// serving or not in Controller mode.
    #[must_use]
    pub fn controller_mode_status(&self) -> Option<ReplicaStatus> {
        match &self.state {
            State::Serving(serving) => serving.handle.controller_mode_status(),
            _ => None,
        }
    }

    /// Returns the configured role, or `CONTROLLED` while the broker is serving in Controller mode.
    pub(crate) fn configured_role(&self) -> &'static str {
        if self.controller_mode_status().is_some() { "CONTROLLED" } else { self.role.as_str() }
    }

    /// Returns the replication progress, or `None` if the broker is not a slave or follower, or is not serving.
    #[must_use]
    pub fn replication_progress(&self) -> Option<CatchUpStatus> {
        match &self.state {
            State::Serving(serving) => serving.handle.replication_status(),
            _ => None,
        }
    }

    /// Returns the replication source, if known: the master's address or the DLedger leader's member name.
    #[must_use]
    pub fn replication_source(&self) -> Option<String> {
        match &self.group {
            Some(_) => self.standing.as_ref()?.leader.map(|leader| leader.to_string()),
            None => self.upstream.address.clone().or_else(|| self.upstream.ha_address.clone()),
        }
    }

    /// Describes a replica's replication problem: its master or leader is unknown or unreachable, or the replica has
    /// not caught up.
    fn replication_detail(&self, progress: &CatchUpStatus) -> Option<Detail> {
        let source_role = if self.group.is_some() { "leader" } else { "master" };
        let Some(source) = self.replication_source() else {
            return Some(Detail::Explanation(format!("no {source_role} is known")));
        };
        Some(match (progress.upstream, progress.lag_bytes()) {
            (UpstreamStatus::Unreachable, _) => {
                Detail::Explanation(format!("its {source_role} {source} is unreachable"))
            }
            _ if progress.has_caught_up => return None,
            _ if progress.awaits_archive => Detail::Caveat(format!("lacks its archive; {} says why", Advice::status())),
            (_, Some(lag_bytes)) if progress.is_linked => {
                Detail::Caveat(format!("lacks {lag_bytes} bytes of what its {source_role} {source} has"))
            }
            (_, Some(_)) => Detail::Caveat(format!("does not follow its {source_role} {source}, the log says why")),
            (_, None) => Detail::Caveat(format!("does not know yet what its {source_role} {source} has")),
        })
    }

    /// Returns the current role for display: the elected role in DLedger or Controller mode, otherwise the configured
    /// role.
    #[must_use]
    pub fn role_now(&self) -> &'static str {
        if let Some(replica) = self.controller_mode_status() {
            return replica.role.as_str();
        }
        self.standing.as_ref().map_or(self.role.as_str(), |raft_status| raft_role_name(raft_status.role))
    }
}

/// Returns the name of a Raft role, as used in status output and metric labels.
#[must_use]
pub(crate) fn raft_role_name(role: mqcontainer_raft::Role) -> &'static str {
    match role {
        mqcontainer_raft::Role::Follower => "follower",
        mqcontainer_raft::Role::PreCandidate => "pre-candidate",
        mqcontainer_raft::Role::Candidate => "candidate",
        mqcontainer_raft::Role::Leader => "leader",
    }
}

impl State {
    /// All values that [`State::name`] can return.
    pub const NAMES: [&str; 6] = ["starting", "joining", "serving", "failed", "stopping", "stopped"];

    /// Returns the state's name, a single lower-case word.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            State::Starting { .. } => "starting",
            State::Serving(Serving { joining: Some(_), .. }) => "joining",
            State::Serving(_) => "serving",
            State::Failed { .. } => "failed",
            State::Stopping => "stopping",
            State::Stopped => "stopped",
        }
    }

    /// Returns whether the broker is running and not joining. Unlike `BrokerStatus::is_ready`, this ignores stalls,
    /// divergence and replication lag.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        matches!(self, State::Serving(Serving { joining: None, .. }))
    }

    /// Returns whether the broker waits for other brokers: it is pre-online, or is a DLedger member that knows no
    /// leader.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        matches!(self, State::Serving(Serving { joining: Some(_), .. }))
    }

    /// Returns whether the start attempt has finished, successfully or not. A pre-online broker counts as started,
    /// because it may wait indefinitely.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        !matches!(self, State::Starting { .. })
    }

    /// Clears the restart time of a failed state, so that no restart is displayed.
    pub(crate) fn cancel_restart(&mut self) {
        if let State::Failed { restart_at, .. } = self {
            *restart_at = None;
        }
    }

    /// Returns details that supplement the state's name, or an empty string if there are none.
    #[must_use]
    pub fn detail(&self, now: Duration) -> String {
        self.find_detail(now).map(|detail| detail.to_string()).unwrap_or_default()
    }

    fn find_detail(&self, now: Duration) -> Option<Detail> {
        Some(match self {
            State::Starting { progress } => Detail::Explanation(describe_recovery(progress)),
            State::Failed { reason, restart_at: Some(restart_at) } => {
                let seconds = restart_at.saturating_sub(now).as_secs_f32().ceil();
                Detail::Explanation(format!("{reason}; next start in {seconds} s"))
            }
            State::Failed { reason, restart_at: None } => Detail::Explanation(reason.to_string()),
            State::Serving(Serving { joining: Some(waits_for), .. }) => Detail::Explanation(waits_for.to_string()),
            State::Serving(serving) => match serving.stall_duration(now) {
                Some(stall) => {
                    Detail::Caveat(format!("has not responded for {} s, its disk is probably hung", stall.as_secs()))
                }
                None => Detail::Explanation(serving.divergence()?.to_owned()),
            },
            State::Stopping | State::Stopped => return None,
        })
    }

    /// Returns whether the broker's commit log has, or may have, diverged from that of its master or a slave.
    #[must_use]
    pub fn has_diverged(&self) -> bool {
        matches!(self, State::Serving(Serving { apart: Some(_), .. }))
    }

    /// Returns whether the broker is running but has stopped handling requests, typically because its disk is blocked.
    #[must_use]
    pub fn is_stalled(&self, now: Duration) -> bool {
        matches!(self, State::Serving(serving) if serving.stall_duration(now).is_some())
    }
}

/// Describes the progress of a store's recovery for operators.
#[must_use]
pub(crate) fn describe_recovery(progress: &Progress) -> String {
    match progress.phase() {
        Phase::Waiting => "waiting for its turn".to_owned(),
        Phase::Loading => "loading queues and index".to_owned(),
        Phase::Replaying => {
            let (done, total) = progress.scanned_and_total_bytes();
            let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100);
            format!("reading the log, {percent} % of {total} bytes, {} messages", progress.records())
        }
        Phase::Finishing => "writing queues".to_owned(),
        Phase::Done => "opening ports".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_detail_decides_the_punctuation() {
        assert_eq!(Detail::Caveat("lacks 10 bytes".to_owned()).after_state("serving"), "serving, but lacks 10 bytes");
        let failed = State::Failed { reason: "but is not a directory".into(), restart_at: None };
        let detail = failed.find_detail(Duration::ZERO).unwrap();
        assert_eq!(detail.after_state(failed.name()), "failed: but is not a directory");
    }
}
