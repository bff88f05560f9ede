//! The Proxy's ports: TLS and plaintext connections, and remoting requests that reach all brokers through one address.

use std::fs;

use bytes::{Bytes, BytesMut};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY};
use mqcontainer_protocol::frame;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::requests::{command, command_with_body};
use crate::support::tls::TestCertificate;
use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, pull_command,
    send_command, until,
};

/// A Proxy with the brokers `a` and `b`. Both have the topic `wide`, and only `b` has the topic `narrow`.
struct ProxyFixture {
    running: TestContainer,
    peer: TestClient,
    brokers: [String; 2],
    /// The address of the Proxy's gRPC port.
    grpc: String,
    /// The address of the Proxy's remoting port.
    remoting: String,
}

impl ProxyFixture {
    async fn start(proxy_settings: &str) -> TestResult<ProxyFixture> {
        let ports @ [a, b, grpc, remoting] = [(); 4].map(|()| free_port());
        let brokers = broker_table("a", a) + &broker_table("b", b);
        let text =
            format!("{brokers}[proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {remoting}\n{proxy_settings}");
        let (running, peer) = (TestContainer::start(&text).await?, TestClient::new());
        let [a, b, grpc, remoting] = ports.map(|port| format!("127.0.0.1:{port}"));
        for (broker, topic, count) in [(&a, "wide", 1), (&b, "wide", 2), (&b, "narrow", 1)] {
            peer.call(broker, create_topic_command(topic, "NORMAL", 1)).await?;
            let route = || peer.route(&running.namesrv, topic);
            until("the topic's route lists its brokers", || async {
                route().await.is_ok_and(|masters| masters.len() == count)
            })
            .await;
        }
        Ok(ProxyFixture { running, peer, brokers: [a, b], grpc, remoting })
    }

