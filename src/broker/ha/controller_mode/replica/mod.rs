//! The role of a replica, and how it follows what the Controller decides.

mod queries;

use super::identity_files::{Identity, ReplicaFile};
use super::lease::PROMISE_MILLIS;
use super::master::{Master, Phase};
use super::session::{Assignment, Heartbeat, News, Session};
use super::sync_state_set::{Ends, Link, SyncSet};
use super::{Effect, Question, request};
use crate::config::{Broker, ControllerMode};
use crate::protocol::codes::request as code;
use crate::protocol::command::Command;
use crate::protocol::headers::broker_admin::ExchangeHaInfo;
use crate::protocol::headers::lease::{ReplicaGreeting, ReplicaReport};
use crate::protocol::ids::{Moment, Now, PhysicalOffset, millis};
use crate::protocol::raft::{LogEnd, Term};

/// A slave without a link asks its master again after this long: while that is being promoted, and otherwise.
const ASK_SOON_MILLIS: i64 = 20;
const ASK_AGAIN_MILLIS: i64 = 250;

/// A master that is to stop waits no longer for its slaves and for the Controller.
const LEAVE_MILLIS: i64 = 2_000;

/// What a replica has to know of its broker.
pub(super) struct Facts<'a> {
    pub ends: Ends,
    /// Up to where the log is as safe as the flush mode promises.
    pub durable: PhysicalOffset,
    /// The epoch of its last byte.
    pub last_epoch: Term,
    /// The newest in its epoch file.
    pub newest_epoch: Term,
    pub epochs_saved: bool,
    pub has_room: bool,
    pub is_linked: bool,
    pub links: &'a [Link],
    pub producers_wait: bool,
    /// The slaves have the last tables of a master that hands over.
    pub tables_copied: bool,
}

#[derive(Debug)]
enum Stage {
    /// There is no master, or this one has resigned.
    Waiting,
    Slave(Slave),
    Master(Box<Master>),
}

#[derive(Debug, Default)]
struct Slave {
    /// Where the master's log is, and whether it is Java's.
    source: Option<(String, bool)>,
    /// When to ask for that, unless it is linked; `None` while a question is under way.
    asks_at: Option<Moment>,
    is_linked: bool,
    /// Where the master's log ended when the link was made.
    master_end: Option<PhysicalOffset>,
}

/// A broker under a Controller.
#[derive(Debug)]
pub struct Replica {
    mode: ControllerMode,
    address: String,
    min_in_sync: usize,
    life: i64,
    now: Moment,
    session: Session,
    /// What the Controller has said last.
    assignment: Option<Assignment>,
    stage: Stage,
    has_had_role: bool,
    /// It will not lead in this epoch or an earlier one, as the Controller was told.
    spent: Term,
    in_doubt: bool,
    /// It does not lead before then.
    promised_until: Moment,
    /// Whether this life has promised that, or only supposes that the last one has.
    has_promised: bool,
    /// What consumers may see.
    confirmed: PhysicalOffset,
    /// How far the log is synced, and since when more has waited for that.
    synced: (PhysicalOffset, Moment),
    /// It is to stop, then at the latest.
    leaves_at: Option<Moment>,
}

impl Replica {
    /// Of a broker that starts, with what its files say; `seed` tells this life from others.
    pub(in crate::broker) fn new(
        (config, mode): (&Broker, &ControllerMode),
        (identity, in_doubt): (Option<Identity>, bool),
        now: Moment,
        seed: u64,
    ) -> Replica {
        Replica {
            mode: mode.clone(),
            address: config.client_endpoint(),
            min_in_sync: config.replication.min_in_sync as usize,
            life: seed.cast_signed(),
            now,
            // Its last life may have promised something with its last breath.
            promised_until: now.plus(if identity.is_some() { PROMISE_MILLIS } else { 0 }),
            has_promised: false,
            session: Session::new((config, mode), identity, now),
            assignment: None,
            stage: Stage::Waiting,
            has_had_role: false,
            spent: Term(0),
            in_doubt,
            confirmed: PhysicalOffset(0),
            synced: (PhysicalOffset(0), now),
            leaves_at: None,
        }
    }

