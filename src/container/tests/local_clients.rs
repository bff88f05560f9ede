//! Clients of a broker in its own process have there what others have, and lose it when they close.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::escape::World;
use crate::container::supervisor::status::State;
use crate::protocol::body::heartbeat::{ConsumerData, HeartbeatData};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::json;
use crate::protocol::record::{BodyCrc, records};
use crate::remoting::{CallError, Client, Connection, Limits, Request, Service, Transport};

const DEADLINE: Duration = Duration::from_secs(60);

/// The codes of what a broker tells its client.
#[derive(Default)]
struct Told(Mutex<Vec<i32>>);

impl Service for Told {
    fn request(&self, request: Request) {
        self.0.lock().unwrap().push(request.command.code);
    }

    fn closed(&self, _connection: &Connection) {}
}

impl Told {
    fn count(&self) -> usize {
        let told = self.0.lock().unwrap();
        assert!(told.iter().all(|code| *code == request::NOTIFY_CONSUMER_IDS_CHANGED), "{told:?}");
        told.len()
    }
}

fn command(code: i32, fields: &[(&str, &str)], body: Vec<u8>) -> Command {
    let mut command = Command { code, body: body.into(), ..Command::default() };
    fields.iter().for_each(|(name, value)| command.ext.set(name, *value));
    command
}

/// Heartbeat of a consumer of group `g`.
fn beat(client: &str) -> Command {
    let consumer = ConsumerData { group_name: "g".to_owned(), ..ConsumerData::default() };
    let beat =
        HeartbeatData { client_id: client.to_owned(), consumer_data_set: vec![consumer], ..HeartbeatData::default() };
    command(request::HEART_BEAT, &[], json::to_java(&beat))
}

fn send(body: &str) -> Command {
    let fields = [("a", "p"), ("b", "T"), ("c", "TBW102"), ("d", "4"), ("e", "0"), ("f", "0"), ("g", "1"), ("h", "0")];
    command(request::SEND_MESSAGE_V2, &fields, body.into())
}

/// Waits at the broker when there is nothing.
fn pull(offset: &str) -> Command {
    let place = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("queueOffset", offset)];
    let how = [("maxMsgNums", "32"), ("sysFlag", "6"), ("commitOffset", "0"), ("suspendTimeoutMillis", "3600000")];
    let what = [("subscription", "*"), ("subVersion", "0")];
    command(request::PULL_MESSAGE, &[&place[..], &how, &what].concat(), Vec::new())
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(DEADLINE, waiting).await.is_ok(), "still not: {what}");
}

async fn held_pulls(world: &World) -> usize {
    let State::Serving(serving) = world.lives[0].state() else { panic!("the broker serves") };
    serving.handle.snapshot().await.unwrap().held_pulls
}

/// A client, by a socket or without, and what it is told.
async fn connect(world: &World, is_local: bool, from: SocketAddr) -> (Client, Connection, Arc<Told>) {
    let (env, told) = (&world.shared.env, Arc::new(Told::default()));
    let own = || Transport::new(Limits::default());
    let transport = if is_local { Arc::clone(world.shared.dispatch.transport()) } else { own() };
    let service = Arc::clone(&told) as Arc<dyn Service>;
    let client = Client::new(&"test".into(), &transport, Arc::clone(&env.clock), &env.tasks, Some(service.clone()));
    let address = SocketAddr::from(([127, 0, 0, 1], world.brokers[1].ports.main));
    let connection = match client.open_local(address, from, &service) {
        Some(opened) => opened.unwrap(),
        None => client.connect(&address.to_string()).await.unwrap(),
    };
    assert_eq!(connection.local() == from, is_local);
    (client, connection, told)
}

#[expect(clippy::disallowed_methods, reason = "callers of the test's own, which wait side by side")]
async fn check(is_local: bool) {
    let folder = tempfile::tempdir().unwrap();
    let world = World::start(folder.path(), "", &[("b", "autoCreateTopicEnable = true")], &[]).await;
    let (client, stays, told) = connect(&world, is_local, "10.1.2.3:4567".parse().unwrap()).await;
    let (_client, leaves, _told) = connect(&world, is_local, "10.1.2.3:4568".parse().unwrap()).await;
    let ask = async |connection: &Connection, command: Command| connection.call(command, DEADLINE).await.unwrap();

    assert_eq!(ask(&stays, send("one")).await.code, response::SUCCESS);
    let found = ask(&stays, pull("0")).await;
    let bytes = found.body.to_bytes();
    let record = records(&bytes, BodyCrc::Check).next().unwrap().unwrap();
    assert_eq!((record.body, record.born_host), (b"one".as_slice(), stays.local()));

    assert_eq!(ask(&stays, beat("stays")).await.code, response::SUCCESS);
    assert_eq!(ask(&leaves, beat("leaves")).await.code, response::SUCCESS);
    until("a consumer hears of the other", async || told.count() > 0).await;
    let waits = |connection: &Connection| {
        let connection = connection.clone();
        tokio::spawn(async move { connection.call(pull("1"), DEADLINE).await })
    };
    let (stay, left) = (waits(&stays), waits(&leaves));
    until("both wait for a message", async || held_pulls(&world).await == 2).await;
    let before = told.count();
    leaves.close("test");
    assert!(matches!(left.await.unwrap(), Err(CallError::Closed(_))));
    until("its pull is gone", async || held_pulls(&world).await == 1).await;
    until("the group is told", async || told.count() > before).await;

    world.lives[0].stop().await;
    let answer = stay.await.unwrap().unwrap();
    assert_eq!(answer.code, response::PULL_NOT_FOUND);
    until("the broker has closed it", async || stays.is_closed()).await;
    let gone = client.call(&stays.remote().to_string(), send("two"), DEADLINE).await;
    assert!(matches!(gone, Err(CallError::Connect { .. })), "{gone:?}");
    world.stop().await;
}

#[tokio::test]
async fn a_client_with_a_socket_has_what_it_has_until_it_closes() {
    check(false).await;
}

#[tokio::test]
async fn a_client_of_this_process_has_the_same() {
    check(true).await;
}
