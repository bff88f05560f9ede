//! What the link to a leader may do to this broker's log, and the doing of it: for the actor and for simulators.
//!
//! ```text
//! bytes at the end, of an epoch that is on disk ---------> appended
//! bytes for an empty log that is to begin late ----------> refused until the tables (DLedger) and the ends of queues are here
//! "cut your log back":  in a DLedger group --------------> cut: nobody was told that it is safe
//!                       under a Controller --------------> cut; copied to a folder of its own first if consumers could see it
//!                       what a power failure explains ---> copied to a folder of its own, then cut
//!                       more than that, or all of it ----> kept: this copy stands apart from its leader
//! ```
//!
//! A leader without a disk, with an old backup or with another folder than yesterday looks like any other. So a slave that stands apart
//! gives out what it has, takes neither bytes nor tables of that leader, and waits for somebody who knows which copy counts.

use bytes::Bytes;

use crate::protocol::ids::{Millis, Now, PhysicalOffset};
use crate::protocol::raft::Term;
use crate::replication::Incoming;
use crate::store::{AppendError, Patience, Store};

use crate::broker::engine::action::Action;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::event::Event;
use crate::broker::ha::Leadership;
use crate::broker::ha::acting_master::handler::may_be_cut;
use crate::broker::ha::replication::catch_up::{Copying, Original};

/// Messages of this time at most are given up for a master that lost power: with ASYNC_FLUSH it syncs every 10 s, and the kernel
/// writes what is 30 s old.
pub const POWER_FAILURE_MILLIS: i64 = 60_000;

/// What a link asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// Bytes are to be appended.
    Append {
        /// Who wrote them; 0 when the leader does not say.
        epoch: i32,
        /// Where they belong.
        at: PhysicalOffset,
    },
    /// Everything from here on is to go.
    Cut {
        /// The new end.
        to: PhysicalOffset,
    },
}

/// The log, as far as the answer depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Its oldest byte.
    pub first: PhysicalOffset,
    /// Its end.
    pub end: PhysicalOffset,
    /// Up to where consumers may have seen it.
    pub shown: PhysicalOffset,
    /// Store times of the oldest and the newest message that would go.
    pub lost: Option<(Millis, Millis)>,
    /// How far the leader's log had gone when it said where its queues end, if that is on disk.
    pub ends: Option<PhysicalOffset>,
}

/// The answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// The bytes may be appended.
    Append,
    /// The log may be cut.
    Cut,
    /// The log may be cut when what goes was copied.
    SetAside,
    /// The log stays as it is, whatever the leader has.
    StandApart,
    /// Not now.
    Refuse(&'static str),
}

/// The log did not do what the link wanted: the link must be made anew.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// It may work the next time.
    Now,
    /// The broker cannot go on.
    Forever(String),
}

impl Core {
    /// Whether a link may do this to the log.
    #[must_use]
    pub fn rule(&self, wish: Wish, held: &Held) -> Ruling {
        let in_dledger = self.leadership.log.member.is_some();
        match wish {
            Wish::Append { epoch, .. } if !self.leadership.knows_epoch(epoch) => {
                Ruling::Refuse("the leader sends bytes of an epoch it has not named")
            }
            Wish::Append { at, .. } if at.0 > 0 && held.end.0 == 0 && !self.may_begin_late() => {
                Ruling::Refuse("the log begins when the leader's topics and groups are here")
            }
            Wish::Append { at, .. }
                if at.0 > 0
                    && held.end.0 == 0
                    && !self.leadership.ends.has_ends_for(&self.turn, at, held.ends, in_dledger) =>
            {
                Ruling::Refuse("the log begins when it is known where the leader's queues end")
            }
            Wish::Append { .. } => Ruling::Append,
            Wish::Cut { .. } if !may_be_cut(&self.turn) => Ruling::Refuse("a master does not give up what it has"),
            Wish::Cut { .. } if self.leadership.log.member.is_some() => Ruling::Cut,
            // The Controller has not chosen between the master and a log with later epochs than its own.
            Wish::Cut { to }
                if self
                    .leadership
                    .replica()
                    .is_some_and(|replica| replica.term() >= self.leadership.newest_epoch()) =>
            {
                let is_javas = self.leadership.replica().is_some_and(|replica| replica.for_links().master_is_java);
                match held.lost {
                    // An empty replica was elected before this one came with the group's whole past.
                    Some((oldest, newest)) if to <= held.first && newest.since(oldest) > POWER_FAILURE_MILLIS => {
                        Ruling::StandApart
                    }
                    _ if is_javas || to < held.shown => Ruling::SetAside,
                    _ => Ruling::Cut,
                }
            }
            Wish::Cut { to } => match held.lost {
                None => Ruling::Cut,
                Some((oldest, newest)) if to > held.first && newest.since(oldest) <= POWER_FAILURE_MILLIS => {
                    Ruling::SetAside
                }
                Some(_) => Ruling::StandApart,
            },
        }
    }
}

