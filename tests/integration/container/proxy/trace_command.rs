//! `mqcontainer trace` for the messages of gRPC clients: POP, lite topics, recalls and transactions.

use mqcontainer_proxy::api::*;
use serde_json::json;

use super::client::*;
use super::*;
use crate::support::shell::Shell;

fn trace_of(cluster: &Cluster, id: &str) -> Value {
    Shell::new(&cluster.running.namesrv).json(&format!("trace {TOPIC} --id {id}"))
}

#[track_caller]
pub(super) fn trace_when(cluster: &Cluster, id: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
    Shell::new(&cluster.running.namesrv).json_when(&format!("trace {TOPIC} --id {id}"), is_ready)
}

fn group_state(cluster: &Cluster, id: &str) -> Value {
    trace_of(cluster, id)["groups"][GROUP]["state"].clone()
}

pub(super) fn half_message(id: &str) -> Message {
    message_with(id, |system| system.message_type = MessageType::Transaction.into())
}

pub(super) async fn end(client: &Client, sent: &SendResultEntry, resolution: TransactionResolution) {
    let request = end_transaction_request(&sent.message_id, &sent.transaction_id, resolution);
    assert_eq!(client.call_for_code("EndTransaction", &request).await, Code::Ok);
}

#[apply(simulated_test!)]
async fn popped_messages_are_in_flight_acknowledged_retried_or_dead_letters() {
    for settings in ["", "enableRetryTopicV2 = true"] {
        let cluster = Cluster::start(1, settings, NO_MINIMUM_TIMEOUTS).await;
        cluster.create_topic(TOPIC, "NORMAL", 1, READ_WRITE).await;
        let client = cluster.client("c").await;
        client.send(message("bad")).await;
        client.send(message("good")).await;
        let bad = client.next_message(&simple_poll(HOUR)).await;
        assert_eq!(["bad", "good"].map(|id| group_state(&cluster, id)), ["in_flight", "waiting"]);
        client.ack(&client.next_message(&simple_poll(HOUR)).await).await;
        assert_eq!(["bad", "good"].map(|id| group_state(&cluster, id)), ["in_flight", "passed"]);

        let nack = change_invisible_request(system_properties(&bad).receipt_handle(), 0);
        assert_eq!(client.call_for_code("ChangeInvisibleDuration", &nack).await, Code::Ok);
        let trace = trace_when(&cluster, "bad", |trace| trace["groups"][GROUP]["state"] != "in_flight");
        assert_eq!(trace["groups"][GROUP]["state"], "retrying");
        let retry = client.next_message(&simple_poll(HOUR)).await;
        assert_eq!(trace_of(&cluster, "bad")["groups"][GROUP]["detail"], "retry 1 is popped and not acknowledged");
        let give_up = dead_letter_request(system_properties(&retry).receipt_handle());
        assert_eq!(client.call_for_code("ForwardMessageToDeadLetterQueue", &give_up).await, Code::Ok);
        assert_eq!(group_state(&cluster, "bad"), "dead_letter");
    }
}

#[apply(simulated_test!)]
async fn the_filter_of_a_grpc_consumer_is_applied() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("c").await;
    client.send(message("untagged")).await;
    client.send(message_with("tagged", |system| system.tag = Some("paid".into()))).await;
    client.next_message(&filtered_poll(FilterType::Tag, "paid")).await;
    trace_when(&cluster, "untagged", |trace| trace["groups"][GROUP]["state"] == "filtered_out");
    assert_eq!(group_state(&cluster, "tagged"), "in_flight");
}

#[apply(simulated_test!)]
async fn a_lite_group_is_traced_in_the_queue_of_its_lite_topic() {
    let cluster = lite::lite_cluster(1, "").await;
    let client = cluster.client("c").await;
    for (name, id) in [("other", "elsewhere"), ("chat", "first"), ("chat", "second")] {
        client.send(lite::lite_message(name, id)).await;
    }
    let states = || ["elsewhere", "first", "second"].map(|id| group_state(&cluster, id));
    assert_eq!(states(), ["waiting"; 3]);
    assert_eq!(client.call_for_code("SyncLiteSubscription", &lite::subscription(&["chat"])).await, Code::Ok);
    let first = client.next_message(&simple_poll(HOUR)).await;
    assert_eq!(states(), ["waiting", "in_flight", "waiting"]);
    client.ack(&first).await;
    assert_eq!(states(), ["waiting", "passed", "waiting"]);
    client.next_message(&simple_poll(100)).await;
    let trace = trace_when(&cluster, "second", |trace| trace["groups"][GROUP]["state"] == "retrying");
    assert_eq!(trace["lite_topic"], "chat");
}

#[apply(simulated_test!)]
async fn a_timer_is_scheduled_until_it_is_recalled() {
    let cluster = Cluster::start(1, "recallMessageEnable = true", "").await;
    cluster.create_topic(TOPIC, "DELAY", 1, READ_WRITE).await;
    let client = cluster.client("c").await;
    let due = now().plus(HOUR);
    let sent = client.send(message_with("m", |system| system.delivery_timestamp = Some(due.into()))).await;
    let trace = trace_of(&cluster, "m");
    assert_eq!([&trace["state"], &trace["until"]], [&json!("scheduled"), &json!(due.0)]);
    let recall = RecallMessageRequest { topic: Some(TOPIC.into()), recall_handle: sent.recall_handle };
    assert_eq!(client.call_for_code("RecallMessage", &recall).await, Code::Ok);
    assert_eq!(trace_of(&cluster, "m")["state"], "recalled");
}

#[apply(simulated_test!)]
async fn open_and_abandoned_transactions_are_committed_or_rolled_back() {
    let impatient = "transactionTimeOut = 100\ntransactionCheckInterval = 100\ntransactionCheckMax = 2";
    for (settings, undecided) in [("", "uncommitted"), (impatient, "abandoned")] {
        let cluster = Cluster::start(1, settings, "").await;
        cluster.create_topic(TOPIC, "TRANSACTION", 1, READ_WRITE).await;
        let client = cluster.client("c").await;
        // Only check-backs that reach a producer count. Like a stock client that cannot decide, this one sends no answer.
        let _telemetry = client.open_telemetry(producer_settings()).await;
        for (outcome, resolution) in
            [("committed", TransactionResolution::Commit), ("rolled_back", TransactionResolution::Rollback)]
        {
            let sent = client.send(half_message(outcome)).await;
            trace_when(&cluster, outcome, |trace| {
                assert_ne!(trace["state"], "rolled_back");
                trace["state"] == undecided
            });
            end(&client, &sent, resolution).await;
            assert_eq!(trace_of(&cluster, outcome)["state"], outcome);
        }
    }
}
