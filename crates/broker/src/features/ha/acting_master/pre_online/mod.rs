//! The pre-online phase: the steps that a broker takes before it joins its group (Java: `BrokerPreOnlineService`). This
//! state machine does no I/O.
//!
//! A master takes these steps:
//! 1. It queries the log of each other member, in id order (request code 1007), and fetches any part that its own log
//!    lacks.
//! 2. It begins to lead: a new epoch starts at the end of the log, and slaves may connect.
//! 3. It sends its HA address to each other member (906) and waits for that member to connect. It fetches the member's
//!    topics and groups if they are newer, asks the member to step down and return its in-flight POP messages, and
//!    fetches the member's delay offsets, timer checkpoint and consumer offsets.
//!
//! A slave requests its master's HA address (906), connects, and goes online. A broker without other members, or a
//! slave without a master, goes online at once. After any failure, the broker retries a second later with the members
//! known then.
//!
//! An operator can make a master resync, that is, discard its log and replicate that of a slave, by creating the file
//! `give-way` in `storePathRootDir`. That slave is called the source. The master then leads only once it has the
//! source's whole log, however long that takes and however often it is restarted meanwhile.
//!
//! A master whose slaves serve reads, or that had slaves and did not stop gracefully, goes through this phase even without
//! `enableSlaveActingMaster`. Its slaves then connect to its HA port by themselves, or else the container looks them up.
//! The master waits a few seconds for them. If it has lost power, and its sends need a slave, only that slave
//! may have what was acknowledged. It then waits until each has responded, or an operator has made it forget them. Every
//! master waits in that way for a slave that has reported a longer log.
//!
//! There are two reasons for this phase. While the master was down, its slave served consumers and delivered delayed
//! messages, and the master's old offsets would repeat all of that. Also, after a power failure with ASYNC_FLUSH, a
//! master may have a shorter log than its slaves. If they replicated from it at once, their logs would be truncated and
//! acknowledged messages lost, so the master replicates from them first. Java has no such step, and its logs diverge.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_replication::slaves_file::{Restore, SlavesFile};

use crate::features::ha::member_group::Members;

/// The delay before a failed attempt is retried.
const RETRY_MILLIS: i64 = 1_000;
/// A catch-up, in which the master fetches log data from a member, has stalled if it makes no progress for this long.
const STALL_MILLIS: i64 = LINK_TIMEOUT_MILLIS;
/// After this many consecutive stalls of the catch-up with a member, a restored master leaves the choice of a log to an
/// operator.
const STALLS_MAX: u32 = 3;
/// Maximum number of step-down requests to one slave. Each request pauses the slave, so without a limit a master that
/// repeatedly fails to come online would keep the slave from serving.
const STEP_DOWNS_MAX: u32 = 10;
/// How long a member may take to connect once it knows the HA address (a Java slave tries every 5 s).
const LINK_TIMEOUT_MILLIS: i64 = 10_000;

/// How long a restarted master waits for previous slaves that it can do without. They try to connect once a second.
pub(crate) const SLAVE_WAIT_MILLIS: i64 = 5_000;

/// Advice for the operator of a resyncing master whose source slave does not return.
const CHANGE_SOURCE_HINT: &str =
    "To resync from another slave instead, touch give-way in storePathRootDir again and restart this broker";

/// The slaves that a starting master waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwaitedSlaves {
    /// The master's previous slaves, from the `slaves` file.
    pub slaves: SlavesFile,
    /// Whether the NameServers do not report the group's members, so that the master only learns of slaves that connect
    /// to it.
    pub lacks_namesrv_member_list: bool,
}

/// A request that a pre-online broker sends to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreOnlineQuery {
    /// GET_BROKER_EPOCH_CACHE (1007): a master fetches the epochs and the end of a slave's log.
    LogEpochs,
    /// EXCHANGE_BROKER_HA_INFO (906): a master sends its HA address to a slave, or a slave requests it from its master.
    ExchangeHaInfo,
    /// GET_ALL_TOPIC_CONFIG (21).
    Topics,
    /// GET_ALL_SUBSCRIPTIONGROUP_CONFIG (201).
    Groups,
    /// STEP_DOWN (mqcontainer only): the slave stops acting as master and returns its in-flight POP messages.
    StepDown,
    /// GET_ALL_DELAY_OFFSET (45).
    DelayOffsets,
    /// GET_TIMER_CHECK_POINT (60).
    Timers,
    /// GET_ALL_CONSUMER_OFFSET (43).
    ConsumerOffsets,
}

