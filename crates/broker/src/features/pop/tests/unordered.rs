//! Tests of unordered POP consumption: acks, invisible time and redelivery.
//!
//! The helper `broker` takes configuration lines and the bodies of the messages to store in topic `t`. The consumer
//! group is `g`. Expected results list message bodies with one apostrophe per earlier delivery, so `c''` is the third
//! delivery of `c`. A request with the header field `exactHandle` is valid only with the message's newest receipt
//! handle.
//!
//! Response codes: 0 is SUCCESS, 1 SYSTEM_ERROR, 13 MESSAGE_ILLEGAL, 17 TOPIC_NOT_EXIST, 23 SUBSCRIPTION_PARSE_FAILED,
//! 29 INVALID_PARAMETER, 208 NO_MESSAGE and 210 POLLING_TIMEOUT.

use super::*;

#[test]
fn unacked_messages_are_redelivered_after_their_invisible_time() {
    for (config_lines, retry_topic) in [("", "%RETRY%g_t"), ("enableRetryTopicV2 = true", "%RETRY%g+t")] {
        let test_broker = &mut broker(config_lines, &["a", "b", "c"]);
        let popped = pop(test_broker, &[]);
        assert_eq!(bodies_with_retry_marks(&popped), "a b c");
        ack(test_broker, &popped[1]);
        test_broker.advance_millis(INVISIBLE_MILLIS - 1);
        assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
        test_broker.advance_millis(1);
        let redelivered = pop(test_broker, &[]);
        assert_eq!((&*bodies_with_retry_marks(&redelivered), &*redelivered[0].topic), ("a' c'", "t"));
        assert!(test_broker.machine.core.metadata.topics.get(retry_topic).is_some());
        ack(test_broker, &redelivered[0]);
        test_broker.advance_millis(INVISIBLE_MILLIS);
        assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "c''");
    }
}

#[test]
fn the_first_handle_stays_valid_after_the_invisible_time_is_extended() {
    let test_broker = &mut broker("", &["a", "b"]);
    let popped = pop(test_broker, &[]);
    for _ in 0..3 {
        popped
            .iter()
            .for_each(|popped| assert_eq!(change_invisible_time(test_broker, popped, INVISIBLE_MILLIS, &[]), 0));
        test_broker.advance_millis(INVISIBLE_MILLIS - 1);
    }
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "");
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[("exactHandle", "true")]), 208);
    ack(test_broker, &popped[0]);
    assert_eq!(
        change_invisible_time(test_broker, &popped[0], 0, &[]),
        208,
        "an acknowledged message is not put in flight again"
    );
    test_broker.advance_millis(1);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "b'");
}

#[test]
fn suspending_a_message_does_not_count_as_an_attempt() {
    let test_broker = &mut broker("", &["a"]);
    let popped = pop(test_broker, &[]);
    assert_eq!(change_invisible_time(test_broker, &popped[0], 0, &[("suspend", "true"), ("exactHandle", "true")]), 0);
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "a");
}

#[test]
fn a_pop_with_the_same_attempt_id_gets_the_same_messages_after_a_restart() {
    for order in ["false", "true"] {
        let test_broker = &mut broker("", &["a", "b", "c"]);
        let attempt_id = |id| [("attemptId", id), ("maxMsgNums", "2"), ("order", order)];
        let first = pop(test_broker, &attempt_id("1"));
        restart(test_broker, Offsets::Lost);
        let second = pop(test_broker, &attempt_id("1"));
        assert_eq!([bodies_with_retry_marks(&first), bodies_with_retry_marks(&second)], ["a b", "a b"]);
        ack(test_broker, &first[0]);
        ack(test_broker, &second[1]);
        advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
        assert_eq!(bodies_with_retry_marks(&pop(test_broker, &attempt_id("2"))), "c");
    }
}