    /// Everything that follows happens then.
    pub(in crate::broker) fn elapse(&mut self, now: Moment) {
        self.now = now;
    }

    pub(super) fn upkeep(&mut self, facts: &Facts<'_>, effects: &mut Vec<Effect>) {
        let (now, hangs) = (self.now, self.watch_disk(facts.ends, effects));
        if let Stage::Master(master) = &mut self.stage {
            // Ours knows whether another one is better off, and asks for it.
            if hangs && self.session.is_java() && !master.set.agreed().is_empty() {
                master.hand_over(now);
            }
            master.upkeep(now, facts, &self.session, effects);
            if master.phase == Phase::Leading {
                // Slaves may sync before their master does, and it may be elected again without what it had not synced.
                let at_all = master.set.confirmed().min(facts.durable);
                self.confirmed = if self.mode.all_ack { at_all } else { facts.ends.written };
            }
            if master.has_handed_over(now, facts) {
                self.enter(Stage::Waiting, effects);
            }
        }
        self.find_master(facts.is_linked, effects);
        let has_caught_up =
            matches!(self.stage, Stage::Slave(Slave { master_end: Some(end), .. }) if facts.durable >= end);
        if self.in_doubt && (has_caught_up || self.leads()) {
            self.in_doubt = false;
            effects.push(Effect::Save(ReplicaFile::Doubt, None));
        }
        let heartbeat = self.heartbeat(facts, hangs || !facts.has_room);
        self.session.upkeep(now, heartbeat, effects);
    }

    fn heartbeat(&mut self, facts: &Facts<'_>, unfit: bool) -> Heartbeat {
        let (Term(epoch), is_master) = (self.term(), self.as_master().is_some());
        self.spent = self.spent.max(if is_master { Term(epoch - 1) } else { Term(epoch).max(facts.newest_epoch) });
        let report = ReplicaReport {
            life: self.life,
            known_epoch: epoch,
            spent_epoch: self.spent.0,
            in_doubt: self.in_doubt,
            unfit,
            stopping: self.leaves_at.is_some() && !is_master,
            learner: self.mode.is_learner,
        };
        Heartbeat {
            report,
            log: LogEnd { epoch: facts.last_epoch, end: facts.ends.written },
            confirmed: self.confirmed.min(facts.ends.written),
            has_resigned: self.is_named() && !is_master,
            lacks_master: self.assignment.is_some() && self.named().is_none(),
        }
    }

    /// Whether the disk hangs. What has waited for one heartbeat timeout is synced, which may take another.
    fn watch_disk(&mut self, ends: Ends, effects: &mut Vec<Effect>) -> bool {
        if ends.flushed != self.synced.0 || ends.flushed == ends.written {
            self.synced = (ends.flushed, self.now);
        }
        let (waited, timeout) = (self.now.since(self.synced.1), millis(self.mode.heartbeat_timeout));
        if waited > timeout {
            effects.push(Effect::Sync);
        }
        waited > 2 * timeout || matches!(self.phase(), Some(Phase::Opening(since)) if self.now.since(since) > timeout)
    }

    fn find_master(&mut self, is_linked: bool, effects: &mut Vec<Effect>) {
        let Stage::Slave(slave) = &mut self.stage else { return };
        slave.is_linked = is_linked;
        if slave.asks_at.take_if(|at| !is_linked && self.now >= *at).is_some()
            && let Some((_, address)) = self.named()
        {
            let mut command = request(code::EXCHANGE_BROKER_HA_INFO);
            self.greeting(false).encode(&mut command.ext);
            effects.push(Effect::Call(address.to_string(), command, Question::Master(self.term())));
        }
    }

