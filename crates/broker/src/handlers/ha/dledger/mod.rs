//! The status of a DLedger member, and the checks of its leadership. `engine/ha/dledger.rs` applies the member's
//! effects.
//!
//! The leader's lease is the period in which no other member can be leader.

pub(crate) mod metadata;
pub(crate) mod offsets;
pub(crate) mod shutdown;
pub(crate) mod standby;

use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use mqcontainer_protocol::raft::{MemberId, Term};
use mqcontainer_protocol::requests::Requirement;
use mqcontainer_quorum::LOST_MAJORITY_REMEDY;
use mqcontainer_quorum::LogExtent;
use mqcontainer_replication::progress::FollowerIdentity;
use mqcontainer_store::{Append, AppendError, Appended};
use smallvec::SmallVec;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::internal_messages::system_message;
use crate::features::ha::HaState;
use crate::features::ha::dledger::{MARKER_TOPIC, Member, RaftStatus, UNCOMMITTED_MESSAGES_MAX};
use crate::features::responses::PendingResponses;
use crate::messages::action::{Action, AfterAppend};
use crate::tables::metadata::Metadata;

/// Returns the DLedger member id of a follower. Its broker id is the member id plus 1.
pub(crate) fn dledger_member_id(replica: FollowerIdentity) -> Option<MemberId> {
    let FollowerIdentity::Broker(BrokerId(id)) = replica else { return None };
    u32::try_from(id - 1).ok().map(MemberId)
}

impl HaState {
    /// Makes this broker a member of a DLedger group.
    pub fn set_raft_member(&mut self, member: Member) {
        self.log.raft_member = Some(member);
    }

    /// Returns the member state, if the broker runs in DLedger mode.
    #[must_use]
    pub fn dledger_member(&self) -> Option<&Member> {
        self.log.raft_member.as_ref()
    }

    /// Returns the member's status, which is reported to the container.
    #[must_use]
    pub fn raft_status(&self) -> Option<RaftStatus> {
        self.log.raft_member.as_ref().map(Member::raft_status)
    }

    /// Returns whether this leader lacks only its lease. The next response to a heartbeat may renew it.
    pub(crate) fn awaits_lease(&self) -> bool {
        let is_staying = |member: &Member| member.raft().is_voter() && member.raft().transfer_target().is_none();
        self.pending_shutdown.is_none()
            && self.dledger_member().is_some_and(|it| it.is_leader() && !it.has_leader_lease() && is_staying(it))
    }

    /// On a broker that its group has removed, says what to do. It keeps following its last leader, to relay requests.
    pub(crate) fn describe_removal(&self) -> Option<String> {
        let member = self.dledger_member()?;
        let membership = member.raft().membership();
        (membership.id.term > Term(0) && !membership.contains(member.me())).then(|| {
            format!(
                "is not a member of its DLedger group; stop it, or add {} to the files of the other members",
                member.me()
            )
        })
    }

    /// On a member without a leader whose `dLegerPeers` keeps no majority of the voters, says what to do.
    pub(crate) fn describe_lost_majority(&self, context: &BrokerContext) -> Option<String> {
        let config = context.config.dledger.as_ref()?;
        let raft = self.dledger_member()?.raft();
        let voters = &raft.membership().voters;
        let omitted = voters.iter().filter(|voter| config.peer(voter.0).is_none()).count();
        (raft.leader().is_none() && omitted > 0 && 2 * omitted >= voters.len()).then(|| {
            format!("has no leader, and its dLegerPeers omits {omitted} of the voters; {LOST_MAJORITY_REMEDY}")
        })
    }

    /// Returns how much of the log a follower has, if it has an open link and responds to heartbeats.
    ///
    /// Neither sign is enough alone. A cut link stays open for a while, and Raft counts a stopped follower as running
    /// for one more election timeout.
    fn acknowledged_by(&self, context: &BrokerContext, follower: MemberId) -> Option<PhysicalOffset> {
        let member = self.dledger_member().filter(|it| it.raft().is_running(context.time.steady, follower))?;
        let links = self.log.progress.sessions().map(|(_, link)| link).filter(|link| link.term == Some(member.term()));
        let newest = links.filter(|link| dledger_member_id(link.replica) == Some(follower)).last()?;
        Some(newest.acknowledged)
    }

    /// On a leader whose `dLegerPeers` adds a voter or omits a stopped one, says what the change waits for.
    pub(crate) fn describe_unapplied_peers(&self, context: &BrokerContext) -> Option<String> {
        let config = context.config.dledger.as_ref()?;
        let raft = self.dledger_member().filter(|member| member.is_leader())?.raft();
        let voters = &raft.membership().voters;
        let adds_voter = config.voters().any(|member| !voters.contains(&MemberId(member)));
        let omits_voter = voters
            .iter()
            .any(|voter| config.peer(voter.0).is_none() && self.acknowledged_by(context, *voter).is_none());
        (adds_voter || omits_voter).then(|| {
            let voters = Vec::from_iter(voters.iter().map(MemberId::to_string)).join(";");
            let peers = config.peers.iter().map(|peer| format!("{}-{}", MemberId(peer.member), peer.address));
            format!(
                "leads the voters {voters}, which differ from its dLegerPeers; reload all members with the same list, \
                 and let new ones catch up; if the difference remains and the list is right, \
                 apply it with: mqcontainer mqadmin updateBrokerConfig -b {} -k dLegerPeers -v '{}'",
                context.config.client_endpoint(),
                Vec::from_iter(peers).join(";")
            )
        })
    }

