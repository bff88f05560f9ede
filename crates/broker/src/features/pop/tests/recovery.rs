//! Tests of POP durability and recovery after a restart.
//!
//! Expected results list message bodies, and each apostrophe marks one earlier delivery. Bodies are named after what
//! happens to the message; `left` is never acknowledged. `broker(config_lines, bodies)` creates a broker with these
//! messages in topic `t`. `Offsets` says whether the consumer offsets survive a restart. While `store_jobs_enabled` is
//! false, the commit log is not flushed.

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::topic_name::REVIVE_GROUP;
use mqcontainer_store::ReadMode;

use super::*;
use crate::features::pop::revive_log_writer::REPLAY_RECORDS_BASE;
use crate::messages::action::Action;

#[test]
fn restart_restores_acks_invisible_messages_and_valid_handles() {
    for offsets in [Offsets::Lost, Offsets::Kept] {
        let test_broker = &mut broker("", &["acked", "extended", "left", "revived", "new"]);
        let popped = pop(test_broker, &[("maxMsgNums", "4")]);
        ack(test_broker, &popped[0]);
        assert_eq!(
            [
                change_invisible_time(test_broker, &popped[1], 5_000, &[]),
                change_invisible_time(test_broker, &popped[3], 0, &[])
            ],
            [0, 0]
        );
        advance_in_steps(test_broker, 1_000);
        restart(test_broker, offsets);
        let mut rest = pop(test_broker, &[]);
        rest.sort_by_key(|popped| popped.earlier_deliveries);
        assert_eq!(bodies_with_retry_marks(&rest), "new revived'");
        rest.iter().chain([&popped[1]]).for_each(|popped| ack(test_broker, popped));
        advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
        assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "left'");
    }
}

#[test]
fn a_message_is_revived_once_wherever_the_log_is_truncated() {
    let master = &mut broker("", &["a"]);
    assert_eq!(bodies_with_retry_marks(&pop(master, &[])), "a");
    advance_in_steps(master, INVISIBLE_MILLIS + 500);
    // The commit log holds the message, its checkpoint, and the three records of the revive: a marker that announces
    // the copy, the message's copy in the retry topic, and the ack of the original. If the log ends after the copy, the
    // marker counts as the ack. A new master takes over with only the first `record_count` of these five.
    for record_count in 2..=5 {
        let (new_master, mut log_end) = (&mut broker("", &[]), PhysicalOffset(0));
        new_master.machine.core.metadata.topics.get_or_create(new_master.now.wall, "%RETRY%g_t", 1, false, 0);
        new_master.machine.store.follow_master();
        for _ in 0..record_count {
            let record = master.machine.store.view().record_at(log_end, ReadMode::Blocking).unwrap().unwrap();
            log_end = new_master.machine.store.append_replicated(log_end, record, new_master.now.wall).unwrap();
        }
        new_master.advance_millis(1);
        assert!(new_master.machine.store.try_promote());
        new_master.produce("t", 1, "b", "");
        restart(new_master, Offsets::Lost);
        advance_in_steps(new_master, 3 * INVISIBLE_MILLIS);
        assert_eq!(
            new_master.machine.store.view().queue_range("%RETRY%g_t", QueueId(0)).max.0,
            1,
            "the retry topic must have one copy if {record_count} records survive"
        );
    }
}

#[test]
fn the_consumer_offset_advances_only_after_the_pop_checkpoint_is_on_disk() {
    let test_broker = &mut broker("flushDiskType = \"ASYNC_FLUSH\"", &["a"]);
    test_broker.store_jobs_enabled = false;
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "a");
    advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
    assert_eq!(consumer_offset(test_broker), Some(0));
    test_broker.store_jobs_enabled = true;
    advance_in_steps(test_broker, 3 * INVISIBLE_MILLIS);
    assert_eq!(consumer_offset(test_broker), Some(1));
}

#[test]
fn with_sync_flush_a_pop_response_waits_until_its_checkpoint_is_flushed() {
    let test_broker = &mut broker("flushDiskType = \"SYNC_FLUSH\"", &["a"]);
    test_broker.store_jobs_enabled = false;
    let poll_id = start_long_poll(test_broker, &[]);
    assert_eq!(poll_result(test_broker, poll_id), None);
    let is_charge = |action: &Action| matches!(action, Action::ChargeResponse { to, bytes: 1.. } if *to == poll_id);
    assert!(
        test_broker.recorded_actions.iter().any(is_charge),
        "the waiting response counts towards the outbound bytes"
    );
    test_broker.store_jobs_enabled = true;
    test_broker.advance_millis(1);
    assert_eq!(poll_result(test_broker, poll_id).as_deref(), Some("a"));
}

