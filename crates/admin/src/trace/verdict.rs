//! Decides the state of a message from its stored copies. This module does no I/O.
//!
//! Some states follow from the absence of a copy: a transaction that has ended without a commit was rolled back, and a
//! message that a group has left behind without a retry has passed. They become `Unknown` if the search had gaps.

use mqcontainer_protocol::body::heartbeat::SubscriptionData;
use mqcontainer_protocol::body::trace::{Place, Progress, StoredCopy};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::{filter, sql92, timer, topic_name};
use serde::Serialize;

/// The facts of all brokers about one message, either on its way into the topic or in one group.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Oldest first.
    pub copies: Vec<StoredCopy>,
    pub subscription: Option<SubscriptionData>,
    /// Whether there may be further copies.
    pub has_gaps: bool,
}

/// The state of a message, in its topic (up to `Expired`) or in a group. docs/operations/tracing.md defines them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Stored,
    Scheduled,
    Delivered,
    Recalled,
    Uncommitted,
    Committed,
    RolledBack,
    Abandoned,
    Expired,
    Waiting,
    FilteredOut,
    InFlight,
    Retrying,
    DeadLetter,
    Passed,
    Discarded,
    Broadcast,
    Unknown,
}

/// A state with its explanation and the copies from which it follows.
#[derive(Debug, Serialize)]
pub struct Verdict {
    pub state: State,
    pub detail: String,
    /// When the delay or the invisible time ends.
    pub until: Option<i64>,
    pub copies: Vec<Location>,
}

/// Where and when a copy was stored.
#[derive(Debug, Serialize)]
pub struct Location {
    pub kind: Place,
    pub broker: String,
    pub topic: String,
    pub queue: i32,
    pub offset: i64,
    pub stored_at: i64,
    pub retries: i32,
}

impl State {
    fn because(self, detail: impl Into<String>) -> Verdict {
        Verdict { state: self, detail: detail.into(), until: None, copies: Vec::new() }
    }
}

impl Evidence {
    fn conclude(&self, mut verdict: Verdict) -> Verdict {
        if self.has_gaps && matches!(verdict.state, State::RolledBack | State::Expired | State::Passed) {
            verdict = State::Unknown.because("no pending copy was found, but the search was incomplete");
        }
        verdict.copies.extend(self.copies.iter().map(|copy| Location {
            kind: copy.place,
            broker: copy.broker.clone(),
            topic: copy.topic.clone(),
            queue: copy.queue,
            offset: copy.offset,
            stored_at: copy.stored_at,
            retries: copy.retries,
        }));
        verdict
    }

    fn in_place(&self, place: Place) -> impl Iterator<Item = &StoredCopy> {
        self.copies.iter().filter(move |copy| copy.place == place)
    }

    /// Returns whether a delayed copy has since arrived in `destination`.
    fn has_arrived(&self, delayed: &StoredCopy, destination: Place) -> bool {
        self.in_place(destination).any(|copy| match copy.broker == delayed.broker {
            true => is_same_send(copy, delayed) && copy.commit_log_offset > delayed.commit_log_offset,
            false => copy.stored_at >= due_time(delayed).unwrap_or(delayed.stored_at),
        })
    }
}

/// An application that sends a message again keeps its id, so the id alone does not link a copy to its source.
fn is_same_send(one: &StoredCopy, other: &StoredCopy) -> bool {
    one.born_at == other.born_at && one.retries == other.retries
}

fn due_time(copy: &StoredCopy) -> Option<i64> {
    /// The longest `timerPrecisionMs`.
    const SLOT_MILLIS_MAX: i64 = 1_000;
    copy.due_at.or_else(|| {
        let timer = timer::Properties::parse(copy.properties.as_bytes());
        // A message in a delay level may still have the properties of an earlier timer.
        let slot: i64 = timer.slot.filter(|_| copy.topic == topic_name::WHEEL_TIMER)?.parse().ok()?;
        // A relative delay does not start again when the broker copies the timer to the end of the log.
        let requested = timer.delivery_time(Millis(copy.stored_at)).map_or(slot, |time| time.0);
        Some(requested.clamp(slot, slot.saturating_add(SLOT_MILLIS_MAX)))
    })
}

/// Decides whether the message has reached its topic. If it was sent several times, a send that is still pending takes
/// precedence, then one that has reached the topic, and then the newest.
pub(super) fn of_message(evidence: &Evidence) -> Verdict {
    let verdicts = evidence.copies.iter().filter_map(|copy| of_send(evidence, copy));
    let decisive = verdicts.max_by_key(|verdict| match verdict.state {
        State::Scheduled | State::Uncommitted => 3,
        State::Delivered | State::Committed => 2,
        State::Stored => 1,
        _ => 0,
    });
    evidence.conclude(decisive.unwrap_or_else(|| State::Expired.because("only its retries or dead letters are left")))
}

