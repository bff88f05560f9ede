//! Notifications for lite consumers, which RocketMQ 5.5.1 introduced.

use super::*;

fn watch(broker: &mut TestBroker, client: &str) -> RequestId {
    let fields = [
        ("isLiteConsumer", "true"),
        ("clientId", client),
        ("consumerGroup", "g"),
        ("topic", "t"),
        ("pollTime", "1000"),
    ];
    broker.send(command(request::NOTIFICATION, &fields, ""))
}

/// Returns `None` while the broker holds the request.
fn has_messages(broker: &mut TestBroker, id: RequestId) -> Option<bool> {
    broker.take_response(id).map(|response| response.ext.get("hasMsg").unwrap().parse().unwrap())
}

#[test]
fn a_notification_waits_for_the_clients_own_lite_topics_and_takes_nothing() {
    let broker = &mut lite_fixture("", "");
    assert_eq!(subscribe(broker, "one", "PARTIAL_ADD", "a", ""), 0);
    let waiting = watch(broker, "one");
    send(broker, "b");
    assert_eq!(has_messages(broker, waiting), None);
    send(broker, "a");
    assert_eq!(has_messages(broker, waiting), Some(true));
    assert_eq!(pop(broker, "one", &[]), "a0");

    // The next message is not deliverable until the first is acknowledged.
    send(broker, "a");
    let waiting = watch(broker, "one");
    assert_eq!(has_messages(broker, waiting), None);
    assert_eq!(ack_or_change_time(broker, "a0", &[]), 0);
    assert_eq!(has_messages(broker, waiting), Some(true));
    assert_eq!(consume(broker, "one"), "a1");

    let waiting = watch(broker, "one");
    broker.advance_millis(1_000);
    assert_eq!(has_messages(broker, waiting), Some(false));
}

#[test]
fn a_notification_does_not_keep_a_message_from_another_member_of_a_wildcard_group() {
    let broker = &mut lite_fixture("", WILDCARD);
    for client in ["one", "two"] {
        assert_eq!(subscribe(broker, client, "COMPLETE_ADD", "", ""), 0);
    }
    let notification = watch(broker, "one");
    let waiting_pop = poll(broker, "two", &[("pollTime", "1000")]);
    send(broker, "a");
    assert_eq!(has_messages(broker, notification), Some(true));
    assert_eq!(take_and_describe_response(broker, waiting_pop), "a0");
}
