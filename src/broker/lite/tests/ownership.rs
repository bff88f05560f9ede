//! Tests of the ownership of deliveries and lite topics: ordering, late acks and evictions (a client of an exclusive
//! group loses a lite topic to another client).
//!
//! Each letter is a lite topic: `send(_, "aa")` sends two messages to `a`. `a1` is the message at offset 1 of `a`, and
//! each `+` after it marks one earlier delivery. `one` and `two` are client IDs. Response codes: 0 is SUCCESS and 208
//! is NO_MESSAGE, which rejects a stale receipt handle.

use super::*;

/// Returns the clients that were notified to unsubscribe since the last call.
fn notified(bench: &mut Bench) -> Vec<String> {
    let client = |action| match action {
        Action::NotifyClient { command, .. } => command.ext.get("clientId").map(str::to_owned),
        _ => None,
    };
    bench.outside.drain(..).filter_map(client).collect()
}

#[test]
fn batch_with_unacked_first_message_is_redelivered_without_later_messages() {
    let bench = &mut bench("", "");
    subscribe(bench, "one", "PARTIAL_ADD", "a", "");
    send(bench, "aaa");
    pop(bench, "one", &[]);
    assert_eq!(["a1", "a2"].map(|message| ack_or_change_time(bench, message, &[])), [0, 0]);
    send(bench, "aa");
    bench.pass(5_000);
    assert_eq!([consume(bench, "one"), consume(bench, "one")], ["a0+ a1 a2", "a3 a4"]);
}

/// A way to end the delivery of `a0` to client `one`: (group attributes, action, client that receives the message
/// next).
type DeliveryEndCase = (&'static str, fn(&mut LiteFixture), &'static str);

const DELIVERY_END_CASES: [DeliveryEndCase; 7] = [
    ("", |bench| bench.pass(5_000), "one"),
    ("", |bench| assert_eq!(reset(bench, 0, &[]), 0), "one"),
    (EXCLUSIVE, |bench| assert_eq!(subscribe(bench, "two", "PARTIAL_ADD", "a", ""), 0), "two"),
    (
        r#","+lite.sub.model":"Exclusive","+lite.sub.reset.offset.exclusive":"true""#,
        |bench| assert_eq!(subscribe(bench, "two", "PARTIAL_ADD", "a", ""), 0),
        "two",
    ),
    (
        "",
        |bench| {
            bench.pass(61_000);
            send(bench, "a");
        },
        "one",
    ),
    (
        "",
        |bench| {
            bench.pass(1);
            bench.ask(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "");
            create_parent(bench);
            send(bench, "a");
        },
        "one",
    ),
    (
        "",
        |bench| {
            bench.ask(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], "");
            create_group(bench, "g", "");
        },
        "two",
    ),
];

#[test]
fn a_handle_has_no_effect_once_its_delivery_is_over() {
    for (number, (attributes, end, next)) in DELIVERY_END_CASES.into_iter().enumerate() {
        let bench = &mut bench(EXPIRING, attributes);
        subscribe(bench, "one", "PARTIAL_ADD", "a", "");
        send(bench, "a");
        pop(bench, "one", &[]);
        let stale_handle = bench.handles["a0"].clone();
        end(bench);
        // Skip case 0: a message whose invisible time has merely expired can be acknowledged until it is redelivered.
        if number > 0 {
            ack_or_change_time_with_handle(bench, "a0", &stale_handle, &[]);
        }
        subscribe(bench, next, "COMPLETE_ADD", "a", "");
        assert_eq!(pop(bench, next, &[]).replace('+', ""), "a0", "ending {number}");
        assert_eq!(
            ack_or_change_time_with_handle(bench, "a0", &stale_handle, &[("invisibleTime", "60000")]),
            208,
            "ending {number}"
        );
        ack_or_change_time_with_handle(bench, "a0", &stale_handle, &[]);
        bench.pass(5_000);
        assert_eq!(consume(bench, next).replace('+', ""), "a0", "ending {number}");
    }
}

#[test]
fn an_ack_from_before_a_restart_counts_only_for_the_same_delivery() {
    let run = |attributes, between: fn(&mut LiteFixture)| {
        let bench = &mut bench(EXPIRING, attributes);
        subscribe(bench, "one", "PARTIAL_ADD", "a", "");
        send(bench, "a");
        pop(bench, "one", &[]);
        let handle = bench.handles["a0"].clone();
        between(bench);
        let code = ack_or_change_time_with_handle(bench, "a0", &handle, &[]);
        subscribe(bench, "one", "COMPLETE_ADD", "a", "");
        (code, pop(bench, "one", &[]))
    };
    let redelivered = (208, "a0".to_owned());
    assert_eq!(run("", |bench| restart_cleanly(bench)), (0, POLLING_TIMEOUT.to_owned()));
    assert_eq!(run(EXCLUSIVE, |bench| restart_cleanly(bench)), redelivered);
    let reset_since = |bench: &mut LiteFixture| {
        restart_cleanly(bench);
        reset(bench, 0, &[]);
    };
    assert_eq!(run("", reset_since), redelivered);
    let recreated = |bench: &mut LiteFixture| {
        bench.pass(61_000);
        send(bench, "a");
        assert_eq!(pop(bench, "one", &[]), "a0");
        restart_cleanly(bench);
    };
    assert_eq!(run("", recreated), redelivered);
}

#[test]
fn an_evicted_client_stays_evicted_until_it_subscribes_anew() {
    let bench = &mut bench("", EXCLUSIVE);
    let repeat = |bench: &mut LiteFixture, client| {
        assert_eq!(subscribe(bench, client, "COMPLETE_ADD", "a", ""), 0);
        send(bench, "a");
        consume(bench, client) != POLLING_TIMEOUT
    };
    subscribe(bench, "one", "PARTIAL_ADD", "a", "");
    subscribe(bench, "two", "PARTIAL_ADD", "a", "");
    assert_eq!(["one", "two"].map(|client| repeat(bench, client)), [false, true]);
    assert_eq!(notified(bench), ["one", "one"]);
    restart_cleanly(bench);
    assert_eq!(["one", "two", "one"].map(|client| repeat(bench, client)), [false, true, false]);
    bench.pass(200_000);
    assert!(!repeat(bench, "one"), "also when the owner has gone");
    subscribe(bench, "one", "PARTIAL_ADD", "a", "");
    assert!(!repeat(bench, "two"), "COMPLETE_ADD does not take over from PARTIAL_ADD");
    restart_cleanly(bench);
    assert!(repeat(bench, "one"));
}

#[test]
fn clients_using_only_complete_add_take_over_once() {
    let bench = &mut bench("", EXCLUSIVE);
    for client in ["one", "two", "one"] {
        subscribe(bench, client, "COMPLETE_ADD", "a", "");
    }
    send(bench, "a");
    assert_eq!(["one", "two"].map(|client| pop(bench, client, &[])), [POLLING_TIMEOUT, "a0"]);
    for names in ["", "a"] {
        subscribe(bench, "one", "COMPLETE_ADD", names, "");
    }
    assert_eq!(["two", "one"].map(|client| pop(bench, client, &[])), [POLLING_TIMEOUT, "a0"]);
}
