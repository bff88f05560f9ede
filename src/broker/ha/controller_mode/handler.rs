//! What the core does for its [`Replica`]: the broker's facts go in, effects become the broker's actions.

use smallvec::SmallVec;

use super::replica::Facts;
use super::sync_state_set::{Ends, Link};
use super::{Effect, Question, Replica, ReplicaFile, WHOLE_SET};
use crate::broker::engine::action::{Action, AfterCall};
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::ok;
use crate::broker::ha::Leadership;
use crate::broker::ha::dledger::handler::marker;
use crate::broker::responses::Answers;
use crate::broker::responses::handler::Safer;
use crate::config::Role;
use crate::protocol::command::Command;
use crate::protocol::ha::Epoch;
use crate::protocol::headers::lease::ReplicaGreeting;
use crate::protocol::ids::{Now, PhysicalOffset};
use crate::protocol::raft::Term;
use crate::replication::progress;

/// How long a Controller or another replica may take to answer. Everything may be asked twice.
const ANSWER_MILLIS: u64 = 1_000;

impl Core {
    /// The broker is to stop. A master under a Controller hands over first, and serves meanwhile: its slaves fetch its tables.
    pub fn hand_over(&mut self, now: Now) {
        self.elapse(now);
        if let Some(replica) = &mut self.leadership.replica {
            replica.leave();
        }
    }

    /// Has the replica decide something, and does what follows from that.
    fn with_replica(&mut self, actions: &mut Vec<Action>, decide: impl FnOnce(&mut Replica, &mut Vec<Effect>)) {
        let Some(replica) = &mut self.leadership.replica else { return };
        let mut effects = Vec::new();
        decide(replica, &mut effects);
        effects.into_iter().for_each(|effect| self.carry_out(effect, actions));
    }

    fn carry_out(&mut self, effect: Effect, actions: &mut Vec<Action>) {
        let (Some(replica), Some(mode)) = (self.leadership.replica(), &self.turn.config.controller_mode) else {
            return;
        };
        let (now, id) = (self.turn.time.wall, replica.id().unwrap_or_default());
        match effect {
            Effect::Call(address, command, question) => {
                let then = AfterCall::Controlled(question);
                actions.push(Action::CallMember { address, command, timeout_millis: ANSWER_MILLIS, then });
            }
            Effect::Save(file, content) => {
                actions.push(Action::SaveReplicaFile {
                    file,
                    path: file.path(&self.turn.config.store.root, mode),
                    content,
                });
            }
            // A slave that confirms this version has fetched all tables since.
            Effect::LastTables => self.catalogue.topics.touch(now),
            Effect::Sync => actions.push(Action::SyncLog),
            Effect::Follow => {
                let (term, master) = (replica.term(), replica.master());
                if master.address.is_none() {
                    self.leadership.replicas.following = None;
                }
                if self.turn.identity.id != id {
                    self.turn.becomes(Role::Slave, id);
                    actions.push(Action::Announce);
                }
                actions.push(Action::FollowMaster { term, master });
            }
            Effect::Mark(term) => {
                let text = format!("epoch {term} of {}: replica {id} is master", self.turn.identity.name);
                actions.push(marker(&self.turn, term, text));
            }
            Effect::StepsDown { term, has_led } => {
                self.catalogue.topics.follow();
                self.leadership.replicas.left.clear();
                // Their topics may be unknown to the next master.
                let refusal = self.leadership.not_leader(&self.turn);
                for (to, ..) in self.answers.copies.abandon() {
                    actions.push(Action::Reply { to, response: refusal.to_response() });
                }
                self.step_down(now, (term, has_led), actions);
            }
        }
    }

    /// What time, the log and the links have brought.
    pub(in crate::broker) fn keep_replica(&mut self, actions: &mut Vec<Action>) {
        let Some(replica) = self.leadership.replica() else { return };
        let (term, shown) = (replica.term(), replica.for_links().confirmed);

        let (now, revisions, links) = (self.turn.time.steady, self.revisions(), self.links(term));
        let tables_copied = self.leadership.hands_over() && self.answers.copies.are_made(now, WHOLE_SET, revisions);
        let (view, log) = (&self.turn.view, &self.leadership.log);
        let ends = Ends { written: view.log_range().1, flushed: view.flushed() };
        let facts = Facts {
            ends,
            durable: self.turn.durable(),
            last_epoch: Term(log.epoch_log.epochs().newest_before(ends.written).map_or(0, |epoch| epoch.number)),
            newest_epoch: self.leadership.newest_epoch(),
            epochs_saved: log.epoch_log.is_saved(),
            has_room: view.has_room(),
            is_linked: self.leadership.follows(),
            links: &links,
            producers_wait: !self.answers.waiters.is_empty(),
            tables_copied,
        };
        self.with_replica(actions, |replica, effects| replica.upkeep(&facts, effects));

        if let Some(replica) = self.leadership.replica.as_ref().filter(|replica| replica.leads()) {
            let end = replica.for_links().confirmed;
            self.answers.copies.count_only(replica.as_master().into_iter().flat_map(|master| master.set.electable()));
            if end > shown {
                actions.push(Action::Commit { end });
            }
            self.log_is_safer(Safer::Held, actions);
            // What parts keep in files of their own must survive both a power failure and an election.
            self.committed(end.min(ends.flushed), actions);
        }
        let presence = self.leadership.presence();
        actions.extend(self.leadership.part.present(presence).map(Action::Present));
    }