impl Leadership {
    /// Why this slave copies nothing of its master, if it has more than that one.
    #[must_use]
    pub fn stands_apart(&self) -> Option<&str> {
        self.replicas.apart.as_deref()
    }

    /// This slave keeps what it has.
    pub fn stand_apart(&mut self, turn: &Turn, reason: String) {
        if self.replicas.apart.as_ref() != Some(&reason) {
            tracing::warn!(broker = %turn.identity, "{reason}");
            self.replicas.apart = Some(reason);
        }
    }

    fn reason_to_stand_apart(&self, turn: &Turn, to: PhysicalOffset, held: &Held) -> String {
        let mark = turn.config.store.give_way();
        let remedy = match self.replica() {
            Some(_) => {
                "stop all brokers of this name, run mqadmin cleanBrokerMetadata for it, and start this one first"
            }
            None => "stop the master, touch give-way in its storePathRootDir, and start it",
        };
        format!(
            "stands apart: the master lacks everything from {to} on, and this copy goes on to {end}. That is more than a power failure \
             explains, so it keeps all it has, serves reads and copies nothing. If the master's disk or path is wrong, mend that. If \
             the master's copy counts: touch {mark}, and restart this broker. If this copy counts: {remedy}",
            end = held.end,
            mark = mark.display(),
        )
    }

    /// The broker that this one copies, as far as known.
    pub(crate) fn original(&self) -> Original {
        self.catch_up.original()
    }

    /// The master has answered, or not.
    pub(crate) fn original_heard(&mut self, original: Original) {
        self.catch_up.heard(original, self.replicas.following.is_some());
    }

    /// How far this copy is; none of a broker that copies nobody.
    pub fn copying(&mut self, turn: &Turn) -> Option<Copying> {
        let is_linked = self.replicas.following.is_some();
        let end = match &self.log.member {
            _ if !turn.is_slave() => return None,
            None => turn.durable(),
            Some(member) => {
                let committed = member.raft().leader_committed();
                // What the group had before its leader was elected is committed with the first record of the leader's term.
                let epoch = self.log.epoch_log.epochs().newest().filter(|epoch| epoch.number == member.term().0);
                let is_told = epoch.is_some_and(|epoch| committed > epoch.start);
                let original = if is_told { Original::Ends(committed) } else { Original::Unheard };
                self.catch_up.heard(original, is_linked);
                member.raft().committed()
            }
        };
        Some(self.catch_up.look(end, is_linked, turn.config.replication.max_gap_not_in_sync))
    }
}

/// Does to the log what a link brings: [`Incoming::Received`] or [`Incoming::Cut`]. Blocks as long as the disk does.
///
/// # Errors
/// [`Refused`]; the log is as it was.
pub fn copy(
    (core, store): (&mut Core, &mut Store),
    now: Now,
    incoming: Incoming,
    actions: &mut Vec<Action>,
) -> Result<(), Refused> {
    match incoming {
        Incoming::Received { term, .. } | Incoming::Cut { term, .. } if !core.leadership.follows_in(term) => {
            tracing::debug!(broker = %core.turn.identity, ?term, "a link of a term that is over brings more");
            Ok(())
        }
        Incoming::Received { epoch, at, ref bytes, .. } => {
            let held = Held {
                first: PhysicalOffset(0),
                end: store.written(),
                shown: store.confirmed(),
                lost: None,
                ends: store.ends_known(),
            };
            if at.0 > 0 && held.end.0 == 0 {
                let in_dledger = core.leadership.log.member.is_some();
                core.leadership.ends.want_ends(&core.turn, now.steady, at, held.ends, in_dledger);
            }
            if let Ruling::Refuse(reason) = core.rule(Wish::Append { epoch, at }, &held) {
                tracing::info!(broker = %core.turn.identity, %at, epoch, reason, "the leader's bytes were not taken");
                return Err(Refused::Now);
            }
            let Some((at, bytes)) = behind_own(store, at, bytes) else {
                core.leadership.stand_apart(&core.turn, core.leadership.reason_to_stand_apart(&core.turn, at, &held));
                return Err(Refused::Now);
            };
            if let Err(error) = store.append_raw(at, bytes, now.wall) {
                tracing::warn!(broker = %core.turn.identity, %at, %error, "the leader's bytes were not taken");
                return Err(Refused::Now);
            }
            core.handle(now, Event::Replication(incoming), actions);
            Ok(())
        }
        Incoming::Cut { to, term } => cut(core, store, now, (to, term)),
        other => {
            core.handle(now, Event::Replication(other), actions);
            Ok(())
        }
    }
}

