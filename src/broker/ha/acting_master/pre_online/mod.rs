//! The pre-online phase: what a broker does before it joins its group (Java: `BrokerPreOnlineService`). Pure.
//!
//! ```text
//! master: for each other member, by id:  1007: query its log -> if it has more, fetch that -> next
//!         then lead: a new epoch starts at the end of the log, and slaves may connect
//!         for each other member, by id:  906: tell it to follow -> it connects -> its topics and groups, if newer
//!                                        -> it steps down and returns its in-flight POP messages
//!                                        -> its delay offsets, timers and consumer offsets -> next
//! slave:  906: ask the master for its HA address -> connect -> online
//! no other member, or a slave without a master: online at once
//! any failure: retry after a second, with the members known then
//! ```
//!
//! A master that was told to resync (`give-way`) leads only once it has the whole log of one slave, however long that
//! takes and however often it is restarted meanwhile.
//!
//! A master that had slaves and did not shut down gracefully does the same even without `enableSlaveActingMaster`. The
//! NameServers do not report its slaves then, but they connect to its HA port by themselves. It waits a few seconds for
//! them.
//!
//! There are two reasons for this phase. While the master was down, its slave served consumers and delivered delayed
//! messages, and the master's old offsets would repeat all of that. Also, after a power failure with ASYNC_FLUSH, a
//! master has a shorter log than the slaves that acknowledged it. If they followed at once they would be truncated, and
//! acknowledged messages would be lost, so the master follows them first. Java has no such step, and its logs diverge.

use std::collections::{BTreeMap, BTreeSet};

use super::known_slaves::SlavesFile;
use crate::broker::ha::member_group::Members;
use crate::protocol::ids::{BrokerId, Moment, PhysicalOffset};

/// A failed attempt is made again after this long.
const RETRY_MILLIS: i64 = 1_000;
/// A log that does not grow so often in a row is not waited for.
const STALLS_MAX: u32 = 3;
/// A slave is told to step back so often at most: while its master keeps failing to join, it is to serve.
const STEP_DOWNS_MAX: u32 = 10;
/// A member that was told where the log is has this long to connect; a Java slave looks every 5 s.
const LINK_TIMEOUT_MILLIS: i64 = 10_000;

/// A master that comes back waits this long for the slaves it had; they try to reach it once a second.
pub const SLAVE_WAIT_MILLIS: i64 = 5_000;

/// How a master that gives way is freed of a slave that does not come back.
const CHANGE_SOURCE_HINT: &str =
    "To copy another slave instead, touch give-way in storePathRootDir again and restart this broker";

/// Whom a master waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwaitedSlaves {
    /// The slaves that it had.
    pub slaves: SlavesFile,
    /// No NameServer says who is in the group: only who comes by itself is known.
    pub without_member_group: bool,
}

/// A question to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreOnlineQuery {
    /// 1007: a master asks how long the log is.
    Log,
    /// 906: a master tells a slave where it is, a slave asks its master.
    Exchange,
    /// 21.
    Topics,
    /// 201.
    Groups,
    /// Ours: a slave is to stop acting, and to say which popped messages are in flight.
    StepBack,
    /// 45.
    DelayOffsets,
    /// 60.
    Timers,
    /// 43.
    ConsumerOffsets,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Ask a member; [`PreOnline::on_response`] follows.
    Query {
        /// Its id.
        member: BrokerId,
        /// Where it is.
        address: String,
        /// What.
        query: PreOnlineQuery,
    },
    /// Wait for an event, or until then.
    Wait {
        /// When to look again; `None` when only an event helps.
        until: Option<Moment>,
        /// What for.
        waits_for: String,
    },
    /// Begin an epoch of its own; [`PreOnline::on_started_leading`] follows.
    Lead,
    /// Take part.
    Online,
}

/// How far it is with one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    CompareLog,
    /// The log grows to `until`; it had `end` at `since`.
    CatchUp {
        until: PhysicalOffset,
        end: PhysicalOffset,
        since: Moment,
    },
    ExchangeHaInfo,
    AwaitLink {
        since: Moment,
    },
    Topics,
    Groups,
    StepDown,
    DelayOffsets,
    Timers,
    ConsumerOffsets,
}

