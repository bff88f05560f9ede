//! Group support for the pre-online phase: a simulated NameServer that lists the members, requests between members, and
//! the checks on a new leader.
//!
//! In the pre-online phase, a starting master compares its log with those of the other members (the brokers of its
//! group) and catches up before it leads. An incarnation is one run of a member.

use mqcontainer::broker::messages::action::AfterCall;
use mqcontainer::broker::{FetchedTable, Members, UpstreamStatus};
use mqcontainer::protocol::body::stats::HaRuntimeInfo;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::ids::BrokerId;
use mqcontainer::protocol::json;

use super::*;
use crate::brokers::older_tables::{CALL_TIMEOUT_MILLIS, ResponseSlot};
use crate::brokers::turn_effects::Call;

/// Interval at which the brokers fetch the member list from the NameServer.
const LISTING_INTERVAL_MILLIS: i64 = 1_000;

/// The NameServer's member list, and the requests in flight between members.
pub(super) struct Group {
    rng: SeededRng,
    /// Milliseconds without a heartbeat after which the NameServer drops a member.
    expiry_millis: i64,
    /// The time at which each member's registration expires.
    listed_until: Vec<i64>,
    /// Pending calls by id, each with the calling member, its incarnation and the kind of request.
    calls: BTreeMap<u64, (usize, u64, RequestKind)>,
    next_call: u64,
}

/// The kind of a request from one member to another.
pub(super) enum RequestKind {
    /// A request issued by the broker's state machine. `AfterCall` tells it what to do with the response.
    FromBroker(AfterCall),
    /// A query for the end of the leader's log.
    LogEnd,
    /// A query for the leader's delay offsets.
    DelayOffsets,
    /// A request whose response goes into this slot.
    ForSlot(ResponseSlot),
}

impl Group {
    pub(super) fn new(members: usize, mut rng: SeededRng) -> Group {
        let expiry_millis = 2_000 + i64::try_from(rng.below(8_000)).unwrap();
        Group { rng, expiry_millis, listed_until: vec![0; members], calls: BTreeMap::new(), next_call: 0 }
    }
}

impl World {
    /// Sets the leader of a slave that has just started. Without the pre-online phase, a slave knows its leader from
    /// the start.
    pub(super) fn set_initial_upstream(&mut self, member: usize) {
        if let Some(running) =
            self.members[member].running.as_mut().filter(|_| !self.uses_pre_online && member != LEADER)
        {
            running.upstream = Some(LEADER);
        }
    }

    /// Possibly unregisters a crashed broker at once, as if the NameServer saw its connection close. Otherwise the
    /// registration expires later.
    pub(super) fn maybe_unregister(&mut self, member: usize) {
        if self.group.rng.percent(50) {
            self.group.listed_until[member] = 0;
        }
    }

    /// Renews the registrations of online brokers, and usually sends the member list to each broker whose list is out
    /// of date.
    pub(super) fn publish_members(&mut self) -> Result<(), String> {
        self.schedule(LISTING_INTERVAL_MILLIS, SimEvent::PublishMembers);
        for (member, until) in self.members.iter().zip(&mut self.group.listed_until) {
            // A partition between hosts may also cut the host off from the NameServer.
            let reaches_name_server = !self.network.has_outbound_partition(member.node) || self.group.rng.percent(20);
            if reaches_name_server
                && member.running.as_ref().is_some_and(|running| {
                    !matches!(running.machine.core.ha.online_status(), OnlineStatus::PreOnline { .. })
                })
            {
                *until = self.now + self.group.expiry_millis;
            }
        }
        let listed = self.members.iter().zip(&self.group.listed_until).filter(|(_, until)| **until > self.now);
        let members = Members(listed.map(|(member, _)| (member.config.identity.id, address(member))).collect());
        for member in 0..self.members.len() {
            let Member { config, running: Some(running), .. } = &mut self.members[member] else { continue };
            if running.listed_members.as_ref() == Some(&members) || self.group.rng.percent(10) {
                continue;
            }
            running.on_members_listed(members.clone(), config);
            self.turn_unless_busy(member)?;
        }
        Ok(())
    }

