//! The accuracy of a rate, and its division among queues and consumers.

use std::collections::BTreeSet;

use mqcontainer_protocol::codes::request;

use super::{Consumer, Delivery, Mode, Simulation, change_attributes};

fn with_backlog(mode: Mode, queues: usize, messages_per_queue: usize, rate: usize) -> Simulation {
    let mut simulation = Simulation::new(mode, queues);
    simulation.set_rate(rate);
    (0..queues).for_each(|queue| simulation.send(queue, messages_per_queue, "a"));
    simulation
}

/// Asserts that each of `count` queues or consumers has at least half of an equal share.
#[track_caller]
fn assert_shared(deliveries: &[Delivery], count: usize, key: fn(&Delivery) -> usize, mode: Mode) {
    let shares: Vec<_> = (0..count).map(|index| deliveries.iter().filter(|it| key(it) == index).count()).collect();
    assert!(shares.iter().all(|share| share * count * 2 >= deliveries.len()), "{mode:?}: {shares:?}");
}

#[test]
fn a_backlog_is_delivered_within_a_tenth_of_the_rate_and_from_all_queues() {
    for mode in Mode::ALL {
        for rate in [10, 70] {
            let deliveries = with_backlog(mode, 4, rate * 5, rate).run_at_rate(rate);
            assert_shared(&deliveries, 4, |it| it.queue, mode);
        }
    }
}

#[test]
fn a_high_rate_is_delivered_in_batches() {
    let mut simulation = with_backlog(Mode::Pull, 2, 7_000, 1_000);
    let deliveries = simulation.run_at_rate(1_000);
    let requests: usize = simulation.consumers.iter().map(|consumer| consumer.request_count).sum();
    assert!(requests * 25 < deliveries.len(), "{requests} requests");
}

#[test]
fn consumers_without_a_poll_time_get_the_rate_without_spinning() {
    for mode in Mode::ALL {
        let mut simulation = with_backlog(mode, 4, 50, 10);
        simulation.consumers.iter_mut().for_each(|consumer| consumer.poll_millis = 0);
        assert_shared(&simulation.run_at_rate(10), 4, |it| it.queue, mode);
        simulation.pause();
        assert!(simulation.run(3_000).is_empty());
        assert!(simulation.consumers.iter().all(|consumer| consumer.request_count < 150), "{mode:?}");
    }
}

/// One round over all queues takes longer than a poll, so most polls time out before it is their turn.
#[test]
fn no_queue_starves_when_polls_time_out_before_their_turn() {
    for mode in Mode::ALL {
        let mut simulation = with_backlog(mode, 40, 10, 10);
        simulation.consumers.iter_mut().for_each(|consumer| consumer.poll_millis = 1_030);
        let queues: BTreeSet<usize> = simulation.run_at_rate(10).iter().map(|it| it.queue).collect();
        assert_eq!(queues.len(), 40, "{mode:?}");
    }
}

#[test]
fn idle_queues_tie_up_no_credit() {
    for mode in Mode::ALL {
        let mut simulation = Simulation::new(mode, 16);
        simulation.set_rate(10);
        simulation.send(7, 200, "a");
        simulation.run_at_rate(10);
    }
}

#[test]
fn filtered_messages_cost_nothing() {
    let filters: [(Mode, &[(&str, &str)]); 4] = [
        (Mode::Pull, &[("subscription", "a")]),
        (Mode::Pull, &[("subscription", "TAGS = 'a'"), ("expressionType", "SQL92")]),
        (Mode::Pop, &[("exp", "a")]),
        (Mode::Pop, &[("exp", "TAGS = 'a'"), ("expType", "SQL92")]),
    ];
    for (mode, fields) in filters {
        let mut simulation = Simulation::new(mode, 2);
        simulation.set_rate(10);
        simulation.consumers.iter_mut().for_each(|consumer| consumer.fields = fields);
        for _ in 0..140 {
            simulation.send(0, 2, "b");
            simulation.send(0, 1, "a");
        }
        // Every read of the second queue finds messages, but none that match.
        for _ in 0..10 {
            let delivered: usize = (0..10)
                .map(|_| {
                    simulation.send(1, 3, "b");
                    simulation.run(100).len()
                })
                .sum();
            assert!((9..=11).contains(&delivered), "{fields:?}: {delivered} in a second");
        }
    }
}

