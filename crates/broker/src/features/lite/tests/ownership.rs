//! Tests of the ownership of deliveries and lite topics: ordering, late acks and evictions (a client of an exclusive
//! group loses a lite topic to another client).
//!
//! Each letter is a lite topic: `send(_, "aa")` sends two messages to `a`. `a1` is the message at offset 1 of `a`, and
//! each `+` after it marks one earlier delivery that was not acknowledged. `one` and `two` are client IDs. Response
//! codes: 0 is SUCCESS and 208 is NO_MESSAGE, which rejects a stale receipt handle.
//!
//! `pop` polls once, and `consume` also acknowledges the messages. `ack_or_change_time` sends an ack, or changes the
//! invisible time if it is given extra fields. PARTIAL_ADD is an explicit subscription, and COMPLETE_ADD is the full
//! list that a client repeats periodically. The invisible time is 5 s, and a lite topic expires after 60 s.

use super::*;

/// Returns the clients that were notified to unsubscribe since the last call.
fn take_notified_clients(broker: &mut TestBroker) -> Vec<String> {
    let notified_client = |action| match action {
        Action::NotifyClient { command, .. } => command.ext.get("clientId").map(str::to_owned),
        _ => None,
    };
    broker.recorded_actions.drain(..).filter_map(notified_client).collect()
}

#[test]
fn batch_with_unacked_first_message_is_redelivered_without_later_messages() {
    let broker = &mut lite_fixture("", "");
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    send(broker, "aaa");
    pop(broker, "one", &[]);
    assert_eq!(["a1", "a2"].map(|message| ack_or_change_time(broker, message, &[])), [0, 0]);
    send(broker, "aa");
    broker.advance_millis(5_000);
    assert_eq!([consume(broker, "one"), consume(broker, "one")], ["a0+ a1 a2", "a3 a4"]);
}

/// A way to end the delivery of `a0` to client `one`: (group attributes, action, client that receives the message
/// next). The cases are, in order: the invisible time ends, an offset reset, an eviction, an eviction that resets the
/// offset, expiry of the lite topic, deletion of the parent topic, and deletion of the group.
type DeliveryEndCase = (&'static str, fn(&mut LiteFixture), &'static str);

const DELIVERY_END_CASES: [DeliveryEndCase; 7] = [
    ("", |fixture| fixture.advance_millis(5_000), "one"),
    ("", |fixture| assert_eq!(reset_offsets(fixture, 0, &[]), 0), "one"),
    (EXCLUSIVE, |fixture| assert_eq!(subscribe(fixture, "two", "PARTIAL_ADD", "a", ""), 0), "two"),
    (
        r#","+lite.sub.model":"Exclusive","+lite.sub.reset.offset.exclusive":"true""#,
        |fixture| assert_eq!(subscribe(fixture, "two", "PARTIAL_ADD", "a", ""), 0),
        "two",
    ),
    (
        "",
        |fixture| {
            fixture.advance_millis(61_000);
            send(fixture, "a");
        },
        "one",
    ),
    (
        "",
        |fixture| {
            fixture.advance_millis(1);
            fixture.call(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "");
            create_parent(fixture);
            send(fixture, "a");
        },
        "one",
    ),
    (
        "",
        |fixture| {
            fixture.call(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], "");
            create_group(fixture, "g", "");
        },
        "two",
    ),
];

#[test]
fn a_receipt_handle_has_no_effect_once_its_delivery_is_over() {
    for (number, (attributes, end_delivery, next_client)) in DELIVERY_END_CASES.into_iter().enumerate() {
        let broker = &mut lite_fixture(PROMPT_EXPIRY_CONFIG, attributes);
        subscribe(broker, "one", "PARTIAL_ADD", "a", "");
        send(broker, "a");
        pop(broker, "one", &[]);
        let stale_handle = broker.handles["a0"].clone();
        end_delivery(broker);
        // Skip case 0: a message whose invisible time has merely expired can be acknowledged until it is redelivered.
        if number > 0 {
            ack_or_change_time_with_handle(broker, "a0", &stale_handle, &[]);
        }
        subscribe(broker, next_client, "COMPLETE_ADD", "a", "");
        assert_eq!(pop(broker, next_client, &[]).replace('+', ""), "a0", "case {number}");
        assert_eq!(
            ack_or_change_time_with_handle(broker, "a0", &stale_handle, &[("invisibleTime", "60000")]),
            208,
            "case {number}"
        );
        ack_or_change_time_with_handle(broker, "a0", &stale_handle, &[]);
        broker.advance_millis(5_000);
        assert_eq!(consume(broker, next_client).replace('+', ""), "a0", "case {number}");
    }
}