impl PreOnlineQuery {
    /// Returns whether the response holds a table that may be large.
    pub(crate) fn fetches_table(self) -> bool {
        matches!(self, PreOnlineQuery::Topics | PreOnlineQuery::Groups | PreOnlineQuery::ConsumerOffsets)
    }
}

/// The next step that the broker must take in the pre-online phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send a request to a member, and pass the result to [`PreOnline::on_response`].
    Query {
        /// The member's broker id.
        member: BrokerId,
        /// The member's request address.
        address: String,
        /// The request to send.
        query: PreOnlineQuery,
    },
    /// Wait for an event or a timeout.
    Wait {
        /// When to take the next step, or `None` to wait for an event only.
        until: Option<Moment>,
        /// A description of what the broker waits for, shown to operators.
        waits_for: String,
    },
    /// Start a new epoch, and call `PreOnline::on_started_leading` once it is saved.
    Lead,
    /// End the pre-online phase and go online.
    Online,
}

/// The stage of the exchange with one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    CompareLog,
    /// The local log is catching up to the offset `target`. `previous_end` is its end at the previous step, or -1
    /// before the first step, and `since` is the time at which it last grew.
    CatchUp {
        target: PhysicalOffset,
        previous_end: PhysicalOffset,
        since: Moment,
    },
    ExchangeHaInfo,
    /// Waiting, from the time `since`, for the replication link to the member to open.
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

/// The state of the epoch that a master starts when it begins to lead. On a slave it stays `NotStarted`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewEpoch {
    NotStarted,
    Starting,
    Saved,
}

/// The state machine of one broker's pre-online phase.
#[derive(Debug)]
pub struct PreOnline {
    own_id: BrokerId,
    awaited: AwaitedSlaves,
    /// The slaves that have connected to the HA port, with their request addresses.
    connected_slaves: BTreeMap<BrokerId, String>,
    /// When the master stops waiting for previous slaves that have not connected and that no NameServer reports.
    slave_wait_deadline: Option<Moment>,
    /// The members from whose logs there is nothing more to fetch.
    compared_members: BTreeSet<BrokerId>,
    /// The ends of the logs that are known to be longer than the local one.
    longer_logs: BTreeMap<BrokerId, PhysicalOffset>,
    new_epoch: NewEpoch,
    /// The members whose metadata and offsets have been merged.
    merged_members: BTreeSet<BrokerId>,
    /// The members that cannot replicate, because the master has deleted the part of its log that they need next.
    members_behind_retention: BTreeSet<BrokerId>,
    /// The member that is being contacted, and how far the exchange with it has come.
    current_exchange: Option<(BrokerId, Stage)>,
    is_query_in_flight: bool,
    /// Whether the log contains timer messages, some of which a slave may have delivered.
    pub(crate) has_timers: bool,
    /// Whether the master lost power, so that its log may be shorter than before.
    pub(crate) has_lost_power: bool,
    /// Whether the master acknowledges a message only when a slave has it.
    pub(crate) do_sends_need_slave: bool,
    /// Whether the store cannot be promoted until damaged records are repaired.
    awaits_repair: bool,
    retry_at: Moment,
    last_failure: Option<String>,
    /// The members with which an attempt has failed. `last_failed_member` is the most recent of them.
    failed_members: BTreeSet<BrokerId>,
    last_failed_member: Option<BrokerId>,
    /// The number of consecutive stalls of the catch-up with each member.
    stall_counts: BTreeMap<BrokerId, u32>,
    /// The number of step-down requests sent to each member.
    step_down_counts: BTreeMap<BrokerId, u32>,
}

impl PreOnline {
    /// Starts the pre-online phase of the broker with the id `own_id`.
    #[must_use]
    pub fn new(own_id: BrokerId, awaited: AwaitedSlaves) -> PreOnline {
        PreOnline {
            own_id,
            awaited,
            connected_slaves: BTreeMap::new(),
            slave_wait_deadline: None,
            compared_members: BTreeSet::new(),
            longer_logs: BTreeMap::new(),
            new_epoch: NewEpoch::NotStarted,
            merged_members: BTreeSet::new(),
            members_behind_retention: BTreeSet::new(),
            current_exchange: None,
            is_query_in_flight: false,
            has_timers: false,
            has_lost_power: false,
            do_sends_need_slave: false,
            awaits_repair: false,
            retry_at: Moment(i64::MIN),
            last_failure: None,
            failed_members: BTreeSet::new(),
            last_failed_member: None,
            stall_counts: BTreeMap::new(),
            step_down_counts: BTreeMap::new(),
        }
    }

