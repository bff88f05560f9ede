//! What a broker of this container is doing: what /readyz, /brokers, the metrics and the table at start show.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::broker::{
    self, CatchUpStatus, RaftStatus, ReplicaRole, ReplicaStatus, Upstream, UpstreamStatus, follower_id,
};
use crate::config::Role;
use crate::dispatch::Admission;
use crate::protocol::ids::{BrokerId, BrokerIdentity};
use crate::protocol::raft::MemberId;
use crate::raft;
use crate::remoting::Counters;
use crate::store::{Phase, Progress};

use super::display_name;

/// A broker that serves and does nothing for so long hangs: even an idle one looks around once a second.
const HANG_THRESHOLD: Duration = Duration::from_secs(5);

/// One broker.
#[derive(Clone)]
pub struct BrokerStatus {
    /// Cluster, name and id.
    pub identity: BrokerIdentity,
    /// `brokerRole`.
    pub role: Role,
    /// Where clients reach it, as far as `brokerIP1` is no host name.
    pub address: SocketAddr,
    /// Where clients are told that they reach it, `host:port`.
    pub endpoint: String,
    /// `storePathRootDir`.
    pub store: PathBuf,
    /// What it is doing.
    pub state: State,
    /// How often it was started again.
    pub restarts: u64,
    /// Where its master is, for a slave.
    pub upstream: Upstream,
    /// `dLegerGroup` of a member of a DLedger group.
    pub group: Option<Arc<str>>,
    /// Its own name there.
    pub member: Option<MemberId>,
    /// What that member is now, while it serves.
    pub standing: Option<RaftStatus>,
}

/// What a broker is doing. Times are monotonic, by `env::Clock`.
#[derive(Clone)]
pub enum State {
    /// Its store is being opened.
    Starting {
        /// How far that is.
        progress: Arc<Progress>,
    },
    /// It serves.
    Serving(Serving),
    /// It did not start, or ended by itself.
    Failed {
        /// Why.
        reason: Arc<str>,
        /// When it is started again; none when it is not.
        restart_at: Option<Duration>,
    },
    /// It is being stopped.
    Stopping,
    /// It has ended as it was asked to.
    Stopped,
}

/// What can be asked of a broker that serves.
#[derive(Clone)]
pub struct Serving {
    /// The broker.
    pub handle: broker::Handle,
    /// Its requests in flight.
    pub admission: Arc<Admission>,
    /// What happens on its ports: listenPort and listenPort - 2.
    pub ports: [Arc<Counters>; 2],
    /// How long opening took.
    pub took: Duration,
    /// Messages that its start had to read again, because its last life did not end in order.
    pub recovered: u64,
    /// Messages that it had when it began to serve.
    pub messages: i64,
    /// What it waits for before it takes part in its group; until then it is registered nowhere and serves no clients.
    pub joining: Option<Arc<str>>,
    /// That its log and that of its master or slave differ, and what settles it.
    pub apart: Option<Arc<str>>,
}

impl Serving {
    /// For how long it has answered nobody, if that is too long.
    fn stall_duration(&self, now: Duration) -> Option<Duration> {
        Some(self.handle.stages().time_since_last_turn(now)).filter(|stall_duration| *stall_duration >= HANG_THRESHOLD)
    }
}

impl BrokerStatus {
    /// What people call it.
    #[must_use]
    pub fn display_name(&self) -> String {
        display_name::format_name(&self.identity, self.member)
    }

    /// The id under which clients and `mqadmin clusterList` see it: of a member of a DLedger group that of its role.
    #[must_use]
    pub fn id_for_clients(&self) -> BrokerId {
        if let Some(ReplicaStatus { role, id: Some(id), .. }) = self.replica() {
            return if matches!(role, ReplicaRole::Master | ReplicaRole::Fenced) { BrokerId::MASTER } else { id };
        }
        let leads = self.standing.is_some_and(|raft_status| raft_status.role == raft::Role::Leader);
        match self.member {
            Some(_) if leads => BrokerId::MASTER,
            Some(member) => follower_id(member),
            None => self.identity.id,
        }
    }

    /// What there is to know besides the word of its state; empty when that says all.
    #[must_use]
    pub fn detail(&self, now: Duration) -> String {
        match self.state.detail(now) {
            detail if detail.is_empty() => {
                let replication = self
                    .replication_progress()
                    .map(|copying| self.replication_detail(&copying))
                    .filter(|replication| !replication.is_empty());
                self.replica()
                    .map(|replica| replica.to_string())
                    .into_iter()
                    .chain(replication)
                    .collect::<Vec<_>>()
                    .join("; ")
            }
            detail => detail,
        }
    }

    /// Whether it serves clients, answers, has what the broker has that it copies, unless that one is away, and no slave of it has another log:
    /// whether another broker may be stopped now, or its disk replaced.
    #[must_use]
    pub fn is_ready(&self, now: Duration) -> bool {
        let lacks_messages = match (self.replication_progress(), self.replication_source()) {
            (None, _) => false,
            (Some(copying), Some(_)) => copying.is_catching_up(),
            // A member of a DLedger group that knows no leader cannot tell.
            (Some(_), None) => self.group.is_some(),
        };
        self.state.is_ready()
            && !self.state.hangs(now)
            && !self.state.has_diverged()
            && !lacks_messages
            && self.replica().is_none_or(|replica| replica.is_ready())
    }