    /// Returns the consumer list of group `g` that `server` reports, as text.
    async fn consumers(&self, server: &str) -> String {
        let query = command(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")]);
        String::from_utf8_lossy(&self.peer.call_any_code(server, query).await.unwrap().body.to_bytes()).into_owned()
    }
}

/// Builds a send request for the topic `wide` on the broker named `broker`. The message has the key `k`.
fn send_to(broker: &str, body: &str) -> Command {
    let mut send = send_command("wide", Some("KEYS\u{1}k\u{2}"), Bytes::from(body.to_owned()));
    // `n` is the broker name in a `SEND_MESSAGE_V2` header.
    send.ext.set("n", broker);
    send
}

trait Socket: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Socket for T {}

/// Writes all requests, and only then reads the responses. Notifications that a broker sends in between are skipped.
async fn exchange(socket: &mut dyn Socket, requests: &[Command]) -> TestResult<Vec<Command>> {
    let (mut bytes, mut responses) = (BytesMut::new(), Vec::new());
    requests.iter().for_each(|request| frame::encode(request, &mut bytes));
    socket.write_all(&bytes).await?;
    socket.flush().await?;
    while responses.len() < requests.iter().filter(|request| !request.is_oneway()).count() {
        let received = tokio::time::timeout(DEADLINE, read_frame(socket)).await??;
        responses.extend(received.is_response().then_some(received));
    }
    Ok(responses)
}

/// Reads exactly one frame, so that later frames stay in the socket for the next exchange.
async fn read_frame(socket: &mut dyn Socket) -> TestResult<Command> {
    let length = (*socket).read_u32().await?;
    let mut bytes = BytesMut::from(&length.to_be_bytes()[..]);
    bytes.resize(4 + length as usize, 0);
    (*socket).read_exact(&mut bytes[4..]).await?;
    Ok(frame::decode(&mut bytes)?.expect("the frame is complete"))
}

async fn connect(address: &str, tls: Option<&TestCertificate>) -> TestResult<Box<dyn Socket>> {
    let socket = TcpStream::connect(address).await?;
    Ok(match tls {
        Some(certificate) => Box::new(certificate.handshake(socket).await?),
        None => Box::new(socket),
    })
}

async fn speaks_remoting(address: &str, tls: Option<&TestCertificate>) -> bool {
    let Ok(mut socket) = connect(address, tls).await else { return false };
    exchange(&mut socket, &[send_to("a", "hello")]).await.is_ok_and(|responses| responses[0].code == response::SUCCESS)
}

async fn speaks_http2(address: &str, tls: Option<&TestCertificate>) -> bool {
    const SETTINGS: u8 = 4;
    let (Ok(mut socket), mut frame_header) = (connect(address, tls).await, [0; 9]) else { return false };
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.is_ok()
        && socket.read_exact(&mut frame_header).await.is_ok()
        && frame_header[3] == SETTINGS
}

#[apply(simulated_test!)]
async fn both_ports_accept_tls_and_plaintext_according_to_the_mode() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let certificate = TestCertificate::new(dir.path())?;
    for (mode, accepts_plaintext, accepts_tls) in
        [("permissive", true, true), ("enforcing", false, true), ("disabled", true, false)]
    {
        let proxy = ProxyFixture::start(&format!("{}tls.mode = \"{mode}\"", certificate.config_lines)).await?;
        // Connections that never send anything must delay neither other clients nor the shutdown.
        let _silent = (connect(&proxy.grpc, None).await?, connect(&proxy.remoting, None).await?);
        for (tls, is_accepted) in [(None, accepts_plaintext), (Some(&certificate), accepts_tls)] {
            assert_eq!(speaks_http2(&proxy.grpc, tls).await, is_accepted, "{mode}");
            assert_eq!(speaks_http2(&proxy.remoting, tls).await, is_accepted, "{mode}");
            assert_eq!(speaks_remoting(&proxy.remoting, tls).await, is_accepted, "{mode}");
        }
        tokio::time::timeout(DEADLINE, proxy.running.stop()).await?;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_renewed_certificate_is_served_and_open_connections_survive() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let old_certificate = TestCertificate::new(dir.path())?;
    let proxy = ProxyFixture::start(&format!("{}tlsCertWatchIntervalMs = 20", old_certificate.config_lines)).await?;
    let mut open_connection = connect(&proxy.remoting, Some(&old_certificate)).await?;
    let new_certificate = TestCertificate::new(dir.path())?;
    until("the new certificate is served", || speaks_http2(&proxy.grpc, Some(&new_certificate))).await;
    assert!(!speaks_http2(&proxy.grpc, Some(&old_certificate)).await);
    assert_eq!(exchange(&mut open_connection, &[send_to("a", "still")]).await?[0].code, response::SUCCESS);
    Ok(())
}

#[apply(simulated_test!)]
async fn an_unusable_private_key_fails_startup_and_is_named_in_the_error() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let key = dir.path().join("proxy.key");
    let mismatched_key = TestCertificate::new(dir.path()).and_then(|_| Ok(fs::read(&key)?))?;
    let certificate = TestCertificate::new(dir.path())?;
    for (content, expected_text) in [
        (Some(mismatched_key), "do not belong together"),
        (Some(vec![]), "no complete private key"),
        (None, "No such file"),
    ] {
        content.map_or_else(|| fs::remove_file(&key), |content| fs::write(&key, content))?;
        let error = ProxyFixture::start(&certificate.config_lines)
            .await
            .err()
            .ok_or("the Proxy started with an unusable key")?
            .to_string();
        assert!(error.contains(expected_text) && error.contains("proxy.key"), "{error}");
    }
    Ok(())
}

/// The frames are larger than the buffers of both sockets, so the TLS layer has to buffer data in both directions.
#[apply(simulated_test!)]
async fn long_frames_pass_tls_behind_a_load_balancer() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let certificate = TestCertificate::new(dir.path())?;
    let settings = format!("{}\n[security]\ntrusted_proxies = '127.0.0.1'", certificate.config_lines);
    let proxy = ProxyFixture::start(&settings).await?;
    let mut socket = TcpStream::connect(&proxy.remoting).await?;
    // A load balancer reports the client's address in a PROXY protocol header.
    socket.write_all(b"PROXY TCP4 127.0.0.77 127.0.0.1 4711 8080\r\n").await?;
    let mut socket = certificate.handshake(socket).await?;
    let body = "0123456789".repeat(300_000);
    exchange(&mut socket, &[&*body, "short"].map(|body| send_command("narrow", None, body.to_owned().into()))).await?;
    let stored = proxy.peer.pull_all(&proxy.brokers[1], "narrow", 2).await?;
    // Find the queue offset of the long message, which may have been stored first or second.
    let offset = QueueOffset(i64::from(stored[1] == body));
    for response in exchange(&mut socket, &vec![pull_command("narrow", offset); 8]).await? {
        let bytes = response.body.to_bytes();
        let record = records(&bytes, BodyCrc::Check).next().ok_or("no message")??;
        assert!(record.body == body.as_bytes());
        assert_eq!(record.born_host.to_string(), "127.0.0.77:4711");
    }
    Ok(())
}

