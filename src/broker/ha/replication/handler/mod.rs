//! Connects replication to the broker: the progress of slaves, the responses that wait for it, and what a master sends.

pub(crate) mod admin;
pub mod slave;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::{Broker, FlushDiskType, Role};
use crate::protocol::ha::Dialect;
use crate::protocol::ids::{BrokerId, Millis, PhysicalOffset};
use crate::raft;
use crate::replication::Incoming;
use crate::replication::ack::{self, Group};
use crate::replication::progress::Replica;
use crate::replication::sender::LogState;
use crate::store::Store;

use super::ReplicationEffect;
use crate::broker::engine::action::{Action, AfterCall};
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::broker::ha::acting_master::Part;
use crate::broker::ha::dledger::Member;
use crate::broker::ha::dledger::handler::member_of;
use crate::broker::ha::member_group::{Members, follower_id};
use crate::broker::ha::replication::divergence::OtherCopies;
use crate::broker::pull::handler::master_is_back;
use crate::broker::responses::handler::Safer;
use crate::broker::responses::waiters::Goal;

impl Core {
    /// News of a link.
    pub(crate) fn replication(&mut self, now: Millis, incoming: Incoming, actions: &mut Vec<Action>) {
        match incoming {
            Incoming::Greeted { slave, address, end } => {
                self.leadership.greeted(&self.turn, slave, address, end);
                self.leadership.count_greeting(&self.turn, slave, end);
            }
            Incoming::Opened { session, about, traffic } => {
                self.leadership.followed_by(&self.turn, about.replica);
                self.leadership.replicas.traffic.insert(session, traffic);
                let (replica, term) = (about.replica, about.term);
                self.leadership.replicas.came(replica);
                self.leadership.log.progress.opened(session, about);
                self.linked(now, replica, term, actions);
                self.log_is_safer(Safer::Held, actions);
                self.matched(now, session, actions);
            }
            Incoming::Reported { session, end } => {
                self.leadership.log.progress.reported(session, end);
                self.log_is_safer(Safer::Held, actions);
                self.matched(now, session, actions);
            }
            Incoming::Closed { session } => self.leadership.replicas.went(session, &mut self.leadership.log.progress),
            // A link of a term that is over; it has been told to end.
            Incoming::Following { reign, .. } if !self.leadership.follows_in(reign.map(|reign| reign.term)) => {}
            Incoming::Following { leader, dialect, reign } => {
                self.leadership.begins_to_follow(&self.turn, now, leader, dialect);
                if let (Some(reign), Some(member)) = (reign, &self.leadership.log.member) {
                    let (term, leader) = (reign.term, member.raft().leader());
                    actions.push(Action::FollowMember { term, leader, requests: Some(reign.requests) });
                }
                // A master that joins its group serves no consumer yet: the NameServers say when it does.
                if !self.turn.config.group.acting_master {
                    master_is_back(&mut self.consumption, actions);
                }
            }
            // Tried again many times; said once for each time it followed.
            Incoming::Parted { leader, reason, has_moved } => match self.leadership.replicas.following.take() {
                Some(_) if has_moved || self.leadership.replicas.leaves_at.is_some() => {
                    tracing::info!(broker = %self.turn.identity, leader, reason, "no longer follows");
                }
                Some(_) => tracing::warn!(broker = %self.turn.identity, leader, reason, "follows nobody"),
                None => tracing::debug!(broker = %self.turn.identity, leader, reason, "cannot follow yet"),
            },
            Incoming::Adopt { term, .. } if !self.leadership.follows_in(term) => {}
            Incoming::Adopt { epochs, term } if self.leadership.adopts_epochs() => {
                self.leadership.ends.review_ends(&self.turn, self.leadership.log.epoch_log.epochs(), &epochs, actions);
                self.leadership.log.epoch_log.adopt(epochs);
                self.verified(now, term, actions);
            }
            Incoming::Confirmed { term, end } => self.leadership.master_confirms(term, end, actions),
            Incoming::Outrun { first, .. } if self.leadership.replica().is_some() => {
                self.leadership.outrun(&self.turn, first)
            }
            Incoming::Outrun { term, first } => {
                self.raft_event(now, raft::Event::Outrun { term, first }, actions);
            }
            Incoming::Compared { term, end } => self.compared(now, term, end, actions),
            Incoming::Adopt { .. } => {
                tracing::warn!(broker = %self.turn.identity, "a slave's epochs come too late: this master leads");
            }
            Incoming::Heard => self.leadership.agrees(now),
            Incoming::Received { bytes, term, .. } => {
                self.leadership.agrees(now);
                self.leadership.replicas.rate.add(self.turn.time.steady, bytes.len());
                self.verified(now, term, actions);
            }
            Incoming::Cut { to, .. } => {
                self.leadership.log.epoch_log.cut(to);
                // What a slave has given out may be other messages than its master has at these offsets.
                self.pops.end_tenure(&self.turn, actions);
                self.consumption.offsets.hold_log_to(self.consumption.offsets.position().min(Some(to)));
            }
        }
    }

