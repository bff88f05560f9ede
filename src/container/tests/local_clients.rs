//! Tests that a broker keeps the same state for in-process clients as for socket clients (group membership and held
//! pulls), and releases it when their connections close.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::body::heartbeat::{ConsumerData, HeartbeatData};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_remoting::{CallError, Client, Connection, Limits, Request, Service, Transport};
use parking_lot::Mutex;

use super::escape::Fixture;
use crate::container::supervisor::status::State;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Records the request codes of the notifications that a broker sends to a client.
#[derive(Default)]
struct Notifications(Mutex<Vec<i32>>);

impl Service for Notifications {
    fn request(&self, request: Request) {
        self.0.lock().push(request.command.code);
    }

    fn closed(&self, _connection: &Connection) {}
}

impl Notifications {
    fn count(&self) -> usize {
        let notifications = self.0.lock();
        assert!(notifications.iter().all(|code| *code == request::NOTIFY_CONSUMER_IDS_CHANGED), "{notifications:?}");
        notifications.len()
    }
}

fn command(code: i32, fields: &[(&str, &str)], body: Vec<u8>) -> Command {
    let mut command = Command { code, body: body.into(), ..Command::default() };
    fields.iter().for_each(|(name, value)| command.ext.set(name, *value));
    command
}

/// Builds the heartbeat of a consumer in group `g`.
fn heartbeat(client: &str) -> Command {
    let consumer = ConsumerData { group_name: "g".to_owned(), ..ConsumerData::default() };
    let heartbeat =
        HeartbeatData { client_id: client.to_owned(), consumer_data_set: vec![consumer], ..HeartbeatData::default() };
    command(request::HEART_BEAT, &[], json::to_java(&heartbeat))
}

fn send_request(body: &str) -> Command {
    // a = producer group, b = topic, c = default topic, d = its queue count, e = queue id, f = sysFlag, g = born time,
    // h = flag.
    let fields = [("a", "p"), ("b", "T"), ("c", "TBW102"), ("d", "4"), ("e", "0"), ("f", "0"), ("g", "1"), ("h", "0")];
    command(request::SEND_MESSAGE_V2, &fields, body.into())
}

/// Builds a long-polling pull, which the broker suspends if there is no message. sysFlag 6 means that the pull may be
/// suspended (2) and carries its subscription (4).
fn pull_request(offset: &str) -> Command {
    let position = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("queueOffset", offset)];
    let options = [("maxMsgNums", "32"), ("sysFlag", "6"), ("commitOffset", "0"), ("suspendTimeoutMillis", "3600000")];
    let subscription = [("subscription", "*"), ("subVersion", "0")];
    command(request::PULL_MESSAGE, &[&position[..], &options, &subscription].concat(), Vec::new())
}

async fn wait_until(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, waiting).await.is_ok(), "timed out waiting until {description}");
}

/// Returns the number of suspended long polls.
async fn held_pulls(fixture: &Fixture) -> usize {
    // `lifecycles` has one entry for each broker that the fixture has started.
    let State::Serving(serving) = fixture.lifecycles[0].state() else { panic!("the broker is not serving") };
    serving.handle.snapshot().await.unwrap().held_pulls
}

/// Connects a client in-process if `is_in_process` is true, and otherwise over a socket. An in-process client has the
/// source address `from`. Returns the client, its connection and the notifications that it receives.
async fn connect(fixture: &Fixture, is_in_process: bool, from: SocketAddr) -> (Client, Connection, Arc<Notifications>) {
    let (env, notifications) = (&fixture.shared.env, Arc::new(Notifications::default()));
    let separate_transport = || Transport::new(Limits::default());
    let transport =
        if is_in_process { Arc::clone(fixture.shared.port_table.transport()) } else { separate_transport() };
    let service = Arc::clone(&notifications) as Arc<dyn Service>;
    let client = Client::new(&"test".into(), &transport, Arc::clone(&env.clock), &env.tasks, Some(service.clone()));
    // `brokers[1]` is the only running broker. The fixture configures `brokers[0]` but does not start it.
    let address = SocketAddr::from(([127, 0, 0, 1], fixture.brokers[1].ports.main));
    let connection = match client.open_local(address, from, &service) {
        Some(opened) => opened.unwrap(),
        None => client.connect(&address.to_string()).await.unwrap(),
    };
    assert_eq!(connection.local() == from, is_in_process);
    (client, connection, notifications)
}

#[expect(clippy::disallowed_methods, reason = "the test spawns its own concurrent callers")]
async fn check_state_is_released_on_close(is_in_process: bool) {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(dir.path(), "", &[("b", "autoCreateTopicEnable = true")], &[]).await;
    let (client, staying_connection, notifications) =
        connect(&fixture, is_in_process, "10.1.2.3:4567".parse().unwrap()).await;
    let (_client, leaving_connection, _notifications) =
        connect(&fixture, is_in_process, "10.1.2.3:4568".parse().unwrap()).await;
    let call = async |connection: &Connection, command: Command| connection.call(command, TIMEOUT).await.unwrap();

    assert_eq!(call(&staying_connection, send_request("one")).await.code, response::SUCCESS);
    let pulled = call(&staying_connection, pull_request("0")).await;
    let bytes = pulled.body.to_bytes();
    let record = records(&bytes, BodyCrc::Check).next().unwrap().unwrap();
    assert_eq!((record.body, record.born_host), (b"one".as_slice(), staying_connection.local()));

    assert_eq!(call(&staying_connection, heartbeat("stays")).await.code, response::SUCCESS);
    assert_eq!(call(&leaving_connection, heartbeat("leaves")).await.code, response::SUCCESS);
    wait_until("a consumer is notified of the other", async || notifications.count() > 0).await;
    let spawn_pull = |connection: &Connection| {
        let connection = connection.clone();
        tokio::spawn(async move { connection.call(pull_request("1"), TIMEOUT).await })
    };
    let (staying_pull, leaving_pull) = (spawn_pull(&staying_connection), spawn_pull(&leaving_connection));
    wait_until("both pulls are held", async || held_pulls(&fixture).await == 2).await;
    let notification_count_before = notifications.count();
    leaving_connection.close("test");
    assert!(matches!(leaving_pull.await.unwrap(), Err(CallError::Closed(_))));
    wait_until("the closed connection's pull is dropped", async || held_pulls(&fixture).await == 1).await;
    wait_until("the group is notified", async || notifications.count() > notification_count_before).await;

    fixture.lifecycles[0].stop().await;
    let response = staying_pull.await.unwrap().unwrap();
    assert_eq!(response.code, response::PULL_NOT_FOUND);
    wait_until("the broker has closed the remaining connection", async || staying_connection.is_closed()).await;
    let after_stop = client.call(&staying_connection.remote().to_string(), send_request("two"), TIMEOUT).await;
    assert!(matches!(after_stop, Err(CallError::Connect { .. })), "{after_stop:?}");
    fixture.stop().await;
}

#[tokio::test]
async fn socket_client_state_is_released_on_close() {
    let is_in_process = false;
    check_state_is_released_on_close(is_in_process).await;
}

#[tokio::test]
async fn in_process_client_state_is_released_on_close() {
    let is_in_process = true;
    check_state_is_released_on_close(is_in_process).await;
}
