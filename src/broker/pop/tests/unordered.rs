use super::*;

#[test]
fn what_is_not_acknowledged_comes_again_when_its_time_is_over() {
    for (lines, retry_topic) in [("", "%RETRY%g_t"), ("enableRetryTopicV2 = true", "%RETRY%g+t")] {
        let bench = &mut broker(lines, &["a", "b", "c"]);
        let got = pop(bench, &[]);
        assert_eq!(shown(&got), "a b c");
        ack(bench, &got[1]);
        bench.pass(INVISIBLE - 1);
        assert_eq!(shown(&pop(bench, &[])), "");
        bench.pass(1);
        let again = pop(bench, &[]);
        assert_eq!((&*shown(&again), &*again[0].topic), ("a' c'", "t"));
        assert!(bench.machine.core.catalogue.topics.get(retry_topic).is_some());
        ack(bench, &again[0]);
        bench.pass(INVISIBLE);
        assert_eq!(shown(&pop(bench, &[])), "c''");
    }
}

#[test]
fn the_first_handle_stays_valid_after_extensions() {
    let bench = &mut broker("", &["a", "b"]);
    let got = pop(bench, &[]);
    for _ in 0..3 {
        got.iter().for_each(|got| assert_eq!(hide(bench, got, INVISIBLE, &[]), 0));
        bench.pass(INVISIBLE - 1);
    }
    assert_eq!(shown(&pop(bench, &[])), "");
    assert_eq!(hide(bench, &got[0], 0, &[("exactHandle", "true")]), 208);
    ack(bench, &got[0]);
    assert_eq!(hide(bench, &got[0], 0, &[]), 208, "what is finished is not brought back");
    bench.pass(1);
    assert_eq!(shown(&pop(bench, &[])), "b'");
}

#[test]
fn a_suspended_message_has_used_no_attempt() {
    let bench = &mut broker("", &["a"]);
    let got = pop(bench, &[]);
    assert_eq!(hide(bench, &got[0], 0, &[("suspend", "true"), ("exactHandle", "true")]), 0);
    assert_eq!(shown(&pop(bench, &[])), "a");
}

#[test]
fn a_repeated_pop_gets_the_same_messages() {
    for order in ["false", "true"] {
        let bench = &mut broker("", &["a", "b", "c"]);
        let attempt = |id| [("attemptId", id), ("maxMsgNums", "2"), ("order", order)];
        let first = pop(bench, &attempt("1"));
        restart(bench, false);
        let second = pop(bench, &attempt("1"));
        assert_eq!([shown(&first), shown(&second)], ["a b", "a b"]);
        ack(bench, &first[0]);
        ack(bench, &second[1]);
        wait(bench, 2 * INVISIBLE);
        assert_eq!(shown(&pop(bench, &attempt("2"))), "c");
    }
}

