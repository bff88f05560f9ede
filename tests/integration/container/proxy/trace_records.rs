//! The trace records that the Proxy writes for its clients.

use mqcontainer_protocol::topic_name::TRACE;
use mqcontainer_proxy::api::*;

use super::client::*;
use super::trace_command::{end, half_message, trace_when};
use super::*;

async fn start(proxy_settings: &str) -> Cluster {
    let broker_settings = "traceTopicEnable = true\nrecallMessageEnable = true\nenableMixedMessageType = true";
    let cluster = Cluster::start(1, broker_settings, proxy_settings).await;
    cluster.create_topic(TOPIC, "MIXED", 1, READ_WRITE).await;
    cluster.until_routed(TRACE).await;
    cluster
}

/// Waits until the records of a message have exactly these types, and returns them.
#[track_caller]
fn await_records(cluster: &Cluster, id: &str, types: &[&str]) -> Value {
    let has_types = |trace: &Value| trace["records"].as_array().unwrap().iter().map(|it| &it["type"]).eq(types);
    trace_when(cluster, id, has_types)["records"].clone()
}

#[apply(simulated_test!)]
async fn each_call_about_a_message_is_recorded() {
    let cluster = start("trace.enabled = true").await;
    let client = cluster.client("c").await;
    client.send(message_with("bad", |system| system.keys = vec!["k1".into(), "k2".into()])).await;
    let first = client.next_message(&push_poll()).await;
    let mut nack = change_invisible_request(system_properties(&first).receipt_handle(), 0);
    nack.message_id = "bad".into();
    assert_eq!(client.call_for_code("ChangeInvisibleDuration", &nack).await, Code::Ok);
    let mut give_up = dead_letter_request(system_properties(&client.next_message(&push_poll()).await).receipt_handle());
    give_up.message_id = "bad".into();
    assert_eq!(client.call_for_code("ForwardMessageToDeadLetterQueue", &give_up).await, Code::Ok);
    let records = await_records(&cluster, "bad", &["Pub", "SubBefore", "SubAfter", "SubBefore", "SubAfter"]);
    assert_eq!([&records[0]["keys"], &records[1]["group"]], ["k1 k2", GROUP]);
    assert_eq!([&records[2]["is_success"], &records[4]["is_success"]], [false; 2]);
    assert_eq!(records[3]["retries"], 1);
    assert_eq!(records[1]["request_id"], records[2]["request_id"]);
    assert_ne!(records[1]["request_id"], records[3]["request_id"]);

    end(&client, &client.send(half_message("good")).await, TransactionResolution::Commit).await;
    client.ack(&client.next_message(&simple_poll(HOUR)).await).await;
    let records = await_records(&cluster, "good", &["Pub", "EndTransaction", "SubBefore", "SubAfter"]);
    assert_eq!(records[1]["state"], "COMMIT_MESSAGE");
    assert_eq!(records[3]["is_success"], true);

    let timer = message_with("timer", |system| system.delivery_timestamp = Some(now().plus(HOUR).into()));
    let recall =
        RecallMessageRequest { topic: Some(TOPIC.into()), recall_handle: client.send(timer).await.recall_handle };
    assert_eq!(client.call_for_code("RecallMessage", &recall).await, Code::Ok);
    await_records(&cluster, "timer", &["Pub", "Recall"]);
    cluster.until_metric(r#"mqcontainer_proxy_trace_records_total{result="written"}"#, 11.0).await;
}

#[apply(simulated_test!)]
async fn tracing_is_off_by_default_and_a_stopping_proxy_writes_its_records() {
    let cluster = start("").await;
    cluster.client("c").await.send(message("untraced")).await;
    let tracing_proxy = cluster.start_proxy("trace.enabled = true").await;
    Client::connect(&tracing_proxy, "c").await.send(message("traced")).await;
    tracing_proxy.stop().await;
    await_records(&cluster, "traced", &["Pub"]);
    await_records(&cluster, "untraced", &[]);
}

#[apply(simulated_test!)]
async fn a_missing_trace_topic_costs_only_the_records() {
    let cluster = Cluster::with_topic("NORMAL", "trace.enabled = true\ntrace.topic = \"missing\"").await;
    let client = cluster.client("c").await;
    client.send(message("m")).await;
    assert_eq!(client.next_message(&simple_poll(HOUR)).await.body, "m");
    cluster.until_metric(r#"mqcontainer_proxy_trace_records_total{result="failed"}"#, 2.0).await;
}
