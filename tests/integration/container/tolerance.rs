//! Tests of a whole container with clients that differ from today's Java client.

use bytes::BytesMut;
use mqcontainer_auth::{Credentials, Secret, Signature};
use mqcontainer_protocol::body::group::{SubscriptionGroupConfig, SubscriptionGroupTable};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::{frame, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::requests::{command, command_with_body};
use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, pull_command,
    send_command, until,
};

/// Encodes a frame and replaces `placeholder` with bytes of the same length that the encoder would never write.
fn encode_with(command: &Command, placeholder: &str, replacement: &[u8]) -> Vec<u8> {
    let mut bytes = frame::encode_to_bytes(command).to_vec();
    let start = bytes.windows(placeholder.len()).position(|window| window == placeholder.as_bytes()).unwrap();
    bytes[start..start + placeholder.len()].copy_from_slice(replacement);
    bytes
}

async fn exchange(socket: &mut TcpStream, request: &[u8]) -> TestResult<Command> {
    socket.write_all(request).await?;
    let mut received = BytesMut::new();
    loop {
        match frame::decode(&mut received)? {
            Some(command) if command.is_response() => return Ok(command),
            Some(_notification) => {}
            None if tokio::time::timeout(DEADLINE, socket.read_buf(&mut received)).await?? > 0 => {}
            None => return Err("the server closed the connection".into()),
        }
    }
}

/// A container with a Proxy and one broker, which has the topic `t`.
struct Fixture {
    running: TestContainer,
    peer: TestClient,
    broker: String,
    proxy: String,
}

impl Fixture {
    async fn start(broker_keys: &str) -> TestResult<Fixture> {
        let [broker, grpc, remoting] = [(); 3].map(|()| free_port());
        let table = broker_table("a", broker);
        let text = format!("{table}{broker_keys}\n[proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {remoting}\n");
        let (running, peer) = (TestContainer::start(&text).await?, TestClient::new());
        let [broker, proxy] = [broker, remoting].map(|port| format!("127.0.0.1:{port}"));
        peer.call(&broker, create_topic_command("t", "NORMAL", 1)).await?;
        until("the topic has a route", || async { peer.route(&running.namesrv, "t").await.is_ok() }).await;
        Ok(Fixture { running, peer, broker, proxy })
    }

    fn client_ports(&self) -> [&str; 2] {
        [&self.broker, &self.proxy]
    }
}

/// On every kind of port, a header that cannot be parsed gets an error response, and the connection stays open.
#[apply(simulated_test!)]
async fn every_port_keeps_the_connection_open_after_an_unreadable_header() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    let controller_address = [format!("127.0.0.1:{}", free_port())];
    let controller = crate::container::controllers::start(tempfile::tempdir()?, &controller_address, 0).await?;
    let others = [&*fixture.running.namesrv, &fixture.running.admin, &controller_address[0]];
    let unknown = Command { code: 99_999, opaque: 7, ..Command::default() };
    for address in fixture.client_ports().into_iter().chain(others) {
        let mut socket = TcpStream::connect(address).await?;
        let failure = exchange(&mut socket, &encode_with(&unknown, "99999", b"\"ten\"")).await?;
        assert_eq!((failure.code, failure.opaque), (response::SYSTEM_ERROR, 7), "{address}");
        let next = exchange(&mut socket, &frame::encode_to_bytes(&unknown)).await?;
        assert_eq!(next.code, response::REQUEST_CODE_NOT_SUPPORTED, "{address}");
    }
    fixture.running.stop().await;
    controller.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn half_a_surrogate_pair_is_stored_as_a_question_mark() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    let send = send_command("t", Some("KEYS\u{1}cut-######\u{2}"), "body".into());
    for (address, offset) in fixture.client_ports().into_iter().zip(0..) {
        let stored =
            exchange(&mut TcpStream::connect(address).await?, &encode_with(&send, "######", br"\ud83d")).await?;
        assert_eq!(stored.code, response::SUCCESS, "{stored:?}");
        fixture.peer.pull_all(&fixture.broker, "t", offset + 1).await?;
        let pulled = fixture.peer.call(&fixture.broker, pull_command("t", QueueOffset(offset.try_into()?))).await?;
        assert_eq!(RecordView::parse(&pulled.body.to_bytes(), BodyCrc::Check)?.property("KEYS"), Some("cut-?"));
    }
    fixture.running.stop().await;
    Ok(())
}

