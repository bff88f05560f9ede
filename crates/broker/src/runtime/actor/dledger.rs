//! The actor's I/O for a DLedger member: sending Raft messages, saving Raft state, and switching the leader to
//! replicate from.
//!
//! A `Parcel` is a Raft message with its group, sender and recipient. The upstream is the broker that this one
//! replicates from, here the leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{Stream, TaskKind};
use mqcontainer_protocol::ids::{Moment, Now, PhysicalOffset, millis};
use mqcontainer_protocol::raft::{Content, MemberId, Message, Parcel, Term};
use mqcontainer_raft::HardState;
use mqcontainer_replication::follower_task::LeaderEndpoint;
use mqcontainer_replication::link::local::LocalLink;

use super::replication::LINK_EVENTS_MAX;
use super::time_slice::TURN_REQUESTS_MAX;
use super::{Actor, ActorHost, TaskResult, is_send};
use crate::engine::core::Core;
use crate::features::ha::dledger::RaftStatus;
use crate::features::ha::upstream::MasterAddresses;
use crate::messages::event::Event;

/// The maximum number of Raft events that the actor handles in one batch.
pub(super) const RAFT_EVENTS_MAX: usize = 64;

/// Timeout for finding out whether another member accepts connections.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// In-process replication links to the members of the same group that run in this container.
pub type LocalLinks = BTreeMap<MemberId, LocalLink>;

/// The leader that this member replicates from.
#[derive(Clone, Debug, Default)]
pub(super) struct FollowedLeader {
    term: Option<Term>,
    leader: Option<MemberId>,
    /// The address at which the leader serves remoting requests, as opposed to replication.
    request_address: Option<SocketAddr>,
}

/// The queues that need not wake the actor. Every turn reads them, and the next heartbeat starts one at the latest.
#[derive(Clone, Copy, Default)]
pub(super) struct DeferredInputs {
    pub(super) raft_events: bool,
    pub(super) link_events: bool,
}

/// Limits the wait for a lease to an election timeout. Responses to heartbeats can keep arriving too late for the lease,
/// yet in time for the leader to keep its role.
#[derive(Default)]
pub(super) struct LeaseWait {
    started_at: Option<Moment>,
}

impl LeaseWait {
    fn holds_sends(&mut self, core: &Core) -> bool {
        let Some(options) = &core.context.config.dledger else { return false };
        self.update(core.context.time.steady, core.ha.awaits_lease(), options.election_min)
    }

    /// Returns whether a wait is in progress and has lasted less than `limit`.
    fn update(&mut self, now: Moment, awaits_lease: bool, limit: Duration) -> bool {
        self.started_at = awaits_lease.then_some(self.started_at.unwrap_or(now));
        self.started_at.is_some_and(|started_at| now.since(started_at) < millis(limit))
    }
}

impl Actor {
    /// Runs a turn of the machine. A leader whose lease is overdue usually keeps its role, so sends wait for the outcome
    /// instead of failing.
    pub(super) fn run_turn_under_lease(&mut self, now: Now, day: i64) {
        let Actor { machine, inputs, host, lease_wait, .. } = self;
        machine.core.set_time(now);
        if lease_wait.holds_sends(&machine.core) || inputs.has_held_requests() {
            inputs.hold_requests(is_send);
        }
        machine.turn(now, day, inputs, host);
        if !lease_wait.holds_sends(&machine.core) && inputs.has_held_requests() {
            inputs.release_requests(TURN_REQUESTS_MAX);
            machine.turn(now, day, inputs, host);
        }
    }
}

impl ActorHost {
    pub(super) fn deferred_inputs(&self, core: &Core) -> DeferredInputs {
        match core.ha.dledger_member() {
            Some(member) if member.raft().is_settled() && core.ha.pending_shutdown.is_none() => DeferredInputs {
                raft_events: self.resources.raft.events.len() < RAFT_EVENTS_MAX,
                link_events: !member.raft().awaits_offsets(core.context.view.log_range().1)
                    && self.resources.replication.link_events.len() < LINK_EVENTS_MAX,
            },
            _ => DeferredInputs::default(),
        }
    }

    pub(super) fn send_raft_message(&self, core: &Core, to: MemberId, message: Message) {
        let Some(member) = core.ha.dledger_member() else { return };
        let content = Content::Message { message, gossip: Some(member.gossip()) };
        let parcel = Parcel { group: Arc::clone(member.group()), from: member.me(), to, content };
        // Raft tolerates lost messages, so a full queue drops the message instead of blocking the broker.
        if !(self.resources.raft.outgoing)(parcel) {
            tracing::debug!(broker = %self.resources.broker_label, %to, "dropped a Raft message that could not be queued");
        }
    }