/// The responses add up to several times the amount that may be buffered for one client.
#[tokio::test]
async fn a_consumer_that_pipelines_large_requests_keeps_its_connection() -> TestResult<()> {
    let proxy = ProxyFixture::start("").await?;
    proxy.peer.send(&proxy.remoting, "narrow", &"x".repeat(2 << 20)).await?;
    proxy.peer.pull_all(&proxy.brokers[1], "narrow", 1).await?;
    let pulls = vec![pull_command("narrow", QueueOffset(0)); 80];
    let pop = |group: usize| {
        let group = group.to_string();
        let queue_fields = [("consumerGroup", &*group), ("topic", "narrow"), ("queueId", "0"), ("bname", "b")];
        let limits = [("maxMsgNums", "1"), ("invisibleTime", "100000"), ("pollTime", "100000")];
        command(request::POP_MESSAGE, &[&queue_fields[..], &limits].concat())
    };
    for requests in [pulls.clone(), (0..pulls.len()).map(pop).collect()] {
        let mut socket = TcpStream::connect(&proxy.remoting).await?;
        socket.write_all(&requests.iter().map(frame::encode_to_bytes).collect::<Vec<_>>().concat()).await?;
        // This client reads nothing while another client fetches the same amount of data.
        exchange(&mut connect(&proxy.remoting, None).await?, &pulls).await?;
        for _ in requests {
            let mut response = vec![0; socket.read_u32().await? as usize];
            assert!(socket.read_exact(&mut response).await? > 2 << 20);
        }
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn routes_name_the_proxy_for_every_broker() -> TestResult<()> {
    for (access_address, advertised) in
        [("", "127.0.0.1:PORT"), ("localhost", "localhost:PORT"), ("localhost:443", "localhost:443")]
    {
        let proxy = ProxyFixture::start(&format!("remotingAccessAddr = \"{access_address}\"")).await?;
        let advertised = advertised.replace("PORT", proxy.remoting.trim_start_matches("127.0.0.1:"));
        let route = proxy.peer.route(&proxy.remoting, "wide").await?;
        assert_eq!(route, ["a", "b"].map(|broker| (broker.to_owned(), advertised.clone())));
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn sends_reach_their_broker_in_order_also_when_the_client_has_left() -> TestResult<()> {
    let proxy = ProxyFixture::start("").await?;
    let bodies: Vec<String> = (0..1500).map(|number| number.to_string()).collect();
    let sends: Vec<Command> = bodies.iter().map(|body| Command { flag: FLAG_ONEWAY, ..send_to("b", body) }).collect();
    exchange(&mut connect(&proxy.remoting, None).await?, &sends).await?;
    assert_eq!(proxy.peer.pull_all(&proxy.brokers[1], "wide", bodies.len()).await?, bodies);
    assert!(proxy.peer.pull(&proxy.brokers[0], "wide", QueueOffset(0)).await?.is_empty());
    Ok(())
}

#[apply(simulated_test!)]
async fn pop_and_ack_are_forwarded_to_their_broker() -> TestResult<()> {
    let ProxyFixture { running: _running, peer, remoting, .. } = &ProxyFixture::start("").await?;
    peer.call(remoting, send_to("b", "popped")).await?;
    let queue = [("bname", "b"), ("consumerGroup", "g"), ("topic", "wide"), ("queueId", "0")];
    let make_request = |code, fields: &[(&str, &str)]| peer.call(remoting, command(code, &[&queue, fields].concat()));
    let now = crate::support::clock::current().now_millis().to_string();
    let times = [("invisibleTime", "600000"), ("pollTime", "50000"), ("bornTime", &now)];
    let popped =
        make_request(request::POP_MESSAGE, &[&times[..], &[("maxMsgNums", "1"), ("initMode", "0")]].concat()).await?;
    assert_eq!(records(&popped.body.to_bytes(), BodyCrc::Check).next().ok_or("no message")??.body, b"popped");
    let [pop_time, revive_queue] = ["popTime", "reviveQid"].map(|name| popped.ext.get(name).unwrap());
    // `extraInfo` holds the checkpoint offset, pop time, invisible time, revive queue, retry flag, broker name, queue
    // id and queue offset.
    make_request(
        request::ACK_MESSAGE,
        &[("offset", "0"), ("extraInfo", &format!("0 {pop_time} 600000 {revive_queue} 0 b 0 0"))],
    )
    .await?;
    Ok(())
}

#[apply(simulated_test!)]
async fn repeated_queries_by_key_reach_every_broker() -> TestResult<()> {
    let ProxyFixture { running: _running, peer, remoting, .. } = &ProxyFixture::start("").await?;
    for broker in ["a", "b"] {
        peer.call(remoting, send_to(broker, broker)).await?;
    }
    let max_timestamp = i64::MAX.to_string();
    let fields =
        [("topic", "wide"), ("key", "k"), ("maxNum", "9"), ("beginTimestamp", "0"), ("endTimestamp", &max_timestamp)];
    let query_bodies = || async {
        let bytes =
            peer.call_any_code(remoting, command(request::QUERY_MESSAGE, &fields)).await.unwrap().body.to_bytes();
        records(&bytes, BodyCrc::Check).flat_map(|record| record.unwrap().body.to_vec()).collect::<Vec<u8>>()
    };
    until("successive queries return the message of each broker", || async {
        [query_bodies().await, query_bodies().await] == [b"a", b"b"]
    })
    .await;
    Ok(())
}

#[apply(simulated_test!)]
async fn brokers_list_a_consumer_until_it_unregisters_or_disconnects() -> TestResult<()> {
    let proxy = ProxyFixture::start("").await?;
    let [unregistering, disconnecting] = [TestClient::new(), TestClient::new()];
    for (peer, id) in [(&unregistering, "polite"), (&disconnecting, "abrupt")] {
        let groups = r#"[{"groupName":"g","subscriptionDataSet":[{"topic":"wide","subString":"*"}]}]"#;
        let body = format!(r#"{{"clientID":"{id}","consumerDataSet":{groups}}}"#);
        peer.call(&proxy.remoting, command_with_body(request::HEART_BEAT, &[], &body)).await?;
    }
    let until_listed = async |expected: [bool; 2]| {
        for broker in &proxy.brokers {
            let is_expected = |ids: String| ["polite", "abrupt"].map(|id| ids.contains(id)) == expected;
            until("the broker lists the expected consumers", || async { is_expected(proxy.consumers(broker).await) })
                .await;
        }
    };
    until_listed([true, true]).await;
    let unregister = command(request::UNREGISTER_CLIENT, &[("clientID", "polite"), ("consumerGroup", "g")]);
    unregistering.call(&proxy.remoting, unregister).await?;
    until_listed([false, true]).await;
    disconnecting.disconnect(&proxy.remoting);
    until_listed([false, false]).await;
    Ok(())
}

/// Builds a heartbeat of 300 KiB, with which `client` joins the group `g`.
fn large_heartbeat(client: &str) -> Command {
    let tag = "x".repeat(300 << 10);
    let group = format!(r#"{{"groupName":"g","subscriptionDataSet":[{{"topic":"wide","subString":"{tag}"}}]}}"#);
    command_with_body(request::HEART_BEAT, &[], &format!(r#"{{"clientID":"{client}","consumerDataSet":[{group}]}}"#))
}

#[apply(simulated_test!)]
async fn later_requests_do_not_overtake_a_large_heartbeat() -> TestResult<()> {
    let proxy = ProxyFixture::start("").await?;
    let mut socket = connect(&proxy.remoting, None).await?;
    let heartbeat = |client| Command { flag: FLAG_ONEWAY, ..large_heartbeat(client) };
    exchange(&mut socket, &[heartbeat("first"), send_to("a", "after joining")]).await?;
    assert!(proxy.consumers(&proxy.brokers[0]).await.contains("first"));
    let unregister = command(request::UNREGISTER_CLIENT, &[("clientID", "second"), ("consumerGroup", "g")]);
    exchange(&mut socket, &[heartbeat("second"), unregister, send_to("a", "after leaving")]).await?;
    assert_eq!(proxy.consumers(&proxy.brokers[0]).await, "");
    Ok(())
}

#[apply(simulated_test!)]
async fn stored_heartbeats_count_against_a_memory_budget() -> TestResult<()> {
    let proxy = ProxyFixture::start("limits.request_bytes = \"1MiB\"").await?;
    let [first, second] = [TestClient::new(), TestClient::new()];
    first.call(&proxy.remoting, large_heartbeat("first")).await?;
    let refused = second.call_any_code(&proxy.remoting, large_heartbeat("second")).await?;
    assert_eq!(refused.code, response::SYSTEM_BUSY);
    assert!(refused.remark.is_some_and(|remark| remark.contains("limits.request_bytes")));
    // Unchanged and small heartbeats are still accepted, but a large header cannot bypass the budget.
    first.call(&proxy.remoting, large_heartbeat("first")).await?;
    let small = |field: &str| command_with_body(request::HEART_BEAT, &[("padding", field)], r#"{"clientID":"second"}"#);
    second.call(&proxy.remoting, small("x")).await?;
    assert_eq!(second.call_any_code(&proxy.remoting, small(&"x".repeat(20_000))).await?.code, response::SYSTEM_ERROR);
    first.disconnect(&proxy.remoting);
    until("the heartbeat of the disconnected client is released", || async {
        second.call(&proxy.remoting, large_heartbeat("second")).await.is_ok()
    })
    .await;
    Ok(())
}

#[apply(simulated_test!)]
async fn requests_that_cannot_be_forwarded_get_an_explanation() -> TestResult<()> {
    let proxy = ProxyFixture::start("").await?;
    proxy.peer.call(&proxy.remoting, send_to("a", "before it goes")).await?;
    proxy.peer.remove_broker(&proxy.running.admin, "a").await?;
    let with_both_brokers = ProxyFixture::start("").await?;
    for (proxy, request, code, expected_text) in [
        (&with_both_brokers, pull_command("wide", QueueOffset(0)), response::VERSION_NOT_SUPPORTED, "bname"),
        (&with_both_brokers, pull_command("absent", QueueOffset(0)), response::TOPIC_NOT_EXIST, "absent"),
        (
            &with_both_brokers,
            create_topic_command("new", "NORMAL", 1),
            response::REQUEST_CODE_NOT_SUPPORTED,
            "NameServer",
        ),
        (&with_both_brokers, command_with_body(request::LOCK_BATCH_MQ, &[], "{"), response::SYSTEM_ERROR, ""),
        (&with_both_brokers, send_to("c", "lost"), response::SYSTEM_ERROR, "no master of c"),
        (&proxy, send_to("a", "lost"), response::SYSTEM_ERROR, ""),
        (&proxy, send_to("b", "the other one serves"), response::SUCCESS, ""),
    ] {
        let response = proxy.peer.call_any_code(&proxy.remoting, request).await?;
        assert!(
            response.code == code && response.remark.as_deref().unwrap_or_default().contains(expected_text),
            "{response:?}"
        );
    }
    Ok(())
}

#[test]
fn grpc_with_client_certificates_is_served_on_the_remoting_port_only_if_that_port_requires_them() {
    for (remoting_auth, serves_grpc) in [("none", false), ("optional", false), ("require", true)] {
        let text = format!(
            "[proxy]\nnamesrvAddr = \"127.0.0.1:1\"\nremotingListenPort = 8080\n\
             [tls]\ngrpc.need.client.auth = \"require\"\nserver.need.client.auth = \"{remoting_auth}\"\n"
        );
        let host_env = crate::support::host_env();
        let (config, _) = mqcontainer_config::Config::load("c.toml".as_ref(), text.as_bytes(), &host_env).unwrap();
        assert_eq!(config.proxy.unwrap().grpc_on_remoting_port, serves_grpc, "{remoting_auth}");
    }
}

#[apply(simulated_test!)]
async fn the_last_of_a_clients_heartbeats_and_unregistrations_decides() -> TestResult<()> {
    let proxy = ProxyFixture::start("").await?;
    let subscription = r#"{"topic":"wide","subString":"*"}"#;
    let body = format!(
        r#"{{"clientID":"c@1","consumerDataSet":[{{"groupName":"g","subscriptionDataSet":[{subscription}]}}]}}"#
    );
    let join = command_with_body(request::HEART_BEAT, &[], &body);
    let leave = command(request::UNREGISTER_CLIENT, &[("clientID", "c@1"), ("consumerGroup", "g")]);
    let mut socket = connect(&proxy.remoting, None).await?;
    for steps in ["join", "leave join", "join leave", "join leave join", "leave join leave", "join leave join"] {
        let requests = steps.split(' ').map(|step| if step == "join" { join.clone() } else { leave.clone() });
        exchange(&mut socket, &requests.collect::<Vec<_>>()).await?;
        // A send that follows on the same connection shows that the broker has handled the earlier requests.
        exchange(&mut socket, &[send_to("a", "x"), send_to("b", "x")]).await?;
        for broker in &proxy.brokers {
            assert_eq!(proxy.consumers(broker).await.contains("c@1"), steps.ends_with("join"), "{steps}");
        }
    }
    Ok(())
}