    /// Whether messages are stored here now.
    pub(crate) fn takes_messages(&self) -> bool {
        let leads = self.leadership.log.member.as_ref().map_or(!self.turn.is_slave(), Member::is_sure_to_lead);
        leads
            && !self.leadership.part.is_joining()
            && !self.leadership.is_fenced(&self.turn)
            && self.failed.is_none()
            && self.turn.view.has_room()
            && self.leadership.goal(&self.turn, true).is_ok()
    }

    /// Whether it does what it is there for: a member of a DLedger group takes messages or knows who does, a master takes them, a slave serves.
    pub(crate) fn is_up(&self) -> bool {
        let follows = match &self.leadership.log.member {
            Some(member) => !member.leads() && member.raft().leader().is_some_and(|leader| leader != member.me()),
            None => {
                self.leadership.replica().map_or(self.turn.is_slave(), |replica| replica.follows_in(replica.term()))
            }
        };
        follows && self.failed.is_none() || self.takes_messages()
    }
}

impl Leadership {
    fn begins_to_follow(&mut self, turn: &Turn, now: Millis, leader: String, dialect: Dialect) {
        tracing::info!(broker = %turn.identity, leader, has_epochs = dialect == Dialect::Ours, "follows");
        self.replicas.following = Some(leader);
        // A Java leader has said nothing of its log yet.
        self.replicas.agrees = dialect == Dialect::Ours;
        if self.replicas.agrees {
            self.replicas.apart = None;
        }
        self.heard(now);
    }

    /// The master has deleted what this slave needs next.
    fn outrun(&mut self, turn: &Turn, first: PhysicalOffset) {
        let mark = turn.config.store.give_way();
        self.stand_apart(turn, format!("stands apart: the master's log begins at {first}, behind the end of this one. To copy anew: touch {}, and restart this broker", mark.display()));
    }

    fn heard(&mut self, now: Millis) {
        self.replicas.heard = now;
        self.replicas.heard_so_far += 1;
    }

    /// The leader has sent what follows on this log.
    fn agrees(&mut self, now: Millis) {
        self.replicas.agrees = true;
        self.replicas.apart = None;
        self.heard(now);
    }

    /// Followers that keep up.
    pub(crate) fn replicas_in_sync(&self, turn: &Turn) -> usize {
        self.log.progress.in_sync(turn.view.log_range().1, turn.config.replication.max_gap_not_in_sync)
    }

    /// Those that are to follow this log, and what each has of it: also who is away, for as long as this broker leads. `None` of who was not there
    /// since it began to lead.
    fn followers(&self, turn: &Turn) -> BTreeMap<Replica, Option<PhysicalOffset>> {
        if turn.is_slave() {
            return BTreeMap::new();
        }
        let known: Vec<BrokerId> = match &self.log.member {
            Some(member) => {
                let others = member.raft().membership().members().filter(|other| *other != member.me());
                others.map(follower_id).collect()
            }
            None => self.part.slaves.ids().collect(),
        };
        let mut followers: BTreeMap<_, _> = known.into_iter().map(|id| (Replica::Broker(id), None)).collect();
        followers.extend(self.replicas.left.iter().map(|(replica, end)| (*replica, Some(*end))));
        // One that makes its link anew has two for a moment, and counts with what it held at the most.
        for (_, session) in self.log.progress.sessions() {
            let end = followers.entry(session.replica).or_default();
            *end = Some(session.acknowledged).max(*end);
        }
        followers
    }

    /// Bytes that each follower is behind, by its `broker_id` or host.
    pub(crate) fn replica_lags(&self, turn: &Turn) -> BTreeMap<String, i64> {
        let (first, end) = turn.view.log_range();
        let name = |replica: Replica| match (&self.log.member, member_of(replica)) {
            // In the configuration and here members go by their numbers.
            (Some(_), Some(member)) => member.0.to_string(),
            _ => replica.name(),
        };
        let lag = |(replica, held): (_, Option<PhysicalOffset>)| (name(replica), (end - held.unwrap_or(first)).max(0));
        self.followers(turn).into_iter().map(lag).collect()
    }

    /// Followers that there should be: those of the configuration, or those that have followed when they are more.
    pub(crate) fn replicas_expected(&self, turn: &Turn) -> usize {
        let configured = turn.config.replication.total as usize;
        let configured = if self.log.member.is_some() { 0 } else { configured.saturating_sub(1) };
        self.followers(turn).len().max(configured)
    }

    /// Whether its log follows another one now.
    #[must_use]
    pub fn follows(&self) -> bool {
        self.replicas.following.is_some()
    }

