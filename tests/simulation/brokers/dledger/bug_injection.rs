//! Injects the bugs of a DLedger group, by altering the inputs of a member or the effects of its turn.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer_broker::engine::machine::{Host as _, Input, LogWrite};
use mqcontainer_broker::features::ha::dledger::Member;
use mqcontainer_broker::messages::action::{Action, AfterCall, RequestId};
use mqcontainer_broker::messages::event::Event;
use mqcontainer_protocol::body::queue_ends::QueueEnds;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Now;
use mqcontainer_protocol::json;
use mqcontainer_protocol::raft::Message;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::topic_name::DLEDGER_TABLES;
use mqcontainer_raft::{self as raft, HardState, Options, Raft};
use mqcontainer_replication::LinkEvent;
use mqcontainer_store as store;

use super::RunningBroker;
use super::member::{ELECTION_MILLIS, HEARTBEAT_MILLIS};
use crate::brokers::bugs::Bug;
use crate::brokers::turn_effects::TurnEffects;

/// State that the injected bugs keep between turns.
#[derive(Default)]
pub struct InjectionState {
    /// Requests to change a topic or group that have no response yet.
    pending_changes: BTreeSet<RequestId>,
    /// Requests that got a premature response.
    responded_early: BTreeSet<RequestId>,
    /// Actions of the send requests that `Bug::AcceptSendBeforeTurn` handled on arrival instead of in the next turn.
    early_actions: Vec<Action>,
}

/// Takes the leader's response to a query for the end offsets of its queues. Returns a copy that keeps the commit log
/// position but omits all those offsets.
fn without_queue_ends(response: &Command) -> Command {
    let queue_ends: QueueEnds = json::from_java(&response.body.to_bytes()).unwrap();
    let queue_ends = QueueEnds { position: queue_ends.position, ..QueueEnds::default() };
    Command { body: json::to_java(&queue_ends).into(), ..response.clone() }
}

impl RunningBroker {
    /// Applies `bug` to an input. Returns the input to pass to the state machine, or `None` if the bug consumed it.
    pub(super) fn inject_into_input(&mut self, bug: Bug, now: Now, input: Input) -> Option<Input> {
        let (core, store) = (&mut self.machine.core, &mut self.machine.store);
        match (bug, input) {
            (Bug::SkipQueueEndsQuery, Input::Replication(link_event)) => {
                // Write the first frame directly to the empty store, so that the member never asks the leader for the
                // end offsets of its queues.
                if let LinkEvent::Received { at, bytes, term, .. } = &link_event
                    && core.ha.is_following_in(*term)
                    && at.0 > 0
                    && store.written().0 == 0
                {
                    let _result = store.append_replicated(*at, bytes.clone(), now.wall);
                    return Some(Input::Event(Event::Replication(link_event)));
                }
                Some(Input::Replication(link_event))
            }
            (Bug::RestartQueueAtZero, Input::Event(Event::CallCompleted { then: AfterCall::QueueEnds, response })) => {
                let response =
                    response.map(|response| if response.code == 0 { without_queue_ends(&response) } else { response });
                Some(Input::Event(Event::CallCompleted { then: AfterCall::QueueEnds, response }))
            }
            (Bug::IgnoreUndispatchedChanges, Input::Job(job_result)) if core.ha.is_awaiting_promotion() => {
                let events = store.complete(job_result, now.wall);
                drop(store.take_undispatched_metadata_changes());
                events.into_iter().find_map(|event| match event {
                    store::Event::Flushed(flushed) => Some(Input::Event(Event::Flushed(flushed))),
                    _ => None,
                })
            }
            (Bug::AcceptSendBeforeTurn, Input::Event(event @ Event::Request { .. }))
                if has_request_code(&event, &SEND_CODES) =>
            {
                core.handle(now, event, &mut self.state.injection.early_actions);
                None
            }
            (Bug::RespondBeforeCommit, Input::Event(event)) => {
                if let Event::Request { id, .. } = &event
                    && has_request_code(&event, &METADATA_CHANGE_CODES)
                {
                    self.state.injection.pending_changes.insert(*id);
                }
                Some(Input::Event(event))
            }
            // The other members' marks would also reveal the loss.
            (Bug::VoteDespiteLogLoss, Input::Event(Event::Raft(raft::Event::Gossip { from, mut gossip }))) => {
                gossip.marks.clear();
                Some(Input::Event(Event::Raft(raft::Event::Gossip { from, gossip })))
            }
            (
                Bug::IgnoreLiveLeader,
                input @ Input::Event(Event::Raft(raft::Event::Message { message: Message::PreVote { .. }, .. })),
            ) => {
                if let Some(member) = core.ha.dledger_member().and_then(|member| member.raft().leader()) {
                    self.inputs.push(Input::Event(Event::Raft(raft::Event::ProcessEnded { member })));
                }
                Some(input)
            }
            (_, input) => Some(input),
        }
    }