/// The way of one broker into its group.
#[derive(Debug)]
pub struct PreOnline {
    own_id: BrokerId,
    awaited: AwaitedSlaves,
    /// Slaves that have come by themselves, and where they take requests.
    on_handshake: BTreeMap<BrokerId, String>,
    /// Until when it waits for slaves that nobody names.
    slave_wait_deadline: Option<Moment>,
    /// Members whose log is not longer.
    compared: BTreeSet<BrokerId>,
    /// Whether it has begun an epoch, or is about to; a slave never does.
    leading: Option<bool>,
    /// Members whose offsets are here.
    done: BTreeSet<BrokerId>,
    current: Option<(BrokerId, Stage)>,
    is_query_in_flight: bool,
    /// Whether the log has timers, of which a slave may have delivered some.
    pub(super) has_timers: bool,
    /// Its log may be shorter than it was.
    pub(super) has_lost_power: bool,
    retry_at: Moment,
    failure: Option<String>,
    /// Who has failed so far, and who did last.
    failed: BTreeSet<BrokerId>,
    failed_last: Option<BrokerId>,
    /// How often in a row the log of a member did not grow.
    stalls: BTreeMap<BrokerId, u32>,
    /// How often each was told to step back.
    step_downs: BTreeMap<BrokerId, u32>,
}

impl PreOnline {
    /// The first step of the broker with this id.
    #[must_use]
    pub fn new(own_id: BrokerId, awaited: AwaitedSlaves) -> PreOnline {
        PreOnline {
            own_id,
            awaited,
            on_handshake: BTreeMap::new(),
            slave_wait_deadline: None,
            compared: BTreeSet::new(),
            leading: None,
            done: BTreeSet::new(),
            current: None,
            is_query_in_flight: false,
            has_timers: false,
            has_lost_power: false,
            retry_at: Moment(i64::MIN),
            failure: None,
            failed: BTreeSet::new(),
            failed_last: None,
            stalls: BTreeMap::new(),
            step_downs: BTreeMap::new(),
        }
    }

    /// A slave has come to the port for the log, and may be asked at this address; without one it has nothing to give.
    pub fn on_handshake(&mut self, slave: BrokerId, address: Option<String>) {
        match address {
            Some(address) => drop(self.on_handshake.insert(slave, address)),
            None => drop(self.awaited.slaves.ids.remove(&slave)),
        }
    }

    /// The slaves that it has compared its log with.
    #[must_use]
    pub fn compared_slaves(&self) -> &BTreeSet<BrokerId> {
        &self.compared
    }

    /// What to do now; `end` is that of the log, `linked` whether the log flows between this broker and that member.
    pub fn step(
        &mut self,
        now: Moment,
        members: Option<&Members>,
        end: PhysicalOffset,
        linked: impl Fn(BrokerId, &str) -> bool,
    ) -> Step {
        if members.is_none() && !self.awaited.without_member_group {
            return self.wait(None, "a NameServer that says who is in the group");
        }
        let until = *self.slave_wait_deadline.get_or_insert(now.plus(SLAVE_WAIT_MILLIS));
        let members = &self.known_members(now >= until, members);
        if let Some((member, Stage::CatchUp { until, .. })) = self.current
            && end >= until
        {
            self.mark_caught_up(member);
            self.current = None;
        }
        let Some((member, address)) = self.next_member(members) else { return self.step_after_last_member(now, until) };
        let member_name = describe_member(member, address);
        if self.is_query_in_flight {
            return self.wait(None, &format!("an answer of {member_name}"));
        }
        if now < self.retry_at {
            return self.wait(Some(self.retry_at), &member_name);
        }
        let first = match (self.is_comparing_logs(), self.awaited.without_member_group) {
            (true, _) => Stage::CompareLog,
            (false, false) => Stage::ExchangeHaInfo,
            // Who comes by itself needs not be told where the log is.
            (false, true) => Stage::Topics,
        };
        let stage = self.current.filter(|(current, _)| *current == member).map_or(first, |(_, stage)| stage);
        self.step_with_member(now, (member, address), stage, end, linked(member, address))
    }

