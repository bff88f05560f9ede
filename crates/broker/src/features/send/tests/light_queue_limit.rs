//! Tests that no way of sending creates more light message queues (LMQs) or lite topics than the limit allows.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::codes::response::{LMQ_QUOTA_EXCEEDED, SUCCESS};

use super::batch::send_batch;
use crate::testing::messages::{advance_seconds, broker_with_topic, update_topic};
use crate::testing::{TestBroker, command, send_fields};

const LMQS: &str = "enableLmq = true\nenableMultiDispatch = true";

/// Returns a broker with topic `t` and a limit of two queues.
fn limited_broker(config_lines: &str) -> TestBroker {
    broker_with_topic(&format!("enableLmqQuota = true\nmaxLmqConsumeQueueNum = 2\n{config_lines}"))
}

/// Returns the properties of a message that lists the LMQ `%LMQ%name`.
fn listing(name: &str) -> String {
    format!("INNER_MULTI_DISPATCH\u{1}%LMQ%{name}\u{2}")
}

fn queue_count(broker: &TestBroker) -> usize {
    broker.machine.core.context.view.lmq_count()
}

#[test]
fn the_messages_of_a_batch_count_together() {
    let lite_topic = |name: &str| format!("__LITE_TOPIC\u{1}{name}\u{2}");
    for [a, b, c] in [["a", "b", "c"].map(listing), ["a", "b", "c"].map(lite_topic)] {
        let mut broker = limited_broker(LMQS);
        update_topic(&mut broker, "t", &[("attributes", "+message.type=LITE")]);
        assert_eq!(send_batch(&mut broker, "", &[("x", &a), ("x", &b), ("x", &c)]), LMQ_QUOTA_EXCEEDED);
        assert_eq!(send_batch(&mut broker, "", &[("x", &a), ("x", &b), ("x", &a)]), SUCCESS);
        assert_eq!(queue_count(&broker), 2);
    }
}

#[test]
fn the_sends_of_one_turn_count_together() {
    let mut broker = limited_broker(LMQS);
    let send =
        |topic: &str, properties: &str| command(request::SEND_MESSAGE_V2, &send_fields(topic, "0", properties), "x");
    let sends = [send("t", &listing("a")), send("%LMQ%b", ""), send("t", &listing("c")), send("%LMQ%d", "")];
    broker.send_together(&sends, true);
    assert_eq!(queue_count(&broker), 2);
}

#[test]
fn a_delayed_message_counts_from_its_send() {
    // Delay level 6 is two minutes.
    for delay in ["DELAY\u{1}6\u{2}", "TIMER_DELAY_SEC\u{1}120\u{2}"] {
        let mut broker = limited_broker(LMQS);
        let send = |broker: &mut TestBroker, name| broker.produce("t", 0, "x", &(listing(name) + delay)).code;
        assert_eq!(["a", "b", "a"].map(|name| send(&mut broker, name)), [SUCCESS; 3]);
        advance_seconds(&mut broker, 100);
        assert_eq!(send(&mut broker, "c"), LMQ_QUOTA_EXCEEDED);
        advance_seconds(&mut broker, 25);
        assert_eq!(queue_count(&broker), 2);
    }
}

#[test]
fn a_transaction_that_is_not_committed_stops_counting() {
    let mut broker = limited_broker(LMQS);
    let half = |name| listing(name) + "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}";
    let codes = ["a", "b", "c"].map(|name| broker.produce("t", 0, "x", &half(name)).code);
    assert_eq!(codes, [SUCCESS, SUCCESS, LMQ_QUOTA_EXCEEDED]);
    advance_seconds(&mut broker, 61);
    assert_eq!(broker.produce("t", 0, "x", &listing("c")).code, SUCCESS);
}

#[test]
fn reply_messages_count() {
    let mut broker = limited_broker(LMQS);
    // The replies have no requester, and are stored nevertheless.
    let reply = |name| broker.call(request::SEND_REPLY_MESSAGE_V2, &send_fields("t", "0", &listing(name)), "x").code;
    assert_eq!(["a", "b", "c"].map(reply)[2], LMQ_QUOTA_EXCEEDED);
    assert_eq!(queue_count(&broker), 2);
}

#[test]
fn a_listed_lite_topic_counts_without_multi_dispatch() {
    let mut broker = limited_broker("");
    let codes = ["$t$a", "$t$b", "$t$c"].map(|name| broker.produce("t", 0, "x", &listing(name)).code);
    assert_eq!(codes, [SUCCESS, SUCCESS, LMQ_QUOTA_EXCEEDED]);
}