#[test]
fn a_batch_ack_is_one_record_and_the_offset_advances_when_all_messages_are_acked() {
    let test_broker = &mut broker("", &["a", "b", "c"]);
    let popped = pop(test_broker, &[]);
    let time = test_broker.now.wall;
    // A batch ack in Java's format. `b` is a Base64 bit set, which here selects offsets 0 and 2.
    let body =
        format!(r#"{{"acks":[{{"b":"BQ==","c":"g","it":10000,"pt":{time},"q":0,"r":"0","rq":0,"so":0,"t":"t"}}]}}"#);
    assert_eq!(test_broker.call(request::BATCH_ACK_MESSAGE, &[], &body).code, 0);
    // The revive topic holds the pop's checkpoint and one record for both acks.
    assert_eq!(test_broker.machine.store.view().queue_range(REVIVE_TOPIC, QueueId(0)).max.0, 2);
    assert_eq!(consumer_offset(test_broker), Some(0));
    ack(test_broker, &popped[1]);
    assert_eq!(consumer_offset(test_broker), Some(3));
}

#[test]
fn queues_are_served_round_robin() {
    let test_broker = &mut broker("", &["a", "a"]);
    (0..2).for_each(|_| drop(test_broker.produce("t", 1, "b", "")));
    let [first, second] = [(); 2].map(|()| call(test_broker, request::POP_MESSAGE, &[("maxMsgNums", "1")]));
    assert_ne!(bodies_with_retry_marks(&messages(&first)), bodies_with_retry_marks(&messages(&second)));
    assert_eq!([&first, &second].map(|response| response.ext.get("restNum")), [Some("3"), Some("2")]);
}

#[test]
fn initial_offset_of_a_new_group_matches_java() {
    // Returns what a new group pops first. `initMode` 0 starts at the min offset, and 1 at the newest message. However,
    // with `initPopOffsetByCheckMsgInMem` (the default), mode 1 starts at offset 0 if the commit log has it.
    let first_pop = |config_lines, mode| {
        bodies_with_retry_marks(&pop(&mut broker(config_lines, &["a", "b"]), &[("initMode", mode)]))
    };
    let memory_check_off = "initPopOffsetByCheckMsgInMem = false";
    assert_eq!(
        [first_pop("", "1"), first_pop(memory_check_off, "0"), first_pop(memory_check_off, "1")],
        ["a b", "a b", "b"]
    );
}

#[test]
fn invalid_requests_are_rejected_with_a_reason() {
    let test_broker = &mut broker("", &["a"]);
    let mut assert_rejected = |code, fields: &[(&str, &str)], expected: i32, expected_remark: &str| {
        let Command { code, remark, .. } = call(test_broker, code, fields);
        assert!(
            code == expected && remark.as_ref().unwrap().contains(expected_remark),
            "{fields:?}: {code} {remark:?}"
        );
    };
    assert_rejected(request::POP_MESSAGE, &[("maxMsgNums", "33")], 29, "32 messages at most");
    assert_rejected(request::POP_MESSAGE, &[("invisibleTime", "-1")], 29, "invisibleTime is -1");
    assert_rejected(request::POP_MESSAGE, &[("initMode", "2")], 29, "initMode is 2");
    assert_rejected(request::POP_MESSAGE, &[("order", "yes")], 1, "expected true or false");
    assert_rejected(request::POP_MESSAGE, &[("topic", "u")], 17, "topic[u] not exist");
    assert_rejected(request::POP_MESSAGE, &[("queueId", "2")], 29, "has 2 queues");
    assert_rejected(request::POP_MESSAGE, &[("exp", "||")], 23, "names no tag");
    assert_rejected(request::POP_MESSAGE, &[("expType", "SQL92"), ("exp", "a = 1")], 1, "enablePropertyFilter");
    assert_rejected(request::POP_MESSAGE, &[("bornTime", "1")], 210, "pop message is timeout too much");
    let ack_fields = |queue, offset, handle| [("queueId", queue), ("offset", offset), ("extraInfo", handle)];
    assert_rejected(request::ACK_MESSAGE, &ack_fields("0", "0", "0 x"), 1, "the handle is \"0 x\"");
    assert_rejected(request::ACK_MESSAGE, &ack_fields("0", "5", "0 1 1 0 0 b 0 5"), 208, "goes from 0 to 1");
    assert_rejected(request::ACK_MESSAGE, &ack_fields("-1", "0", "0 1 1 0 0 b 0 0"), 13, "no queue -1");
    assert_rejected(request::BATCH_ACK_MESSAGE, &[], 208, "no acks");
}

#[test]
fn extreme_invisible_and_poll_times_do_not_overflow() {
    let test_broker = &mut broker("", &["a"]);
    let longest = i64::MAX.to_string();
    let popped = pop(test_broker, &[("invisibleTime", &longest), ("pollTime", &longest)]);
    restart(test_broker, Offsets::Kept);
    assert_eq!(
        [i64::MAX, i64::MIN, 0].map(|millis| change_invisible_time(test_broker, &popped[0], millis, &[])),
        [0, 29, 0]
    );
    assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), "a'");
}