#[test]
fn a_batch_is_one_record_and_the_offset_follows_the_last_ack() {
    let bench = &mut broker("", &["a", "b", "c"]);
    let got = pop(bench, &[]);
    let time = bench.now.wall;
    let body =
        format!(r#"{{"acks":[{{"b":"BQ==","c":"g","it":10000,"pt":{time},"q":0,"r":"0","rq":0,"so":0,"t":"t"}}]}}"#);
    assert_eq!(bench.ask(request::BATCH_ACK_MESSAGE, &[], &body).code, 0);
    assert_eq!(bench.machine.store.view().queue_range(REVIVE, QueueId(0)).max.0, 2);
    assert_eq!(committed(bench), Some(0));
    ack(bench, &got[1]);
    assert_eq!(committed(bench), Some(3));
}

#[test]
fn queues_take_turns() {
    let bench = &mut broker("", &["a", "a"]);
    (0..2).for_each(|_| drop(bench.produce("t", 1, "b", "")));
    let [first, second] = [(); 2].map(|()| answer(bench, request::POP_MESSAGE, &[("maxMsgNums", "1")]));
    assert_ne!(shown(&messages(&first)), shown(&messages(&second)));
    assert_eq!([&first, &second].map(|answer| answer.ext.get("restNum")), [Some("3"), Some("2")]);
}

#[test]
fn a_new_group_begins_as_in_java() {
    let first = |lines, mode| shown(&pop(&mut broker(lines, &["a", "b"]), &[("initMode", mode)]));
    let old = "initPopOffsetByCheckMsgInMem = false";
    assert_eq!([first("", "1"), first(old, "0"), first(old, "1")], ["a b", "a b", "b"]);
}

#[test]
fn wrong_requests_are_refused_with_their_reason() {
    let bench = &mut broker("", &["a"]);
    let mut check = |code, fields: &[(&str, &str)], expected: i32, words: &str| {
        let Command { code, remark, .. } = answer(bench, code, fields);
        assert!(code == expected && remark.as_ref().unwrap().contains(words), "{fields:?}: {code} {remark:?}");
    };
    check(request::POP_MESSAGE, &[("maxMsgNums", "33")], 29, "32 messages at most");
    check(request::POP_MESSAGE, &[("topic", "u")], 17, "topic[u] not exist");
    check(request::POP_MESSAGE, &[("queueId", "2")], 29, "has 2 queues");
    check(request::POP_MESSAGE, &[("exp", "||")], 23, "names no tag");
    check(request::POP_MESSAGE, &[("expType", "SQL92"), ("exp", "a = 1")], 1, "enablePropertyFilter");
    check(request::POP_MESSAGE, &[("bornTime", "1")], 210, "pop message is timeout too much");
    let acking = |queue, offset, handle| [("queueId", queue), ("offset", offset), ("extraInfo", handle)];
    check(request::ACK_MESSAGE, &acking("0", "0", "0 x"), 1, "the handle is \"0 x\"");
    check(request::ACK_MESSAGE, &acking("0", "5", "0 1 1 0 0 b 0 5"), 208, "goes from 0 to 1");
    check(request::ACK_MESSAGE, &acking("-1", "0", "0 1 1 0 0 b 0 0"), 13, "no queue -1");
    check(request::BATCH_ACK_MESSAGE, &[], 208, "no acks");
}

#[test]
fn times_may_be_as_long_as_numbers_are() {
    let bench = &mut broker("", &["a"]);
    let longest = i64::MAX.to_string();
    let got = pop(bench, &[("invisibleTime", &longest), ("pollTime", &longest)]);
    restart(bench, true);
    assert_eq!([i64::MAX, i64::MIN].map(|millis| hide(bench, &got[0], millis, &[])), [0, 0]);
    assert_eq!(shown(&pop(bench, &[])), "a'");
}

#[test]
fn lag_counts_what_is_in_flight_until_its_ack() {
    let bench = &mut broker("", &["a", "b", "c"]);
    let lag = |bench: &mut Bench| {
        let lags = bench.snapshot().lags;
        lags.iter().map(|lag| (lag.is_retry, lag.lag_messages, lag.inflight_messages)).collect::<Vec<_>>()
    };
    let got = pop(bench, &[("maxMsgNums", "2")]);
    ack(bench, &got[1]);
    assert_eq!(lag(bench), [(false, 2, 1)]);
    bench.pass(INVISIBLE);
    assert_eq!(lag(bench), [(true, 1, 0), (false, 1, 0)]);
    pop(bench, &[]).iter().for_each(|got| ack(bench, got));
    assert_eq!(lag(bench), [(true, 0, 0), (false, 0, 0)]);
    let totals = bench.snapshot().outgoing.iter().find(|counts| &*counts.topic == "t").unwrap().totals;
    assert_eq!((totals.messages, totals.checkpoints, totals.acks, totals.revived), (3, 2, 2, 1));
}

#[test]
fn higher_priorities_come_first_also_when_they_come_again() {
    for (ascends, expected) in [("true", ["1 7 0 0", "1' 7' 0' 0'"]), ("false", ["0 0 1 7", "0' 0' 1' 7'"])] {
        let bench = &mut Bench::with(&format!("useSeparateRetryQueue = true\npriorityOrderAsc = {ascends}"));
        let topic =
            [crate::broker::testing::topic_fields("t"), vec![("attributes", "+message.type=PRIORITY")]].concat();
        assert_eq!(bench.ask(request::UPDATE_AND_CREATE_TOPIC, &topic, "").code, 0);
        for priority in ["0", "1", "0", "7"] {
            bench.produce("t", 0, priority, &format!("{}\u{1}{priority}", key::PRIORITY));
        }
        for expected in expected {
            assert_eq!([(); 4].map(|()| shown(&pop(bench, &[("maxMsgNums", "1")]))).join(" "), expected);
            bench.pass(INVISIBLE);
        }
    }
}

#[test]
fn the_factor_of_a_group_says_how_many_pops_go_by_priority() {
    let bench = &mut Bench::new();
    let topic = [crate::broker::testing::topic_fields("t"), vec![("attributes", "+message.type=PRIORITY")]].concat();
    assert_eq!(bench.ask(request::UPDATE_AND_CREATE_TOPIC, &topic, "").code, 0);
    for priority in ["0", "1"].repeat(100) {
        bench.produce("t", 0, priority, &format!("{}\u{1}{priority}", key::PRIORITY));
    }
    // The others take turns, so about half of them begin with the higher one too.
    for (factor, expected) in [("100", 100), ("60", 80), ("0", 50)] {
        let group = format!(r#"{{"groupName":"{factor}","attributes":{{"+priority.factor":"{factor}"}}}}"#);
        assert_eq!(bench.ask(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group).code, 0);
        let fields = [("consumerGroup", factor), ("maxMsgNums", "1")];
        let higher = (0..100).filter(|_| shown(&pop(bench, &fields)) == "1").count();
        assert!(higher.abs_diff(expected) <= 5, "{higher} with {factor}");
    }
}

#[test]
fn the_old_retry_topic_is_drained_after_a_switch_to_the_new_one() {
    for (reads_v1, expected) in [(true, ["a'", "a''"]), (false, ["", ""])] {
        let bench = &mut broker("", &["a"]);
        pop(bench, &[]);
        wait(bench, 2 * INVISIBLE);
        let lines = format!("enableRetryTopicV2 = true\nretrieveMessageFromPopRetryTopicV1 = {reads_v1}");
        let config = &mut bench.machine.core.turn.config;
        *config = crate::broker::testing::broker(&config.store.root, &lines);
        restart(bench, true);
        for expected in expected {
            assert_eq!(shown(&pop(bench, &[])), expected);
            bench.pass(INVISIBLE);
        }
    }
}
