//! Differential test that runs the same elections and appends through our Raft core and the `raft` crate, and compares
//! leaders, terms and commit offsets.
//!
//! Below, "native" is our core and "oracle" is the `raft` crate. Connected members exchange messages instantly and
//! without loss. An entry in the `raft` crate corresponds to a record of ten bytes in our core, and a new leader's
//! empty entry corresponds to our term marker, the first record of a term. The schedules avoid the cases in which the
//! two differ by design:
//!
//! - No member campaigns while a leader is reachable. Our voters ignore such a candidate, but the crate's voters do not
//!   without `check_quorum`.
//! - Time does not advance for a leader that cannot reach a majority, because ours would step down.
//! - A minority exchanges no messages, because each implementation may choose when to send data that cannot be
//!   committed.

use std::collections::VecDeque;

use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_raft::{Action, Event, HardState, MemberId, Membership, Message, Options, Raft, Role, Term};
use raft_oracle::storage::MemStorage;
use raft_oracle::{Config, RawNode, StateRole};

use crate::raft::log::Log;
use crate::raft::member::index;
use crate::runner;
use crate::support::rng::SeededRng;

/// The state of one member on which both implementations must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemberStatus {
    term: i32,
    is_leader: bool,
    last_term: i32,
    end: i64,
    committed: i64,
}

/// A wait that exceeds both the election timeout and the time for which a member without a log waits for all voters.
/// The `raft` crate has no wait of the second kind.
const ELECTION_WAIT_MILLIS: i64 = 10_001;

/// One step of a random schedule.
#[derive(Clone, Debug)]
enum Step {
    Campaign(usize),
    Write(usize),
    /// Connects the listed members with each other and isolates all others.
    Connect(Vec<usize>),
    Restart(usize),
}

/// A group that runs the `raft` crate.
struct OracleCluster {
    nodes: Vec<RawNode<MemStorage>>,
    stores: Vec<MemStorage>,
}

/// Creates a member of the `raft` crate's group from its storage. The crate's ids start at 1.
fn node(member: usize, store: MemStorage) -> RawNode<MemStorage> {
    let id = u64::try_from(member).unwrap() + 1;
    let applied = store.initial_commit();
    let config = Config { id, heartbeat_tick: 1, election_tick: 10, pre_vote: true, applied, ..Config::default() };
    RawNode::new(&config, store, &slog::Logger::root(slog::Discard, slog::o!())).unwrap()
}

/// Reads the persisted commit index, with which a member starts.
trait InitialCommit {
    fn initial_commit(&self) -> u64;
}

impl InitialCommit for MemStorage {
    fn initial_commit(&self) -> u64 {
        self.rl().hard_state().commit
    }
}

impl OracleCluster {
    fn new(count: usize) -> OracleCluster {
        let ids: Vec<u64> = (1..=u64::try_from(count).unwrap()).collect();
        let stores: Vec<MemStorage> =
            (0..count).map(|_| MemStorage::new_with_conf_state((ids.clone(), vec![]))).collect();
        let nodes = stores.iter().enumerate().map(|(member, store)| node(member, store.clone())).collect();
        OracleCluster { nodes, stores }
    }

    /// Delivers messages until none are left.
    fn settle(&mut self, connected: &dyn Fn(usize, usize) -> bool) {
        loop {
            let mut envelopes = Vec::new();
            for (node, store) in self.nodes.iter_mut().zip(&self.stores) {
                while node.has_ready() {
                    let mut ready = node.ready();
                    envelopes.extend(ready.take_messages());
                    store.wl().append(ready.entries()).unwrap();
                    if let Some(hard_state) = ready.hs() {
                        store.wl().set_hardstate(hard_state.clone());
                    }
                    envelopes.extend(ready.take_persisted_messages());
                    drop(ready.take_committed_entries());
                    let mut light_ready = node.advance(ready);
                    if let Some(commit) = light_ready.commit_index() {
                        store.wl().mut_hard_state().set_commit(commit);
                    }
                    envelopes.extend(light_ready.take_messages());
                    drop(light_ready.take_committed_entries());
                    node.advance_apply();
                }
            }
            if envelopes.is_empty() {
                return;
            }
            for envelope in envelopes {
                let [from, to] = [envelope.from, envelope.to].map(|id| usize::try_from(id).unwrap() - 1);
                if connected(from, to) {
                    // Errors are ignored, because the crate handles rejected messages within its own protocol.
                    let _refused = self.nodes[to].step(envelope);
                }
            }
        }
    }