/// What is new of a leader's bytes: a Java leader repeats the newest that are here. None when it has others.
fn behind_own(store: &Store, at: PhysicalOffset, bytes: &Bytes) -> Option<(PhysicalOffset, Bytes)> {
    let known = usize::try_from(store.written() - at).unwrap_or(0).min(bytes.len());
    // Part of a record may be here that does not count as written yet: then the link goes on where it was.
    if known == 0 || at >= store.written() || store.received() == at {
        return Some((at, bytes.clone()));
    }
    let own = store.view().log_bytes(at, known, Patience::MayBlock).ok().flatten()?;
    let is_same = own.len() == known && own == bytes.slice(..known);
    is_same.then(|| (at + i64::try_from(known).unwrap_or(0), bytes.slice(known..)))
}

/// The store does it in a job; its event ends it.
fn cut(
    core: &mut Core,
    store: &mut Store,
    now: Now,
    (to, term): (PhysicalOffset, Option<Term>),
) -> Result<(), Refused> {
    let (first, end) = store.view().log_range();
    let lost = if term.is_none() || core.leadership.replica().is_some() { store.times_from(to) } else { None };
    let held = Held { first, end, shown: store.confirmed(), lost, ends: None };
    let done = match core.rule(Wish::Cut { to }, &held) {
        Ruling::Cut | Ruling::Append => store.cut_back(to),
        Ruling::SetAside => store.set_aside(to, now.wall).map(|folder| {
            let folder = folder.display();
            tracing::warn!(broker = %core.turn.identity, %to, %end, %folder,
                "the master has other bytes: what only this copy has is set aside, and it copies on");
        }),
        Ruling::StandApart => {
            let reason = core.leadership.reason_to_stand_apart(&core.turn, to, &held);
            core.leadership.stand_apart(&core.turn, reason);
            return Err(Refused::Now);
        }
        Ruling::Refuse(reason) => {
            tracing::warn!(broker = %core.turn.identity, %to, reason, "the log was not cut back");
            return Err(Refused::Now);
        }
    };
    done.map_err(|error| {
        tracing::warn!(broker = %core.turn.identity, %to, %error, "the log was not cut back");
        match error {
            AppendError::CutCommitted { .. } => Refused::Forever(error.to_string()),
            _ => Refused::Now,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::testing::Bench;

    const CUT: Wish = Wish::Cut { to: PhysicalOffset(500) };

    fn held(first: i64, lost: Option<(i64, i64)>) -> Held {
        let lost = lost.map(|(oldest, newest)| (Millis(oldest), Millis(newest)));
        Held { first: PhysicalOffset(first), end: PhysicalOffset(900), shown: PhysicalOffset(900), lost, ends: None }
    }

    #[test]
    fn no_more_is_given_up_than_a_power_failure_explains() {
        let slave = Bench::with("brokerRole = \"SLAVE\"\nbrokerId = 1");
        let check =
            |wish, held, expected| assert_eq!(slave.machine.core.rule(wish, &held), expected, "{wish:?} {held:?}");
        check(CUT, held(0, None), Ruling::Cut);
        check(CUT, held(0, Some((1_000, 61_000))), Ruling::SetAside);
        check(CUT, held(0, Some((1_000, 61_001))), Ruling::StandApart);
        check(CUT, held(500, Some((1_000, 1_000))), Ruling::StandApart);
        check(Wish::Append { epoch: 0, at: PhysicalOffset(900) }, held(0, None), Ruling::Append);
        let unknown = Wish::Append { epoch: 7, at: PhysicalOffset(900) };
        assert!(matches!(slave.machine.core.rule(unknown, &held(0, None)), Ruling::Refuse(_)));
    }

    #[test]
    fn a_log_begins_late_when_the_ends_of_the_queues_are_known() {
        let slave = Bench::with("brokerRole = \"SLAVE\"\nbrokerId = 1");
        let begins = |at: i64, ends: Option<i64>| {
            let empty = Held { end: PhysicalOffset(0), ends: ends.map(PhysicalOffset), ..held(0, None) };
            slave.machine.core.rule(Wish::Append { epoch: 0, at: PhysicalOffset(at) }, &empty) == Ruling::Append
        };
        assert_eq!([begins(0, None), begins(500, None)], [true, false]);
        assert_eq!([begins(500, Some(499)), begins(500, Some(500))], [false, true]);
    }

    #[test]
    fn a_master_gives_nothing_up() {
        let master = Bench::new();
        assert!(matches!(master.machine.core.rule(CUT, &held(0, None)), Ruling::Refuse(_)));
    }
}
