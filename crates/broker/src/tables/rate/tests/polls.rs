//! What a single poll of a paused or slowed group sees.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::delivery_limit::INSPECTION_FIELD;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_remoting::ConnectionId;

use super::{Consumer, Fields, Mode, Simulation, acknowledge, change_attributes};
use crate::basics::request::RequestId;
use crate::messages::event::Event;
use crate::tables::rate::HOLD_MILLIS_MIN;
use crate::testing::{TestBroker, command};

fn paused_with_messages(mode: Mode, count: usize) -> Simulation {
    let mut simulation = Simulation::new(mode, 1);
    simulation.send(0, count, "a");
    simulation.pause();
    simulation
}

fn poll_with(simulation: &mut Simulation, fields: &'static Fields<'static>) -> RequestId {
    Consumer { fields, ..Consumer::new(simulation.mode, 0) }.poll(&mut simulation.broker)
}

/// Returns the number of messages in the response, if there is one.
fn message_count(broker: &mut TestBroker, id: RequestId) -> Option<usize> {
    Some(records(&broker.take_response(id)?.body.to_bytes(), BodyCrc::Check).count())
}

#[test]
fn a_pause_holds_polls_for_their_whole_time_and_loses_no_message() {
    for mode in Mode::ALL {
        let mut simulation = paused_with_messages(mode, 20);
        assert!(simulation.run(200_000).is_empty(), "{mode:?}");
        assert_eq!(simulation.consumers[0].request_count, 14, "{mode:?}");
        simulation.resume();
        assert_eq!(simulation.run(0).len(), 20, "{mode:?}: a held poll is woken at once");
    }
}

#[test]
fn a_pause_stops_polls_that_were_already_waiting_for_a_message() {
    for mode in Mode::ALL {
        let mut simulation = Simulation::new(mode, 1);
        simulation.run(100);
        simulation.pause();
        simulation.send(0, 3, "a");
        assert!(simulation.run(20_000).is_empty(), "{mode:?}");
        simulation.resume();
        assert_eq!(simulation.run(0).len(), 3, "{mode:?}");
    }
}