    /// The links of this term whose slaves may be elected, oldest first.
    fn links(&self, term: Term) -> SmallVec<[Link; 4]> {
        let sessions = self.leadership.log.progress.sessions().filter(|(_, session)| session.term == Some(term));
        let link = |(_, session): (_, &progress::Session)| {
            let progress::Replica::Broker(slave) = session.replica else { return None };
            let has_tables = !self.answers.copies.lacks(self.turn.time.steady, slave, self.revisions());
            Some(Link { slave, held: session.acknowledged, has_tables })
        };
        sessions.filter_map(link).collect()
    }

    pub(in crate::broker) fn replica_answered(
        &mut self,
        answer: (Question, Result<Command, String>),
        actions: &mut Vec<Action>,
    ) {
        let now = self.turn.time;
        self.with_replica(actions, |replica, effects| replica.answered(now, answer, effects));
    }

    pub(in crate::broker) fn replica_file_saved(
        &mut self,
        file: ReplicaFile,
        result: Result<(), String>,
        actions: &mut Vec<Action>,
    ) {
        match result {
            Ok(()) => self.with_replica(actions, |replica, effects| replica.saved(file, effects)),
            Err(reason) => actions.push(Action::Fail { reason }),
        }
    }

    /// The broker ends: its last heartbeat says so, and nobody waits for its lease.
    pub(in crate::broker) fn replica_ends(&mut self, actions: &mut Vec<Action>) {
        self.with_replica(actions, Replica::give_up);
        self.keep_replica(actions);
    }

    /// The first record of the epoch is in the log, or a full disk has refused it: consumers need a master then, too.
    pub(in crate::broker) fn replica_marked(&mut self, term: Term, actions: &mut Vec<Action>) {
        if self.leadership.replica.as_mut().is_some_and(|replica| replica.marked(term)) {
            self.leadership.replicas.apart = None;
            self.catalogue.topics.lead(self.turn.time.wall, term.0.into());
            // Offsets travel beside the log, and may have come further.
            let (topics, view) = (&self.catalogue.topics, &self.turn.view);
            let is_known = |topic: &str| topics.get(crate::protocol::lite::topic_of(topic)).is_some();
            self.consumption.offsets.lower(|topic, queue| is_known(topic).then(|| view.next_number(topic, queue)));
            // A master that restarts may be elected again, with the offsets of its file.
            self.answers.files.save_offsets_now(self.turn.time.steady, &self.turn.config);
            self.lead_group(self.turn.time.wall, term, actions);
        }
    }
}

impl Leadership {
    /// Its part under a Controller.
    #[must_use]
    pub fn replica(&self) -> Option<&Replica> {
        self.replica.as_deref()
    }

    /// Whether it is under a Controller and may not write now.
    pub(in crate::broker) fn is_fenced(&self, turn: &Turn) -> bool {
        self.replica().is_some_and(|replica| !replica.may_write(turn.time.steady))
    }

    /// Whether it is a master that makes way for another one.
    pub(in crate::broker) fn hands_over(&self) -> bool {
        self.replica().and_then(Replica::as_master).is_some_and(|master| master.has_told_slaves)
    }

    pub(in crate::broker) fn newest_epoch(&self) -> Term {
        Term(self.log.epoch_log.epochs().newest().map_or(0, |epoch| epoch.number))
    }

    /// The log is this replica's own from `end` on: its epoch begins.
    pub(in crate::broker) fn open_epoch(&mut self, turn: &Turn, end: PhysicalOffset) {
        let Some(replica) = &mut self.replica else { return };
        replica.led(end);
        let (Term(number), epochs) = (replica.term(), &mut self.log.epoch_log);
        match epochs.epochs().newest() {
            // From the start of an older log, or an empty slave would get nothing of it.
            None => epochs.begin(Epoch { number, start: turn.view.log_range().0 }),
            Some(newest) if newest.number < number => epochs.begin(Epoch { number, start: end }),
            // Java's Controller counts from 1, whatever the log has.
            Some(_) => epochs.lead(end),
        }
    }

    /// The master of this term says what consumers may see.
    pub(in crate::broker) fn master_confirms(&mut self, term: Term, end: PhysicalOffset, actions: &mut Vec<Action>) {
        if let Some(replica) = self.replica.as_mut().filter(|replica| replica.follows_in(term)) {
            replica.confirm(end);
            actions.push(Action::Commit { end });
        }
    }

    /// NOTIFY_BROKER_ROLE_CHANGED (1008). As in Java, a broker without a Controller takes it without effect.
    pub(in crate::broker) fn role_changed(&mut self) -> Command {
        if let Some(replica) = &mut self.replica {
            replica.hurry();
        }
        ok()
    }
}

/// The slaves that must have a new topic or group before anybody is told, under a Controller.
pub(in crate::broker) fn slaves_for_tables(turn: &Turn, is_message: bool) -> Option<usize> {
    let mode = turn.config.controller_mode.as_ref()?;
    (mode.all_ack || !is_message).then_some(WHOLE_SET)
}

/// What replicas of ours add to EXCHANGE_BROKER_HA_INFO (906).
pub(in crate::broker) fn greet_replica(
    leadership: &mut Leadership,
    answers: &mut Answers,
    turn: &Turn,
    question: &Command,
    answer: &mut Command,
) {
    let (Some(replica), Ok(other)) = (&mut leadership.replica, ReplicaGreeting::decode(&question.ext)) else {
        return;
    };
    replica.greeted(&other).encode(&mut answer.ext);
    if replica.leads() && !other.promise {
        answers.copies.expect_watch(turn.time.steady, other.broker_id);
    }
}
