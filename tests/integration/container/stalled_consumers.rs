//! Causes for which a consumer could stall, at a broker's port and at the Proxy's remoting port: a graceful stop,
//! heartbeats without subscriptions, and other consumers that have stopped reading.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::{PopRequest, init_mode};
use mqcontainer_protocol::ids::QueueOffset;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::support::raw_connection::RawConnection;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, pull_command, send_command,
    until,
};

/// A Proxy and the broker `a` with the topics `T`, `large` and `chat`. The client `c` of group `lite` subscribes to the
/// lite topic `room`.
struct Fixture {
    running: TestContainer,
    peer: TestClient,
    port: u16,
    broker: String,
    proxy: String,
}

impl Fixture {
    async fn start() -> TestResult<Fixture> {
        let [port, grpc, remoting] = [(); 3].map(|()| free_port());
        let tables = format!(
            "{}maxMessageSize = 12000000\n[container.limits]\noutbound_bytes = \"16MiB\"\n\
             [proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {remoting}\n",
            broker_table("a", port)
        );
        let running = TestContainer::start(&tables).await?;
        let peer = TestClient::new();
        let broker = format!("127.0.0.1:{port}");
        for (topic, kind) in [("T", "NORMAL"), ("large", "NORMAL"), ("chat", "LITE")] {
            peer.call(&broker, create_topic_command(topic, kind, 1)).await?;
        }
        let group = r#"{"groupName":"lite","attributes":{"+lite.bind.topic":"chat"}}"#;
        peer.call(&broker, with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, group)).await?;
        let subscription = r#"{"subscriptionSet":[
            {"action":"PARTIAL_ADD","clientId":"c","group":"lite","topic":"chat","liteTopicSet":["room"]}]}"#;
        peer.call(&broker, with_body(request::LITE_SUBSCRIPTION_CTL, subscription)).await?;
        let proxy = format!("127.0.0.1:{remoting}");
        until("the Proxy reaches the broker", || async { peer.call(&proxy, max_offset()).await.is_ok() }).await;
        Ok(Fixture { running, peer, port, broker, proxy })
    }
}

fn with_body(code: i32, body: &str) -> Command {
    Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() }
}

fn with_fields(mut command: Command, fields: &[(&str, &str)]) -> Command {
    fields.iter().chain(&[("bname", "a")]).for_each(|(name, value)| command.ext.set(name, value));
    command
}

fn max_offset() -> Command {
    with_fields(Command { code: request::GET_MAX_OFFSET, ..Command::default() }, &[("topic", "T"), ("queueId", "0")])
}

/// Builds a long-polling pull from offset 0.
fn pull(topic: &str) -> Command {
    with_fields(pull_command(topic, QueueOffset(0)), &[("sysFlag", "6"), ("suspendTimeoutMillis", "120000")])
}

/// Builds a long-polling request with the header of a pop.
fn poll(code: i32, topic: &str, consumer_group: &str) -> Command {
    let mut command = Command { code, ..Command::default() };
    let long_poll = PopRequest { invisible_time: 600_000, poll_time: 120_000, ..PopRequest::default() };
    PopRequest { topic, consumer_group, max_msg_nums: 1, init_mode: init_mode::MIN, ..long_poll }
        .encode(&mut command.ext);
    with_fields(command, &[("clientId", "c"), ("maxMsgNum", "1")])
}

