//! Messages on their way out: filters, retries, order, dead letters.

use std::sync::Arc;

use mqcontainer::env::Env;
use mqcontainer::proxy::api::*;

use super::client::*;
use super::*;
use crate::container::clock::Hasty;
use crate::support::send_command;

#[tokio::test]
async fn a_message_arrives_as_it_was_sent_without_a_socket_to_its_broker() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let series = [mqcontainer::observe::catalogue::PORT_BYTES_IN.name, "\"b0\""];
    let read_by_broker = || cluster.metric(&series);
    let (client, before) = (cluster.client("c").await, read_by_broker().await);
    let mut sent = message_with("a", |system| {
        (system.tag, system.keys) = (Some("paid".into()), vec!["k1".into(), "k2".into()]);
        (system.born_host, system.born_timestamp) = ("shop".into(), Some(now().into()));
    });
    sent.user_properties.insert("城市".into(), "杭州".into());
    client.send(sent.clone()).await;
    let got = client.next(&simple(HOUR)).await;
    let expected = SystemProperties {
        body_digest: Some(Digest {
            r#type: DigestType::Md5.into(),
            checksum: "0CC175B9C0F1B6A831C399E269772661".into(),
        }),
        body_encoding: Encoding::Identity.into(),
        message_type: MessageType::Normal.into(),
        queue_offset: Some(0),
        delivery_attempt: Some(1),
        invisible_duration: Some(Duration::of_millis(HOUR)),
        store_host: cluster.brokers[0].clone(),
        store_timestamp: system(&got).store_timestamp,
        receipt_handle: system(&got).receipt_handle.clone(),
        ..system(&sent).clone()
    };
    assert_eq!(got, Message { system_properties: Some(expected), ..sent });
    let acks: AckMessageResponse = client.call("AckMessage", &ack(&[system(&got).receipt_handle(), "wrong"])).await;
    let codes: Vec<Code> =
        acks.entries.iter().flat_map(|entry| &entry.status).chain(&acks.status).map(Status::code).collect();
    assert_eq!(codes, [Code::Ok, Code::InvalidReceiptHandle, Code::MultipleResults]);
    assert!(before > 0.0 && read_by_broker().await == before);
}

#[tokio::test]
async fn what_a_remoting_producer_has_deflated_arrives_in_clear() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
    std::io::Write::write_all(&mut zlib, b"a long body").unwrap();
    let mut command = send_command(TOPIC, None, zlib.finish().unwrap().into());
    command.ext.set("f", 0x301);
    cluster.tell_all(command).await;
    let got = cluster.client("c").await.next(&push()).await;
    assert_eq!((system(&got).body_encoding(), &got.body[..]), (Encoding::Identity, &b"a long body"[..]));
}

#[tokio::test]
async fn filters_are_exact() {
    let cluster = Cluster::start(1, "enablePropertyFilter = true", "").await;
    cluster.topic(TOPIC, "NORMAL", 1, 6).await;
    let client = cluster.client("c").await;
    // Aa and BB have one hash.
    for (size, tag) in ["x", "Aa", "BB", "small", "large"].into_iter().enumerate() {
        let user_properties = [("size".to_owned(), size.to_string())].into();
        client.send(Message { user_properties, ..message_with(tag, |system| system.tag = Some(tag.into())) }).await;
    }
    assert_eq!(client.next(&filtered(FilterType::Tag, "BB || y")).await.body, "BB");
    let by_size = ReceiveMessageRequest { group: Some("shipping".into()), ..filtered(FilterType::Sql, "size > 3") };
    assert_eq!(client.next(&by_size).await.body, "large");
}

async fn dead_letters(cluster: &Cluster) -> Vec<String> {
    let topic = format!("%DLQ%{GROUP}");
    cluster.routed(&topic).await;
    cluster.admin.pull_all(&cluster.brokers[0], &topic, 1).await.unwrap()
}