    pub(super) fn on_replicas_found(&mut self, member: usize, incarnation: u64) -> Result<(), String> {
        let others = (0..self.members.len()).filter(|other| *other != member);
        let addresses = others.map(|other| address(&self.members[other])).collect();
        self.deliver_input(member, incarnation, Input::Event(Event::ReplicasFound(addresses)))
    }

    /// Sends a request to another member. The request times out if the network is partitioned. If the target is down,
    /// the request is refused or times out, at random.
    pub(super) fn call(&mut self, from: usize, incarnation: u64, call: Call) {
        let Call { to, command, timeout_millis, then } = call;
        let code = command.code;
        let to = to.or_else(|| self.members[from].running.as_ref()?.upstream);
        self.trace(|| format!("{from} sends {to:?} request {code}"));
        let timeout = i64::try_from(timeout_millis).unwrap();
        let id = self.register_call((from, incarnation), timeout, RequestKind::FromBroker(then));
        let Some(to) = to else {
            return self.schedule(0, SimEvent::CallResult { call: id, response: Err("it follows nobody".to_owned()) });
        };
        if self.bug == Some(Bug::SkipPreOnlineComparison) && code == request::GET_BROKER_EPOCH_CACHE {
            return self.schedule(1, SimEvent::CallResult { call: id, response: Ok(Command::default()) });
        }
        self.deliver_request(id, (from, to), command);
    }

    /// Sends a request on behalf of a broker's background tasks rather than its state machine.
    pub(super) fn send_query(
        &mut self,
        (from, incarnation): (usize, u64),
        (to, code): (usize, i32),
        kind: RequestKind,
    ) {
        let id = self.register_call((from, incarnation), 3_000, kind);
        self.deliver_request(id, (from, to), Command { code, ..Command::default() });
    }

    pub(super) fn send_for_slot(&mut self, from: usize, to: usize, command: Command, slot: ResponseSlot) {
        let caller = (from, self.members[from].incarnations);
        let id = self.register_call(caller, CALL_TIMEOUT_MILLIS, RequestKind::ForSlot(slot));
        self.deliver_request(id, (from, to), command);
    }

    fn register_call(&mut self, (from, incarnation): (usize, u64), timeout: i64, kind: RequestKind) -> u64 {
        let id = self.group.next_call;
        self.group.next_call += 1;
        self.group.calls.insert(id, (from, incarnation, kind));
        self.schedule(timeout, SimEvent::CallResult { call: id, response: Err("timeout".to_owned()) });
        id
    }

    fn deliver_request(&mut self, call: u64, (from, to): (usize, usize), command: Command) {
        if let Some(delay) = self.network_delay(from, to) {
            self.schedule(delay, SimEvent::CallRequest { call, to, command });
        }
    }

    /// Returns the latency of a request or response, or `None` if the network is partitioned in that direction.
    fn network_delay(&mut self, from: usize, to: usize) -> Option<i64> {
        let (from, to) = (self.members[from].node, self.members[to].node);
        let max_delay = if self.group.rng.percent(5) { 2_000 } else { 5 };
        let millis = 1 + self.group.rng.below(max_delay);
        (!self.network.is_partitioned(from, to)).then(|| i64::try_from(millis).unwrap())
    }

    pub(super) fn on_call_request(&mut self, call: u64, to: usize, command: Command) -> Result<(), String> {
        let Some(running) = &mut self.members[to].running else {
            if self.group.rng.percent(70) {
                self.schedule(1, SimEvent::CallResult { call, response: Err("refused".to_owned()) });
            }
            return Ok(());
        };
        let id = running.request(command);
        running.pending_calls.insert(id, call);
        self.turn_unless_busy(to)
    }

    pub(super) fn respond_to_call(&mut self, from: usize, call: u64, response: Command) {
        let Some(to) = self.group.calls.get(&call).map(|(to, ..)| *to) else { return };
        if let Some(delay) = self.network_delay(from, to) {
            self.schedule(delay, SimEvent::CallResult { call, response: Ok(response) });
        }
    }