/// The master waits for its slave for longer than its ports stay open, and the Proxy stops before the broker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graceful_stop_responds_to_every_long_poll() -> TestResult<()> {
    let Fixture { running, peer, port, broker, proxy } = Fixture::start().await?;
    // This slave reports offset 0 in Java's protocol, and never acknowledges anything.
    let mut slave = TcpStream::connect(("127.0.0.1", port + 1)).await?;
    slave.write_all(&[0; 8]).await?;
    until("the slave is connected", || async {
        peer.ha_status(&broker).await.is_ok_and(|status| !status.ha_connection_info.is_empty())
    })
    .await;
    peer.send(&broker, "large", "unacknowledged").await?;
    let polls = [
        pull("T"),
        poll(request::POP_MESSAGE, "T", "g"),
        poll(request::NOTIFICATION, "T", "g"),
        poll(request::POP_LITE_MESSAGE, "chat", "lite"),
    ];
    let mut consumers = Vec::new();
    for (address, polls) in [(&broker, &polls[..]), (&proxy, &polls[..2])] {
        let mut consumer = RawConnection::connect(address).await?;
        for poll in polls {
            consumer.write(poll, 1).await?;
        }
        // This response shows that the polls have been read and are held.
        assert_eq!(consumer.call(&Command { opaque: 7, ..max_offset() }).await?.opaque, 7);
        consumers.push((consumer, polls.len()));
    }
    running.stop().await;
    for (mut consumer, poll_count) in consumers {
        for _ in 0..poll_count {
            assert_ne!(consumer.next_response().await?.code, response::SYSTEM_ERROR);
        }
    }
    Ok(())
}

/// A Java client with `useHeartbeatV2` leaves out its subscriptions unless the previous response has asked for them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_response_to_a_heartbeat_asks_for_the_subscriptions() -> TestResult<()> {
    let Fixture { running, peer, broker, proxy, .. } = Fixture::start().await?;
    for address in [&broker, &proxy] {
        for (without_sub, subscriptions) in [(true, ""), (false, r#"{"topic":"T","subString":"*"}"#)] {
            let body = format!(
                r#"{{"clientID":"app@1","heartbeatFingerprint":4711,"withoutSub":{without_sub},
                    "consumerDataSet":[{{"groupName":"g","subscriptionDataSet":[{subscriptions}]}}]}}"#
            );
            let response = peer.call(address, with_body(request::HEART_BEAT, &body)).await?;
            assert_eq!(response.ext.get("IS_SUB_CHANGE"), Some("true"), "{address} {body}");
        }
    }
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_that_stop_reading_do_not_delay_small_responses() -> TestResult<()> {
    let Fixture { running, peer, broker, proxy, .. } = Fixture::start().await?;
    // A response with this message does not fit into the kernel's socket buffers, and two exceed `outbound_bytes`.
    peer.send(&broker, "large", &"x".repeat(10 << 20)).await?;
    peer.send(&broker, "T", "m").await?;
    peer.call(&broker, send_command("chat", Some("__LITE_TOPIC\u{1}room"), "m".into())).await?;
    let mut served = Vec::new();
    for address in [&broker, &proxy] {
        let mut consumer = RawConnection::connect(address).await?;
        consumer.write(&pull("large"), 1).await?;
        consumer.stream.peek(&mut [0]).await?;
        served.push(consumer);
    }
    let mut waiting = Vec::new();
    for address in [&broker, &proxy] {
        for request in [pull("large"), poll(request::POP_MESSAGE, "large", address.rsplit(':').next().unwrap())] {
            let mut consumer = RawConnection::connect(address).await?;
            consumer.write(&request, 1).await?;
            waiting.push(consumer);
        }
    }
    for (address, request) in [
        (&broker, pull("T")),
        (&broker, poll(request::POP_MESSAGE, "T", "direct")),
        (&broker, poll(request::POP_LITE_MESSAGE, "chat", "lite")),
        (&proxy, pull("T")),
        (&proxy, poll(request::POP_MESSAGE, "T", "proxied")),
    ] {
        assert!(!peer.call(address, request).await?.body.is_empty());
    }
    // No consumer had to be disconnected for this. Each gets its message once all of them read.
    let reads = served.iter_mut().chain(&mut waiting).map(RawConnection::next_response);
    for response in futures_util::future::join_all(reads).await {
        assert!(response?.body.len() > 10 << 20);
    }
    running.stop().await;
    Ok(())
}