    fn status(&self, member: usize) -> MemberStatus {
        let raft = &self.nodes[member].raft;
        let bytes = |index: u64| i64::try_from(index).unwrap() * 10;
        let last = raft.raft_log.last_index();
        let last_term = i32::try_from(raft.raft_log.last_term()).unwrap();
        MemberStatus {
            term: i32::try_from(raft.term).unwrap(),
            is_leader: raft.state == StateRole::Leader,
            last_term,
            end: bytes(last),
            committed: bytes(raft.raft_log.committed),
        }
    }
}

/// A group that runs our Raft core.
struct NativeCluster {
    members: Vec<Member>,
    /// Messages in flight, each with its sender and recipient.
    envelopes: VecDeque<(usize, usize, Message)>,
    /// The number of records appended so far. It gives each record a unique content.
    tag: u64,
}

struct Member {
    raft: Raft,
    /// The persisted term, vote and membership.
    disk: HardState,
    log: Log,
    /// The member's own clock. An election advances only the clocks of the candidate and the members that it can reach.
    now: Moment,
    /// The leader that the member follows, and its term.
    following: Option<(usize, Term)>,
}

impl NativeCluster {
    fn new(count: usize) -> NativeCluster {
        let voters = Membership::initial((0..u32::try_from(count).unwrap()).map(MemberId));
        let disk = HardState { membership: voters, ..HardState::default() };
        let member = |me: usize| Member {
            raft: new_incarnation(me, &disk, 0, Moment(0)),
            disk: disk.clone(),
            log: Log::default(),
            now: Moment(0),
            following: None,
        };
        NativeCluster { members: (0..count).map(member).collect(), envelopes: VecDeque::new(), tag: 0 }
    }

    /// Passes an event (or a tick, for `None`) to a member and executes the resulting actions.
    fn turn(&mut self, me: usize, event: Option<Event>) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let member = &mut self.members[me];
            let (log, mut actions) = (member.log.log_end(), Vec::new());
            match event {
                Some(event) => member.raft.handle(member.now, event, log, &mut actions),
                None => member.raft.tick(member.now, log, &mut actions),
            }
            for action in actions {
                match action {
                    Action::Save { hard_state } => {
                        member.disk = hard_state.clone();
                        events.push_back(Some(Event::Saved { hard_state }));
                    }
                    Action::Send { to, message } => self.envelopes.push_back((me, index(to), message)),
                    Action::Follow { term, leader } => member.following = leader.map(|leader| (index(leader), term)),
                    Action::Lead { term } => {
                        member.following = None;
                        let start = PhysicalOffset(member.log.end());
                        member.log.epochs.begin(Epoch { number: term.0, start });
                        self.tag += 1;
                        let end = PhysicalOffset(member.log.append(term.0, self.tag, 10).end);
                        events.push_back(Some(Event::MarkerAppended { term, start, end }));
                        events.push_back(Some(Event::Durable { end }));
                    }
                    Action::Commit { .. } | Action::Probe { .. } | Action::MembershipChanged { .. } => {}
                }
            }
        }
    }

    fn settle(&mut self, connected: &dyn Fn(usize, usize) -> bool) {
        loop {
            while let Some((from, to, message)) = self.envelopes.pop_front() {
                if connected(from, to) {
                    let from = MemberId(u32::try_from(from).unwrap());
                    self.turn(to, Some(Event::Message { from, message }));
                }
            }
            let replicated = (0..self.members.len()).filter(|me| self.replicate(*me, connected)).count();
            if replicated == 0 && self.envelopes.is_empty() {
                return;
            }
        }
    }

    /// Makes a follower's log equal to its leader's and reports the match in the current term. Returns whether there
    /// was anything to do.
    fn replicate(&mut self, me: usize, connected: &dyn Fn(usize, usize) -> bool) -> bool {
        let Some((leader, term)) = self.members[me].following else { return false };
        let has_leader = self.members[leader].raft.role() == Role::Leader && self.members[leader].raft.term() == term;
        let leader_log = self.members[leader].log.clone();
        let own_log = &self.members[me].log;
        let is_same = own_log.end() == leader_log.end() && own_log.log_end() == leader_log.log_end();
        let leader_progress = self.members[leader].raft.progress().find(|(member, _)| index(*member) == me);
        let is_reported = leader_progress.is_some_and(|(_, progress)| progress.matched.0 == leader_log.end());
        if !has_leader || !connected(me, leader) || (is_same && is_reported) {
            return false;
        }
        let own_log = &mut self.members[me].log;
        let (end, leader_end) = (PhysicalOffset(own_log.end()), PhysicalOffset(leader_log.end()));
        let common_end = match end.0 {
            0 => Some(end),
            _ => own_log.epochs.consistent_point_with_elected(end, &leader_log.epochs, leader_end),
        };
        own_log.truncate(common_end.expect("the log must have a common prefix with that of an elected leader").0);
        for record in &leader_log.records[own_log.records.len()..] {
            own_log.append(record.term, record.tag, 10);
        }
        own_log.epochs = leader_log.epochs.clone();
        assert_eq!(own_log.records, leader_log.records, "the logs must have matched up to the truncation point");
        let matched = |member: usize| {
            let member = MemberId(u32::try_from(member).unwrap());
            Some(Event::Matched { member, term, end: PhysicalOffset(leader_log.end()) })
        };
        self.turn(me, matched(me));
        self.turn(leader, matched(me));
        true
    }

    fn status(&self, member: usize) -> MemberStatus {
        let member = &self.members[member];
        let log = member.log.log_end();
        MemberStatus {
            term: member.raft.term().0,
            is_leader: member.raft.role() == Role::Leader,
            last_term: log.epoch.0,
            end: log.end.0,
            committed: member.raft.committed().0,
        }
    }
}

