//! What a member of a DLedger group asks of its shell: envelopes, its file, the way of its log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use super::ActorHost;
use crate::broker::engine::core::Core;
use crate::broker::engine::event::Event;
use crate::broker::ha::dledger::RaftStatus;
use crate::broker::ha::upstream::Upstream;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::raft::{Envelope, MemberId, Message, Term};
use crate::raft::{self, HardState};
use crate::replication::follower_task::LeaderEndpoint;
use crate::replication::link::local::LocalLink;

/// Envelopes taken out of the mailbox at a time.
pub(super) const ENVELOPES_MAX: usize = 64;

/// Where members of the same group in this process give their log.
pub type LocalLinks = BTreeMap<MemberId, LocalLink>;

/// Whom the log follows.
#[derive(Clone, Debug, Default)]
pub(super) struct FollowedLeader {
    term: Option<Term>,
    leader: Option<MemberId>,
    request_address: Option<SocketAddr>,
}

impl ActorHost {
    pub(super) fn send_raft_message(&self, core: &Core, to: MemberId, message: Message) {
        let Some(member) = core.ha.dledger_member() else { return };
        let envelope = Envelope { group: Arc::clone(member.group()), from: member.me(), to, message };
        // An envelope that is lost is said again or is too late; a full mailbox must not hold the broker up.
        if let Err(refused) = self.resources.envelopes.try_send(envelope) {
            tracing::debug!(broker = %self.resources.owner, %to, %refused, "envelope not sent");
        }
    }

    /// Writes `raftState`. There is no version before that could be taken for it.
    pub(super) fn save_raft_state(&mut self, hard_state: HardState) {
        let (path, content) = (self.resources.raft_state_file.clone(), hard_state.to_file().into_bytes());
        self.replace_file(path, content, None, move |result| {
            Event::Raft(match result {
                Ok(()) => raft::Event::Saved { hard_state },
                Err(reason) => raft::Event::SaveFailed { reason },
            })
        });
    }

    /// The log follows another member, or the same in another term, or nobody.
    pub(super) fn follow_member(
        &mut self,
        core: &Core,
        term: Term,
        leader: Option<MemberId>,
        request_address: Option<SocketAddr>,
    ) {
        self.followed = FollowedLeader { term: Some(term), leader, request_address };
        self.refresh_upstream(core);
    }

    /// The links' tasks see it at once when that is another place than before.
    pub(super) fn refresh_upstream(&self, core: &Core) {
        let FollowedLeader { term, leader, request_address } = self.followed;
        let Some(config) = &core.turn.config.dledger else { return };
        let address = leader.and_then(|leader| config.peer(leader.0)).map(|peer| peer.address.clone());
        let local_link = leader.and_then(|leader| self.resources.local_links.borrow().get(&leader).cloned());
        let leader = LeaderEndpoint { address: address.clone(), local_link, term };
        self.resources.leader.send_if_modified(|current| {
            let is_changed = *current != leader;
            *current = leader;
            is_changed
        });
        // Tables are fetched where the leader takes requests.
        let upstream =
            Upstream { address: request_address.map(|at| at.to_string()), ha_address: address, local_link: None };
        self.resources.upstream.send_if_modified(|current| {
            let is_changed = *current != upstream;
            *current = upstream;
            is_changed
        });
    }

    /// What the container is told, and woken for when more has changed than the commit offset.
    pub(super) fn publish_raft_status(&self, core: &Core) {
        let status = core.ha.raft_status();
        self.resources.raft_status.send_if_modified(|current| {
            let without_commit = |status: RaftStatus| RaftStatus { committed: PhysicalOffset(0), ..status };
            let is_changed = current.map(without_commit) != status.map(without_commit);
            // Whoever looks sees the newest, though nobody is woken for a commit.
            *current = status;
            is_changed
        });
    }
}

/// Whether the event is the end of a write of a file.
pub(super) fn is_write_completion(event: &Event) -> bool {
    matches!(
        event,
        Event::Persisted { .. }
            | Event::ConfigWritten { .. }
            | Event::EpochsSaved { .. }
            | Event::SlavesSaved { .. }
            | Event::ReplicaFileSaved { .. }
            | Event::Raft(raft::Event::Saved { .. } | raft::Event::SaveFailed { .. })
    )
}