    /// What it is under its Controller; none without one, and while it does not serve.
    #[must_use]
    pub fn replica(&self) -> Option<ReplicaStatus> {
        match &self.state {
            State::Serving(serving) => serving.handle.replica_status(),
            _ => None,
        }
    }

    /// What its configuration says of its role; `CONTROLLED` while it serves under a Controller.
    pub(crate) fn configured_role(&self) -> &'static str {
        if self.replica().is_some() { "CONTROLLED" } else { self.role.as_str() }
    }

    /// How far it is as a copy; none of a broker that copies nobody or does not serve.
    #[must_use]
    pub fn replication_progress(&self) -> Option<CatchUpStatus> {
        match &self.state {
            State::Serving(serving) => serving.handle.replication_status(),
            _ => None,
        }
    }

    /// Whom it copies, if anybody is known: its master's address, or the leader of its DLedger group.
    #[must_use]
    pub fn replication_source(&self) -> Option<String> {
        match &self.group {
            Some(_) => self.standing.as_ref()?.leader.map(|leader| leader.to_string()),
            None => self.upstream.address.clone().or_else(|| self.upstream.ha_address.clone()),
        }
    }

    /// Why a copy is ready though it has nobody to copy, or why it is not.
    fn replication_detail(&self, copying: &CatchUpStatus) -> String {
        let kind = if self.group.is_some() { "leader" } else { "master" };
        let Some(original) = self.replication_source() else { return format!("no {kind} is known") };
        match (copying.upstream, copying.lag_bytes()) {
            (UpstreamStatus::Unreachable, _) => format!("its {kind} {original} is away"),
            _ if copying.has_caught_up => String::new(),
            (_, Some(behind)) if copying.is_linked => {
                format!("but lacks {behind} bytes of what its {kind} {original} has")
            }
            (_, Some(_)) => format!("but does not follow its {kind} {original}, the log says why"),
            (_, None) => format!("but does not know yet what its {kind} {original} has"),
        }
    }

    /// Its role now, as tables show it: that of the configuration, or of a member of a DLedger group that of its term.
    #[must_use]
    pub fn role_now(&self) -> &'static str {
        if let Some(replica) = self.replica() {
            return replica.role.as_str();
        }
        self.standing.as_ref().map_or(self.role.as_str(), |raft_status| raft_role_name(raft_status.role))
    }
}

/// What members of DLedger groups are called.
#[must_use]
pub fn raft_role_name(role: raft::Role) -> &'static str {
    match role {
        raft::Role::Follower => "follower",
        raft::Role::PreCandidate => "pre-candidate",
        raft::Role::Candidate => "candidate",
        raft::Role::Leader => "leader",
    }
}

impl State {
    /// Every word [`State::name`] gives.
    pub const NAMES: [&str; 6] = ["starting", "joining", "serving", "failed", "stopping", "stopped"];

    /// One word.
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

    /// Whether it serves clients.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        matches!(self, State::Serving(Serving { joining: None, .. }))
    }

    /// Whether it waits for others before it serves.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        matches!(self, State::Serving(Serving { joining: Some(_), .. }))
    }

    /// Whether the first try has ended, well or not. What a broker that joins waits for may never come, so it counts as started.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        !matches!(self, State::Starting { .. })
    }

    /// One that has failed is not started again.
    pub(crate) fn cancel_restart(&mut self) {
        if let State::Failed { restart_at, .. } = self {
            *restart_at = None;
        }
    }

    /// What there is to know besides the word; empty when the word says all.
    #[must_use]
    pub fn detail(&self, now: Duration) -> String {
        match self {
            State::Starting { progress } => describe_recovery(progress),
            State::Failed { reason, restart_at: Some(at) } => {
                format!("{reason}; next start in {} s", at.saturating_sub(now).as_secs_f32().ceil())
            }
            State::Failed { reason, restart_at: None } => reason.to_string(),
            State::Serving(Serving { joining: Some(waits_for), .. }) => waits_for.to_string(),
            State::Serving(serving) => serving.stall_duration(now).map_or_else(
                || serving.apart.as_deref().unwrap_or_default().to_owned(),
                |stall_duration| {
                    format!("but answers nobody for {} s, its disk probably hangs", stall_duration.as_secs())
                },
            ),
            State::Stopping | State::Stopped => String::new(),
        }
    }

    /// Whether its log and that of its master or of a slave differ, or may differ.
    #[must_use]
    pub fn has_diverged(&self) -> bool {
        matches!(self, State::Serving(Serving { apart: Some(_), .. }))
    }

    /// Whether it should serve clients and does not, because it waits for its disk.
    #[must_use]
    pub fn hangs(&self, now: Duration) -> bool {
        matches!(self, State::Serving(serving) if serving.stall_duration(now).is_some())
    }
}

/// How far opening a store is, in words.
#[must_use]
pub fn describe_recovery(progress: &Progress) -> String {
    match progress.phase() {
        Phase::Waiting => "waiting for its turn".to_owned(),
        Phase::Loading => "loading queues and index".to_owned(),
        Phase::Scanning => {
            let (done, total) = progress.bytes();
            let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100);
            format!("reading the log, {percent} % of {total} bytes, {} messages", progress.records())
        }
        Phase::Finishing => "writing queues".to_owned(),
        Phase::Done => "opening ports".to_owned(),
    }
}
