//! What a group needs to join: a NameServer that says who is there, questions between members, and a look at who begins to lead.

use mqcontainer::broker::engine::action::AfterCall;
use mqcontainer::broker::{Fetched, Members, UpstreamStatus};
use mqcontainer::protocol::body::stats::HaRuntimeInfo;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::ids::BrokerId;
use mqcontainer::protocol::json;

use super::*;
use crate::brokers::turn_effects::Call;

/// So often the NameServer is asked who is there.
const LISTING_INTERVAL_MILLIS: i64 = 1_000;

/// The NameServer's list, and the requests under way between members.
pub(super) struct Group {
    rng: SimRng,
    /// A member that is silent for so long is dropped.
    expiry: i64,
    /// Until when each member is listed.
    listed_until: Vec<i64>,
    /// Who waits for an answer: a life of a member, and what it asked for.
    calls: BTreeMap<u64, (usize, u64, RequestKind)>,
    next_call: u64,
}

/// What a member wants to know of another one.
pub(super) enum RequestKind {
    /// What its core has asked for.
    ByCore(AfterCall),
    /// How long the leader's log is.
    LogEnd,
    /// How far the leader's delay levels are.
    DelayOffsets,
}

impl Group {
    pub(super) fn new(members: usize, mut rng: SimRng) -> Group {
        let expiry = 2_000 + i64::try_from(rng.below(8_000)).unwrap();
        Group { rng, expiry, listed_until: vec![0; members], calls: BTreeMap::new(), next_call: 0 }
    }
}

impl World {
    /// A broker has started: without joining a slave knows its leader.
    pub(super) fn set_initial_upstream(&mut self, member: usize) {
        if let Some(running) =
            self.members[member].running.as_mut().filter(|_| !self.uses_pre_online && member != LEADER)
        {
            running.upstream = Some(LEADER);
        }
    }

    /// The NameServer may see the connection of a broker that dies end, or drop it when it has been silent for long.
    pub(super) fn maybe_unregister(&mut self, member: usize) {
        if self.group.rng.percent(50) {
            self.group.listed_until[member] = 0;
        }
    }

    /// Brokers that take part stay listed; those for which the list has changed hear of it, mostly.
    pub(super) fn publish_members(&mut self) -> Result<(), String> {
        self.schedule(LISTING_INTERVAL_MILLIS, SimEvent::PublishMembers);
        for (member, until) in self.members.iter().zip(&mut self.group.listed_until) {
            // What cuts a machine off from another one may cut it off from the NameServer.
            let reaches_name_server = !self.network.has_outbound_partition(member.node) || self.group.rng.percent(20);
            if reaches_name_server
                && member
                    .running
                    .as_ref()
                    .is_some_and(|running| !matches!(running.machine.core.ha.presence(), Presence::PreOnline { .. }))
            {
                *until = self.now + self.group.expiry;
            }
        }
        let address = |member: &Member| format!("127.0.0.1:{}", member.config.ports.main);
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

    /// A member asks another one; no answer comes when a way is cut, or when a whole machine is gone.
    pub(super) fn call(&mut self, from: usize, incarnation: u64, call: Call) {
        let Call { to, command, timeout_millis, then } = call;
        let code = command.code;
        let to = to.or_else(|| self.members[from].running.as_ref()?.upstream);
        self.trace(|| format!("{from} asks {to:?}: {code}"));
        let timeout = i64::try_from(timeout_millis).unwrap();
        let id = self.register_call((from, incarnation), timeout, RequestKind::ByCore(then));
        let Some(to) = to else {
            return self.schedule(0, SimEvent::CallResult { call: id, response: Err("it follows nobody".to_owned()) });
        };
        if self.bug == Some(Bug::SkipPreOnlineComparison) && code == request::GET_BROKER_EPOCH_CACHE {
            return self.schedule(1, SimEvent::CallResult { call: id, response: Ok(Command::default()) });
        }
        self.deliver_request(id, (from, to), command);
    }

    /// The tasks beside the core ask something.
    pub(super) fn send_query(
        &mut self,
        (from, incarnation): (usize, u64),
        (to, code): (usize, i32),
        kind: RequestKind,
    ) {
        let id = self.register_call((from, incarnation), 3_000, kind);
        self.deliver_request(id, (from, to), Command { code, ..Command::default() });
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

    /// How long a request or an answer takes; `None` while the way is cut.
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

    /// An answer, or the end of its time; whichever is first.
    pub(super) fn on_call_result(&mut self, call: u64, response: Result<Command, String>) -> Result<(), String> {
        let Some((member, incarnation, kind)) = self.group.calls.remove(&call) else { return Ok(()) };
        let event = match (kind, response) {
            (RequestKind::ByCore(then), response) => Event::CallCompleted { then, response },
            (RequestKind::LogEnd, response) => {
                Event::MasterStatus(response.map_or(UpstreamStatus::Unreachable, |response| master_log_end(&response)))
            }
            (RequestKind::DelayOffsets, Ok(response))
                if response.code == response::SUCCESS && self.is_replicating(member) =>
            {
                Event::MetadataFetched(Fetched::DelayOffsets(response.body.to_bytes().to_vec()))
            }
            (RequestKind::DelayOffsets, _) => return Ok(()),
        };
        self.deliver_input(member, incarnation, Input::Event(event))
    }

    /// Whether a member's log is a copy of its leader's: only then the task that follows tables asks for them.
    pub(super) fn is_replicating(&self, member: usize) -> bool {
        self.members[member]
            .running
            .as_ref()
            .is_some_and(|running| running.machine.log_state().leader_contacts.is_some())
    }

    /// A master that lets followers in for the first time begins an epoch; what it has not was allowed to be lost.
    pub(super) fn check_new_leader(&mut self, member: usize) -> Result<(), String> {
        let Some(running) = self.members[member].running.as_mut().filter(|_| member == LEADER) else { return Ok(()) };
        if running.has_led || !running.machine.log_state().accepts_followers {
            return Ok(());
        }
        running.has_led = true;
        let (end, epoch) =
            (running.machine.store.written(), running.log.epochs.newest().map_or(0, |epoch| epoch.number));
        let listed_members = running.members_at_promotion.take().unwrap_or_default();
        self.trace(|| format!("{member} leads: {end} epoch {epoch}, {listed_members:?} were named"));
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
        self.load.truncate(end.0);
        self.rebase_acknowledged()?;
        if self.uses_pre_online {
            // Fetched or not, it is here now, and stays as long as the page cache does.
            let last = self.load.acknowledged.iter().map(|message| message.physical_offset + 1).max();
            self.required_end = self.required_end.max(last.unwrap_or_default());
        }
        self.epochs.push(epoch);
        epochs::check(&self.epochs)
    }

    /// Where the acknowledged messages from `from` on begin that a living member holds.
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

/// What a master says of its log; one that says nothing counts as away.
fn master_log_end(response: &Command) -> UpstreamStatus {
    let status = json::from_java::<HaRuntimeInfo>(&response.body.to_bytes()).ok().filter(|status| status.master);
    status.map_or(UpstreamStatus::Unreachable, |status| {
        UpstreamStatus::EndsAt(PhysicalOffset(status.master_commit_log_max_offset))
    })
}
