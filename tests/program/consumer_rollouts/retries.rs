//! The pending retries of a group that changes its kind of client.

use mqcontainer_protocol::body::heartbeat::{ConsumeType, ConsumerData, SubscriptionData};
use mqcontainer_proxy::api::{ClientType, Code};

use super::*;
use crate::support::consumer::Consumer;
use crate::support::{get, grpc};

const PULL_RETRIES: &str = "%RETRY%billing";

/// Pulls a new message and sends it back, with a consumer that is not registered.
async fn leave_pull_retry(broker: &str) {
    send(broker, &["failed"]).await;
    let former = Consumer::new(broker, GROUP);
    former.send_back(&former.pull(TOPIC).await[0], 1).await;
    former.commit(TOPIC, 1).await;
    former.commit(PULL_RETRIES, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_consumer_receives_the_retries_of_a_pull_consumer() {
    let cluster = start(Mode::Dledger, 3);
    leave_pull_retry(&cluster.hosts[cluster.master()].broker("a")).await;
    let proxy = cluster.host("a").address("proxy.grpcServerPort").parse().unwrap();
    let consumer = grpc::Client::connect_to(proxy, "new").await;
    let _telemetry = consumer.open_telemetry(grpc::consumer_settings(ClientType::SimpleConsumer)).await;
    let retry = consumer.next_message(&grpc::simple_poll(grpc::HOUR)).await;
    assert_eq!((&retry.body[..], grpc::system_properties(&retry).delivery_attempt), (&b"failed"[..], Some(2)));
    assert_eq!(consumer.ack(&retry).await, Code::Ok);
    cluster.shell().json_when("group show billing", |group| group["lag"] == 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_consumer_receives_the_retries_of_a_pop_consumer() {
    let cluster = start(Mode::MasterSlave, 2);
    let broker = cluster.host("a").broker("a");
    send(&broker, &["failed"]).await;
    assert_eq!(Consumer::new(&broker, GROUP).pop(TOPIC, 1, 1).await.len(), 1);
    let consumer = Consumer::new(&broker, GROUP);
    consumer.subscribe("new", &[TOPIC, PULL_RETRIES]).await;
    until("the retry arrives", || async { !consumer.pull(PULL_RETRIES).await.is_empty() }).await;
    let retries = consumer.pull(PULL_RETRIES).await;
    assert_eq!(Vec::from_iter(retries.iter().map(|retry| (&*retry.body, retry.retries))), [("failed", 1)]);
    consumer.commit(PULL_RETRIES, 1).await;
    cluster.shell().json_when("group show billing", |group| group["lag"] == 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_that_no_consumer_reads_are_counted_and_reported() {
    let cluster = start(Mode::MasterSlave, 1);
    let (shell, host) = (cluster.shell(), cluster.host("a"));
    leave_pull_retry(&host.broker("a")).await;
    let subscription = SubscriptionData { topic: TOPIC.into(), sub_string: "*".into(), ..Default::default() };
    let lite_pull = ConsumerData {
        consume_type: ConsumeType::ConsumeActively,
        subscription_data_set: vec![subscription],
        ..Default::default()
    };
    let consumer = Consumer::new(&host.broker("a"), GROUP);
    consumer.heartbeat("new", lite_pull).await;
    shell.json_when("group show billing", |group| group["lag"] == 1);
    let report = shell.run("doctor").stdout;
    let skip = "group reset billing --topic %RETRY%billing --to last";
    assert!(report.contains("billing has 1 message to retry in %RETRY%billing") && report.contains(skip), "{report}");
    until("the metrics count the retry", || async {
        let scrape = get(host.http().parse().unwrap(), "/metrics").await.unwrap().1;
        scrape.lines().any(|line| {
            line.starts_with("rocketmq_consumer_lag_messages") && line.contains(GROUP) && line.ends_with(" 1")
        })
    })
    .await;
    shell.ok(&format!("{skip} --yes"));
    assert!(!shell.run("doctor").stdout.contains(PULL_RETRIES));
}