#[tokio::test]
async fn a_message_that_keeps_failing_becomes_a_dead_letter() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    cluster.group(serde_json::json!({ "retryMaxTimes": 1 })).await;
    let client = cluster.client("c").await;
    client.send(message("poison")).await;
    for attempt in [1, 2] {
        let got = client.next(&push()).await;
        assert_eq!((system(&got).delivery_attempt(), &got.topic), (attempt, &Some(TOPIC.into())));
        assert_eq!(client.code("ChangeInvisibleDuration", &change(system(&got).receipt_handle(), 0)).await, Code::Ok);
    }
    assert_eq!(client.receive(&push()).await.0, Code::MessageNotFound);
    assert_eq!(dead_letters(&cluster).await, ["poison"]);
}

#[tokio::test]
async fn any_group_reads_a_dead_letter_without_making_another() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    cluster.group(serde_json::json!({ "retryMaxTimes": 0 })).await;
    let (client, dead) = (cluster.client("c").await, Resource::from(&*format!("%DLQ%{GROUP}")));
    client.send(message("poison")).await;
    let forward = dead_letter(system(&client.next(&push()).await).receipt_handle());
    assert_eq!(client.code("ForwardMessageToDeadLetterQueue", &forward).await, Code::Ok);
    assert_eq!(dead_letters(&cluster).await, ["poison"]);

    let read = async |group: &str| {
        let queue = MessageQueue { topic: Some(dead.clone()), ..MessageQueue::default() };
        let poll = ReceiveMessageRequest { group: Some(group.into()), message_queue: Some(queue), ..push() };
        let (code, mut messages) = client.receive(&poll).await;
        assert_eq!((code, messages.len()), (Code::Ok, 1), "{group}");
        messages.remove(0)
    };
    assert_eq!(read("repair").await.body, "poison");
    // An ordered push consumer forwards a message on its first failure once the attempts are used up.
    let mut forward = dead_letter(system(&read(GROUP).await).receipt_handle());
    forward.topic = Some(dead.clone());
    assert_eq!(client.code("ForwardMessageToDeadLetterQueue", &forward).await, Code::Ok);
    assert_eq!(cluster.metric(&["rocketmq_send_to_dlq_messages_total"]).await, 1.0);
}

#[tokio::test]
async fn an_ordered_group_gets_the_next_message_when_it_is_done_with_the_last() {
    let cluster = Cluster::with_topic("FIFO", "").await;
    cluster.group(serde_json::json!({ "consumeMessageOrderly": true })).await;
    let client = cluster.client("c").await;
    for body in ["first", "second", "third"] {
        client.send(message_with(body, |system| system.message_group = Some("g".into()))).await;
    }
    let attempt = ReceiveMessageRequest { attempt_id: Some("lost on its way".into()), ..push() };
    assert_eq!(client.next(&attempt).await.body, "first");
    assert!(client.finds_nothing(100).await);
    let again = client.next(&attempt).await;
    assert_eq!((&again.body[..], client.ack(&again).await), (&b"first"[..], Code::Ok));
    let second = client.next(&push()).await;
    assert_eq!(
        client.code("ForwardMessageToDeadLetterQueue", &dead_letter(system(&second).receipt_handle())).await,
        Code::Ok
    );
    assert_eq!(client.next(&push()).await.body, "third");
    assert_eq!(dead_letters(&cluster).await, ["second"]);
}