    /// Returns whether data from a replication link that was opened in `link_term` may be written to the log. In
    /// DLedger and Controller mode, the link must belong to the current term. In the other modes, links have no term.
    #[must_use]
    pub fn is_following_in(&self, link_term: Option<Term>) -> bool {
        if let Some(replica) = self.controller_replica() {
            return link_term.is_some_and(|term| replica.is_following_in(term));
        }
        match (&self.log.raft_member, link_term) {
            (None, None) => true,
            (Some(member), Some(term)) => member.is_following_in(term),
            _ => false,
        }
    }

    /// Returns the result of an append, or a not-leader error if this broker has stepped down since. A former leader
    /// must not acknowledge the message.
    pub(crate) fn check_still_leader(
        &self,
        context: &BrokerContext,
        result: Result<Appended, AppendError>,
    ) -> Result<Appended, Error> {
        match &self.log.raft_member {
            Some(member) if !member.is_leader() => Err(self.not_leader_error(context)),
            None if self.controller_replica().is_some_and(|replica| !replica.is_leading()) => {
                Err(self.not_leader_error(context))
            }
            _ => result.map_err(Error::Append),
        }
    }

    /// Returns this broker's name in its DLedger group, such as `n0`. Unlike the broker id, it never changes.
    pub(crate) fn member_name(&self) -> Option<String> {
        self.log.raft_member.as_ref().map(|member| member.me().to_string())
    }

    /// Returns the error for a request that needs the leader. It names the current leader, if known.
    pub(crate) fn not_leader_error(&self, context: &BrokerContext) -> Error {
        if let Some(replica) = self.controller_replica() {
            return Error::NotMaster { broker: context.identity.name.clone(), status: replica.status().to_string() };
        }
        let raft_status = self.raft_status();
        Error::NotLeader {
            broker: context.identity.name.clone(),
            member: self.member_name().unwrap_or_default(),
            term: raft_status.map_or(0, |raft_status| raft_status.term.0),
            leader: raft_status
                .and_then(|raft_status| raft_status.leader)
                // A leader that refuses requests lacks its lease or is changing its role, so it must not name itself.
                .filter(|leader| self.dledger_member().is_none_or(|member| member.me() != *leader))
                .map_or_else(|| "not known yet".to_owned(), |leader| leader.to_string()),
        }
    }
}

/// Returns the action that appends the first record of a term.
pub(crate) fn append_marker_action(context: &BrokerContext, term: Term, text: String) -> Action {
    let message = system_message(MARKER_TOPIC, context.time.wall, context.store_host(), String::new(), text.into());
    Action::Append { messages: Append { messages: SmallVec::from([message]) }, then: AfterAppend::TermMarker { term } }
}

/// Returns what Raft needs to know about the local log.
pub(crate) fn log_extent(context: &BrokerContext) -> LogExtent {
    let end = context.view.log_range().1;
    LogExtent { end, durable: context.durable_offset(), fsynced: context.view.flushed() }
}

/// In DLedger and Controller mode, rejects a request that needs the leader, unless this broker is certain to be the
/// only leader. Such requests are sends, sent-back messages (`GiveBack`), topic and group changes (`Tables`), and queue
/// locks and POP (`Lock`). A DLedger leader also applies backpressure to these requests, except `Lock`, if too many
/// appends are uncommitted.
pub(crate) fn check_leadership(
    metadata: &Metadata,
    ha: &HaState,
    responses: &PendingResponses,
    context: &BrokerContext,
    requirement: Requirement,
) -> Result<(), Error> {
    if !matches!(requirement, Requirement::Write | Requirement::GiveBack | Requirement::Tables | Requirement::Lock) {
        return Ok(());
    }
    if ha.is_fenced(context) {
        return Err(ha.not_leader_error(context));
    }
    let Some(member) = &ha.log.raft_member else { return Ok(()) };
    if !(member.has_leader_lease()) {
        return Err(ha.not_leader_error(context));
    }
    let has_too_many_uncommitted =
        responses.waiters.len() >= UNCOMMITTED_MESSAGES_MAX || metadata.uncommitted.is_full();
    if has_too_many_uncommitted && requirement != Requirement::Lock {
        let reason = format!(
            "{UNCOMMITTED_MESSAGES_MAX} messages or metadata changes are waiting to be committed by the group, try again"
        );
        return Err(Error::Busy { reason });
    }
    Ok(())
}