    /// Whether bytes of this epoch may be appended: it is on disk, because the leader named it before.
    #[must_use]
    pub fn knows_epoch(&self, number: i32) -> bool {
        self.log.epoch_log.knows(number)
    }

    /// The log as links see it; `refused` counts the frames of a leader that the store did not take.
    #[must_use]
    pub fn log_state(&self, turn: &Turn, store: &Store, refused: u64) -> LogState {
        let end = store.written();
        let safe = match turn.flush_disk_type() {
            FlushDiskType::Sync => store.flushed(),
            FlushDiskType::Async => end,
        };
        LogState {
            first: turn.view.log_range().0,
            end,
            durable: safe,
            segment_bytes: turn.view.segment_bytes(),
            epochs: Arc::clone(self.log.epoch_log.epochs()),
            epochs_saved: self.log.epoch_log.is_saved(),
            refused,
            heard: self
                .replicas
                .following
                .as_ref()
                .filter(|_| self.replicas.agrees)
                .map(|_| self.replicas.heard_so_far),
            leads: self.lets_followers_in(turn),
            term: self.log.member.as_ref().map(Member::term).or(self.replica().map(|replica| replica.term())),
            controlled: self.replica().map(|replica| replica.for_links()),
        }
    }

    /// What a message must wait for before its producer is told; `waits` is whether the producer wants to know.
    ///
    /// # Errors
    /// When it must not be stored, because too few replicas are in sync.
    pub(crate) fn goal(&self, turn: &Turn, waits: bool) -> Result<Goal, Error> {
        if self.log.member.is_some() {
            return Ok(Goal { commit: true, ..Goal::default() });
        }
        let options = &turn.config.replication;
        let group = turn.config.group.acting_master.then(|| Group {
            alive: self.alive(turn),
            in_sync: self.log.progress.in_sync(turn.view.log_range().1, options.max_gap_not_in_sync),
        });
        let replicas = match self.replica() {
            Some(replica) => replica.needed(options.in_sync as usize, waits)?,
            None => ack::needed(turn.role, options, group, waits)?,
        };
        Ok(Goal { flush: waits && turn.waits_for_flush(), replicas, commit: false })
    }

    /// Whether this master began with nothing and has not heard yet who else there is of its name.
    #[must_use]
    pub fn looks_for_others(&self) -> bool {
        self.copies.expects_others()
    }

    /// A slave has come to the port for the log, and has not followed yet.
    pub(in crate::broker) fn count_greeting(&mut self, turn: &Turn, slave: BrokerId, end: PhysicalOffset) {
        if turn.is_slave() || self.part.is_joining() || self.replica().is_some() {
            return;
        }
        self.copies.on_greeting(slave, end, turn.view.log_range().1);
        self.review_copies(turn);
    }

    /// A slave follows this master.
    pub(in crate::broker) fn followed_by(&mut self, turn: &Turn, replica: Replica) {
        if !turn.is_slave() && !turn.config.is_elected() {
            if let Replica::Broker(slave) = replica {
                self.part.slaves.follows(slave);
            }
            self.copies.follows(replica);
            self.review_copies(turn);
        }
    }

    /// NameServers have said who else there is of this master's name.
    pub(crate) fn others_named(&mut self, turn: &Turn, members: &Members, actions: &mut Vec<Action>) {
        if !self.copies.expects_others() {
            return;
        }
        self.copies.on_members(turn.identity.id, members, &self.log.progress);
        self.review_copies(turn);
        // Until then the container holds it back.
        self.part.presence = Some(self.presence());
        actions.extend(self.part.presence.clone().map(Action::Present));
    }

    fn review_copies(&mut self, turn: &Turn) {
        match self.copies.divergence_reason() {
            Some(reason) => self.stand_apart(turn, reason),
            // That is how each pair begins.
            None => self.replicas.apart = self.copies.awaits(),
        }
    }
}

impl From<ReplicationEffect> for Action {
    fn from(effect: ReplicationEffect) -> Action {
        match effect {
            ReplicationEffect::QueryEnds(command) => Action::AskSource { command, then: AfterCall::QueueEnds },
            ReplicationEffect::LearnEnds(told) => Action::LearnEnds { told },
            ReplicationEffect::ForgetEnds => Action::ForgetEnds,
        }
    }
}

/// The divergence state of a broker that starts with a commit log up to `end`. Only a master that starts with no
/// messages, no known slaves and no pre-online phase has to look for older replicas.
pub(crate) fn other_copies(config: &Broker, part: &Part, end: PhysicalOffset) -> OtherCopies {
    let is_master = config.dledger.is_none() && config.role != Role::Slave;
    OtherCopies::new(is_master && !part.is_joining() && end.0 == 0 && part.slaves.ids().next().is_none())
}