fn of_send(evidence: &Evidence, copy: &StoredCopy) -> Option<Verdict> {
    let is_in_same_slot = |recall: &StoredCopy| {
        recall.broker == copy.broker && recall.property(key::TIMER_OUT_MS) == copy.property(key::TIMER_OUT_MS)
    };
    let scheduled = |detail| Verdict { until: due_time(copy), ..State::Scheduled.because(detail) };
    Some(match copy.place {
        Place::Topic => State::Stored.because("it is in the topic"),
        Place::Timer | Place::DelayLevel if evidence.has_arrived(copy, Place::Topic) => {
            State::Delivered.because("its delay has ended, and it is in the topic")
        }
        Place::Timer if evidence.in_place(Place::Recall).any(is_in_same_slot) => {
            State::Recalled.because("a producer cancelled its timer")
        }
        Place::Timer => scheduled("it waits for its timer".to_owned()),
        Place::DelayLevel => scheduled(format!("it waits in delay level {}", copy.queue.saturating_add(1))),
        Place::HalfMessage | Place::AbandonedTransaction => of_transaction(evidence, copy),
        Place::Recall | Place::DelayedRetry | Place::Retry | Place::DeadLetter => return None,
    })
}

/// A half message that a check-back has replaced looks rolled back. The newer copy then takes precedence.
fn of_transaction(evidence: &Evidence, half: &StoredCopy) -> Verdict {
    let check_backs = half.property(key::TRANSACTION_CHECK_TIMES).unwrap_or("0");
    match half.progress {
        Progress::Waiting => {
            State::Uncommitted.because(format!("its transaction is open (check-backs: {check_backs})"))
        }
        _ if evidence.in_place(Place::Topic).any(|copy| is_same_send(copy, half)) => {
            State::Committed.because("its transaction has ended, and it is in the topic")
        }
        Progress::Passed => State::RolledBack.because("its transaction has ended without a commit"),
        _ if half.place == Place::AbandonedTransaction => {
            State::Abandoned.because("no check-back ended its transaction, so the broker has stopped asking")
        }
        _ => State::Unknown.because("its transaction is open or rolled back, and the broker does not say which"),
    }
}

/// Decides the state of the message in a group, or returns `None` if there is nothing for the group to receive.
pub(super) fn of_group(evidence: &Evidence) -> Option<Verdict> {
    let mut verdicts = evidence.copies.iter().rev().filter_map(|copy| of_delivery(evidence, copy));
    let Some(newest) = verdicts.next() else {
        return evidence.has_gaps.then(|| State::Unknown.because("the search was incomplete"));
    };
    // After a rewind or a repeated send, an older copy can be pending although the group has finished with the newest.
    let is_finished = matches!(newest.state, State::Passed | State::Discarded);
    let pending = verdicts.find(|older| matches!(older.state, State::Waiting | State::InFlight | State::Retrying));
    Some(evidence.conclude(pending.filter(|_| is_finished).unwrap_or(newest)))
}

fn of_delivery(evidence: &Evidence, copy: &StoredCopy) -> Option<Verdict> {
    let subject = match copy.place {
        Place::Topic => "it".to_owned(),
        _ if copy.retries == 0 => "its retry".to_owned(),
        _ => format!("retry {}", copy.retries),
    };
    if let Some(expression) = rejecting_filter(evidence, copy) {
        return Some(State::FilteredOut.because(format!("it does not match the group's latest filter: {expression}")));
    }
    Some(match (copy.place, copy.progress) {
        (Place::DeadLetter, _) => State::DeadLetter.because(format!("it is in {}", copy.topic)),
        (Place::DelayedRetry, _) if evidence.has_arrived(copy, Place::Retry) => return None,
        (_, Progress::Discarded) => State::Discarded.because(format!("an offset reset or a deletion covers {subject}")),
        (Place::DelayedRetry, _) => {
            Verdict { until: due_time(copy), ..State::Retrying.because(format!("{subject} waits for its delay")) }
        }
        (Place::Retry, Progress::Waiting | Progress::NoOffset) => {
            State::Retrying.because(format!("{subject} waits for a consumer"))
        }
        (_, Progress::Waiting) => State::Waiting.because("the group has not reached it"),
        (_, Progress::NoOffset) => {
            State::Waiting.because("the group has no offset in its queue, and skips it if it starts at the end")
        }
        (_, Progress::Pulled) => {
            State::InFlight.because(format!("{subject} is pulled, and its offset is not committed"))
        }
        (_, Progress::Invisible { until }) => Verdict {
            until: Some(until),
            ..State::InFlight.because(format!("{subject} is popped and not acknowledged"))
        },
        (_, Progress::AckDeferred) => State::InFlight.because("its acknowledgement waits for an earlier message"),
        (_, Progress::TimedOut) => State::Retrying.because(format!("{subject} was not acknowledged in time")),
        (Place::Topic, Progress::Passed) if evidence.subscription.is_none() => {
            State::Passed.because("it was consumed or skipped; the brokers know no filter of the group")
        }
        (Place::Retry, Progress::Passed) => State::Passed
            .because(format!("{subject} was consumed or skipped, or became a dead letter that has since been removed")),
        (_, Progress::Passed) => State::Passed.because(format!("{subject} was consumed or skipped")),
        (_, Progress::PassedOrPopped) => State::Passed.because(format!(
            "the offset is past {subject}; this broker does not say whether a POP consumer has acknowledged it"
        )),
        (_, Progress::QueueDeleted) => State::Expired.because("its lite topic or light message queue was deleted"),
        (_, Progress::Broadcast) => State::Broadcast.because("only the consumers know their offsets"),
        (_, Progress::Unknown) => State::Unknown.because("the broker does not say whether it is waiting or in flight"),
    })
}