#[tokio::test]
async fn a_drained_broker_stores_the_dead_letter_of_a_message_with_full_properties() {
    for is_ordered in [true, false] {
        let cluster = Cluster::with_topic("NORMAL", "").await;
        cluster.group(serde_json::json!({ "retryMaxTimes": 1, "consumeMessageOrderly": is_ordered })).await;
        let full = format!("v\u{1}{}", "v".repeat(32_640));
        cluster.tell_all(send_command(TOPIC, Some(&full), "poison".into())).await;
        let body = b"brokerPermission=4".to_vec().into();
        cluster.tell_all(Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await;
        let client = cluster.client("c").await;
        for attempt in [1, 2] {
            let got = client.next(&simple(100)).await;
            assert_eq!(system(&got).delivery_attempt(), attempt);
        }
        assert_eq!(client.receive(&simple(HOUR)).await.0, Code::MessageNotFound);
        assert_eq!(dead_letters(&cluster).await, ["poison"]);
    }
}

#[tokio::test]
async fn a_poll_ends_by_its_deadline() {
    let cluster = Cluster::with_topic("NORMAL", "grpcClientConsumerMaxLongPollingTimeoutMillis = \"1h\"").await;
    let mut client = cluster.client("c").await;
    client.deadline = "600m";
    assert!(client.finds_nothing(HOUR).await);
}

#[tokio::test]
async fn an_await_time_below_the_minimum_works() {
    let keys = "grpcClientConsumerMinLongPollingTimeoutMillis = \"1h\"\ngrpcClientConsumerMaxLongPollingTimeoutMillis = \"1h\"";
    let cluster = Cluster::start(1, "", keys).await;
    cluster.topic(TOPIC, "NORMAL", 1, 6).await;
    let mut client = cluster.client("c").await;
    // Beyond the test's own deadline, so a poll that waited for all of it would fail the test.
    client.deadline = "30M";
    for millis in [0, 100] {
        assert!(client.finds_nothing(millis).await, "{millis} ms");
        client.send(message("waiting")).await;
        let poll = ReceiveMessageRequest { long_polling_timeout: Some(Duration::of_millis(millis)), ..simple(HOUR) };
        assert_eq!(client.next(&poll).await.body, "waiting");
    }
}

#[tokio::test]
async fn a_simple_consumer_gets_a_waiting_message_whichever_master_it_names() {
    let cluster = Cluster::start(3, "", ANY_WAIT).await;
    cluster.topic(TOPIC, "NORMAL", 8, 6).await;
    let client = cluster.client("c").await;
    let mut poll = ReceiveMessageRequest { long_polling_timeout: Some(Duration::of_millis(100)), ..simple(HOUR) };
    poll.message_queue.get_or_insert_default().broker.get_or_insert_default().name = "b0".into();
    assert_eq!(client.receive(&poll).await.0, Code::MessageNotFound);
    for broker in cluster.brokers.iter().rev() {
        cluster.admin.send(broker, TOPIC, "waiting").await.unwrap();
        assert_eq!(cluster.admin.pull_all(broker, TOPIC, 1).await.unwrap(), ["waiting"]);
        let (code, messages) = client.receive(&poll).await;
        assert_eq!(code, Code::Ok, "{broker}");
        assert_eq!((&system(&messages[0]).store_host, client.ack(&messages[0]).await), (broker, Code::Ok));
    }
}

#[tokio::test]
async fn a_proxy_whose_clock_is_behind_the_brokers_delivers_messages() {
    let (port, clock) = (free_port(), Arc::new(Hasty::default()));
    clock.pass(std::time::Duration::from_secs(3_600));
    let (folder, tables) = (tempfile::tempdir().unwrap(), broker_table("b0", port));
    let running = Running::start_in(folder, &tables, |env| Env { clock, ..env }).await.unwrap();
    let cluster = Cluster { running, brokers: vec![format!("127.0.0.1:{port}")], admin: Peer::new() };
    cluster.topic(TOPIC, "NORMAL", 1, 6).await;
    let proxy = cluster.proxy("").await;
    let client = Client::connect(&proxy, "c").await;
    client.send(message_with("a", |_| {})).await;
    let poll = ReceiveMessageRequest { long_polling_timeout: Some(Duration::of_millis(20_000)), ..simple(HOUR) };
    assert_eq!(client.receive(&poll).await.0, Code::Ok);
}