#[test]
fn replayed_checkpoints_do_not_undo_an_offset_reset_or_a_topic_deletion() {
    let test_broker = &mut broker("", &["a", "b"]);
    pop(test_broker, &[]).iter().for_each(|popped| ack(test_broker, popped));
    reset_consumer_offset(test_broker, "1");
    restart(test_broker, Offsets::Kept);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "b");
    assert_eq!(call(test_broker, request::DELETE_TOPIC_IN_BROKER, &[]).code, 0);
    test_broker.create_topic("t");
    ["x", "y", "z"].iter().for_each(|body| drop(test_broker.produce("t", 0, body, "")));
    restart(test_broker, Offsets::Kept);
    advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "x y z");
}

#[test]
fn one_long_invisible_time_does_not_force_a_full_replay_at_startup() {
    let test_broker = &mut broker("", &["slow", "busy"]);
    let popped = pop(test_broker, &[("invisibleTime", "100000")]);
    // A startup should replay at most about `REPLAY_RECORDS_BASE` records. Each change writes a checkpoint and an ack,
    // so the revive topic grows beyond that.
    (0..REPLAY_RECORDS_BASE / 2 + 10)
        .for_each(|_| assert_eq!(change_invisible_time(test_broker, &popped[1], INVISIBLE_MILLIS, &[]), 0));
    ack(test_broker, &popped[1]);
    advance_in_steps(test_broker, 3 * INVISIBLE_MILLIS);
    assert!(
        test_broker.machine.core.consumer_state.offsets.get(REVIVE_TOPIC, REVIVE_GROUP, QueueId(0)).unwrap().0
            > REPLAY_RECORDS_BASE,
        "the offset at which a replay starts must advance although `slow` is still in flight"
    );
    restart(test_broker, Offsets::Kept);
    advance_in_steps(test_broker, 8 * INVISIBLE_MILLIS);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "slow'");
}

#[test]
fn a_flush_timeout_does_not_count_as_a_delivery_attempt() {
    let test_broker = &mut broker("flushDiskType = \"SYNC_FLUSH\"\nsyncFlushTimeout = 1000", &["a"]);
    test_broker.store_jobs_enabled = false;
    let poll_id = start_long_poll(test_broker, &[]);
    test_broker.advance_millis(1_000);
    assert_eq!(poll_result(test_broker, poll_id).as_deref(), Some("a"));
}

/// A checkpoint record as written by Java 5.5.0, with only the names and times changed. It covers offsets 0 to 2 of
/// queue 0.
const JAVA_CHECKPOINT: &str = r#"{"bm":0,"bn":"b","c":"g","d":[0,1,2],"it":10000,"n":3,"pt":1699999999000,"q":0,"reviveTime":1700000009000,"ro":0,"so":0,"sp":false,"t":"t"}"#;

#[test]
fn java_receipt_handles_work_while_their_checkpoint_is_a_pending_timer_message() {
    let test_broker = &mut broker("", &["acked", "extended", "left"]);
    test_broker.create_group("g");
    test_broker.commit_offset("t", "g", 3);
    let timer_properties = "TAGS\u{1}ck\u{2}TIMER_DELIVER_MS\u{1}1700000008000";
    assert_eq!(test_broker.produce("rmq_sys_REVIVE_LOG_former", 3, JAVA_CHECKPOINT, timer_properties).code, 0);
    // A receipt handle lists the start offset, pop time, invisible time, revive queue, retry flag, broker name, queue
    // id and queue offset.
    let handle = |offset| format!("0 1699999999000 10000 3 0 b 0 {offset}");
    assert_eq!(call_with_handle(test_broker, request::ACK_MESSAGE, &handle(0), &[]).code, 0);
    assert_eq!(
        call_with_handle(test_broker, request::CHANGE_MESSAGE_INVISIBLETIME, &handle(1), &[("invisibleTime", "15000")])
            .code,
        0
    );
    for (millis, expected) in [(8_750, ""), (3_000, "left'"), (4_000, "extended'")] {
        advance_in_steps(test_broker, millis);
        assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), expected);
    }
}