/// Returns the group's filter expression if it rejects the copy. A lease proves that an earlier filter accepted it.
fn rejecting_filter<'e>(evidence: &'e Evidence, copy: &StoredCopy) -> Option<&'e str> {
    let has_lease = matches!(copy.progress, Progress::Invisible { .. } | Progress::TimedOut | Progress::AckDeferred);
    let subscription = evidence.subscription.as_ref().filter(|_| copy.place == Place::Topic && !has_lease)?;
    let expression = subscription.sub_string.as_str();
    let is_match = if filter::is_tag_type(Some(&subscription.expression_type)) {
        filter::is_all(expression) || expression.split("||").any(|tag| copy.property(key::TAGS) == Some(tag.trim()))
    } else {
        sql92::Filter::parse(expression).ok()?.matches(&copy.properties)
    };
    (!is_match).then_some(expression)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn copy(place: Place, progress: Progress) -> StoredCopy {
        StoredCopy {
            broker: "a".to_owned(),
            place,
            topic: "t".to_owned(),
            queue: 0,
            offset: 0,
            commit_log_offset: 0,
            born_at: 0,
            stored_at: 0,
            retries: 0,
            properties: String::new(),
            due_at: None,
            progress,
        }
    }

    fn evidence(copies: &[(Place, Progress)]) -> Evidence {
        let copies = copies
            .iter()
            .zip(0..)
            .map(|(&(place, progress), commit_log_offset)| StoredCopy { commit_log_offset, ..copy(place, progress) });
        Evidence { copies: copies.collect(), ..Evidence::default() }
    }

    #[test]
    fn an_incomplete_search_proves_no_absence() {
        let with_gaps = |copies| Evidence { has_gaps: true, ..evidence(copies) };
        assert_eq!(of_message(&with_gaps(&[(Place::HalfMessage, Progress::Passed)])).state, State::Unknown);
        assert_eq!(of_message(&with_gaps(&[])).state, State::Unknown);
        assert_eq!(of_group(&with_gaps(&[(Place::Topic, Progress::Passed)])).unwrap().state, State::Unknown);
        assert_eq!(of_group(&with_gaps(&[(Place::DeadLetter, Progress::Unknown)])).unwrap().state, State::DeadLetter);
    }

    #[test]
    fn a_message_that_is_sent_again_with_a_delay_is_scheduled() {
        let copies = [Place::Timer, Place::Topic, Place::Timer].map(|place| (place, Progress::Unknown));
        assert_eq!(of_message(&evidence(&copies[..2])).state, State::Delivered);
        assert_eq!(of_message(&evidence(&copies)).state, State::Scheduled);
    }

    #[test]
    fn a_check_back_is_not_mistaken_for_a_rollback() {
        for (newest, state) in [(Progress::Waiting, State::Uncommitted), (Progress::Unknown, State::Unknown)] {
            let copies = [(Place::HalfMessage, Progress::Passed), (Place::HalfMessage, newest)];
            assert_eq!(of_message(&evidence(&copies)).state, state);
        }
    }

    #[test]
    fn a_lease_outweighs_a_filter_that_has_changed() {
        let subscription = Some(SubscriptionData { sub_string: "other".to_owned(), ..SubscriptionData::default() });
        let popped = Evidence { subscription, ..evidence(&[(Place::Topic, Progress::Invisible { until: 1 })]) };
        assert_eq!(of_group(&popped).unwrap().state, State::InFlight);
    }
}
