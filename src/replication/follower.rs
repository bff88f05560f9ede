//! The follower's end of its link to the leader. Pure.
//!
//! ```text
//!  Parted --connect--> Greeting --welcome: agree, cut back--> Following --frame at the end--> append, report
//!    ^                    |  \--Java's first frame-----------/    |
//!    +---- lost, silent, nonsense: at once, then 0.1 s .. 1 s ----+
//! ```
//!
//! Follows Java's `DefaultHAClient`, but reports at once instead of after 5 s, and comes back at once instead of after 5 s.

use super::epochs::Epochs;
use super::sender::{Closed, LinkOptions, LogState};
use crate::protocol::ha::{Dialect, Head, Hello, Report, Welcome};
use crate::protocol::ids::{BrokerId, Moment, PhysicalOffset};
use crate::protocol::raft::Term;

/// The first pause after a second failure in a row, and the longest: a master that is back waits for its slaves a few seconds.
const PAUSE: (i64, i64) = (100, 1_000);

/// The longest within a DLedger group: a leader that was just elected opens in a moment, and nothing is committed before.
const PAUSE_IN_GROUP: i64 = 200;

/// A Java leader says nothing of its log, so a follower asks it for the newest of its own bytes too: whoever has others, or none there, is
/// not whom it has followed.
const COMPARED_BYTES: i64 = 4_096;

/// What to do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Connect to the leader.
    Connect,
    /// Send a report.
    Report(Report),
    /// Nothing until then, unless something happens.
    Wait {
        /// When to ask again.
        until: Moment,
    },
}

/// What a greeting led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Agreed {
    /// This log must be cut back to here before anything is appended.
    pub cut: Option<PhysicalOffset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No link; the next attempt is due then.
    Parted { retry: Moment },
    /// Connected, the leader has not said anything.
    Greeting,
    /// Bytes come.
    Following { dialect: Dialect },
}

/// The follower's end of its link.
#[derive(Clone, Debug)]
pub struct Follower {
    options: LinkOptions,
    broker: BrokerId,
    /// That of the link, within a DLedger group.
    term: Option<Term>,
    state: State,
    /// Links lost without a frame between them.
    failures: u32,
    /// Where the next frame must begin; `None` takes the first one wherever it begins.
    next: Option<PhysicalOffset>,
    /// The end of this log, until a Java leader has shown that it has bytes before that.
    compares_below: Option<PhysicalOffset>,
    /// A frame has come on this link.
    has_begun: bool,
    /// The epoch of the newest frame.
    epoch: i32,
    reported: Option<PhysicalOffset>,
    /// Frames refused by the log when the link was made.
    refused: u64,
    last_sent: Moment,
    last_heard: Moment,
}

impl Follower {
    /// A follower without a link.
    #[must_use]
    pub fn new(options: LinkOptions, broker: BrokerId, now: Moment) -> Follower {
        Follower {
            options,
            broker,
            term: None,
            state: State::Parted { retry: now },
            failures: 0,
            next: None,
            compares_below: None,
            has_begun: false,
            epoch: 0,
            reported: None,
            refused: 0,
            last_sent: now,
            last_heard: now,
        }
    }

    /// Whether bytes come.
    #[must_use]
    pub fn is_following(&self) -> bool {
        matches!(self.state, State::Following { .. })
    }

    /// The leader's address changed: the next attempt is due now.
    pub fn leader_changed(&mut self, now: Moment) {
        self.failures = 0;
        if let State::Parted { retry } = &mut self.state {
            *retry = now;
        }
    }

    /// The next link will be of this term, within a DLedger group.
    pub fn turn_to(&mut self, term: Option<Term>) {
        self.term = term;
    }

    /// A connection stands; what to send first.
    pub fn connected(&mut self, now: Moment, log: &LogState) -> Hello {
        self.state = State::Greeting;
        (self.last_sent, self.last_heard) = (now, now);
        (self.reported, self.has_begun) = (None, false);
        self.compares_below = None;
        self.refused = log.refused;
        self.next = (log.end.0 > 0).then_some(log.end);
        self.epoch = log.epochs.newest().map_or(0, |epoch| epoch.number);
        let broker = log.controlled.map_or(self.broker, |controlled| controlled.id);
        Hello { broker, end: self.asks_from(log), port: self.options.port, term: self.term }
    }