    /// Records a slave that connected to the HA port and accepts requests at `address`. A slave without an address
    /// cannot be queried and is no longer awaited.
    pub(crate) fn on_slave_connected(&mut self, slave: BrokerId, address: Option<String>) {
        match address {
            Some(address) => drop(self.connected_slaves.insert(slave, address)),
            None => drop(self.awaited.slaves.ids.remove(&slave)),
        }
    }

    /// Stops waiting for a slave that an operator has given up.
    pub(crate) fn forget_slave(&mut self, slave: BrokerId) {
        self.awaited.slaves.ids.remove(&slave);
        self.connected_slaves.remove(&slave);
        self.longer_logs.remove(&slave);
        self.current_exchange.take_if(|(member, _)| *member == slave);
    }

    /// Returns the slaves without whose logs this master must not lead, because they would give up what it has lost.
    /// That excludes a restored master, for which slaves keep their logs, and a resync, which has its own source.
    pub(crate) fn required_slaves(&self) -> impl Iterator<Item = BrokerId> {
        let SlavesFile { ids, needs_resync, .. } = &self.awaited.slaves;
        let may_lack_acknowledged = self.has_lost_power && self.do_sends_need_slave;
        let slaves = self.longer_logs.keys().chain(ids.iter().filter(move |_| may_lack_acknowledged));
        let are_required = !needs_resync && !self.is_restored() && self.is_comparing_logs();
        slaves.copied().filter(move |slave| are_required && !self.compared_members.contains(slave))
    }

    fn is_restored(&self) -> bool {
        self.awaited.slaves.restore == Some(Restore::Pending)
    }

    /// Treats registered slaves like connected ones, because they may not know this master's address.
    pub(crate) fn on_slaves_found(&mut self, Members(slaves): Members) {
        for (slave, address) in slaves {
            self.connected_slaves.entry(slave).or_insert(address);
        }
    }

    /// Sets whether the store awaits a repair. The wait for previous slaves starts anew at its end, because the repair
    /// can find a returning slave before this phase does.
    pub(crate) fn set_awaits_repair(&mut self, awaits_repair: bool) {
        if std::mem::replace(&mut self.awaits_repair, awaits_repair) && !awaits_repair {
            self.slave_wait_deadline = None;
        }
    }

    /// Records that a member is behind this master's retention, so that no replication link to it will open.
    pub(crate) fn on_member_behind_retention(&mut self, member: BrokerId) {
        self.members_behind_retention.insert(member);
    }

    /// Leaves out the metadata and offsets of a member, because they belong to another log than the master's.
    pub(crate) fn skip_merge(&mut self, member: BrokerId) {
        self.merged_members.insert(member);
    }

    pub(crate) fn queried_member(&self) -> Option<BrokerId> {
        self.current_exchange.map(|(member, _)| member)
    }

    /// Returns the slaves whose logs the master has compared with its own.
    #[must_use]
    pub(crate) fn compared_slaves(&self) -> &BTreeSet<BrokerId> {
        &self.compared_members
    }

    /// Returns the next step. `members` is the group as the NameServers report it, or `None` if they have not. `end` is
    /// the end of the local log, and `has_link_to` returns whether a replication link to the given member is open.
    pub fn step(
        &mut self,
        now: Moment,
        members: Option<&Members>,
        end: PhysicalOffset,
        has_link_to: impl Fn(BrokerId, &str) -> bool,
    ) -> Step {
        if members.is_none() && !self.awaited.lacks_namesrv_member_list {
            return self.wait_step(None, "a NameServer to report the members of the group");
        }
        self.longer_logs.retain(|_, member_end| *member_end > end);
        let slave_wait_deadline = *self.slave_wait_deadline.get_or_insert(now.plus(SLAVE_WAIT_MILLIS));
        let members = &self.prune_and_list_members(now >= slave_wait_deadline, members);
        if let Some((member, Stage::CatchUp { target, .. })) = self.current_exchange
            && end >= target
        {
            self.mark_caught_up(member);
            self.current_exchange = None;
        }
        let Some((member, address)) = self.next_member(members) else {
            return self.step_after_last_member(now, slave_wait_deadline);
        };
        let member_name = describe_member(member, address);
        if self.is_query_in_flight {
            return self.wait_step(None, &format!("a response from {member_name}"));
        }
        if now < self.retry_at {
            return self.wait_step(Some(self.retry_at), &member_name);
        }
        let first_stage = match (self.is_comparing_logs(), self.awaited.lacks_namesrv_member_list) {
            (true, _) => Stage::CompareLog,
            (false, false) => Stage::ExchangeHaInfo,
            // A slave that connected by itself already knows the HA address.
            (false, true) => Stage::Topics,
        };
        let stage =
            self.current_exchange.filter(|(current, _)| *current == member).map_or(first_stage, |(_, stage)| stage);
        self.step_with_member(now, (member, address), stage, end, has_link_to(member, address))
    }

