//! Connects a [`super::Member`] to the broker: Raft's actions become broker actions, and broker events become Raft
//! events.

pub(crate) mod deferred_offset_queries;
pub(crate) mod metadata;
pub(crate) mod offsets;
pub(crate) mod shutdown;

use smallvec::smallvec;

use super::{MARKER_TOPIC, Member, PENDING_MAX, RaftStatus};
use crate::broker::engine::action::{Action, AfterAppend};
use crate::broker::engine::context::{Turn, first_role};
use crate::broker::engine::core::Core;
use crate::broker::engine::internal_messages::system_message;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::broker::ha::acting_master::handler::resume_delays;
use crate::broker::ha::dledger::handler::metadata::{forget_changes, inherit_topics};
use crate::broker::ha::dledger::handler::offsets::{log_offsets, offsets_deadline};
use crate::broker::metadata::Catalogue;
use crate::broker::responses::Answers;
use crate::broker::responses::handler::Safer;
use crate::config::{Dledger, Role};
use crate::protocol::ids::{BrokerId, Millis, Moment, Now, PhysicalOffset};
use crate::protocol::raft::{MemberId, Term};
use crate::protocol::requests::Needs;
use crate::quorum::{Effect, Extent};
use crate::raft::Event;
use crate::replication::progress::{Replica, SessionId};
use crate::store::{Append, AppendError, Appended};

pub(in crate::broker) fn member_of(replica: Replica) -> Option<MemberId> {
    let Replica::Broker(BrokerId(id)) = replica else { return None };
    u32::try_from(id - 1).ok().map(MemberId)
}

impl Core {
    /// Everything that follows happens then; what the wall clock says.
    pub(in crate::broker) fn elapse(&mut self, now: Now) -> Millis {
        self.turn.time = now;
        self.leadership.log.elapse(now.steady);
        if let Some(replica) = &mut self.leadership.replica {
            replica.elapse(now.steady);
        }
        now.wall
    }

    /// When Raft has something to do.
    #[must_use]
    pub fn member_deadline(&self) -> Option<Moment> {
        let member = self.leadership.log.member.as_ref()?;
        let leaves = self.leadership.leaving.map_or(Moment(i64::MAX), |leaving| leaving.until);
        Some(member.next_deadline().min(offsets_deadline(&self.consumption, &self.leadership)).min(leaves))
    }

    /// Something has happened to the member.
    pub(in crate::broker) fn raft_event(&mut self, now: Millis, event: Event, actions: &mut Vec<Action>) {
        let (extent, mut effects) = (extent(&self.turn), Vec::new());
        self.leadership.log.hear(extent, event, &mut effects);
        self.obey(now, effects, actions);
    }

    /// What time has brought, and what became of the way to the lead.
    pub(in crate::broker) fn keep_member(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.leadership.log.member.is_none() {
            return;
        }
        let mut effects = Vec::new();
        self.leadership.log.upkeep(extent(&self.turn), &mut effects);
        self.obey(now, std::mem::take(&mut effects), actions);
        log_offsets(&mut self.consumption, &mut self.leadership, &self.turn, now, actions);
        if let Some(config) = &self.turn.config.dledger {
            self.leadership.log.wish(extent(&self.turn), config, &mut effects);
        }
        self.obey(now, effects, actions);
    }

    fn obey(&mut self, now: Millis, effects: Vec<Effect>, actions: &mut Vec<Action>) {
        for effect in effects {
            match effect {
                Effect::Save { hard } => actions.push(Action::SaveState { hard }),
                Effect::Send { to, message } => actions.push(Action::Post { to, message }),
                Effect::Commit { end } => self.committed(end, actions),
                Effect::StepsDown { term, has_led } => self.step_down(now, (term, has_led), actions),
                Effect::Elected { term } => {
                    tracing::info!(broker = %self.turn.identity, %term, "elected");
                    actions.push(Action::FollowMember { term, leader: None, requests: None });
                }
                Effect::Follows { term, leader } => {
                    let named = leader.map(|leader| leader.to_string());
                    tracing::info!(broker = %self.turn.identity, %term, leader = ?named, "follows");
                    self.leadership.replicas.following = None;
                    actions.push(Action::FollowMember { term, leader, requests: None });
                }
                Effect::Mark { term, text } => actions.push(marker(&self.turn, term, text)),
                Effect::Leads { term } => self.lead_group(now, term, actions),
                Effect::Members { membership } => {
                    tracing::info!(broker = %self.turn.identity, ?membership, "the members of the group have changed");
                }
                Effect::Fail { reason } => actions.push(Action::Fail { reason }),
            }
        }
    }