#[test]
fn a_read_returns_the_credit_that_it_does_not_use() {
    for mode in [Mode::Pull, Mode::Pop] {
        let mut simulation = Simulation::new(mode, 1);
        simulation.set_rate(40);
        simulation.consumers[0].fields = &[("subscription", "a"), ("exp", "a")];
        simulation.send(0, 1, "a");
        simulation.send(0, 30, "b");
        simulation.broker.advance_millis(1_000);
        // The credit is 20, all of which the first read takes.
        assert_eq!(simulation.run(0).len(), 1);
        simulation.send(0, 30, "a");
        assert_eq!(simulation.run(2).len(), 19, "{mode:?}");
    }
}

#[test]
fn reads_in_progress_keep_their_credit() {
    let mut simulation = with_backlog(Mode::Pull, 2, 50, 10);
    simulation.broker.advance_millis(1_000);
    let fields = |queue| {
        let position = [("consumerGroup", "g"), ("topic", "t"), ("queueId", queue), ("queueOffset", "0")];
        [position, [("maxMsgNums", "32"), ("sysFlag", "6"), ("suspendTimeoutMillis", "9000"), ("subscription", "*")]]
            .concat()
    };
    // The results of these turns are never reported to the core.
    let [first, second] = ["0", "1"].map(|queue| {
        simulation.broker.send_in_single_turn(super::command(request::PULL_MESSAGE, &fields(queue), "")).0
    });
    assert!(simulation.broker.take_response(first).is_some());
    assert!(simulation.broker.take_response(second).is_none());
}

#[test]
fn neither_an_idle_time_nor_a_jump_of_a_clock_allows_a_burst() {
    for mode in Mode::ALL {
        let mut simulation = with_backlog(mode, 2, 250, 10);
        if mode == Mode::Pull {
            simulation.consumers[0].fields = &[("maxMsgNums", "1000")];
        }
        simulation.broker.advance_millis(60_000);
        simulation.run_at_rate(10);
        for jump_millis in [3_600_000, -7_200_000] {
            simulation.broker.now.wall = simulation.broker.now.wall.plus(jump_millis);
            simulation.run_at_rate(10);
        }
    }
}

#[test]
fn pulls_and_pops_of_a_group_share_one_rate() {
    let mut simulation = with_backlog(Mode::Pull, 2, 200, 20);
    simulation.consumers[1].mode = Mode::PopQueue;
    assert_shared(&simulation.run_at_rate(20), 2, |it| it.consumer, Mode::Pull);
}

#[test]
fn broadcasting_consumers_share_the_rate() {
    let mut simulation = with_backlog(Mode::Pull, 1, 200, 12);
    simulation.consumers = (1..=3).map(|connection| Consumer { connection, ..Consumer::new(Mode::Pull, 0) }).collect();
    assert_shared(&simulation.run_at_rate(12), 3, |it| it.consumer, Mode::Pull);
}

#[test]
fn the_consumers_of_a_wildcard_group_share_the_rate() {
    let mut simulation = Simulation::new(Mode::Lite, 3);
    change_attributes(&mut simulation.broker, r#""+lite.sub.wildcard":"true""#);
    for client in ["0", "1", "2"] {
        let subscription = serde_json::json!({ "subscriptionSet": [{
            "action": "COMPLETE_ADD", "clientId": client, "group": "g", "topic": "t", "liteTopicSet": [],
        }]});
        assert_eq!(simulation.broker.call(request::LITE_SUBSCRIPTION_CTL, &[], &subscription.to_string()).code, 0);
    }
    simulation.set_rate(10);
    (0..3).for_each(|queue| simulation.send(queue, 80, "a"));
    let deliveries = simulation.run_at_rate(10);
    assert_shared(&deliveries, 3, |it| it.queue, Mode::Lite);
    assert_shared(&deliveries, 3, |it| it.consumer, Mode::Lite);
}

#[test]
fn retries_count_against_the_rate() {
    let mut simulation = Simulation::new(Mode::Pop, 1);
    simulation.send(0, 160, "a");
    // These pops are never acknowledged.
    for _ in 0..5 {
        let id = simulation.consumers[0].poll(&mut simulation.broker);
        assert!(!simulation.broker.take_response(id).unwrap().body.is_empty());
    }
    simulation.pause();
    simulation.set_rate(10);
    assert!(simulation.run(8_000).is_empty());
    simulation.resume();
    simulation.run_at_rate(10);
}