    /// Where a Java leader is to begin: never in a file before the newest, which it may have deleted.
    fn asks_from(&self, log: &LogState) -> PhysicalOffset {
        if self.term.is_some() {
            return log.end;
        }
        let file = PhysicalOffset(log.end.0 - log.end.0.rem_euclid(log.segment_bytes));
        // To a Java leader 0 means "whatever you like".
        let from = PhysicalOffset((log.end.0 - COMPARED_BYTES).max(1));
        from.max(file).max(log.first).min(log.end)
    }

    /// The leader is one of ours.
    ///
    /// # Errors
    /// Why this log cannot follow that leader.
    pub fn welcomed(&mut self, now: Moment, welcome: &Welcome, log: &LogState) -> Result<Agreed, Closed> {
        self.last_heard = now;
        let theirs = welcome.reign.map(|reign| reign.term);
        if theirs != self.term {
            return Err(Closed::Term { link: self.term, now: theirs });
        }
        self.state = State::Following { dialect: Dialect::Ours };
        if log.end.0 == 0 {
            return Ok(Agreed { cut: None });
        }
        let leader = Epochs::new(welcome.epochs.iter().copied());
        let agreement = match self.term {
            Some(_) => log.epochs.agreement_with_elected(log.end, &leader, welcome.end),
            None => log.epochs.agreement(log.end, &leader, welcome.end),
        };
        let agreement = match agreement {
            Some(agreement) => agreement,
            // A log that a Java master wrote has no epochs; as in Java its bytes are believed.
            None if log.epochs.list().is_empty() && log.end <= welcome.end => log.end,
            None if self.term.is_some() => return Err(no_epoch_in_common(log, &leader)),
            // They agree on nothing; whether this one is given up is not decided here.
            None => log.first,
        };
        self.next = Some(agreement);
        Ok(Agreed { cut: (agreement < log.end).then_some(agreement) })
    }

    /// The leader answered in Java's dialect: it took the greeting for the first report.
    pub fn answered_in_java(&mut self, now: Moment, log: &LogState) {
        self.last_heard = now;
        self.state = State::Following { dialect: Dialect::Java };
        let from = self.asks_from(log);
        self.next = self.next.map(|_| from);
        self.reported = Some(from);
        self.compares_below = Some(log.end);
    }

    /// A frame begins.
    ///
    /// # Errors
    /// Why the link must be closed.
    pub fn frame(&mut self, now: Moment, head: &Head) -> Result<(), Closed> {
        self.last_heard = now;
        if head.confirms().is_some() {
            return Ok(());
        }
        if let Some(expected) = self.next
            && head.at != expected
        {
            if self.term.is_some() && !self.has_begun && head.at > expected {
                return Err(Closed::Outrun { end: expected, first: head.at });
            }
            return Err(Closed::Position { at: head.at, expected });
        }
        if self.compares_below.take().is_some_and(|end| head.length == 0 && head.at < end) {
            return Err(Closed::Shorter { at: head.at });
        }
        (self.failures, self.has_begun) = (0, true);
        if head.length > 0 {
            if self.next.is_none() && head.at.0 > 0 && self.state == (State::Following { dialect: Dialect::Java }) {
                tracing::warn!(from = %head.at, "a Java master sends a new slave only its newest file: older messages and timers are not here");
            }
            self.next = Some(head.at + i64::try_from(head.length).unwrap_or(0));
            self.epoch = head.epoch;
        }
        Ok(())
    }

