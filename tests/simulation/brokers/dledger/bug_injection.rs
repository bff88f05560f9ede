//! Injection of bugs into a single member, by altering the inputs of its state machine or the effects of a turn.
//!
//! A member is one broker of a DLedger group. In a turn, its state machine handles a batch of inputs and returns
//! effects, such as responses and file writes.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer::broker::engine::machine::{Host as _, Input, LogWrite};
use mqcontainer::broker::messages::action::{Action, AfterCall, RequestId};
use mqcontainer::broker::messages::event::Event;
use mqcontainer::protocol::body::queue_ends::QueueEnds;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::Now;
use mqcontainer::protocol::json;
use mqcontainer::raft;
use mqcontainer::replication::LinkEvent;
use mqcontainer::store;

use super::bugs::Bug;
use super::member::RunningBroker;
use super::turn::TurnEffects;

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
                core.handle(now, event, &mut self.injection.early_actions);
                None
            }
            (Bug::RespondBeforeCommit, Input::Event(event)) => {
                if let Event::Request { id, .. } = &event
                    && has_request_code(&event, &METADATA_CHANGE_CODES)
                {
                    self.injection.pending_changes.insert(*id);
                }
                Some(Input::Event(event))
            }
            (_, input) => Some(input),
        }
    }

    /// Applies `bug` to the member's state and effects after a turn.
    pub(super) fn inject_after_turn(&mut self, bug: Bug, now: Now, effects: &mut TurnEffects) {
        match bug {
            Bug::CommitAll => self.machine.store.commit(self.machine.store.written()),
            Bug::ReportBeforeFlush => self.log.acknowledgeable_end = self.log.end,
            Bug::IgnoreDiskFailure => {
                effects.failed = effects.failed.take().filter(|failure| failure.lost_committed_data)
            }
            Bug::VoteBeforeSave => self.report_saved_early(now, effects),
            Bug::RespondBeforeCommit => self.respond_early(effects),
            Bug::AcceptSendBeforeTurn => self.append_early_messages(now, effects),
            _ => {}
        }
    }

    /// Tells Raft that its term and vote (the hard state) are saved, before the write has run.
    fn report_saved_early(&mut self, now: Now, effects: &mut TurnEffects) {
        for write in &mut effects.files {
            let Some(hard_state) = write.hard_state.clone() else { continue };
            self.push_input(now, Input::Event(Event::Raft(raft::Event::Saved { hard_state })));
            // Replace the write's completion event, so that success is not reported a second time.
            write.then = Box::new(|_| Event::Raft(raft::Event::SaveFailed { reason: String::new() }));
        }
    }

    /// Reports success for the pending topic and group changes as soon as a change is appended, and drops the real
    /// responses later.
    fn respond_early(&mut self, effects: &mut TurnEffects) {
        let InjectionState { pending_changes, responded_early, .. } = &mut self.injection;
        effects.replies.retain(|(id, _)| !responded_early.remove(id));
        pending_changes.retain(|id| !effects.replies.iter().any(|(replied_id, _)| replied_id == id));
        if effects.changed_metadata {
            let success = Command { code: response::SUCCESS, ..Command::default() };
            effects.replies.extend(pending_changes.iter().map(|id| (*id, success.clone())));
            responded_early.append(pending_changes);
        }
    }

    /// Appends the messages that were accepted early, even if Raft messages in this turn have ended the leadership.
    fn append_early_messages(&mut self, now: Now, effects: &mut TurnEffects) {
        let (core, store) = (&mut self.machine.core, &mut self.machine.store);
        let (mut batch, mut continuations, mut follow_ups) = (Vec::new(), Vec::new(), Vec::new());
        for action in self.injection.early_actions.drain(..) {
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
        let (results, _) = effects.run_log_write(write_kind, || store.append(&batch, now.wall));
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