    /// Leads no more: whoever waits is told, and nothing of this time is given out as if it were the group's.
    pub(in crate::broker) fn step_down(
        &mut self,
        now: Millis,
        (term, has_led): (Term, bool),
        actions: &mut Vec<Action>,
    ) {
        actions.push(Action::FollowLog);
        forget_changes(&mut self.catalogue, now);
        self.refuse_waiting(&self.leadership.not_leader(&self.turn), actions);
        if !has_led {
            return;
        }
        match self.leadership.replicas.leaves_at {
            Some(_) => tracing::info!(broker = %self.turn.identity, %term, "leads no more, as it stops"),
            None => tracing::warn!(broker = %self.turn.identity, %term, "leads no more"),
        }
        self.release_waiting(actions);
        self.consumption.offsets.log_changes(false);
        self.pops.end_tenure(&self.turn, actions);
        self.clients.locks.clear();
        self.schedule.delays.restart();
        let (role, id) = first_role(&self.turn.config);
        self.turn.becomes(role, self.leadership.replica().and_then(|replica| replica.id()).unwrap_or(id));
        actions.push(Action::Announce);
    }

    /// The marker is in the log, or not.
    pub(in crate::broker) fn marked(
        &mut self,
        now: Millis,
        marked: Term,
        result: Result<Appended, Error>,
        actions: &mut Vec<Action>,
    ) {
        let result = result.map(|appended| appended.end).map_err(|error| error.to_string());
        let (extent, mut effects) = (extent(&self.turn), Vec::new());
        self.leadership.log.marked(extent, marked, result, &mut effects);
        self.obey(now, effects, actions);
    }

    /// A master from now on, with the tables that the members have agreed on.
    pub(in crate::broker) fn lead_group(&mut self, now: Millis, term: Term, actions: &mut Vec<Action>) {
        self.turn.becomes(Role::SyncMaster, BrokerId::MASTER);
        tracing::info!(broker = %self.turn.identity, %term, "leads its group");
        if self.leadership.in_group().is_some() {
            inherit_topics(&mut self.catalogue, &self.turn, now);
            self.consumption.offsets.log_changes(true);
        }
        self.schedule.delays.restart();
        resume_delays(&mut self.schedule, &self.leadership, &self.turn);
        actions.push(Action::Announce);
    }

    /// A follower has made its link anew: it may have lost what it had, and says so itself.
    pub(in crate::broker) fn linked(
        &mut self,
        now: Millis,
        replica: Replica,
        term: Option<Term>,
        actions: &mut Vec<Action>,
    ) {
        if let (Some(member), Some(term)) = (member_of(replica), term) {
            self.raft_event(now, Event::Linked { member, term }, actions);
        }
    }

    /// The own link stands, and the leader's log ended there.
    pub(in crate::broker) fn compared(
        &mut self,
        now: Millis,
        term: Term,
        end: PhysicalOffset,
        actions: &mut Vec<Action>,
    ) {
        if let Some(replica) = &mut self.leadership.replica {
            replica.compared(term, end);
        }
        self.raft_event(now, Event::Following { term, end }, actions);
    }

    /// A follower's link has said something.
    pub(in crate::broker) fn matched(&mut self, now: Millis, session: SessionId, actions: &mut Vec<Action>) {
        // A link that was made anew says what is true now, whatever the one before it still brings.
        let newest = self.leadership.log.progress.newest_of(session).filter(|(newest, _)| *newest == session);
        let Some((_, session)) = newest else { return };
        let (Some(member), Some(term)) = (member_of(session.replica), session.term) else { return };
        let event = Event::Matched { member, term, end: session.acknowledged };
        self.raft_event(now, event, actions);
    }

    /// The own log is that of the leader of this term, up to its end.
    pub(in crate::broker) fn verified(&mut self, now: Millis, link: Option<Term>, actions: &mut Vec<Action>) {
        let end = self.turn.view.log_range().1;
        let (Some(member), Some(term)) = (&self.leadership.log.member, link) else { return };
        let event = Event::Matched { member: member.me(), term, end };
        self.raft_event(now, event, actions);
    }

    /// The group has everything below.
    pub(in crate::broker) fn committed(&mut self, end: PhysicalOffset, actions: &mut Vec<Action>) {
        actions.push(Action::Commit { end });
        self.log_is_safer(Safer::Committed(end), actions);
        self.schedule.delays.flushed(end);
    }

