//! Moving and deleting groups.

use super::*;

#[test]
fn a_reset_moves_a_group_in_all_lite_topics() {
    for attributes in ["", WILDCARD] {
        let bench = &mut bench("", attributes);
        subscribe(bench, "one", "COMPLETE_ADD", "abc", "");
        send(bench, "ab");
        bench.pass(100);
        let middle = bench.now.wall.0;
        send(bench, "ab");
        assert_eq!(consume(bench, "one"), "a0 a1 b0 b1");
        assert_eq!((reset(bench, middle, &[]), pop(bench, "one", &[])), (0, "a1 b1".to_owned()));
        send(bench, "c");
        assert_eq!(reset(bench, -1, &[]), 0, "as skipAccumulatedMessage does");
        bench.pass(5_000);
        send(bench, "a");
        assert_eq!(consume(bench, "one"), "a2");
        assert_eq!(reset(bench, 0, &[("queueId", "0"), ("offset", "0")]), 29);
    }
}

#[test]
fn a_subscription_begins_at_its_time() {
    let bench = &mut bench("", "");
    send(bench, "ab");
    bench.pass(100);
    let option = format!(r#","offsetOption":{{"type":"TIMESTAMP","value":{}}}"#, bench.now.wall);
    send(bench, "a");
    assert_eq!(subscribe(bench, "one", "PARTIAL_ADD", "abc", &option), 0);
    send(bench, "c");
    assert_eq!(pop(bench, "one", &[]), "a1 c0");
}

#[test]
fn cloned_offsets_include_lite_topics() {
    let bench = &mut bench("", "");
    create_group(bench, "source", "");
    subscribe(bench, "one", "PARTIAL_ADD", "a", "");
    send(bench, "aaa");
    pop(bench, "one", &[]);
    bench.commit("%LMQ%$t$a", "source", 2);
    let fields = [("srcGroup", "source"), ("destGroup", "g"), ("topic", "t")];
    assert_eq!(bench.ask(request::CLONE_GROUP_OFFSET, &fields, "").code, 0);
    assert_eq!(pop(bench, "one", &[]), "a2");
}

#[test]
fn a_deleted_group_leaves_nothing_to_the_next_one_of_its_name() {
    let bench = &mut bench("", EXCLUSIVE);
    send(bench, "aa");
    for client in ["one", "two"] {
        subscribe(bench, client, "PARTIAL_ADD", "a", "");
    }
    pop(bench, "two", &[]);
    settle(bench, "a0", &[]);
    let waiting = poll(bench, "two", &[("pollTime", "20000")]);
    bench.ask(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], "");
    assert_eq!(received(bench, waiting), NOTHING);
    create_group(bench, "g", EXCLUSIVE);
    subscribe(bench, "one", "COMPLETE_ADD", "a", "");
    assert_eq!(["two", "one"].map(|client| pop(bench, client, &[])), [NOTHING, "a0 a1"]);
}