/// Creates the Raft core of a member that starts or restarts with the persisted state `disk`.
fn new_incarnation(me: usize, disk: &HardState, committed: i64, now: Moment) -> Raft {
    let me = MemberId(u32::try_from(me).unwrap());
    Raft::new(Options::default(), me, disk.clone(), PhysicalOffset(committed), now, u64::from(me.0))
}

/// Both implementations, driven by the same steps.
struct Pair {
    native: NativeCluster,
    oracle: OracleCluster,
    /// The members that can reach each other. All others are isolated.
    connected_members: Vec<usize>,
}

impl Pair {
    fn is_leader(&self, member: usize) -> bool {
        self.oracle.status(member).is_leader
    }

    /// Runs both groups until they are idle, and then lets each connected leader send heartbeats.
    fn settle(&mut self) {
        let connected_members = self.connected_members.clone();
        let has_majority = connected_members.len() * 2 > self.native.members.len();
        let connected = |from: usize, to: usize| {
            has_majority && connected_members.contains(&from) && connected_members.contains(&to)
        };
        self.native.settle(&connected);
        self.oracle.settle(&connected);
        // Two heartbeat rounds are needed: the first finds the reachable members, and the second spreads the new commit
        // offset.
        for member in connected_members.iter().copied().cycle().take(connected_members.len() * 2) {
            if has_majority && self.is_leader(member) {
                self.oracle.nodes[member].ping();
            }
            if has_majority && self.native.members[member].raft.role() == Role::Leader {
                let deadline = self.native.members[member].raft.next_deadline();
                self.native.members[member].now = self.native.members[member].now.max(deadline);
                self.native.turn(member, None);
            }
            self.native.settle(&connected);
            self.oracle.settle(&connected);
        }
    }

