//! POP consumption over real sockets: acks on a connection that is full of long polls, and consumers that stop reading.

use bytes::BytesMut;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame;
use mqcontainer_protocol::headers::pop::{AckRequest, PopRequest, PopResponse, init_mode};
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::pop::Receipts;
use mqcontainer_remoting::Limits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::container::metrics::until_metric_is;
use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, send_command, until,
};

/// A consumer connection that reads from its socket only when the test asks it to. The second field buffers the bytes
/// that have been read but not yet decoded.
struct Consumer(TcpStream, BytesMut);

impl Consumer {
    async fn connect(broker: &str) -> TestResult<Consumer> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(128 << 10)?;
        Ok(Consumer(socket.connect(broker.parse()?).await?, BytesMut::new()))
    }

    async fn write_requests(&mut self, command: &Command, times: usize) -> TestResult<()> {
        Ok(self.0.write_all(&frame::encode_to_bytes(command).repeat(times)).await?)
    }

    async fn next_response(&mut self) -> TestResult<Command> {
        loop {
            match frame::decode(&mut self.1)? {
                Some(response) => return Ok(response),
                None => assert!(tokio::time::timeout(DEADLINE, self.0.read_buf(&mut self.1)).await?? > 0),
            }
        }
    }

    /// Returns the next successful response. Only `POLLING_FULL` responses may precede it; a poll that timed out fails
    /// the test.
    async fn next_success(&mut self) -> TestResult<Command> {
        loop {
            match self.next_response().await? {
                response if response.code == response::SUCCESS => return Ok(response),
                response => assert_eq!(response.code, response::POLLING_FULL, "{:?}", response.remark),
            }
        }
    }
}

/// Starts a broker with the topics `T` and `empty`. Returns its container, a client and the broker's address.
async fn start() -> TestResult<(TestContainer, TestClient, String)> {
    let (port, peer) = (free_port(), TestClient::new());
    let (running, broker) = (TestContainer::start(&broker_table("a", port)).await?, format!("127.0.0.1:{port}"));
    for topic in ["T", "empty"] {
        peer.call(&broker, create_topic_command(topic, "NORMAL", 1)).await?;
    }
    Ok((running, peer, broker))
}

/// Builds a long-polling POP request for one message.
fn pop(topic: &str, consumer_group: &str) -> Command {
    let mut command = Command { code: request::POP_MESSAGE, ..Command::default() };
    let long_poll = PopRequest { invisible_time: 600_000, poll_time: 120_000, ..PopRequest::default() };
    PopRequest { topic, consumer_group, max_msg_nums: 1, init_mode: init_mode::MIN, ..long_poll }
        .encode(&mut command.ext);
    command
}

