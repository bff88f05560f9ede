//! A replica from its election until it leads no more.

use std::collections::BTreeMap;

use super::lease::Lease;
use super::replica::Facts;
use super::session::{Assignment, Session};
use super::sync_state_set::{SyncSet, Verdict};
use super::{Effect, Question, request};
use crate::protocol::codes::{request as code, response};
use crate::protocol::command::Command;
use crate::protocol::headers::controller::AlterSyncStateSetRequest;
use crate::protocol::headers::lease::{AlterFence, ReplicaGreeting};
use crate::protocol::ids::{BrokerId, Moment, PhysicalOffset};
use crate::protocol::json;
use crate::protocol::raft::Term;

/// A master that hands over waits no longer for its slaves to have everything: `mqadmin electMaster` gives up after 3 s.
const HAND_OVER_MILLIS: i64 = 1_500;

/// Slaves whose addresses are kept; they come from the network.
const ADDRESSES_MAX: usize = 64;

/// How far it is on its way to the lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The numbers of some records are not known, or the log is not synced.
    Promoting,
    /// Its epoch has been on its way to the disk since then.
    Opening(Moment),
    /// The first record of the epoch is on its way into the log.
    Marking,
    Leading,
}

#[derive(Debug)]
pub(super) struct Master {
    me: BrokerId,
    term: Term,
    pub phase: Phase,
    /// Where the log ended when it became its own.
    pub start: PhysicalOffset,
    pub set: SyncSet,
    lease: Lease,
    /// Where slaves of ours take requests.
    addresses: BTreeMap<BrokerId, String>,
    /// It takes no more messages, and resigns then at the latest.
    resigns_at: Option<Moment>,
    pub has_told_slaves: bool,
}

impl Master {
    pub fn new(me: BrokerId, term: Term, set: SyncSet) -> Master {
        let (start, lease, addresses) = Default::default();
        Master {
            me,
            term,
            phase: Phase::Promoting,
            start,
            set,
            lease,
            addresses,
            resigns_at: None,
            has_told_slaves: false,
        }
    }

    /// The Controller names it still.
    pub fn confirm(&mut self, now: Moment, assignment: Assignment) {
        self.lease.granted(assignment.lease, assignment.elects_unclean);
        self.set.agree(&assignment.set);
        self.set.hears(assignment.alive);
        if assignment.hand_over {
            self.hand_over(now);
        }
    }

    pub fn hand_over(&mut self, now: Moment) {
        self.resigns_at.get_or_insert(now.plus(HAND_OVER_MILLIS));
    }

    pub fn has_handed_over(&self, now: Moment, facts: &Facts<'_>) -> bool {
        let is_copied = || facts.tables_copied && !facts.producers_wait && self.set.confirmed() >= facts.ends.written;
        let has_heirs = self.phase == Phase::Leading && !self.set.agreed().is_empty();
        self.resigns_at.is_some_and(|at| now >= at || !has_heirs && !facts.producers_wait || is_copied())
    }

    pub fn may_write(&self, now: Moment) -> bool {
        self.phase == Phase::Leading && self.resigns_at.is_none() && self.lease.holds(now, self.set.electable())
    }

    /// Whether no promise of the past binds anybody: earlier masters write no more, and this one needs none.
    pub fn releases_promises(&self, now: Moment) -> bool {
        self.may_write(now) && self.lease.has_no_promises(now)
    }

    pub fn greeted(&mut self, slave: BrokerId, address: &str) {
        if self.addresses.len() < ADDRESSES_MAX || self.addresses.contains_key(&slave) {
            self.addresses.insert(slave, address.to_owned());
        }
    }

    pub fn upkeep(&mut self, now: Moment, facts: &Facts<'_>, session: &Session, effects: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Opening(_)) && facts.epochs_saved {
            self.phase = Phase::Marking;
            self.set.open(now, self.start);
            effects.push(Effect::Mark(self.term));
        }
        if self.phase != Phase::Leading {
            return;
        }
        if self.resigns_at.is_some() && !std::mem::replace(&mut self.has_told_slaves, true) {
            effects.push(Effect::LastTables);
        }
        self.set.look(now, facts.ends, facts.links);
        if self.set.is_shrinking() && facts.ends.flushed < facts.ends.written {
            effects.push(Effect::Sync);
        }
        if let Some(leader) = session.leader()
            && let Some(set) = self.set.propose(now, facts.ends.flushed)
        {
            let mut command =
                Command { body: json::to_java(&set).into(), ..request(code::CONTROLLER_ALTER_SYNC_STATE_SET) };
            AlterSyncStateSetRequest {
                broker_name: session.broker_name(),
                master_id: self.me,
                master_epoch: self.term.0,
            }
            .encode(&mut command.ext);
            AlterFence { fences: true }.encode(&mut command.ext);
            effects.push(Effect::Call(leader.to_string(), command, Question::Alter(self.term)));
        }
        if self.lease.asks(now) {
            self.ask_for_promises(now, effects);
        }
    }

    fn ask_for_promises(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        for slave in self.set.electable() {
            if let Some(address) = self.addresses.get(&slave) {
                if !self.lease.asks_slave(slave) {
                    continue;
                }
                let mut command = request(code::EXCHANGE_BROKER_HA_INFO);
                ReplicaGreeting {
                    broker_id: self.me,
                    master_epoch: self.term.0,
                    address: None,
                    promise: true,
                    releases: false,
                }
                .encode(&mut command.ext);
                effects.push(Effect::Call(address.clone(), command, Question::Promise(self.term, slave, now)));
            } else if self.set.keeps_up(now, slave) {
                // A Java slave promises nothing: that it still copies is all there is to know.
                self.lease.promised(slave, now);
            }
        }
    }

    pub fn promise_answered(&mut self, slave: BrokerId, sent: Moment, answer: Option<&Command>) {
        self.lease.question_ended(slave);
        let greeting = answer.and_then(|answer| ReplicaGreeting::decode(&answer.ext).ok());
        if greeting.is_some_and(|greeting| greeting.promise && greeting.broker_id == slave) {
            self.lease.promised(slave, sent);
        }
    }

    pub fn alter_answered(&mut self, now: Moment, answer: Option<Command>, is_java: bool) {
        let verdict = answer.map_or(Verdict::Unknown, |answer| match answer.code {
            response::SUCCESS => json::from_java(&answer.body.to_bytes()).map_or(Verdict::Unknown, Verdict::Agreed),
            response::CONTROLLER_ALTER_SYNC_STATE_SET_FAILED if is_java => Verdict::Unchanged,
            response::CONTROLLER_BROKER_NOT_ALIVE | response::CONTROLLER_INVALID_REPLICAS => Verdict::Refused,
            _ => Verdict::Unknown,
        });
        self.set.answered(now, verdict);
    }

    pub fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let deadlines = [Some(self.lease.next_question()), self.set.next_deadline(written), self.resigns_at];
        deadlines.into_iter().flatten().min().filter(|_| self.phase == Phase::Leading)
    }
}
