//! Tests that a commit or rollback is final in every transaction state, and that repeating it changes nothing.
//!
//! Response code 0 is SUCCESS. Each check-back copies the half message, and a transaction is *given up* after too many
//! check-backs. To *resume* it is to restart its check-backs with RESUME_CHECK_HALF_MESSAGE. A *decision* is a commit
//! or rollback. A *check round* is the periodic pass that sends the check-backs. `collect_checks` advances time and
//! returns the check-backs sent meanwhile, and `bodies` concatenates the message bodies of a topic.

use mqcontainer_protocol::codes::response::ILLEGAL_OPERATION;

use super::{
    CHECK_INTERVAL_MILLIS, COMMIT, HalfReceipt, ROLLBACK, collect_checks, end_request, end_transaction, resume_checks,
    send_half_message,
};
use crate::basics::request::RequestId;
use crate::messages::event::Event;
use crate::testing::messages::{bodies, broker_with_topic, expire_first_file};
use crate::testing::{TestBroker, client};

/// Brings a new transaction into one of the `STATES`. Returns the half message (the original or a copy) to which the
/// producer's decision refers.
type StateSetup = fn(&mut TestBroker, HalfReceipt) -> HalfReceipt;

/// Lets two check rounds pass. With `transactionCheckMax = 1`, the first sends a check and the second gives up.
fn give_up(broker: &mut TestBroker, half: HalfReceipt) -> HalfReceipt {
    assert_eq!([(); 2].map(|()| collect_checks(broker, CHECK_INTERVAL_MILLIS).len()), [1, 0]);
    half
}

/// The states in which a decision can arrive. After a check-back, the producer can refer to the transaction via the
/// original half message or via the copy.
const STATES: [(&str, StateSetup); 5] = [
    ("new", |_, half| half),
    ("checked, via original", |broker, half| {
        collect_checks(broker, CHECK_INTERVAL_MILLIS).pop().and(Some(half)).unwrap()
    }),
    ("checked, via copy", |broker, _| collect_checks(broker, CHECK_INTERVAL_MILLIS).remove(0)),
    ("given up", give_up),
    ("resumed", |broker, half| {
        let half = give_up(broker, half);
        assert_eq!(resume_checks(broker, half.commit_log_offset), 0);
        half
    }),
];

#[test]
fn a_decision_is_final_in_every_state() {
    let decisions = [(COMMIT, ROLLBACK, "a"), (ROLLBACK, COMMIT, "")];
    // `expected` holds the bodies that consumers can see afterwards.
    for ((state, set_up), (decision, opposite, expected)) in
        STATES.iter().flat_map(|state| decisions.map(|d| (state, d)))
    {
        let mut broker = broker_with_topic("transactionCheckMax = 1");
        let original = send_half_message(&mut broker, "a", &[]);
        let half = set_up(&mut broker, original.clone());
        assert_eq!(end_transaction(&mut broker, &half, decision), 0, "{state}");
        let counts = broker.metrics_snapshot().transactions[0].1;
        assert_eq!((counts.open, counts.commits.count() + counts.rollbacks), (0, 1), "{state}");
        for should_restart in [false, true] {
            if should_restart {
                broker = broker.crash_and_reopen();
            }
            let before = (broker.machine.store.written(), broker.metrics_snapshot().transactions);
            for half in [&original, &half] {
                let codes = [
                    end_transaction(&mut broker, half, decision),
                    end_transaction(&mut broker, half, opposite),
                    resume_checks(&mut broker, half.commit_log_offset),
                ];
                assert_eq!(codes, [0, ILLEGAL_OPERATION, ILLEGAL_OPERATION], "{decision} when {state}");
            }
            assert!(collect_checks(&mut broker, CHECK_INTERVAL_MILLIS).is_empty(), "{decision} when {state}");
            assert_eq!((broker.machine.store.written(), broker.metrics_snapshot().transactions), before, "{state}");
            assert_eq!(bodies(&broker, "t"), expected, "{state}");
        }
    }
}