#[test]
fn an_ack_from_before_a_restart_counts_only_for_the_same_delivery() {
    // Pops a message, calls `before_ack`, and acknowledges with the old handle. Returns the ack's response code and the
    // result of the next pop.
    let ack_after = |attributes, before_ack: fn(&mut LiteFixture)| {
        let broker = &mut lite_fixture(PROMPT_EXPIRY_CONFIG, attributes);
        subscribe(broker, "one", "PARTIAL_ADD", "a", "");
        send(broker, "a");
        pop(broker, "one", &[]);
        let handle = broker.handles["a0"].clone();
        before_ack(broker);
        let code = ack_or_change_time_with_handle(broker, "a0", &handle, &[]);
        subscribe(broker, "one", "COMPLETE_ADD", "a", "");
        (code, pop(broker, "one", &[]))
    };
    let redelivered = (208, "a0".to_owned());
    assert_eq!(ack_after("", |fixture| restart_cleanly(fixture)), (0, POLLING_TIMEOUT.to_owned()));
    // An exclusive group rejects the handle, because the subscriber may have changed before the restart.
    assert_eq!(ack_after(EXCLUSIVE, |fixture| restart_cleanly(fixture)), redelivered);
    // An offset reset ends the delivery.
    let restart_and_reset = |broker: &mut LiteFixture| {
        restart_cleanly(broker);
        reset_offsets(broker, 0, &[]);
    };
    assert_eq!(ack_after("", restart_and_reset), redelivered);
    // After the lite topic has expired and been created again, `a0` is a different message.
    let expire_recreate_and_restart = |broker: &mut LiteFixture| {
        broker.advance_millis(61_000);
        send(broker, "a");
        assert_eq!(pop(broker, "one", &[]), "a0");
        restart_cleanly(broker);
    };
    assert_eq!(ack_after("", expire_recreate_and_restart), redelivered);
}

#[test]
fn an_evicted_client_stays_evicted_until_it_subscribes_with_partial_add() {
    let broker = &mut lite_fixture("", EXCLUSIVE);
    // Repeats a client's full subscription, sends a message, and returns whether that client receives anything.
    let resubscribe_and_receive = |broker: &mut LiteFixture, client| {
        assert_eq!(subscribe(broker, client, "COMPLETE_ADD", "a", ""), 0);
        send(broker, "a");
        consume(broker, client) != POLLING_TIMEOUT
    };
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    subscribe(broker, "two", "PARTIAL_ADD", "a", "");
    assert_eq!(["one", "two"].map(|client| resubscribe_and_receive(broker, client)), [false, true]);
    assert_eq!(take_notified_clients(broker), ["one", "one"]);
    restart_cleanly(broker);
    assert_eq!(["one", "two", "one"].map(|client| resubscribe_and_receive(broker, client)), [false, true, false]);
    // Subscriptions end after 180 s of inactivity (`liteSubscriptionCheckTimeoutMills`).
    broker.advance_millis(200_000);
    assert!(!resubscribe_and_receive(broker, "one"), "the eviction must outlast the new owner's subscription");
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    assert!(!resubscribe_and_receive(broker, "two"), "an evicted client cannot retake `a` with COMPLETE_ADD");
    restart_cleanly(broker);
    assert!(resubscribe_and_receive(broker, "one"));
}

#[test]
fn an_eviction_ends_with_its_parent_topic() {
    let broker = &mut lite_fixture("", EXCLUSIVE);
    subscribe(broker, "one", "PARTIAL_ADD", "a", "");
    subscribe(broker, "two", "PARTIAL_ADD", "a", "");
    assert_eq!(
        broker.call(mqcontainer_protocol::codes::request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "").code,
        0
    );
    create_parent(broker);
    restart_cleanly(broker);
    assert_eq!(subscribe(broker, "one", "COMPLETE_ADD", "a", ""), 0);
    send(broker, "a");
    assert_ne!(consume(broker, "one"), POLLING_TIMEOUT);
}

#[test]
fn complete_add_takes_over_a_lite_topic_only_when_the_client_newly_lists_it() {
    let broker = &mut lite_fixture("", EXCLUSIVE);
    for client in ["one", "two", "one"] {
        subscribe(broker, client, "COMPLETE_ADD", "a", "");
    }
    send(broker, "a");
    assert_eq!(["one", "two"].map(|client| pop(broker, client, &[])), [POLLING_TIMEOUT, "a0"]);
    for names in ["", "a"] {
        subscribe(broker, "one", "COMPLETE_ADD", names, "");
    }
    assert_eq!(["two", "one"].map(|client| pop(broker, client, &[])), [POLLING_TIMEOUT, "a0"]);
}