    /// What to do now.
    ///
    /// # Errors
    /// Why the link must be closed.
    pub fn step(&mut self, now: Moment, log: &LogState) -> Result<Step, Closed> {
        let dialect = match self.state {
            // The greeting is a report to a Java leader, so it must not promise what a power failure may take.
            State::Parted { .. } if log.durable < log.end => return Ok(Step::Wait { until: now.plus(PAUSE.1) }),
            State::Parted { retry } if now >= retry || retry.since(now) > PAUSE.1 => return Ok(Step::Connect),
            State::Parted { retry } => return Ok(Step::Wait { until: retry }),
            State::Greeting => None,
            State::Following { dialect } => Some(dialect),
        };
        // Of what this member has now, nothing may be told to a leader of before: it may be another one's.
        if log.term != self.term {
            return Err(Closed::Term { link: self.term, now: log.term });
        }
        if log.refused != self.refused {
            // A frame came, and the log has not taken it: the next link would end as soon.
            self.failures = self.failures.max(1);
            return Err(Closed::Refused);
        }
        let silent = now.since(self.last_heard);
        if silent >= self.options.housekeeping {
            return Err(Closed::Silent { millis: silent });
        }
        let deadline = self.last_heard.plus(self.options.housekeeping);
        if dialect.is_none() {
            return Ok(Step::Wait { until: deadline });
        }
        let heartbeat = self.last_sent.plus(self.options.heartbeat);
        // What was cut away is not reported any more, what is not appended yet neither.
        let end = self.next.map_or(log.durable, |next| log.durable.min(next));
        if self.reported.is_none_or(|reported| reported < end) || now >= heartbeat || now < self.last_sent {
            let end = self.reported.map_or(end, |reported| reported.max(end));
            (self.reported, self.last_sent) = (Some(end), now);
            return Ok(Step::Report(Report { epoch: self.epoch, end }));
        }
        Ok(Step::Wait { until: heartbeat.min(deadline) })
    }

    fn pause_max(&self) -> i64 {
        if self.term.is_some() { PAUSE_IN_GROUP } else { PAUSE.1 }
    }

    /// The link is gone, or could not be made.
    pub fn lost(&mut self, now: Moment) {
        let pause = match self.failures {
            0 => 0,
            failures => PAUSE.0.saturating_mul(1 << (failures - 1).min(16)).min(self.pause_max()),
        };
        self.failures += 1;
        self.state = State::Parted { retry: now.plus(pause) };
    }
}