    /// Applies `bug` to the member's state and effects after a turn.
    pub(super) fn inject_after_turn(&mut self, bug: Bug, now: Now, effects: &mut TurnEffects) {
        match bug {
            Bug::CommitAll => self.machine.store.commit(self.machine.store.written()),
            Bug::IgnoreDiskFailure => effects.failure = None,
            Bug::RenewLeaseOnSend => {
                for (from, message, _) in &effects.raft_messages {
                    let &Message::Heartbeat { term, sent, ref membership, .. } = message else { continue };
                    let message = Message::HeartbeatAnswer { term, sent, membership: membership.id, has_room: true };
                    self.inputs.push(Input::Event(Event::Raft(raft::Event::Message { from: *from, message })));
                }
            }
            Bug::RespondBeforeCommit => self.respond_early(effects),
            Bug::AcceptSendBeforeTurn => self.append_early_messages(now, effects),
            _ => {}
        }
    }

    /// Clears the flag that says that the member may have lost log data, so that it votes as if it had all its data.
    pub(super) fn vote_despite_log_loss(&mut self, now: Now, seed: u64) {
        let member = self.machine.core.ha.dledger_member().unwrap();
        if member.raft().suspected_log_loss().is_none() {
            return;
        }
        let hard_state = HardState { suspected_log_loss: None, ..member.raft().saved_hard_state().clone() };
        let (election_min_millis, election_max_millis) = ELECTION_MILLIS;
        let options = Options {
            heartbeat_millis: HEARTBEAT_MILLIS,
            election_min_millis,
            election_max_millis,
            ..Options::default()
        };
        let (me, group) = (member.me(), member.group().to_string());
        let raft = Raft::new(options, me, hard_state, self.machine.store.committed(), now.steady, seed);
        self.machine.core.ha.set_raft_member(Member::new(raft, me, &group, now.steady));
    }

    /// Reports success for the pending topic and group changes as soon as a change is appended, and drops the real
    /// responses later.
    fn respond_early(&mut self, effects: &mut TurnEffects) {
        let InjectionState { pending_changes, responded_early, .. } = &mut self.state.injection;
        effects.replies.retain(|(id, _)| !responded_early.remove(id));
        pending_changes.retain(|id| !effects.replies.iter().any(|(replied_id, _)| replied_id == id));
        let stop_at_change =
            |record: &RecordView<'_>| if record.topic == DLEDGER_TABLES { Err(String::new()) } else { Ok(()) };
        if effects.for_each_appended(stop_at_change).is_err() {
            let success = Command { code: response::SUCCESS, ..Command::default() };
            effects.replies.extend(pending_changes.iter().map(|id| (*id, success.clone())));
            responded_early.append(pending_changes);
        }
    }

    /// Appends the messages that were accepted early, even if Raft messages in this turn have ended the leadership.
    fn append_early_messages(&mut self, now: Now, effects: &mut TurnEffects) {
        let (core, store) = (&mut self.machine.core, &mut self.machine.store);
        let (mut batch, mut continuations, mut follow_ups) = (Vec::new(), Vec::new(), Vec::new());
        for action in self.state.injection.early_actions.drain(..) {
            match action {
                Action::Append { messages, then } => {
                    batch.push(messages);
                    continuations.push(then);
                }
                action => effects.execute(core, action),
            }
        }
        if batch.is_empty() {
            return;
        }
        let write_kind = LogWrite::Messages {
            appends: batch.len(),
            reject_sends_after: Duration::MAX,
            max_send_wait: Duration::MAX,
        };
        // The store would refuse the write once it follows.
        let is_deposed = store.is_following();
        store.try_promote();
        let (results, _) = effects.run_log_write(write_kind, || store.append(&batch, now.wall));
        if is_deposed {
            store.follow_master();
        }
        for (then, result) in continuations.into_iter().zip(results) {
            core.on_appended(now, Duration::ZERO, then, result, &mut follow_ups);
        }
        follow_ups.into_iter().for_each(|action| effects.execute(core, action));
    }
}

const SEND_CODES: [i32; 1] = [request::SEND_MESSAGE_V2];
const METADATA_CHANGE_CODES: [i32; 4] = [
    request::UPDATE_AND_CREATE_TOPIC,
    request::DELETE_TOPIC_IN_BROKER,
    request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
    request::DELETE_SUBSCRIPTIONGROUP,
];

fn has_request_code(event: &Event, codes: &[i32]) -> bool {
    matches!(event, Event::Request { command, .. } if codes.contains(&command.code))
}