    fn greeting(&self, promise: bool) -> ReplicaGreeting<'_> {
        let broker_id = self.id().unwrap_or_default();
        let releases = self.as_master().is_some_and(|master| master.releases_promises(self.now));
        ReplicaGreeting { broker_id, master_epoch: self.term().0, address: Some(&self.address), promise, releases }
    }

    /// Another replica of ours asks where the log is, or for a promise; the answer.
    pub(super) fn greeted(&mut self, other: &ReplicaGreeting<'_>) -> ReplicaGreeting<'_> {
        // After a restart only the log says that this master was replaced long ago. Java's Controller does not count as the log does.
        let is_under_java = self.session.is_java() && self.assignment.is_some();
        let newest = if is_under_java { self.term() } else { self.term().max(self.spent) };
        let promises = other.promise && other.master_epoch >= newest.0 && self.as_master().is_none();
        if promises {
            (self.promised_until, self.has_promised) = (self.now.plus(PROMISE_MILLIS), true);
        }
        if other.master_epoch > self.term().0 {
            self.hurry();
        }
        if let (Stage::Master(master), Some(address)) = (&mut self.stage, other.address) {
            master.greeted(other.broker_id, address);
        }
        self.greeting(promises)
    }

    /// The Controller has news. It is fetched, not believed: a notice may be of any age.
    pub(super) fn hurry(&mut self) {
        self.session.hurry(self.now);
    }

    pub(super) fn saved(&mut self, file: ReplicaFile, effects: &mut Vec<Effect>) {
        self.session.saved(file, effects);
    }

    pub(super) fn answered(
        &mut self,
        now: Now,
        (question, answer): (Question, Result<Command, String>),
        effects: &mut Vec<Effect>,
    ) {
        let news = match question {
            Question::Heartbeat(from, sent, _) => self.session.heartbeat_answered(now, (from, sent), answer.ok()),
            Question::Errand(code, from, sent) => {
                self.session.errand_answered(now, (code, from, sent), answer, effects)
            }
            Question::Alter(term) | Question::Master(term) | Question::Promise(term, ..) if term != self.term() => None,
            _ => return self.answered_in_role(question, answer.ok(), effects),
        };
        match news {
            Some(News::Assigned(assignment)) if assignment.epoch >= self.term() => self.obey(assignment, effects),
            Some(News::Forgotten) => {
                self.enter(Stage::Waiting, effects);
                self.assignment = None;
            }
            _ => {}
        }
    }

    fn answered_in_role(&mut self, question: Question, answer: Option<Command>, effects: &mut Vec<Effect>) {
        let term = self.term();
        match (question, &mut self.stage, answer) {
            (Question::Alter(_), Stage::Master(master), answer) => {
                master.alter_answered(self.now, answer, self.session.is_java());
            }
            (Question::Promise(_, slave, sent), Stage::Master(master), answer) => {
                master.promise_answered(slave, sent, answer.as_ref());
            }
            (Question::Master(_), Stage::Slave(slave), answer) => {
                let source = answer.as_ref().and_then(|answer| source_in(answer, term));
                let is_promoting = answer.is_some() && source.is_none();
                slave.asks_at = Some(self.now.plus(if is_promoting { ASK_SOON_MILLIS } else { ASK_AGAIN_MILLIS }));
                // In a rolling restart it may be the next master within its first second.
                let releases =
                    |answer: Command| ReplicaGreeting::decode(&answer.ext).is_ok_and(|master| master.releases);
                if source.is_some() && !self.has_promised && answer.is_some_and(releases) {
                    self.promised_until = self.now;
                }
                if source.is_some() {
                    slave.source = source;
                    effects.push(Effect::Follow);
                }
            }
            _ => {}
        }
    }

    fn obey(&mut self, assignment: Assignment, effects: &mut Vec<Effect>) {
        if self.assignment.is_none() || assignment.epoch > self.term() {
            let (epoch, master) = (assignment.epoch, &assignment.master);
            tracing::info!(broker = self.session.broker_name(), replica = ?self.id(), %epoch, ?master, "the Controller has decided");
            let stage = match master {
                Some((id, _)) if Some(*id) != self.id() => {
                    Stage::Slave(Slave { asks_at: Some(self.now), ..Slave::default() })
                }
                Some((id, _)) if self.accepts(&assignment) => {
                    let set = SyncSet::new(*id, millis(self.mode.slave_patience), self.min_in_sync);
                    Stage::Master(Box::new(Master::new(*id, epoch, set)))
                }
                _ => Stage::Waiting,
            };
            self.enter(stage, effects);
        }
        if let Stage::Master(master) = &mut self.stage {
            master.confirm(self.now, assignment.clone());
        }
        self.assignment = Some(assignment);
    }

    /// Whether this life was elected: an earlier one may have had more in its log, or have written in that epoch.
    fn accepts(&self, assignment: &Assignment) -> bool {
        let is_meant = match self.session.is_java() {
            true => self.assignment.is_some(),
            false => assignment.master_life == Some(self.life) && assignment.epoch > self.spent,
        };
        is_meant && self.leaves_at.is_none()
    }

    fn enter(&mut self, stage: Stage, effects: &mut Vec<Effect>) {
        if self.as_master().is_some() {
            effects.push(Effect::StepsDown { term: self.term(), has_led: self.leads() });
        }
        self.has_had_role |= matches!(stage, Stage::Slave(_));
        (self.stage, self.confirmed) = (stage, PhysicalOffset(0));
        effects.push(Effect::Follow);
    }

    /// The broker is to stop: a master hands over.
    pub(super) fn leave(&mut self) {
        self.leaves_at.get_or_insert(self.now.plus(LEAVE_MILLIS));
        if let Stage::Master(master) = &mut self.stage {
            master.hand_over(self.now);
        }
    }

    /// The broker ends now.
    pub(super) fn give_up(&mut self, effects: &mut Vec<Effect>) {
        self.leaves_at = Some(self.now);
        self.enter(Stage::Waiting, effects);
    }

    /// Whether a broker that is to stop has nothing more to wait for.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let is_replaced = !self.is_named() || self.as_master().is_none() && self.session.leader().is_none();
        self.leaves_at.is_some_and(|at| self.now >= at || is_replaced)
    }

    /// The log is its own from there on.
    pub(super) fn led(&mut self, start: PhysicalOffset) {
        if let Stage::Master(master) = &mut self.stage {
            (master.phase, master.start) = (Phase::Opening(self.now), start);
        }
    }

    /// The first record of an epoch was appended; whether it leads because of that.
    pub(super) fn marked(&mut self, term: Term) -> bool {
        let is_awaited = term == self.term() && self.phase() == Some(Phase::Marking);
        if let (true, Stage::Master(master)) = (is_awaited, &mut self.stage) {
            (master.phase, self.has_had_role) = (Phase::Leading, true);
        }
        is_awaited
    }

    /// The log agrees with the master's, which ended there.
    pub(in crate::broker) fn compared(&mut self, term: Term, end: PhysicalOffset) {
        if let (true, Stage::Slave(slave)) = (self.follows_in(term), &mut self.stage) {
            slave.master_end = Some(end);
        }
    }

    /// The master says that consumers may see the log up to there.
    pub(super) fn confirm(&mut self, end: PhysicalOffset) {
        self.confirmed = end;
    }

    pub(in crate::broker) fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let role = match &self.stage {
            Stage::Waiting => None,
            Stage::Slave(slave) => slave.asks_at.filter(|_| !slave.is_linked),
            Stage::Master(master) => master.next_deadline(written),
        };
        let ahead = [Some(self.promised_until), self.leaves_at].into_iter().flatten().filter(|at| *at > self.now);
        ahead.chain(role).chain(self.session.next_deadline()).min()
    }
}

/// Where the master of this epoch has its log, and whether it is Java's; none while whoever answers is not that master.
fn source_in(answer: &Command, term: Term) -> Option<(String, bool)> {
    let address = ExchangeHaInfo::decode(&answer.ext).ok()?.master_ha_address.filter(|address| !address.is_empty())?;
    let epoch = ReplicaGreeting::decode(&answer.ext).ok().map(|greeting| Term(greeting.master_epoch));
    epoch.is_none_or(|epoch| epoch == term).then(|| (address.to_owned(), epoch.is_none()))
}
