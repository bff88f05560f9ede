//! Tests of what happens while a tick, one half of a slot, is partly delivered. The ticks used here run from 5,001 to
//! 5,500 ms and from 5,501 to 6,000 ms.

use std::path::Path;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::topic_name::TIMER_PROGRESS;

use super::RECALL_CONFIG;
use super::broker::{Broker, DELETES_UNREAD, START_MILLIS, TOPIC};
use crate::disk::Crash;

#[test]
fn a_timer_waits_only_for_timers_of_its_tick_that_were_sent_before_it() {
    let mut broker = Broker::new(0, "");
    for (body, at) in [("next tick", 5_600), ("a", 5_100), ("b", 5_300), ("c", 5_200), ("d", 5_400)] {
        broker.send_timer(body, at);
    }
    broker.advance(9_000);
    assert_eq!(broker.delivery_history(), "a@5100 b@5300 c@5300 d@5400 next tick@5600");
}

#[test]
fn a_timer_can_join_a_running_tick() {
    let mut broker = Broker::new(0, "");
    broker.send_timer("a", 5_050);
    broker.advance(5_100);
    broker.send_timer("after all were delivered", 5_300);
    broker.advance(100);
    broker.send_timer("while one waits", 5_400);
    broker.advance(4_000);
    assert_eq!(broker.delivery_history(), "a@5050 after all were delivered@5300 while one waits@5400");
}

#[test]
fn a_restart_resumes_in_the_middle_of_a_tick() {
    for rebuilds_wheel in [false, true] {
        let mut broker = Broker::new(0, "flushDiskType = \"SYNC_FLUSH\"");
        for (body, at) in [("a", 5_100), ("b", 5_400), ("c", 5_150)] {
            broker.send_timer(body, at);
        }
        broker.advance(5_200);
        if rebuilds_wheel {
            broker.disk.delete_durably(Path::new("/b/config/timercheck"));
        }
        broker.crash(Crash::Power, 0);
        broker.advance(4_000);
        assert_eq!(broker.delivery_history(), "a@5100 b@5400 c@5400");
    }
}

#[test]
fn neither_a_recall_nor_its_timer_delays_other_timers() {
    let mut broker = Broker::new(0, RECALL_CONFIG);
    let handle = broker.send_timer("recalled", 5_900);
    assert_eq!(broker.recall(&handle).code, 0);
    broker.send_timer("kept", 5_600);
    broker.advance(9_000);
    assert_eq!(broker.delivery_history(), "kept@5600");
}

/// The recall must stay until its tick is delivered, so nothing can be copied out of its file meanwhile.
#[test]
fn the_broker_is_idle_while_retention_waits_for_a_recall_of_a_running_tick() {
    let mut broker = Broker::new(0, &format!("{RECALL_CONFIG}\n{DELETES_UNREAD}"));
    let handle = broker.send_timer("recalled", 5_600);
    assert_eq!(broker.recall(&handle).code, 0);
    broker.send_timer("kept", 5_900);
    (0..4).for_each(|_| broker.fill_commit_log_file());
    broker.advance(5_700);
    broker.disk.set_used_ratio(Some(0.88));
    broker.call(request::DELETE_EXPIRED_COMMITLOG, &[]);
    assert!(broker.view().pending_deletion_end().is_some());
    broker.advance(30_000);
    assert_eq!(broker.delivery_history(), "kept@5900");
    assert!(broker.view().log_range().0.0 > 0);
}

#[test]
fn a_clock_that_is_set_back_in_a_running_tick_delays_its_timers_and_allows_their_recall() {
    let mut broker = Broker::new(0, RECALL_CONFIG);
    let [_, handle, _] =
        [("a", 5_100), ("recalled", 5_300), ("b", 5_400)].map(|(body, at)| broker.send_timer(body, at));
    broker.advance(5_200);
    broker.now.wall = broker.now.wall.plus(-2_000);
    assert_eq!(broker.recall(&handle).code, 0);
    broker.advance(9_000);
    assert_eq!(broker.delivery_history(), "a@5100 b@5400");
}

#[test]
fn timers_of_every_millisecond_share_one_batch_per_10_ms() {
    let mut broker = Broker::new(0, "");
    for at in 5_001..=6_000 {
        broker.push_message(TOPIC, &at.to_string(), &[("TIMER_DELIVER_MS", &(START_MILLIS + at).to_string())]);
    }
    broker.advance(9_000);
    let expected: Vec<_> = (5_001..=6_000_i64).map(|at| (at.to_string(), (at + 9) / 10 * 10)).collect();
    assert_eq!(broker.delivered, expected);
    assert_eq!(broker.view().queue_range(TIMER_PROGRESS, QueueId(0)).max.0, 2 * 100);
}

#[test]
fn a_burst_waits_for_the_end_of_its_tick() {
    const BURST: usize = 4_097;
    let mut broker = Broker::new(0, "");
    (0..BURST).for_each(|number| broker.push_message(TOPIC, &number.to_string(), &[("TIMER_DELAY_MS", "5100")]));
    broker.advance(5_499);
    assert_eq!(broker.delivered.len(), 0);
    broker.advance(1_000);
    assert_eq!(broker.delivered.len(), BURST);
}