    /// The next step with one member.
    fn step_with_member(
        &mut self,
        now: Moment,
        (member, address): (BrokerId, &str),
        stage: Stage,
        end: PhysicalOffset,
        is_linked: bool,
    ) -> Step {
        let member_name = describe_member(member, address);
        let stage = match stage {
            Stage::CatchUp { until, end: previous_end, since }
                if end > previous_end || now.since(since) < LINK_TIMEOUT_MILLIS =>
            {
                let since = if end > previous_end { now } else { since };
                if end > previous_end && previous_end.0 >= 0 {
                    self.stalls.remove(&member);
                }
                if end.0 > 0 {
                    self.choose_resync_source(member);
                }
                self.current = Some((member, Stage::CatchUp { until, end, since }));
                let waits_for = format!("what {member_name} has and this log has not, {} bytes", until - end);
                return self.wait(Some(since.plus(LINK_TIMEOUT_MILLIS)), &waits_for);
            }
            Stage::CatchUp { .. } => {
                self.on_stall(member);
                self.fail(now, format!("the log does not grow for {} s", LINK_TIMEOUT_MILLIS / 1_000));
                return self.wait(Some(self.retry_at), &member_name);
            }
            Stage::AwaitLink { .. } if is_linked => match self.own_id {
                BrokerId::MASTER => Stage::Topics,
                _ => return Step::Online,
            },
            Stage::AwaitLink { since } if now.since(since) >= LINK_TIMEOUT_MILLIS => {
                self.fail(now, format!("the log does not flow after {} s", LINK_TIMEOUT_MILLIS / 1_000));
                return self.wait(Some(self.retry_at), &member_name);
            }
            Stage::AwaitLink { since } => {
                let waits_for = format!("the log to flow between this broker and {member_name}");
                return self.wait(Some(since.plus(LINK_TIMEOUT_MILLIS)), &waits_for);
            }
            stage => stage,
        };
        self.current = Some((member, stage));
        self.is_query_in_flight = true;
        let query = match stage {
            Stage::CompareLog | Stage::CatchUp { .. } => PreOnlineQuery::Log,
            Stage::Topics => PreOnlineQuery::Topics,
            Stage::Groups => PreOnlineQuery::Groups,
            Stage::StepDown => PreOnlineQuery::StepBack,
            Stage::DelayOffsets => PreOnlineQuery::DelayOffsets,
            Stage::Timers => PreOnlineQuery::Timers,
            Stage::ConsumerOffsets => PreOnlineQuery::ConsumerOffsets,
            Stage::ExchangeHaInfo | Stage::AwaitLink { .. } => PreOnlineQuery::Exchange,
        };
        Step::Query { member, address: address.to_owned(), query }
    }

    /// Those that NameServers name, and those that have come by themselves. Of these one that has gone again may have gone for ever.
    fn known_members(&mut self, is_past_deadline: bool, reported: Option<&Members>) -> Members {
        let reported = reported.cloned().unwrap_or_default().0;
        if is_past_deadline && !self.is_query_in_flight {
            let SlavesFile { needs_resync: gives_way, source, .. } = self.awaited.slaves;
            let may_be_source = |slave: BrokerId| gives_way && source.is_none_or(|source| source == slave);
            self.on_handshake.retain(|slave, _| {
                reported.contains_key(slave) || !self.failed.contains(slave) || may_be_source(*slave)
            });
        }
        let mut members = self.on_handshake.clone();
        members.extend(reported);
        Members(members)
    }

    /// What a member has more does not come: its log begins behind the end of this one, perhaps. It gives up nothing that this master has not.
    fn on_stall(&mut self, member: BrokerId) {
        let stalls = self.stalls.entry(member).or_default();
        *stalls += 1;
        if *stalls < STALLS_MAX {
            return;
        }
        self.stalls.remove(&member);
        if self.awaited.slaves.needs_resync {
            tracing::warn!(
                member = member.0,
                "the log of a slave, which counts, cannot be fetched; trying on. {CHANGE_SOURCE_HINT}"
            );
        } else {
            tracing::warn!(
                member = member.0,
                "what a slave has more cannot be fetched, this master goes on without it"
            );
            self.compared.insert(member);
        }
    }

    /// The log has all that this member has.
    fn mark_caught_up(&mut self, member: BrokerId) {
        self.choose_resync_source(member);
        self.compared.insert(member);
    }

    /// The log has something of this member: of a master that gives way it is that member's or none.
    fn choose_resync_source(&mut self, member: BrokerId) {
        if self.awaited.slaves.needs_resync {
            self.awaited.slaves.source.get_or_insert(member);
        }
    }

    /// Whose log a master that gives way has begun to copy.
    #[must_use]
    pub fn resync_source(&self) -> Option<BrokerId> {
        self.awaited.slaves.source
    }

    /// Whether this master can do nothing without something in the log of the member that it asks.
    #[must_use]
    pub fn needs_source_log(&self) -> bool {
        let SlavesFile { needs_resync: gives_way, source, .. } = self.awaited.slaves;
        let may_be_source = |member: BrokerId| source.is_none_or(|source| source == member);
        gives_way && self.is_comparing_logs() && self.current.is_some_and(|(member, _)| may_be_source(member))
    }