    /// Other voters in `dLegerPeers`: the leader takes one step, or says why not. Elsewhere only the addresses change.
    pub(in crate::broker) fn change_voters(
        &mut self,
        now: Millis,
        config: Option<&Dledger>,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        let (Some(member), Some(config)) = (&self.leadership.log.member, config) else { return Ok(()) };
        let refused = |reason: String| Error::ConfigForbidden { reason: format!("dLegerPeers: {reason}") };
        let Some(change) = member.voters_step(config).map_err(refused)? else { return Ok(()) };
        tracing::info!(broker = %self.turn.identity, ?change, "an operator changes the members of the group");
        self.raft_event(now, Event::Change { change }, actions);
        Ok(())
    }
}

impl Leadership {
    /// Takes part in a DLedger group from now on.
    pub fn take_part(&mut self, member: Member) {
        self.log.member = Some(member);
    }

    /// Its part in its DLedger group.
    #[must_use]
    pub fn in_group(&self) -> Option<&Member> {
        self.log.member.as_ref()
    }

    /// What the container is told of a member.
    #[must_use]
    pub fn raft_status(&self) -> Option<RaftStatus> {
        self.log.member.as_ref().map(Member::raft_status)
    }

    /// Whether what a link brings belongs into the log: a link of the present term, within a DLedger group.
    #[must_use]
    pub fn follows_in(&self, link: Option<Term>) -> bool {
        if let Some(replica) = self.replica() {
            return link.is_some_and(|term| replica.follows_in(term));
        }
        match (&self.log.member, link) {
            (None, None) => true,
            (Some(member), Some(term)) => member.follows_in(term),
            _ => false,
        }
    }

    /// A message that was appended while this member led, and is not its to answer for now, is as good as not appended.
    pub(in crate::broker) fn as_led(
        &self,
        turn: &Turn,
        result: Result<Appended, AppendError>,
    ) -> Result<Appended, Error> {
        match &self.log.member {
            Some(member) if !member.leads() => Err(self.not_leader(turn)),
            None if self.replica().is_some_and(|replica| !replica.leads()) => Err(self.not_leader(turn)),
            _ => result.map_err(Error::Append),
        }
    }

    /// Who leads instead, as far as known.
    pub(in crate::broker) fn not_leader(&self, turn: &Turn) -> Error {
        if let Some(replica) = self.replica() {
            return Error::NotMaster { broker: turn.identity.name.clone(), status: replica.status().to_string() };
        }
        let raft_status = self.raft_status();
        Error::NotLeader {
            broker: turn.identity.name.clone(),
            member: self.log.member.as_ref().map(|member| member.me().to_string()).unwrap_or_default(),
            term: raft_status.map_or(0, |raft_status| raft_status.term.0),
            leader: raft_status
                .and_then(|raft_status| raft_status.leader)
                .map_or_else(|| "nobody that is known".to_owned(), |leader| leader.to_string()),
        }
    }
}

/// Appends the first record of a term.
pub(in crate::broker) fn marker(turn: &Turn, term: Term, text: String) -> Action {
    let message = system_message(MARKER_TOPIC, turn.time.wall, turn.store_host(), String::new(), text.into());
    Action::Append { messages: Append { messages: smallvec![message] }, then: AfterAppend::Marker { term } }
}

/// The log as its group has to know it.
fn extent(turn: &Turn) -> Extent {
    let end = turn.view.log_range().1;
    Extent { end, durable: turn.durable(), has_room: turn.view.has_room() }
}

/// Refuses what only a leader may do that is sure to be the only one.
pub(in crate::broker) fn check_member(
    catalogue: &Catalogue,
    leadership: &Leadership,
    answers: &Answers,
    turn: &Turn,
    needs: Needs,
) -> Result<(), Error> {
    if !matches!(needs, Needs::Write | Needs::GiveBack | Needs::Tables | Needs::Lock) {
        return Ok(());
    }
    if leadership.is_fenced(turn) {
        return Err(leadership.not_leader(turn));
    }
    let Some(member) = &leadership.log.member else { return Ok(()) };
    if !(member.is_sure_to_lead()) {
        return Err(leadership.not_leader(turn));
    }
    let is_full = answers.waiters.len() >= PENDING_MAX || catalogue.tables.is_full();
    if is_full && needs != Needs::Lock {
        let reason =
            format!("{PENDING_MAX} messages or changes of tables wait to be committed by the group, try again");
        return Err(Error::Busy { reason });
    }
    Ok(())
}