    /// Tries the way in which this member would replicate from `member`, and tells Raft if it works.
    pub(super) fn probe_member(&self, core: &Core, member: MemberId) {
        let Some(peer) = core.context.config.known_peer(member.0) else { return };
        let address = peer.address.clone();
        let is_local = self.resources.raft.local_links.borrow().contains_key(&member);
        let task_result_sender = self.resources.task_result_sender.clone();
        let task = async move {
            if is_local || matches!(tokio::time::timeout(PROBE_TIMEOUT, Stream::connect(&address)).await, Ok(Ok(_))) {
                // The send fails only if the actor has ended and no longer needs the result.
                let _send_result = task_result_sender
                    .send(TaskResult::Event(Event::Raft(mqcontainer_raft::Event::Reached { member })))
                    .await;
            }
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }

    /// Writes the file `raftState`, which holds the member's term and vote. No backup is kept, so that an outdated
    /// state can never be loaded in its place.
    pub(super) fn save_raft_state(&mut self, hard_state: HardState) {
        let (path, content) = (self.resources.raft.state_file.clone(), hard_state.to_file().into_bytes());
        self.replace_file(path, content, move |result| {
            Event::Raft(match result {
                Ok(()) => mqcontainer_raft::Event::Saved { hard_state },
                Err(reason) => mqcontainer_raft::Event::SaveFailed { reason },
            })
        });
    }

    /// Switches replication to a new leader or term, or stops it if `leader` is `None`.
    pub(super) fn follow_leader(
        &mut self,
        core: &Core,
        term: Term,
        leader: Option<MemberId>,
        request_address: Option<SocketAddr>,
    ) {
        self.followed_leader = FollowedLeader { term: Some(term), leader, request_address };
        self.refresh_upstream(core);
    }

    /// Publishes the leader's addresses to the replication tasks, waking them only if something changed.
    pub(super) fn refresh_upstream(&self, core: &Core) {
        let FollowedLeader { term, leader, request_address } = self.followed_leader;
        let config = &core.context.config;
        if config.dledger.is_none() {
            return;
        }
        let ha_address = leader.and_then(|leader| config.known_peer(leader.0)).map(|peer| peer.address.clone());
        let local_link = leader.and_then(|leader| self.resources.raft.local_links.borrow().get(&leader).cloned());
        let leader = LeaderEndpoint { address: ha_address.clone(), local_link, term };
        self.resources.replication.leader.send_if_modified(|current| {
            let is_changed = *current != leader;
            *current = leader;
            is_changed
        });
        // Metadata is fetched from the leader's request address.
        let upstream = MasterAddresses {
            address: request_address.map(|address| address.to_string()),
            ha_address,
            local_link: None,
        };
        self.resources.replication.upstream.send_if_modified(|current| {
            let is_changed = *current != upstream;
            *current = upstream;
            is_changed
        });
    }

    /// Publishes the Raft status to the container, waking it only if a field other than the commit offset changed.
    pub(super) fn publish_raft_status(&self, core: &Core) {
        let status = core.ha.raft_status();
        self.resources.status.raft.send_if_modified(|current| {
            let without_commit = |status: RaftStatus| RaftStatus { committed: PhysicalOffset(0), ..status };
            let is_changed = current.map(without_commit) != status.map(without_commit);
            // Always store the latest status, even when no receiver is woken.
            *current = status;
            is_changed
        });
    }
}

/// Returns whether the event reports a finished file write.
pub(super) fn is_write_completion(event: &Event) -> bool {
    matches!(
        event,
        Event::MetadataFileSaved { .. }
            | Event::ConfigWritten { .. }
            | Event::EpochsSaved { .. }
            | Event::SlaveListSaved { .. }
            | Event::ReplicaFileSaved { .. }
            | Event::Raft(mqcontainer_raft::Event::Saved { .. } | mqcontainer_raft::Event::SaveFailed { .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_for_a_lease_ends_at_the_limit() {
        let mut wait = LeaseWait::default();
        let mut holds = |now, awaits_lease| wait.update(Moment(now), awaits_lease, Duration::from_secs(1));
        assert!(holds(0, true) && holds(999, true));
        assert!(!holds(1_000, true) && !holds(1_500, true));
        assert!(!holds(1_600, false));
        assert!(holds(1_700, true));
    }
}
