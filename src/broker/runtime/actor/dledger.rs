//! What a member of a DLedger group asks of its shell: envelopes, its file, the way of its log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use super::Shell;
use crate::broker::engine::core::Core;
use crate::broker::engine::event::Event;
use crate::broker::ha::dledger::RaftStatus;
use crate::broker::ha::upstream::Upstream;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::raft::{Envelope, MemberId, Message, Term};
use crate::raft::{self, HardState};
use crate::replication::following::Leader;
use crate::replication::link::local::LocalLink;

/// Envelopes taken out of the mailbox at a time.
pub(super) const ENVELOPES_MAX: usize = 64;

/// Where members of the same group in this process give their log.
pub type LocalLinks = BTreeMap<MemberId, LocalLink>;

/// Whom the log follows.
#[derive(Clone, Debug, Default)]
pub(super) struct Followed {
    term: Option<Term>,
    leader: Option<MemberId>,
    requests: Option<SocketAddr>,
}

impl Shell {
    pub(super) fn post(&self, core: &Core, to: MemberId, message: Message) {
        let Some(member) = core.leadership.in_group() else { return };
        let envelope = Envelope { group: Arc::clone(member.group()), from: member.me(), to, message };
        // An envelope that is lost is said again or is too late; a full mailbox must not hold the broker up.
        if let Err(refused) = self.parts.envelopes.try_send(envelope) {
            tracing::debug!(broker = %self.parts.owner, %to, %refused, "envelope not sent");
        }
    }

    /// Writes `raftState`. There is no version before that could be taken for it.
    pub(super) fn save_state(&mut self, hard: HardState) {
        let (path, content) = (self.parts.state_file.clone(), hard.to_file().into_bytes());
        self.replace(path, content, None, move |result| {
            Event::Raft(match result {
                Ok(()) => raft::Event::Saved { hard },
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
        requests: Option<SocketAddr>,
    ) {
        self.followed = Followed { term: Some(term), leader, requests };
        self.follow_again(core);
    }

    /// The links' tasks see it at once when that is another place than before.
    pub(super) fn follow_again(&self, core: &Core) {
        let Followed { term, leader, requests } = self.followed;
        let Some(config) = &core.turn.config.dledger else { return };
        let address = leader.and_then(|leader| config.peer(leader.0)).map(|peer| peer.address.clone());
        let local_link = leader.and_then(|leader| self.parts.local_links.borrow().get(&leader).cloned());
        let leader = Leader { address: address.clone(), local_link, term };
        self.parts.leader.send_if_modified(|known| {
            let is_news = *known != leader;
            *known = leader;
            is_news
        });
        // Tables are fetched where the leader takes requests.
        let tables = Upstream { address: requests.map(|at| at.to_string()), ha_address: address, local_link: None };
        self.parts.upstream.send_if_modified(|known| {
            let is_news = *known != tables;
            *known = tables;
            is_news
        });
    }

    /// What the container is told, and woken for when more has changed than the commit offset.
    pub(super) fn tell_raft_status(&self, core: &Core) {
        let status = core.leadership.raft_status();
        self.parts.raft_status.send_if_modified(|known| {
            let without_commit = |status: RaftStatus| RaftStatus { committed: PhysicalOffset(0), ..status };
            let is_news = known.map(without_commit) != status.map(without_commit);
            // Whoever looks sees the newest, though nobody is woken for a commit.
            *known = status;
            is_news
        });
    }
}

/// Whether the event is the end of a write of a file.
pub(super) fn ends_write(event: &Event) -> bool {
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