/// A Proxy uses one broker connection for all its consumers, so the number of its long polls can exceed the
/// connection's limit on in-flight requests.
#[apply(simulated_test!)]
async fn an_ack_is_served_when_polls_exceed_the_connection_limit() -> TestResult<()> {
    let (running, peer, broker) = start().await?;
    peer.send(&broker, "T", "m").await?;
    let popped = peer.call(&broker, pop("T", "g")).await?;
    let receipts = Receipts::read(&PopResponse::decode(&popped.ext)?, "a")?;
    let extra_info = &receipts.handle("T", QueueId(0), QueueOffset(0)).ok_or("no handle")?.to_string();
    let mut ack = Command { code: request::ACK_MESSAGE, ..Command::default() };
    AckRequest { topic: "T", consumer_group: "g", extra_info, ..AckRequest::default() }.encode(&mut ack.ext);

    let mut proxy = Consumer::connect(&broker).await?;
    for group in 0..=Limits::default().inflight_per_connection / 128 {
        proxy.write_requests(&pop("empty", &format!("g{group}")), 128).await?;
        proxy.write_requests(&ack, 1).await?;
        proxy.next_success().await?;
    }

    // In the names of the metrics and statistics, `CK` stands for a POP checkpoint.
    for (name, label, value) in [
        ("rocketmq_pop_revive_in_message_total{", "\"ACK\"", " 1"),
        ("rocketmq_pop_revive_out_message_total{", "\"CK\"", " 1"),
        ("rocketmq_pop_checkpoint_buffer_size{", "", " 0"),
        ("rocketmq_pop_offset_buffer_size{", "", " 0"),
    ] {
        let is_match = |line: &str| line.starts_with(name) && line.contains(label) && line.ends_with(value);
        until(name, || async {
            running.http_get("/metrics").await.is_ok_and(|(_, metrics)| metrics.lines().any(is_match))
        })
        .await;
    }
    for (name, key) in [
        ("GROUP_CK_NUMS", "T@g"),
        ("GROUP_ACK_NUMS", "T@g"),
        ("BROKER_CK_NUMS", "DefaultCluster"),
        ("BROKER_ACK_NUMS", "DefaultCluster"),
    ] {
        let mut stats_request = Command { code: request::VIEW_BROKER_STATS_DATA, ..Command::default() };
        stats_request.ext.set("statsName", name);
        stats_request.ext.set("statsKey", key);
        assert_eq!(
            peer.call_any_code(&broker, stats_request).await?.code,
            response::SUCCESS,
            "the broker has no statistics for {name}"
        );
    }
    drop(proxy);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_stops_reading_leaves_messages_to_other_consumers() -> TestResult<()> {
    // Each message is 1 MiB, so half of them already exceed the kernel's socket buffers.
    const MESSAGES: usize = 32;
    let (running, peer, broker) = start().await?;
    let mut slow = Consumer::connect(&broker).await?;
    slow.write_requests(&pop("T", "g"), MESSAGES).await?;
    slow.write_requests(&Command { code: request::POLLING_INFO, ..pop("T", "g") }, 1).await?;
    assert_eq!(slow.next_success().await?.ext.get("pollingNum"), Some(&*MESSAGES.to_string()));
    for _ in 0..MESSAGES {
        peer.send(&broker, "T", &"x".repeat(1 << 20)).await?;
    }
    for _ in 0..MESSAGES / 2 {
        peer.call(&broker, pop("T", "g")).await?;
    }
    // When the slow consumer resumes reading, it receives the remaining messages.
    for _ in 0..MESSAGES / 2 {
        assert!(slow.next_success().await?.body.len() > 1 << 20);
    }
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn revived_messages_are_counted() -> TestResult<()> {
    let (running, peer, broker) = start().await?;
    for invisible in ["600000", "600000", "1"] {
        peer.send(&broker, "T", "m").await?;
        let mut command = pop("T", "g");
        command.ext.set("invisibleTime", invisible);
        peer.call(&broker, command).await?;
    }
    for (name, labels, value) in [
        ("rocketmq_pop_revive_retry_messages_total", "topic=\"T\"", 1.0),
        ("rocketmq_pop_revive_in_message_total", "\"CK\"", 3.0),
        ("rocketmq_pop_checkpoint_buffer_size", "", 2.0),
        ("rocketmq_pop_revive_lag_milliseconds", "", 0.0),
        ("rocketmq_pop_revive_latency_milliseconds", "", 0.0),
    ] {
        until_metric_is(&running, name, labels, &[value]).await;
    }
    running.stop().await;
    Ok(())
}

/// `outbound_bytes` limits the total size of the responses that wait to be written to clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_large_message_is_read_for_a_pop_while_outbound_bytes_is_used_up() -> TestResult<()> {
    let (port, peer) = (free_port(), TestClient::new());
    let settings = "maxMessageSize = 12000000\n[container.limits]\noutbound_bytes = \"16MiB\"\n";
    let running = TestContainer::start(&format!("{}{settings}", broker_table("a", port))).await?;
    let broker = format!("127.0.0.1:{port}");
    for (topic, kind) in [("large", "NORMAL"), ("T", "NORMAL"), ("chat", "LITE")] {
        peer.call(&broker, create_topic_command(topic, kind, 1)).await?;
    }
    // A response with this message does not fit into the kernel's socket buffers.
    peer.send(&broker, "large", &"x".repeat(10 << 20)).await?;
    // These messages are too large for the overdraft that small responses get.
    let body = "x".repeat(1 << 20);
    peer.send(&broker, "T", &body).await?;
    peer.call(&broker, send_command("chat", Some("__LITE_TOPIC\u{1}room"), body.into())).await?;
    let group = r#"{"groupName":"lite","attributes":{"+lite.bind.topic":"chat"}}"#;
    let subscription = r#"{"subscriptionSet":[
        {"action":"PARTIAL_ADD","clientId":"c","group":"lite","topic":"chat","liteTopicSet":["room"]}]}"#;
    for (code, body) in
        [(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, group), (request::LITE_SUBSCRIPTION_CTL, subscription)]
    {
        peer.call(&broker, Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() }).await?;
    }
    peer.pull_all(&broker, "T", 1).await?;

    let mut stalled = Vec::new();
    for group in ["first", "second"] {
        let mut consumer = Consumer::connect(&broker).await?;
        consumer.write_requests(&pop("large", group), 1).await?;
        consumer.0.peek(&mut [0]).await?;
        stalled.push(consumer);
    }
    let mut lite_pop = Command { code: request::POP_LITE_MESSAGE, ..pop("chat", "lite") };
    lite_pop.ext.set("clientId", "c");
    lite_pop.ext.set("maxMsgNum", 1);
    let mut consumer = Consumer::connect(&broker).await?;
    consumer.write_requests(&lite_pop, 1).await?;
    // A notification response carries no message, so it needs no outbound budget. The broker serves it after the
    // earlier polls of its group, so its arrival as the first response shows that those polls got no message.
    for code in [request::POP_MESSAGE, request::PEEK_MESSAGE, request::NOTIFICATION] {
        consumer.write_requests(&Command { code, ..pop("T", "g") }, 1).await?;
    }
    assert_eq!(consumer.next_success().await?.ext.get("hasMsg"), Some("true"));
    drop(stalled);
    // The peek may have timed out by now, so only the two pops are sure to return a message.
    for _ in ["lite pop", "pop"] {
        while consumer.next_response().await?.body.is_empty() {}
    }
    until_metric_is(&running, "rocketmq_pop_checkpoint_buffer_size", "", &[3.0]).await;
    let is_released = |(_, metrics): (u16, String)| {
        metrics.lines().any(|line| line.starts_with("mqcontainer_outbound_bytes") && line.ends_with(" 0"))
    };
    until("all outbound bytes are released", || async { running.http_get("/metrics").await.is_ok_and(is_released) })
        .await;
    running.stop().await;
    Ok(())
}
