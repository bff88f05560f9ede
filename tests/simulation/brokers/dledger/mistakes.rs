//! Planted mistakes that a member makes by itself, with what it hears before its machine does, and with what a turn leaves.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer::broker::engine::action::{Action, AfterCall, RequestId};
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::{Host as _, Input, Writing};
use mqcontainer::protocol::body::queue_ends::QueueEnds;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::Now;
use mqcontainer::protocol::json;
use mqcontainer::raft;
use mqcontainer::replication::Incoming;
use mqcontainer::store;

use super::bugs::Bug;
use super::member::Life;
use super::turn::Outcome;

/// What mistakes keep from turn to turn.
#[derive(Default)]
pub struct Planted {
    /// Changes of topics and groups that nobody has answered.
    changes: BTreeSet<RequestId>,
    /// Those that were answered too early.
    answered: BTreeSet<RequestId>,
    /// What follows from messages that were decided on before their turn.
    decided: Vec<Action>,
}

/// The leader's log, and where none of its queues ends.
fn without_ends(answer: &Command) -> Command {
    let told: QueueEnds = json::from_java(&answer.body.to_bytes()).unwrap();
    let told = QueueEnds { position: told.position, ..QueueEnds::default() };
    Command { body: json::to_java(&told).into(), ..answer.clone() }
}

impl Life {
    /// What is left for its machine to hear.
    pub(super) fn mishear(&mut self, bug: Bug, now: Now, input: Input) -> Option<Input> {
        let (core, store) = (&mut self.machine.core, &mut self.machine.store);
        match (bug, input) {
            (Bug::SkipEnds, Input::Link(incoming)) => {
                if let Incoming::Received { at, bytes, term, .. } = &incoming
                    && core.leadership.follows_in(*term)
                    && at.0 > 0
                    && store.written().0 == 0
                {
                    let _begun = store.append_raw(*at, bytes.clone(), now.wall);
                    return Some(Input::Event(Event::Replication(incoming)));
                }
                Some(Input::Link(incoming))
            }
            (Bug::CountFromZero, Input::Event(Event::Called { then: AfterCall::QueueEnds, answer })) => {
                let answer = answer.map(|answer| if answer.code == 0 { without_ends(&answer) } else { answer });
                Some(Input::Event(Event::Called { then: AfterCall::QueueEnds, answer }))
            }
            (Bug::ForgetChanges, Input::Job(done)) if core.leadership.waits_to_lead() => {
                let events = store.complete(done, now.wall);
                drop(store.take_undispatched_changes());
                events.into_iter().find_map(|event| match event {
                    store::Event::Flushed(flushed) => Some(Input::Event(Event::Flushed(flushed))),
                    _ => None,
                })
            }
            (Bug::DecideFirst, Input::Event(event @ Event::Request { .. })) if is_code(&event, &MESSAGES) => {
                core.handle(now, event, &mut self.planted.decided);
                None
            }
            (Bug::AnswerBeforeCommit, Input::Event(event)) => {
                if let Event::Request { id, .. } = &event
                    && is_code(&event, &CHANGES)
                {
                    self.planted.changes.insert(*id);
                }
                Some(Input::Event(event))
            }
            (_, input) => Some(input),
        }
    }

    /// What becomes of a turn.
    pub(super) fn mistake(&mut self, bug: Bug, now: Now, outcome: &mut Outcome) {
        match bug {
            Bug::CommitAll => self.machine.store.commit(self.machine.store.written()),
            Bug::ReportBeforeFlush => self.log.durable = self.log.end,
            Bug::IgnoreDisk => outcome.failed = outcome.failed.take().filter(|failure| failure.is_forbidden),
            Bug::PromiseBeforeSave => self.promise_early(now, outcome),
            Bug::AnswerBeforeCommit => self.answer_early(outcome),
            Bug::DecideFirst => self.write_decided(now, outcome),
            _ => {}
        }
    }

    fn promise_early(&mut self, now: Now, outcome: &mut Outcome) {
        for write in &mut outcome.files {
            let Some(hard) = write.promises.clone() else { continue };
            self.hear(now, Input::Event(Event::Raft(raft::Event::Saved { hard })));
            write.then = Box::new(|_| Event::Raft(raft::Event::SaveFailed { reason: String::new() }));
        }
    }

    fn answer_early(&mut self, outcome: &mut Outcome) {
        let Planted { changes, answered, .. } = &mut self.planted;
        outcome.replies.retain(|(id, _)| !answered.remove(id));
        changes.retain(|id| !outcome.replies.iter().any(|(answered, _)| answered == id));
        if outcome.changed_tables {
            let success = Command { code: response::SUCCESS, ..Command::default() };
            outcome.replies.extend(changes.iter().map(|id| (*id, success.clone())));
            answered.append(changes);
        }
    }

    /// Whatever the envelopes of this turn have said.
    fn write_decided(&mut self, now: Now, outcome: &mut Outcome) {
        let (core, store) = (&mut self.machine.core, &mut self.machine.store);
        let (mut batch, mut thens, mut more) = (Vec::new(), Vec::new(), Vec::new());
        for action in self.planted.decided.drain(..) {
            match action {
                Action::Append { messages, then } => {
                    batch.push(messages);
                    thens.push(then);
                }
                action => outcome.act(core, action),
            }
        }
        if batch.is_empty() {
            return;
        }
        let writing = Writing::Messages { appends: batch.len(), busy_after: Duration::MAX, send_wait: Duration::MAX };
        let (results, _) = outcome.write(writing, || store.append(&batch, now.wall));
        for (then, result) in thens.into_iter().zip(results) {
            core.appended(now, Duration::ZERO, then, result, &mut more);
        }
        more.into_iter().for_each(|action| outcome.act(core, action));
    }
}

const MESSAGES: [i32; 1] = [request::SEND_MESSAGE_V2];
const CHANGES: [i32; 4] = [
    request::UPDATE_AND_CREATE_TOPIC,
    request::DELETE_TOPIC_IN_BROKER,
    request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
    request::DELETE_SUBSCRIPTIONGROUP,
];

fn is_code(event: &Event, codes: &[i32]) -> bool {
    matches!(event, Event::Request { command, .. } if codes.contains(&command.code))
}