/// An elected leader whose epochs begin later than those of this log had what they have in common, and has deleted it.
fn no_epoch_in_common(log: &LogState, leader: &Epochs) -> Closed {
    match (log.epochs.list().first(), leader.list().first()) {
        (Some(own), Some(other)) if own.start < other.start => Closed::Outrun { end: log.end, first: other.start },
        _ => Closed::NoAgreement,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::protocol::ha::{Epoch, LeaderInfo};

    const OPTIONS: LinkOptions =
        LinkOptions { heartbeat: 5_000, housekeeping: 20_000, batch: 100, flow_limit: None, port: 10_921 };

    fn epochs(list: &[(i32, i64)]) -> Vec<Epoch> {
        list.iter().map(|&(number, start)| Epoch { number, start: PhysicalOffset(start) }).collect()
    }

    fn log(end: i64, durable: i64, list: &[(i32, i64)]) -> LogState {
        LogState {
            first: PhysicalOffset(0),
            end: PhysicalOffset(end),
            durable: PhysicalOffset(durable),
            segment_bytes: 1_000,
            epochs: Arc::new(Epochs::new(epochs(list))),
            epochs_saved: true,
            refused: 0,
            heard: None,
            leads: true,
            term: None,
            controlled: None,
        }
    }

    fn follower(log: &LogState) -> Follower {
        let mut follower = Follower::new(OPTIONS, BrokerId(1), Moment(0));
        assert_eq!(follower.step(Moment(0), log), Ok(Step::Connect));
        let hello = Hello { broker: BrokerId(1), end: log.end, port: OPTIONS.port, term: log.term };
        follower.turn_to(log.term);
        let hello = if log.term.is_some() { hello } else { Hello { end: PhysicalOffset(log.end.0.min(1)), ..hello } };
        assert_eq!(follower.connected(Moment(0), log), hello);
        follower
    }

    fn report(epoch: i32, end: i64) -> Step {
        Step::Report(Report { epoch, end: PhysicalOffset(end) })
    }

    fn head(epoch: i32, at: i64, length: usize) -> Head {
        Head { epoch, at: PhysicalOffset(at), length }
    }

    fn check_welcome(
        own: &[(i32, i64)],
        end: i64,
        leader: &[(i32, i64)],
        leader_end: i64,
        expected: Result<Option<i64>, Closed>,
    ) {
        let log = log(end, end, own);
        let welcome = Welcome { end: PhysicalOffset(leader_end), epochs: epochs(leader), reign: None };
        let agreed = follower(&log).welcomed(Moment(0), &welcome, &log);
        assert_eq!(agreed.map(|agreed| agreed.cut), expected.map(|cut| cut.map(PhysicalOffset)), "{own:?} {end}");
    }

    #[test]
    fn a_greeting_cuts_back_to_the_newest_common_epoch() {
        let leader = [(1, 0), (3, 500)];
        check_welcome(&[(1, 0)], 450, &leader, 900, Ok(None));
        check_welcome(&[(1, 0)], 600, &leader, 900, Ok(Some(500)));
        check_welcome(&[(1, 0), (2, 400)], 600, &leader, 900, Ok(Some(400)));
        check_welcome(&[(2, 0)], 600, &leader, 900, Ok(Some(0)));
        check_welcome(&[(1, 0)], 600, &[(2, 0)], 900, Ok(Some(0)));
        check_welcome(&[], 0, &leader, 900, Ok(None));
        check_welcome(&[], 600, &leader, 900, Ok(None));
        check_welcome(&[], 901, &leader, 900, Ok(Some(0)));
    }

    #[test]
    fn only_what_is_appended_and_durable_is_reported() {
        let start = log(100, 100, &[(1, 0)]);
        let mut follower = follower(&start);
        assert_eq!(follower.step(Moment(1), &start), Ok(Step::Wait { until: Moment(20_000) }));
        let welcome = Welcome { end: PhysicalOffset(300), epochs: epochs(&[(1, 0)]), reign: None };
        follower.welcomed(Moment(1), &welcome, &start).unwrap();
        assert_eq!(follower.step(Moment(1), &start), Ok(report(1, 100)));
        follower.frame(Moment(2), &head(1, 100, 50)).unwrap();
        assert_eq!(follower.step(Moment(2), &start), Ok(Step::Wait { until: Moment(5_001) }));
        assert_eq!(follower.step(Moment(2), &log(150, 100, &[(1, 0)])), Ok(Step::Wait { until: Moment(5_001) }));
        assert_eq!(follower.step(Moment(3), &log(150, 150, &[(1, 0)])), Ok(report(1, 150)));
        assert_eq!(follower.step(Moment(5_003), &log(150, 150, &[(1, 0)])), Ok(report(1, 150)));
        let expected = Closed::Position { at: PhysicalOffset(200), expected: PhysicalOffset(150) };
        assert_eq!(follower.frame(Moment(5_004), &head(1, 200, 50)), Err(expected));
        let refused = LogState { refused: 1, ..log(150, 150, &[(1, 0)]) };
        assert_eq!(follower.step(Moment(5_004), &refused), Err(Closed::Refused));
        // Else two brokers of one process would do nothing else until it takes them.
        let mut parted = follower.clone();
        parted.lost(Moment(5_004));
        assert_eq!(parted.step(Moment(5_004), &refused), Ok(Step::Wait { until: Moment(5_104) }));
        assert_eq!(follower.step(Moment(25_004), &start), Err(Closed::Silent { millis: 20_000 }));
    }

    #[test]
    fn a_link_of_a_group_ends_with_its_term() {
        let of = |term: i32| LogState { term: Some(Term(term)), ..log(100, 100, &[(1, 0)]) };
        let welcome = |term: Option<i32>| Welcome {
            end: PhysicalOffset(300),
            epochs: epochs(&[(1, 0)]),
            reign: term.map(|term| LeaderInfo { term: Term(term), requests: ([127, 0, 0, 1], 10_911).into() }),
        };
        let ended = |now: Option<i32>| Closed::Term { link: Some(Term(3)), now: now.map(Term) };
        for other in [None, Some(2), Some(4)] {
            assert_eq!(follower(&of(3)).welcomed(Moment(1), &welcome(other), &of(3)), Err(ended(other)));
        }
        let mut follower = follower(&of(3));
        follower.welcomed(Moment(1), &welcome(Some(3)), &of(3)).unwrap();
        assert_eq!(follower.step(Moment(1), &of(3)), Ok(report(1, 100)));
        assert_eq!(follower.step(Moment(2), &LogState { end: PhysicalOffset(150), ..of(4) }), Err(ended(Some(4))));
    }

    #[test]
    fn a_member_whose_group_has_deleted_what_comes_next_begins_anew() {
        let of = |end: i64, list: &[(i32, i64)]| LogState { term: Some(Term(3)), ..log(end, end, list) };
        let outrun = |end, first| Err(Closed::Outrun { end: PhysicalOffset(end), first: PhysicalOffset(first) });
        let welcome = |list: &[(i32, i64)]| Welcome {
            end: PhysicalOffset(9_000),
            epochs: epochs(list),
            reign: Some(LeaderInfo { term: Term(3), requests: ([127, 0, 0, 1], 10_911).into() }),
        };
        let own = of(100, &[(1, 0)]);
        let mut member = follower(&own);
        member.welcomed(Moment(1), &welcome(&[(1, 0), (3, 8_000)]), &own).unwrap();
        assert_eq!(member.frame(Moment(2), &head(1, 5_000, 50)), outrun(100, 5_000));
        // The epochs of that time are gone too.
        let refused = |list: &[(i32, i64)]| follower(&own).welcomed(Moment(1), &welcome(list), &own).map(drop);
        assert_eq!(refused(&[(3, 8_000)]), outrun(100, 8_000));
        assert_eq!(refused(&[(3, 50)]), outrun(100, 50), "its newest bytes were committed nowhere");
        let late = of(100, &[(1, 60)]);
        let nothing_missing = follower(&late).welcomed(Moment(1), &welcome(&[(3, 0)]), &late).map(drop);
        assert_eq!(nothing_missing, Err(Closed::NoAgreement));
        // What is missing in the midst of a link is a mistake, and costs nobody a log.
        member.connected(Moment(3), &own);
        member.welcomed(Moment(3), &welcome(&[(1, 0), (3, 8_000)]), &own).unwrap();
        member.frame(Moment(3), &head(1, 100, 50)).unwrap();
        let expected = Closed::Position { at: PhysicalOffset(200), expected: PhysicalOffset(150) };
        assert_eq!(member.frame(Moment(3), &head(1, 200, 50)), Err(expected));
    }

    #[test]
    fn nothing_is_promised_that_is_not_on_disk() {
        let mut follower = Follower::new(OPTIONS, BrokerId(1), Moment(0));
        assert_eq!(follower.step(Moment(0), &log(100, 90, &[(1, 0)])), Ok(Step::Wait { until: Moment(1_000) }));
        assert_eq!(follower.step(Moment(0), &log(100, 100, &[(1, 0)])), Ok(Step::Connect));
    }

    #[test]
    fn a_java_leader_has_the_greeting_for_a_report() {
        let empty = log(0, 0, &[]);
        let mut follower = follower(&empty);
        follower.answered_in_java(Moment(1), &empty);
        follower.frame(Moment(1), &head(0, 2_000, 30)).unwrap();
        assert_eq!(follower.step(Moment(1), &empty), Ok(Step::Wait { until: Moment(5_000) }));
        assert_eq!(follower.step(Moment(1), &log(2_030, 2_030, &[])), Ok(report(0, 2_030)));
    }

    #[test]
    fn a_java_leader_must_have_the_newest_bytes() {
        let own = log(7_500, 7_500, &[]);
        let greeted = || {
            let mut follower = Follower::new(OPTIONS, BrokerId(1), Moment(0));
            // Of the newest file only.
            assert_eq!(follower.connected(Moment(0), &own).end, PhysicalOffset(7_000));
            follower.answered_in_java(Moment(1), &own);
            follower
        };
        let mut follower = greeted();
        assert_eq!(follower.frame(Moment(1), &head(0, 7_000, 600)), Ok(()));
        assert_eq!(follower.step(Moment(1), &own), Ok(report(0, 7_500)));
        assert_eq!(greeted().frame(Moment(1), &head(0, 7_000, 0)), Err(Closed::Shorter { at: PhysicalOffset(7_000) }));
    }

    #[test]
    fn a_lost_link_is_made_again_at_once_then_after_growing_pauses() {
        let log = log(0, 0, &[]);
        let mut follower = follower(&log);
        let mut waits = Vec::new();
        for _ in 0..8 {
            follower.lost(Moment(0));
            waits.push(match follower.step(Moment(0), &log) {
                Ok(Step::Wait { until }) => until.0,
                _ => 0,
            });
        }
        assert_eq!(waits, [0, 100, 200, 400, 800, 1_000, 1_000, 1_000]);
        follower.leader_changed(Moment(7));
        assert_eq!(follower.step(Moment(7), &log), Ok(Step::Connect));
        follower.connected(Moment(7), &log);
        follower.answered_in_java(Moment(7), &log);
        follower.frame(Moment(7), &head(0, 0, 0)).unwrap();
        follower.lost(Moment(7));
        assert_eq!(follower.step(Moment(7), &log), Ok(Step::Connect));
    }
}