    /// The member has answered, or not; [`PreOnlineQuery::Log`] with the end of its log when this one is to grow to there.
    pub fn on_response(&mut self, now: Moment, result: Result<Option<PhysicalOffset>, String>) {
        self.is_query_in_flight = false;
        let Some((member, stage)) = self.current else { return };
        match (result, stage) {
            (Err(reason), _) => {
                if self.needs_source_log() && self.failure.as_ref() != Some(&reason) {
                    tracing::warn!(member = member.0, reason, "this master gives way, and cannot copy a slave");
                }
                self.fail(now, reason);
            }
            (Ok(Some(until)), Stage::CompareLog) => {
                self.current = Some((member, Stage::CatchUp { until, end: PhysicalOffset(-1), since: now }));
            }
            (Ok(_), Stage::CompareLog | Stage::CatchUp { .. }) => {
                self.mark_caught_up(member);
                self.current = None;
                self.failure = None;
            }
            (Ok(_), Stage::ExchangeHaInfo | Stage::AwaitLink { .. }) => {
                self.current = Some((member, Stage::AwaitLink { since: now }));
            }
            (Ok(_), Stage::Topics) => self.current = Some((member, Stage::Groups)),
            // Without NameServers that name the members nobody acts.
            (Ok(_), Stage::Groups)
                if !self.awaited.without_member_group && self.step_downs.get(&member) != Some(&STEP_DOWNS_MAX) =>
            {
                *self.step_downs.entry(member).or_default() += 1;
                self.current = Some((member, Stage::StepDown));
            }
            (Ok(_), Stage::Groups | Stage::StepDown) => self.current = Some((member, Stage::DelayOffsets)),
            (Ok(_), Stage::DelayOffsets) if self.has_timers => self.current = Some((member, Stage::Timers)),
            (Ok(_), Stage::DelayOffsets | Stage::Timers) => self.current = Some((member, Stage::ConsumerOffsets)),
            (Ok(_), Stage::ConsumerOffsets) => {
                self.done.insert(member);
                self.current = None;
                self.failure = None;
            }
        }
    }

    /// Its epoch is on disk, and the log takes messages.
    pub fn on_started_leading(&mut self) {
        self.leading = Some(true);
    }

    /// Whether it has said [`Step::Lead`], and [`PreOnline::on_started_leading`] is still to come.
    #[must_use]
    pub fn is_about_to_lead(&self) -> bool {
        self.leading == Some(false)
    }

    /// Whether followers may be let in: what they have and this log has not is here.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        self.leading == Some(true)
    }

    /// Whether it still compares logs.
    fn is_comparing_logs(&self) -> bool {
        self.own_id == BrokerId::MASTER && self.leading.is_none()
    }

    fn step_after_last_member(&mut self, now: Moment, until: Moment) -> Step {
        if self.own_id != BrokerId::MASTER || self.leading == Some(true) {
            return Step::Online;
        }
        if self.leading.is_none() {
            let SlavesFile { ids, needs_resync: gives_way, source } = &self.awaited.slaves;
            match source {
                None if *gives_way => return self.wait(None, "a slave whose copy of the log counts"),
                Some(source) if !self.compared.contains(source) => {
                    return self
                        .wait(None, &format!("broker {source}, whose log it has begun to copy. {CHANGE_SOURCE_HINT}"));
                }
                _ => {}
            }
            if let Some(slave) = ids.difference(&self.compared).next().filter(|_| now < until) {
                return self.wait(Some(until), &format!("broker {slave}, which followed this master before"));
            }
            self.leading = Some(false);
            return Step::Lead;
        }
        self.wait(None, "its epoch on disk")
    }

    /// Whom to turn to: a master to each of the others, a slave to its master.
    fn next_member<'a>(&self, members: &'a Members) -> Option<(BrokerId, &'a str)> {
        if self.leading == Some(false) {
            return None;
        }
        let finished = if self.is_comparing_logs() { &self.compared } else { &self.done };
        let mut others = members.0.iter().filter(|(id, _)| **id != self.own_id && !finished.contains(id));
        let found = match self.own_id {
            // Whoever has a log will do: one that has none, or has gone, holds up nobody.
            BrokerId::MASTER if self.awaited.slaves.needs_resync => {
                others.clone().find(|(id, _)| Some(**id) > self.failed_last).or_else(|| others.next())
            }
            BrokerId::MASTER => others.next(),
            _ => others.find(|(id, _)| **id == BrokerId::MASTER),
        };
        found.map(|(id, address)| (*id, address.as_str()))
    }

    fn fail(&mut self, now: Moment, reason: String) {
        self.failed_last = self.current.take().map(|(member, _)| member);
        self.failed.extend(self.failed_last);
        self.retry_at = now.plus(RETRY_MILLIS);
        self.failure = Some(reason);
    }

    fn wait(&self, until: Option<Moment>, waits_for: &str) -> Step {
        let failure = self.failure.as_deref().map(|failure| format!(" ({failure})")).unwrap_or_default();
        Step::Wait { until, waits_for: format!("{waits_for}{failure}") }
    }
}

fn describe_member(member: BrokerId, address: &str) -> String {
    format!("broker {member} at {address}")
}

#[cfg(test)]
mod tests;