#[test]
fn lag_includes_in_flight_messages_until_they_are_acked() {
    let test_broker = &mut broker("", &["a", "b", "c"]);
    // Returns (is retry topic, lag, in-flight messages) for each topic of the group.
    let lag = |test_broker: &mut TestBroker| {
        let lags = test_broker.metrics_snapshot().lags;
        lags.iter().map(|lag| (lag.is_retry, lag.lag_messages, lag.inflight_messages)).collect::<Vec<_>>()
    };
    let popped = pop(test_broker, &[("maxMsgNums", "2")]);
    ack(test_broker, &popped[1]);
    assert_eq!(lag(test_broker), [(false, 2, 1)]);
    test_broker.advance_millis(INVISIBLE_MILLIS);
    assert_eq!(lag(test_broker), [(true, 1, 0), (false, 1, 0)]);
    pop(test_broker, &[]).iter().for_each(|popped| ack(test_broker, popped));
    assert_eq!(lag(test_broker), [(true, 0, 0), (false, 0, 0)]);
    let totals = test_broker.metrics_snapshot().outgoing.iter().find(|counts| &*counts.topic == "t").unwrap().totals;
    assert_eq!((totals.messages, totals.checkpoints, totals.acks, totals.revived), (3, 2, 2, 1));
}

#[test]
fn higher_priorities_come_first_also_on_redelivery() {
    // Each message's body is its priority. The topic has two queues, so priorities 1 and 7 share a queue and rank
    // equally.
    for (ascends, expected) in [("true", ["1 7 0 0", "1' 7' 0' 0'"]), ("false", ["0 0 1 7", "0' 0' 1' 7'"])] {
        let broker =
            &mut TestBroker::with_config(&format!("useSeparateRetryQueue = true\npriorityOrderAsc = {ascends}"));
        let topic = [crate::testing::topic_fields("t"), vec![("attributes", "+message.type=PRIORITY")]].concat();
        assert_eq!(broker.call(request::UPDATE_AND_CREATE_TOPIC, &topic, "").code, 0);
        for priority in ["0", "1", "0", "7"] {
            broker.produce("t", 0, priority, &format!("{}\u{1}{priority}", key::PRIORITY));
        }
        for expected in expected {
            assert_eq!(
                [(); 4].map(|()| bodies_with_retry_marks(&pop(broker, &[("maxMsgNums", "1")]))).join(" "),
                expected
            );
            broker.advance_millis(INVISIBLE_MILLIS);
        }
    }
}

#[test]
fn priority_factor_sets_the_share_of_pops_served_by_priority() {
    let broker = &mut TestBroker::new();
    let topic = [crate::testing::topic_fields("t"), vec![("attributes", "+message.type=PRIORITY")]].concat();
    assert_eq!(broker.call(request::UPDATE_AND_CREATE_TOPIC, &topic, "").code, 0);
    for priority in ["0", "1"].repeat(100) {
        broker.produce("t", 0, priority, &format!("{}\u{1}{priority}", key::PRIORITY));
    }
    // `factor` is the percentage of pops that respect priority, and `expected` is how many of 100 pops get a message of
    // the higher priority. The other pops alternate between the two queues, so about half of them get such a
    // message too.
    for (factor, expected) in [("100", 100), ("60", 80), ("0", 50)] {
        let group = format!(r#"{{"groupName":"{factor}","attributes":{{"+priority.factor":"{factor}"}}}}"#);
        assert_eq!(broker.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group).code, 0);
        let fields = [("consumerGroup", factor), ("maxMsgNums", "1")];
        let high_priority_pops = (0..100).filter(|_| bodies_with_retry_marks(&pop(broker, &fields)) == "1").count();
        assert!(
            high_priority_pops.abs_diff(expected) <= 5,
            "{high_priority_pops} high-priority pops with factor {factor}"
        );
    }
}

#[test]
fn the_v1_retry_topic_is_drained_after_a_switch_to_v2_only_if_configured() {
    for (reads_v1, expected) in [(true, ["a'", "a''"]), (false, ["", ""])] {
        let test_broker = &mut broker("", &["a"]);
        pop(test_broker, &[]);
        advance_in_steps(test_broker, 2 * INVISIBLE_MILLIS);
        let config_lines = format!("enableRetryTopicV2 = true\nretrieveMessageFromPopRetryTopicV1 = {reads_v1}");
        let config = &mut test_broker.machine.core.context.config;
        *config = crate::testing::broker_config(&config.store.root, &config_lines);
        restart(test_broker, Offsets::Kept);
        for expected in expected {
            assert_eq!(bodies_with_retry_marks(&pop(test_broker, &[])), expected);
            test_broker.advance_millis(INVISIBLE_MILLIS);
        }
    }
}