    /// Returns the next step of the exchange with one member.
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
            Stage::CatchUp { target, previous_end, since } if end > previous_end || now.since(since) < STALL_MILLIS => {
                let since = if end > previous_end { now } else { since };
                if end > previous_end && previous_end.0 >= 0 {
                    self.stall_counts.remove(&member);
                }
                if end.0 > 0 {
                    self.choose_resync_source(member);
                }
                self.current_exchange = Some((member, Stage::CatchUp { target, previous_end: end, since }));
                let waits_for =
                    format!("the missing part of the commit log from {member_name}, {} bytes", target - end);
                return self.wait_step(Some(since.plus(STALL_MILLIS)), &waits_for);
            }
            Stage::CatchUp { .. } => {
                self.on_stall(member);
                self.record_failure(now, format!("replication made no progress for {} s", STALL_MILLIS / 1_000));
                return self.wait_step(Some(self.retry_at), &member_name);
            }
            Stage::AwaitLink { .. } if is_linked || self.members_behind_retention.contains(&member) => {
                match self.own_id {
                    BrokerId::MASTER => Stage::Topics,
                    _ => return Step::Online,
                }
            }
            Stage::AwaitLink { since } if now.since(since) >= LINK_TIMEOUT_MILLIS => {
                self.record_failure(now, format!("no replication link after {} s", LINK_TIMEOUT_MILLIS / 1_000));
                return self.wait_step(Some(self.retry_at), &member_name);
            }
            Stage::AwaitLink { since } => {
                let waits_for = format!("a replication link between this broker and {member_name}");
                return self.wait_step(Some(since.plus(LINK_TIMEOUT_MILLIS)), &waits_for);
            }
            stage => stage,
        };
        self.current_exchange = Some((member, stage));
        self.is_query_in_flight = true;
        let query = match stage {
            Stage::CompareLog | Stage::CatchUp { .. } => PreOnlineQuery::LogEpochs,
            Stage::Topics => PreOnlineQuery::Topics,
            Stage::Groups => PreOnlineQuery::Groups,
            Stage::StepDown => PreOnlineQuery::StepDown,
            Stage::DelayOffsets => PreOnlineQuery::DelayOffsets,
            Stage::Timers => PreOnlineQuery::Timers,
            Stage::ConsumerOffsets => PreOnlineQuery::ConsumerOffsets,
            Stage::ExchangeHaInfo | Stage::AwaitLink { .. } => PreOnlineQuery::ExchangeHaInfo,
        };
        Step::Query { member, address: address.to_owned(), query }
    }

    /// Returns the members that the NameServers report, plus the slaves that connected by themselves. After
    /// `slave_wait_deadline`, a slave that no NameServer reports is dropped once an exchange with it has failed,
    /// because it may never return. The slave is kept if it is required, or is or may become the source of a resync.
    fn prune_and_list_members(&mut self, is_past_deadline: bool, reported: Option<&Members>) -> Members {
        let reported = reported.cloned().unwrap_or_default().0;
        if is_past_deadline && !self.is_query_in_flight {
            let SlavesFile { needs_resync, resync_source, .. } = self.awaited.slaves;
            let may_be_source = |slave: BrokerId| needs_resync && resync_source.is_none_or(|source| source == slave);
            let required = BTreeSet::from_iter(self.required_slaves());
            self.connected_slaves.retain(|slave, _| {
                let is_needed = required.contains(slave) || may_be_source(*slave);
                reported.contains_key(slave) || !self.failed_members.contains(slave) || is_needed
            });
        }
        let mut members = self.connected_slaves.clone();
        members.extend(reported);
        Members(members)
    }

    /// Counts a stalled catch-up. One stalls, for example, if the member's log starts after the end of the local log.
    /// Only a restored master stops trying, because the member then keeps its log and the master refuses clients.
    fn on_stall(&mut self, member: BrokerId) {
        let stalls = self.stall_counts.entry(member).or_default();
        *stalls += 1;
        if *stalls < STALLS_MAX {
            return;
        }
        self.stall_counts.remove(&member);
        if self.awaited.slaves.needs_resync {
            tracing::warn!(
                member = member.0,
                "cannot fetch the commit log of the slave that this master resyncs from; retrying. {CHANGE_SOURCE_HINT}"
            );
        } else if self.is_restored() {
            tracing::warn!(
                member = member.0,
                "cannot fetch the part of the commit log that only a slave has; this master stops trying"
            );
            self.compared_members.insert(member);
        } else {
            tracing::warn!(
                member = member.0,
                "cannot fetch the part of the commit log that only a slave has; retrying"
            );
        }
    }

    /// Records that the local log contains everything in this member's log.
    fn mark_caught_up(&mut self, member: BrokerId) {
        self.choose_resync_source(member);
        self.compared_members.insert(member);
    }

    /// Makes this member the source of a pending resync, unless there is one already. Once the log holds bytes from one
    /// member, the rest must come from the same member.
    fn choose_resync_source(&mut self, member: BrokerId) {
        if self.awaited.slaves.needs_resync {
            self.awaited.slaves.resync_source.get_or_insert(member);
        }
    }

    /// Returns the slave from which a resyncing master has begun to replicate.
    #[must_use]
    pub(crate) fn resync_source(&self) -> Option<BrokerId> {
        self.awaited.slaves.resync_source
    }

    /// Returns whether this master is resyncing and the member being queried is, or may become, its source. An empty
    /// log on that member is then an error.
    #[must_use]
    pub(crate) fn requires_nonempty_peer_log(&self) -> bool {
        let SlavesFile { needs_resync, resync_source, .. } = self.awaited.slaves;
        let may_be_source = |member: BrokerId| resync_source.is_none_or(|source| source == member);
        needs_resync
            && self.is_comparing_logs()
            && self.current_exchange.is_some_and(|(member, _)| may_be_source(member))
    }

    /// Handles the result of the last query. For [`PreOnlineQuery::LogEpochs`], `Ok(Some(end))` means that the local
    /// log must catch up to `end`.
    pub fn on_response(&mut self, now: Moment, result: Result<Option<PhysicalOffset>, String>) {
        self.is_query_in_flight = false;
        let Some((member, stage)) = self.current_exchange else { return };
        match (result, stage) {
            (Err(reason), _) => {
                if self.requires_nonempty_peer_log() && self.last_failure.as_ref() != Some(&reason) {
                    tracing::warn!(
                        member = member.0,
                        reason,
                        "this master must resync but cannot replicate from a slave; retrying"
                    );
                }
                self.record_failure(now, reason);
            }
            (Ok(Some(target)), Stage::CompareLog) => {
                self.longer_logs.insert(member, target);
                self.current_exchange =
                    Some((member, Stage::CatchUp { target, previous_end: PhysicalOffset(-1), since: now }));
            }
            (Ok(_), Stage::CompareLog | Stage::CatchUp { .. }) => {
                self.mark_caught_up(member);
                self.current_exchange = None;
                self.last_failure = None;
            }
            (Ok(_), Stage::ExchangeHaInfo | Stage::AwaitLink { .. }) => {
                self.current_exchange = Some((member, Stage::AwaitLink { since: now }));
            }
            (Ok(_), Stage::Topics) => self.current_exchange = Some((member, Stage::Groups)),
            // If the NameServers do not report the members, no slave is an acting master, so none has to step down.
            (Ok(_), Stage::Groups)
                if !self.awaited.lacks_namesrv_member_list
                    && self.step_down_counts.get(&member) != Some(&STEP_DOWNS_MAX) =>
            {
                *self.step_down_counts.entry(member).or_default() += 1;
                self.current_exchange = Some((member, Stage::StepDown));
            }
            (Ok(_), Stage::Groups | Stage::StepDown) => self.current_exchange = Some((member, Stage::DelayOffsets)),
            (Ok(_), Stage::DelayOffsets) if self.has_timers => self.current_exchange = Some((member, Stage::Timers)),
            (Ok(_), Stage::DelayOffsets | Stage::Timers) => {
                self.current_exchange = Some((member, Stage::ConsumerOffsets))
            }
            (Ok(_), Stage::ConsumerOffsets) => {
                self.merged_members.insert(member);
                self.current_exchange = None;
                self.last_failure = None;
            }
        }
    }

    /// Records that the master's new epoch is on disk and that its log accepts messages.
    pub(crate) fn on_started_leading(&mut self) {
        self.new_epoch = NewEpoch::Saved;
    }

    /// Returns whether [`Step::Lead`] was returned and [`PreOnline::on_started_leading`] has not been called yet.
    #[must_use]
    pub(crate) fn is_about_to_lead(&self) -> bool {
        self.new_epoch == NewEpoch::Starting
    }

    /// Returns whether the master leads. By then it has fetched, or given up on, the log data that only its slaves had,
    /// so they may replicate from it.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        self.new_epoch == NewEpoch::Saved
    }

    /// Returns whether this is a master that is still comparing its log with those of its slaves.
    fn is_comparing_logs(&self) -> bool {
        self.own_id == BrokerId::MASTER && self.new_epoch == NewEpoch::NotStarted
    }

    /// Returns the next step when there is no member to contact: wait for missing slaves, begin to lead, or go online.
    fn step_after_last_member(&mut self, now: Moment, slave_wait_deadline: Moment) -> Step {
        if self.own_id != BrokerId::MASTER || self.new_epoch == NewEpoch::Saved {
            return Step::Online;
        }
        if self.new_epoch == NewEpoch::NotStarted {
            let SlavesFile { ids, needs_resync, resync_source, .. } = &self.awaited.slaves;
            match resync_source {
                None if *needs_resync => return self.wait_step(None, "a slave to resync the commit log from"),
                Some(source) if !self.compared_members.contains(source) => {
                    return self.wait_step(
                        None,
                        &format!("broker {source}, from which it has begun to resync. {CHANGE_SOURCE_HINT}"),
                    );
                }
                _ => {}
            }
            let describe = |slave: BrokerId| format!("broker {slave}, a previous slave of this master");
            if let Some(slave) = self.required_slaves().next() {
                return self.wait_step(None, &describe(slave));
            }
            if let Some(slave) = ids.difference(&self.compared_members).next().filter(|_| now < slave_wait_deadline) {
                return self.wait_step(Some(slave_wait_deadline), &describe(*slave));
            }
            // The slave that returns to supply the repair may also have a longer log, which must still be fetched.
            if self.awaits_repair {
                return self.wait_step(None, "another replica to repair damaged records of the commit log");
            }
            self.new_epoch = NewEpoch::Starting;
            return Step::Lead;
        }
        self.wait_step(None, "its epoch to be saved to disk")
    }

    /// Returns the next member to contact. A master contacts every other member, and a slave only its master.
    fn next_member<'a>(&self, members: &'a Members) -> Option<(BrokerId, &'a str)> {
        if self.is_about_to_lead() {
            return None;
        }
        let finished = if self.is_comparing_logs() { &self.compared_members } else { &self.merged_members };
        let mut others = members.0.iter().filter(|(id, _)| **id != self.own_id && !finished.contains(id));
        let found = match self.own_id {
            // Any slave may have the missing part of the log. Try them in turn, so that an empty or unreachable one does
            // not hold up the others.
            BrokerId::MASTER if self.is_comparing_logs() => {
                others.clone().find(|(id, _)| Some(**id) > self.last_failed_member).or_else(|| others.next())
            }
            BrokerId::MASTER => others.next(),
            _ => others.find(|(id, _)| **id == BrokerId::MASTER),
        };
        found.map(|(id, address)| (*id, address.as_str()))
    }

    fn record_failure(&mut self, now: Moment, reason: String) {
        self.last_failed_member = self.current_exchange.take().map(|(member, _)| member);
        self.failed_members.extend(self.last_failed_member);
        self.retry_at = now.plus(RETRY_MILLIS);
        self.last_failure = Some(reason);
    }

    fn wait_step(&self, until: Option<Moment>, waits_for: &str) -> Step {
        let failure = self.last_failure.as_deref().map(|failure| format!(" ({failure})")).unwrap_or_default();
        Step::Wait { until, waits_for: format!("{waits_for}{failure}") }
    }
}

fn describe_member(member: BrokerId, address: &str) -> String {
    format!("broker {member} at {address}")
}

#[cfg(test)]
mod tests;
