//! What `mqcontainer reload` and `mqcontainer maintenance` ask of a running broker: its current settings and role, and
//! the change of its live settings.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::Broker;
use mqcontainer_env::mailbox::oneshot;
use mqcontainer_protocol::body::condition::Condition;
use mqcontainer_protocol::raft::MemberId;

use super::handle::{Control, Handle};
use crate::engine::core::Core;
use crate::features::ha::controller_mode::ReplicaRole;

/// What a restart would mean for the clients of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// The broker is a slave or follower.
    Replica,
    /// The broker is a master, and another replica would be elected at once.
    MasterWithSuccessor,
    /// The broker is a master, and sends would fail until it is back.
    MasterWithoutSuccessor,
}

/// The current settings and role of a broker.
pub struct LiveState {
    /// The settings in force, including changes since the broker started.
    pub config: Arc<Broker>,
    /// What a restart would mean for the broker's clients.
    pub duty: Duty,
    /// What the broker reports about itself.
    pub report: Condition,
    /// The voters of the broker's DLedger group.
    pub voters: Option<BTreeSet<MemberId>>,
    /// The fewest replicas with which the broker, as a master outside DLedger mode, acknowledges a send.
    pub replicas_needed: usize,
    /// The time since the broker was last an elected master, if it has been one since its start.
    pub time_since_master: Option<Duration>,
    /// Whether a producer or consumer is registered.
    pub has_clients: bool,
    /// Whether the broker can give up the master role without stopping.
    pub can_hand_over: bool,
}

/// Asks the actor to take the live values from `file`.
pub(crate) struct LiveUpdate {
    pub(crate) file: Arc<Broker>,
    pub(crate) done: oneshot::Sender<Result<Arc<Broker>, String>>,
}

impl Handle {
    /// Returns `None` if the broker has stopped. It waits for as long as the broker is stalled.
    pub async fn live_state(&self) -> Option<LiveState> {
        let (sender, receiver) = oneshot::channel();
        self.send_control(Control::Inspect(Box::new(move |core| drop(sender.send(live_state(core)))))).await?;
        receiver.await.ok()
    }

    /// Applies the live values of `file`, and returns the settings that are then in force. It writes no file.
    ///
    /// # Errors
    /// The reason why nothing has changed.
    pub async fn apply_live_values(&self, file: Arc<Broker>) -> Result<Arc<Broker>, String> {
        let stopped = || "the broker has stopped".to_owned();
        let (done, result) = oneshot::channel();
        self.send_control(Control::Update(LiveUpdate { file, done })).await.ok_or_else(stopped)?;
        result.await.map_err(|_| stopped())?
    }
}

fn live_state(core: &Core) -> LiveState {
    let duty = if core.context.is_slave() {
        Duty::Replica
    } else if has_successor(core) {
        Duty::MasterWithSuccessor
    } else {
        Duty::MasterWithoutSuccessor
    };
    let voters = core.ha.dledger_member().map(|member| member.raft().membership().voters.clone());
    let last_led_at = match core.ha.dledger_member() {
        Some(member) => member.last_led_at(),
        None => core.ha.controller_replica().and_then(|replica| replica.last_led_at()),
    };
    LiveState {
        config: Arc::clone(&core.context.config),
        duty,
        report: core.ha.condition(&core.context),
        voters,
        replicas_needed: core.ha.replicas_needed(&core.context),
        time_since_master: last_led_at
            .map(|at| Duration::from_millis(core.context.time.steady.since(at).unsigned_abs())),
        has_clients: core.clients.producers.iter().next().is_some() || core.clients.consumers.iter().next().is_some(),
        can_hand_over: core.ha.replica_fields(&core.context).id.is_some(),
    }
}

/// Returns whether the other replicas of a master could elect a new one and accept sends without it.
fn has_successor(core: &Core) -> bool {
    let context = &core.context;
    let replication = &context.config.replication;
    if let Some(replica) = core.ha.controller_replica() {
        let status = replica.status();
        let others_in_sync = status.sync_state_set.iter().filter(|id| Some(**id) != status.id).count();
        return status.role == ReplicaRole::Master
            && status.controller.is_some()
            && others_in_sync >= core.ha.min_sync_state_set(context);
    }
    let Some(member) = core.ha.dledger_member() else { return false };
    let raft = member.raft();
    let (_, log_end) = context.view.log_range();
    let successors = raft.progress().filter(|(follower, progress)| {
        *follower != member.me()
            && log_end - progress.matched <= replication.max_gap_not_in_sync
            && raft.check_transfer(context.time.steady, *follower).is_ok()
    });
    successors.count() > raft.membership().voters.len() / 2
}