#[test]
fn a_resume_keeps_the_rate_and_a_higher_rate_applies_at_once() {
    for mode in Mode::ALL {
        let mut simulation = paused_with_messages(mode, 100);
        simulation.set_rate(1);
        assert!(simulation.run(1_000).is_empty());
        simulation.resume();
        assert_eq!(simulation.run(100).len(), 1, "{mode:?}");
        simulation.set_rate(100);
        assert_eq!(simulation.run(0).len(), 5, "{mode:?}");
        assert!(simulation.run(5).is_empty());
        change_attributes(&mut simulation.broker, r#""-consume.max.rate":"""#);
        assert_eq!(simulation.run(0).len(), 32, "{mode:?}");
    }
}

#[test]
fn a_resume_wakes_every_held_pull() {
    let mut simulation = paused_with_messages(Mode::Pull, 1);
    // More claimants than one turn wakes, each with two pulls.
    let consumer = |index: u64| Consumer { connection: index / 2, ..Consumer::new(Mode::Pull, 0) };
    simulation.consumers = (0..600).map(consumer).collect();
    assert!(simulation.run(0).is_empty());
    simulation.resume();
    assert_eq!(simulation.run(0).len(), 600);
}

#[test]
fn a_held_pull_commits_its_offset_and_keeps_its_position() {
    let mut simulation = paused_with_messages(Mode::Pull, 9);
    let id = poll_with(&mut simulation, &[("sysFlag", "7"), ("commitOffset", "3"), ("queueOffset", "5")]);
    let broker = &mut simulation.broker;
    assert_eq!(broker.machine.core.consumer_state.offsets.get("t", "g", QueueId(0)), Some(QueueOffset(3)));
    broker.advance_millis(14_999);
    assert!(broker.take_response(id).is_none());
    broker.advance_millis(1);
    let response = broker.take_response(id).unwrap();
    assert_eq!((response.code, response.ext.get("nextBeginOffset")), (response::PULL_NOT_FOUND, Some("5")));
}

#[test]
fn an_offset_reset_reaches_a_held_pull() {
    let mut simulation = paused_with_messages(Mode::Pull, 9);
    let id = poll_with(&mut simulation, &[]);
    let fields =
        [("topic", "t"), ("group", "g"), ("timestamp", "0"), ("isForce", "true"), ("queueId", "0"), ("offset", "7")];
    assert_eq!(simulation.broker.call(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields, "").code, 0);
    let response = simulation.broker.take_response(id).unwrap();
    assert_eq!((response.code, response.ext.get("nextBeginOffset")), (response::PULL_OFFSET_MOVED, Some("7")));
}

#[test]
fn a_slowed_pull_beyond_the_end_of_its_queue_is_corrected() {
    let mut simulation = Simulation::new(Mode::Pull, 1);
    simulation.set_rate(10);
    simulation.send(0, 2, "a");
    let id = poll_with(&mut simulation, &[("queueOffset", "9")]);
    assert_eq!(simulation.broker.take_response(id).unwrap().code, response::PULL_OFFSET_MOVED);
}

#[test]
fn held_polls_end_with_their_connection_and_their_claims_expire() {
    for mode in Mode::ALL {
        let mut simulation = paused_with_messages(mode, 1);
        let id = poll_with(&mut simulation, &[]);
        let broker = &mut simulation.broker;
        broker.handle_event(Event::ConnectionClosed(ConnectionId(1)));
        assert_eq!(message_count(broker, id), Some(0), "{mode:?}");
        broker.advance_millis(130_000);
        let throttles = std::mem::take(&mut broker.machine.core.consumer_state.throttles);
        assert_eq!(throttles.by_group.into_values().flat_map(|throttle| throttle.into_claimants()).count(), 0);
    }
}

#[test]
fn a_held_message_keeps_its_whole_invisible_time() {
    for mode in [Mode::Pop, Mode::OrderedPop, Mode::Lite] {
        let mut simulation = paused_with_messages(mode, 1);
        let first = poll_with(&mut simulation, &[]);
        simulation.broker.advance_millis(12_000);
        simulation.resume();
        assert_eq!(message_count(&mut simulation.broker, first), Some(1));
        assert!(simulation.run(4_999).is_empty(), "{mode:?}");
        assert_eq!(simulation.run(3_000).len(), 1, "{mode:?}");
    }
}

#[test]
fn a_paused_group_can_acknowledge() {
    for mode in [Mode::Pop, Mode::OrderedPop, Mode::Lite] {
        let mut simulation = Simulation::new(mode, 1);
        simulation.send(0, 20, "a");
        let id = poll_with(&mut simulation, &[]);
        simulation.pause();
        let response = simulation.broker.take_response(id).unwrap();
        let body = response.body.to_bytes();
        let messages: Vec<_> = records(&body, BodyCrc::Check).map(Result::unwrap).collect();
        assert_eq!(messages.len(), 20);
        messages.iter().for_each(|message| acknowledge(&mut simulation.broker, &response, message));
        simulation.resume();
        assert!(simulation.run(10_000).is_empty(), "{mode:?}");
    }
}

#[test]
fn a_repeated_pop_gets_its_messages_again_without_credit() {
    let mut simulation = Simulation::new(Mode::OrderedPop, 1);
    simulation.send(0, 9, "a");
    let first = poll_with(&mut simulation, &[("attemptId", "x")]);
    assert_eq!(message_count(&mut simulation.broker, first), Some(9));
    simulation.pause();
    simulation.send(0, 5, "a");
    let second = poll_with(&mut simulation, &[("attemptId", "x")]);
    assert_eq!(message_count(&mut simulation.broker, second), Some(9));
}

#[test]
fn a_notification_reports_messages_only_when_a_pop_could_get_them() {
    for (mode, is_lite) in [(Mode::Pop, "false"), (Mode::Lite, "true")] {
        let mut simulation = paused_with_messages(mode, 5);
        simulation.set_rate(1);
        let notify = |broker: &mut TestBroker, poll_millis| {
            let consumer = [("consumerGroup", "g"), ("topic", "t"), ("clientId", "0"), ("isLiteConsumer", is_lite)];
            let fields = [&consumer[..], &[("queueId", "-1"), ("pollTime", poll_millis), ("bornTime", "0")]].concat();
            broker.send(command(request::NOTIFICATION, &fields, ""))
        };
        let has_messages = |broker: &mut TestBroker, id| Some(broker.take_response(id)?.ext.get("hasMsg")? == "true");
        let short = notify(&mut simulation.broker, "0");
        assert_eq!(has_messages(&mut simulation.broker, short), None);
        simulation.broker.advance_millis(HOLD_MILLIS_MIN);
        assert_eq!(has_messages(&mut simulation.broker, short), Some(false));
        let long = notify(&mut simulation.broker, "9000");
        simulation.resume();
        assert_eq!(has_messages(&mut simulation.broker, long), Some(true));
        assert_eq!(simulation.run(0).len(), 1, "the notification has left the credit to the pop");
    }
}

#[test]
fn tools_and_other_groups_read_while_a_group_is_paused() {
    let mut simulation = paused_with_messages(Mode::Pull, 9);
    let readers: [&Fields<'_>; 3] =
        [&[(INSPECTION_FIELD, "true")], &[("consumerGroup", "TOOLS_CONSUMER")], &[("consumerGroup", "other")]];
    for fields in readers {
        let id = poll_with(&mut simulation, fields);
        assert_eq!(message_count(&mut simulation.broker, id), Some(9), "{fields:?}");
    }
    let fields = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "-1"), ("maxMsgNums", "32")];
    let peek = simulation.broker.send(command(request::PEEK_MESSAGE, &fields, ""));
    assert_eq!(message_count(&mut simulation.broker, peek), Some(9));
}