    /// Tells a reconnected stale leader about the later term before anything else happens. Otherwise, whether it first
    /// replicates some data would depend on the message order, which differs between the implementations.
    fn depose_stale_leaders(&mut self) {
        let terms = self.connected_members.iter().map(|member| (self.oracle.status(*member).term, *member));
        let Some((term, from)) = terms.max() else { return };
        for to in self.connected_members.clone() {
            let status = self.oracle.status(to);
            if !status.is_leader || status.term == term {
                continue;
            }
            let membership = self.native.members[from].disk.membership.id;
            let message = Message::HeartbeatAnswer { term: Term(term), sent: Moment(0), membership, has_room: true };
            self.native.turn(to, Some(Event::Message { from: MemberId(u32::try_from(from).unwrap()), message }));
            let mut envelope = raft_oracle::eraftpb::Message::default();
            envelope.set_msg_type(raft_oracle::eraftpb::MessageType::MsgHeartbeatResponse);
            envelope.from = u64::try_from(from).unwrap() + 1;
            envelope.to = u64::try_from(to).unwrap() + 1;
            envelope.term = u64::try_from(term).unwrap();
            self.oracle.nodes[to].step(envelope).unwrap();
        }
    }

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Connect(connected_members) => {
                self.connected_members = connected_members.clone();
                self.depose_stale_leaders();
            }
            Step::Campaign(member) => {
                let reachable = if self.connected_members.contains(member) {
                    self.connected_members.clone()
                } else {
                    vec![*member]
                };
                if reachable.iter().any(|other| self.is_leader(*other)) {
                    return;
                }
                for other in reachable {
                    let member = &mut self.native.members[other];
                    member.now = member.now.plus(ELECTION_WAIT_MILLIS);
                }
                self.native.turn(*member, None);
                self.oracle.nodes[*member].campaign().unwrap();
            }
            Step::Write(member) if self.is_leader(*member) => {
                let native_member = &mut self.native.members[*member];
                self.native.tag += 1;
                let end = native_member.log.append(native_member.raft.term().0, self.native.tag, 10).end;
                self.native.turn(*member, Some(Event::Durable { end: PhysicalOffset(end) }));
                self.oracle.nodes[*member].propose(vec![], vec![7]).unwrap();
            }
            Step::Write(_) => return,
            Step::Restart(member) => {
                let native_member = &mut self.native.members[*member];
                let committed = native_member.raft.committed().0;
                (native_member.raft, native_member.following) =
                    (new_incarnation(*member, &native_member.disk, committed, native_member.now), None);
                self.oracle.nodes[*member] = node(*member, self.oracle.stores[*member].clone());
            }
        }
        self.settle();
    }
}

fn random_step(rng: &mut SeededRng, count: usize) -> Step {
    let member = rng.index(count);
    match rng.index(10) {
        0..=2 => Step::Campaign(member),
        3..=6 => Step::Write(member),
        7 => Step::Restart(member),
        _ => {
            // Each member has two bits and is isolated if both are zero.
            let isolation_bits = rng.next();
            Step::Connect((0..count).filter(|member| isolation_bits >> (member * 2) & 3 != 0).collect())
        }
    }
}

/// Runs one random schedule. Returns the highest term, and how often a follower's log was aligned with its leader's.
/// Each alignment counts as a truncation, even if it removes nothing.
fn run(seed: u64) -> (i32, u64) {
    let mut rng = SeededRng::new(seed);
    let count = [1, 2, 3, 3, 5, 5][rng.index(6)];
    let mut pair = Pair {
        native: NativeCluster::new(count),
        oracle: OracleCluster::new(count),
        connected_members: (0..count).collect(),
    };
    let mut steps = Vec::new();
    for _ in 0..60 {
        let step = random_step(&mut rng, count);
        pair.apply(&step);
        steps.push(step);
        for member in 0..count {
            let (native, oracle) = (pair.native.status(member), pair.oracle.status(member));
            assert_eq!(native, oracle, "seed {seed}: n{member} after {steps:?}; repeat it with SIM_SEED={seed}");
        }
    }
    let terms = pair.native.members.iter().map(|member| member.raft.term().0).max().unwrap();
    (terms, pair.native.members.iter().map(|member| member.log.truncations).sum())
}

#[test]
fn seeds_agree_with_the_raft_crate_on_every_step() {
    let mut terms = 0;
    let mut truncations = 0;
    let count = runner::run_panicking_seeds(300, |seed| {
        let (new_terms, new_truncations) = run(seed);
        terms += new_terms;
        truncations += new_truncations;
    });
    println!("{terms} terms, {truncations} logs aligned with a leader's");
    assert!(terms > 0 && (truncations > 0 || count < 10));
}