    /// Handles the response to a call or its timeout, whichever comes first.
    pub(super) fn on_call_result(&mut self, call: u64, response: Result<Command, String>) -> Result<(), String> {
        let Some((member, incarnation, kind)) = self.group.calls.remove(&call) else { return Ok(()) };
        let event = match (kind, response) {
            (RequestKind::FromBroker(then), response) => Event::CallCompleted { then, response },
            (RequestKind::LogEnd, response) => {
                Event::MasterStatus(response.map_or(UpstreamStatus::Unreachable, |response| master_log_end(&response)))
            }
            (RequestKind::DelayOffsets, Ok(response))
                if response.code == response::SUCCESS && self.is_replicating(member) =>
            {
                Event::MetadataFetched(FetchedTable::DelayOffsets(response.body.to_bytes().to_vec()))
            }
            (RequestKind::DelayOffsets, _) => return Ok(()),
            (RequestKind::ForSlot(slot), response) => {
                slot.replace(response.ok());
                return Ok(());
            }
        };
        self.deliver_input(member, incarnation, Input::Event(event))
    }

    /// Returns whether the member's log is a replica of its leader's log. The metadata sync task only fetches metadata
    /// in that case.
    pub(super) fn is_replicating(&self, member: usize) -> bool {
        self.members[member]
            .running
            .as_ref()
            .is_some_and(|running| running.machine.log_state().leader_contact_count.is_some())
    }

    /// Checks a master when it first accepts followers, which begins a new epoch. After a pre-online phase, it must
    /// have every acknowledged message that a running member on the NameServer's list holds. Acknowledged messages
    /// beyond the end of its log are then forgotten, because it was allowed to lose them.
    pub(super) fn check_new_leader(&mut self, member: usize) -> Result<(), String> {
        let Some(running) = self.members[member].running.as_mut().filter(|_| member == LEADER) else { return Ok(()) };
        if running.has_led || !running.machine.log_state().accepts_followers {
            return Ok(());
        }
        running.has_led = true;
        let (end, epoch) =
            (running.machine.store.written(), running.log.epochs.newest().map_or(0, |epoch| epoch.number));
        let listed_members = running.members_at_promotion.take().unwrap_or_default();
        self.trace(|| format!("{member} leads from {end} in epoch {epoch}, listed members: {listed_members:?}"));
        if self.uses_pre_online {
            self.coverage.promotions += 1;
            let others = listed_members
                .0
                .keys()
                .filter(|id| **id != BrokerId::MASTER)
                .filter_map(|id| usize::try_from(id.0).ok());
            let held: Vec<_> = others.map(|other| (other, self.acknowledged_held_by(other, end.0))).collect();
            master_completeness::check(end.0, &held)?;
        }
        if let Some(reference) = &self.reference {
            acknowledged::check(end.0, self.required_end.max(reference.end().0))?;
        }
        self.load.truncate(end.0);
        self.rebase_acknowledged()?;
        if self.uses_pre_online {
            // The master now has all remaining acknowledged messages, whether or not it fetched them from a slave. It
            // must keep them unless it loses its page cache.
            let last = self.load.acknowledged.iter().map(|message| message.physical_offset + 1).max();
            self.required_end = self.required_end.max(last.unwrap_or_default());
        }
        self.epochs.push(epoch);
        epochs::check(&self.epochs)
    }

    /// Returns the physical offsets of the acknowledged messages at or after `from` that a running member holds.
    pub(super) fn acknowledged_held_by(&self, member: usize, from: i64) -> Vec<i64> {
        let Some(running) = &self.members[member].running else { return Vec::new() };
        let view = running.machine.store.view();
        let holds = |message: &&crate::brokers::load::AcknowledgedMessage| {
            let record = view.record_at(PhysicalOffset(message.physical_offset), ReadMode::Blocking).ok().flatten();
            record.is_some_and(|record| divergence::contains_body(&record, &message.body))
        };
        self.load.acknowledged_from(from).filter(holds).map(|message| message.physical_offset).collect()
    }
}

fn address(member: &Member) -> String {
    format!("127.0.0.1:{}", member.config.ports.main)
}

/// Extracts the end of the log from a master's HA status response. Any other response counts as an unreachable master.
fn master_log_end(response: &Command) -> UpstreamStatus {
    let status = json::from_java::<HaRuntimeInfo>(&response.body.to_bytes()).ok().filter(|status| status.master);
    status.map_or(UpstreamStatus::Unreachable, |status| {
        UpstreamStatus::EndsAt(PhysicalOffset(status.master_commit_log_max_offset))
    })
}