#[test]
fn a_signature_covers_half_a_surrogate_pair_as_a_question_mark() -> TestResult<()> {
    let mut send = send_command("t", Some("KEYS\u{1}?\u{2}"), "body".into());
    Credentials { access_key: "user".into(), secret_key: Secret::new("secret") }.sign(&mut send);
    // The header field `i` holds the message properties.
    send.ext.set("i", "KEYS\u{1}######\u{2}");
    let received = frame::decode(&mut BytesMut::from(&encode_with(&send, "######", br"\ud83d")[..]))?.unwrap();
    Ok(Signature::from_command(&received)?.verify(Some(&Secret::new("secret")))?)
}

#[apply(simulated_test!)]
async fn a_heartbeat_with_capitalized_names_registers_its_consumer() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    for (address, group) in fixture.client_ports().into_iter().zip(["g0", "g1"]) {
        let consumer = serde_json::json!({
            "GroupName": group, "MessageModel": "Clustering", "ConsumeFromWhere": "SOMEWHERE_NEW",
            "SubscriptionDataSet": [{"Topic": "t", "SubString": "*"}],
        });
        let heartbeat = serde_json::json!({"ClientID": "csharp", "ConsumerDataSet": [consumer]}).to_string();
        fixture.peer.call(address, command_with_body(request::HEART_BEAT, &[], &heartbeat)).await?;
        let query = command(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", group)]);
        let members = fixture.peer.call(address, query).await?.body.to_bytes();
        assert_eq!(members, r#"{"consumerIdList":["csharp"]}"#);
    }
    fixture.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn requests_without_optional_fields_are_served() -> TestResult<()> {
    let Fixture { running, peer, broker, .. } = Fixture::start("").await?;
    // These `SEND_MESSAGE_V2` fields are the topic, queue id, system flag, born timestamp and message flag.
    let send = [("b", "t"), ("e", "0"), ("f", "0"), ("g", "1"), ("h", "0")];
    peer.call(&broker, command_with_body(request::SEND_MESSAGE_V2, &send, "body")).await?;
    // This pull also creates the group.
    assert_eq!(peer.pull_all(&broker, "t", 1).await?, ["body"]);
    let mut pull = pull_command("t", QueueOffset(0));
    ["commitOffset", "suspendTimeoutMillis", "subVersion"].into_iter().for_each(|name| pull.ext.remove(name));
    peer.call(&broker, pull).await?;
    let reset = [("topic", "t"), ("group", "examples"), ("timestamp", "-1")];
    peer.call(&broker, command(request::INVOKE_BROKER_TO_RESET_OFFSET, &reset)).await?;
    let query =
        command(request::QUERY_CONSUMER_OFFSET, &[("consumerGroup", "examples"), ("topic", "t"), ("queueId", "0")]);
    assert_eq!(peer.call(&broker, query).await?.ext.get("offset"), Some("1"));
    peer.call(&broker, command(request::RESET_MASTER_FLUSH_OFFSET, &[])).await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn the_namesrv_finds_a_broker_by_address_if_a_request_has_no_broker_name() -> TestResult<()> {
    let Fixture { running, peer, broker, .. } = Fixture::start("").await?;
    let query = command_with_body(
        request::QUERY_DATA_VERSION,
        &[("clusterName", "DefaultCluster"), ("brokerAddr", &broker)],
        "{}",
    );
    assert!(!peer.call(&running.namesrv, query).await?.body.is_empty(), "the response has the broker's data version");
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_query_creates_an_unknown_group_if_automatic_creation_is_allowed() -> TestResult<()> {
    for auto_create in [true, false] {
        let Fixture { running, peer, broker, .. } =
            Fixture::start(&format!("autoCreateSubscriptionGroup = {auto_create}")).await?;
        let query = |fields| peer.call_any_code(&broker, command(request::GET_SUBSCRIPTIONGROUP_CONFIG, fields));
        for refused in [&[("group", "new"), ("existingOnly", "true")][..], &[("group", "a b")]] {
            assert_eq!(query(refused).await?.code, response::SUBSCRIPTION_GROUP_NOT_EXIST);
        }
        let found = query(&[("group", "new")]).await?;
        if auto_create {
            assert_eq!(json::from_java::<SubscriptionGroupConfig>(&found.body.to_bytes())?.group_name, "new");
        } else {
            assert_eq!(found.code, response::SUBSCRIPTION_GROUP_NOT_EXIST);
        }
        let all = peer.call(&broker, command(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])).await?;
        let table: SubscriptionGroupTable = json::from_java(&all.body.to_bytes())?;
        assert_eq!(table.subscription_group_table.contains_key("new"), auto_create);
        running.stop().await;
    }
    Ok(())
}