/// A check round and a decision read the half message from the store at the same time. `order` sets when the broker
/// gets the results: with 0, the decision's read finishes one turn before the check round's; with 1, one turn after it;
/// with 2, right after it in the same turn.
#[test]
fn decision_racing_with_a_check_round_is_final() {
    for (checks_max, order, (decision, opposite, expected)) in [1, 2].into_iter().flat_map(|checks_max| {
        let decisions = [(COMMIT, ROLLBACK, "a"), (ROLLBACK, COMMIT, "")];
        (0..3).flat_map(move |order| decisions.map(|decision| (checks_max, order, decision)))
    }) {
        let mut broker = broker_with_topic(&format!("transactionCheckMax = {checks_max}"));
        send_half_message(&mut broker, "a", &[]);
        let half = collect_checks(&mut broker, CHECK_INTERVAL_MILLIS).remove(0);
        broker.now = broker.now.plus(CHECK_INTERVAL_MILLIS);
        let round_events = broker.single_turn(Vec::new());
        let has_read = round_events.iter().any(|event| matches!(event, Event::TransactionsRead(_)));
        assert!(has_read, "the check round must read the half message from the store");
        let request =
            Event::Request { id: RequestId(u64::MAX), client: client(1), command: end_request(&half, decision, &[]) };
        let decision_events = broker.single_turn(vec![request]);
        let turns = match order {
            0 => [decision_events, round_events],
            1 => [round_events, decision_events],
            _ => [round_events.into_iter().chain(decision_events).collect(), Vec::new()],
        };
        let follow_up_events: Vec<_> = turns.into_iter().flat_map(|events| broker.single_turn(events)).collect();
        follow_up_events.into_iter().for_each(|event| broker.handle_event(event));
        broker.advance_millis(0);
        let case = format!("{decision} with {checks_max} checks, order {order}");
        assert_eq!(broker.take_response(RequestId(u64::MAX)).unwrap().code, 0, "{case}");
        assert_eq!(end_transaction(&mut broker, &half, opposite), ILLEGAL_OPERATION, "{case}");
        broker.recorded_actions.clear();
        assert_eq!(
            (collect_checks(&mut broker, CHECK_INTERVAL_MILLIS).len(), &*bodies(&broker, "t")),
            (0, expected),
            "{case}"
        );
    }
}

#[test]
fn rollback_is_final_for_a_half_message_copied_before_its_file_expired() {
    let mut broker = broker_with_topic("transactionCheckInterval = 100000");
    send_half_message(&mut broker, "a", &[]);
    // The broker copies the half message before retention deletes its file.
    expire_first_file(&mut broker);
    let copy = collect_checks(&mut broker, 10_000).remove(0);
    assert_eq!(end_transaction(&mut broker, &copy, ROLLBACK), 0);
    let mut broker = broker.crash_and_reopen();
    assert_eq!(
        [end_transaction(&mut broker, &copy, COMMIT), resume_checks(&mut broker, copy.commit_log_offset)],
        [ILLEGAL_OPERATION; 2]
    );
}

#[test]
fn a_repeated_decision_gets_no_response_before_the_first_is_on_disk() {
    let mut broker = broker_with_topic("flushDiskType = \"SYNC_FLUSH\"");
    let half = send_half_message(&mut broker, "a", &[]);
    // Without store jobs, no fsync runs.
    broker.store_jobs_enabled = false;
    let use_fast_path = true;
    broker.send_together(&[end_request(&half, COMMIT, &[]), end_request(&half, COMMIT, &[])], use_fast_path);
    assert_eq!(broker.replies, []);
    broker.store_jobs_enabled = true;
    broker.advance_millis(0);
    assert_eq!(broker.replies.drain(..).map(|(_, response)| response.code).collect::<Vec<_>>(), [0, 0]);
    assert_eq!((end_transaction(&mut broker, &half, COMMIT), &*bodies(&broker, "t")), (0, "a"));
}
