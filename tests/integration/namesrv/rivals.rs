//! Two masters of one name: which of them clients find, and what the other one hears.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use mqcontainer::env::mailbox::{self, Receiver, Sender};
use mqcontainer::namesrv::Settings;
use mqcontainer::protocol::codes::request as code;
use mqcontainer::protocol::command::Command;
use mqcontainer::remoting::{self, Connection, ReplySlot, Request, Service};

use crate::namesrv::harness::{DEADLINE, NameServer, World, request, topics};

/// A broker as far as a NameServer asks it.
struct Broker {
    address: SocketAddr,
    /// What it was told oneway.
    pushes: Receiver<Command>,
    /// Whether it takes requests and answers none.
    hangs: Arc<AtomicBool>,
}

struct Answers {
    is_master: bool,
    address: SocketAddr,
    runs: &'static str,
    log_end: u64,
    pushes: Sender<Command>,
    hangs: Arc<AtomicBool>,
    unanswered: Mutex<Vec<ReplySlot>>,
}

const HOUR: &str = "[ 0 days, 1 hours, 0 minutes, 1 seconds ]";
const MINUTE: &str = "[ 0 days, 0 hours, 1 minutes, 0 seconds ]";
const SECOND: &str = "[ 0 days, 0 hours, 0 minutes, 1 seconds ]";

impl Service for Answers {
    fn request(&self, Request { command, reply, .. }: Request) {
        if self.hangs.load(Ordering::Relaxed) {
            return self.unanswered.lock().unwrap().push(reply);
        }
        let mut answer = Command::default();
        match command.code {
            code::EXCHANGE_BROKER_HA_INFO if self.is_master => answer.ext.set("masterAddress", self.address),
            code::EXCHANGE_BROKER_HA_INFO => {}
            code::GET_BROKER_RUNTIME_INFO => {
                let table = format!("{{\"runtime\":\"{}\",\"commitLogMaxOffset\":\"{}\"}}", self.runs, self.log_end);
                answer.body = format!("{{\"table\":{table}}}").into_bytes().into();
            }
            _ => return self.pushes.try_send(command).unwrap(),
        }
        reply.answer(answer);
    }

    fn closed(&self, _connection: &Connection) {}
}

impl Broker {
    fn start(world: &World, (runs, log_end): (&'static str, u64), is_master: bool) -> Broker {
        let (sender, pushes) = mailbox::bounded(16);
        let listener = remoting::bind(([127, 0, 0, 1], 0).into(), 16).unwrap();
        let address = listener.local_addr();
        let hangs = Arc::<AtomicBool>::default();
        let (pushes_to, unanswered) = (sender, Mutex::default());
        let answers =
            Answers { is_master, address, runs, log_end, pushes: pushes_to, hangs: Arc::clone(&hangs), unanswered };
        listener.serve(&"broker".into(), Arc::new(answers), &world.transport, &world.env.tasks);
        Broker { address, pushes, hangs }
    }
}

async fn register(world: &World, server: &NameServer, address: SocketAddr, id: i64, state: i64) -> Command {
    let mut command = request(code::REGISTER_BROKER, &[("brokerName", "a"), ("clusterName", "c")]);
    command.ext.set("brokerAddr", address);
    command.ext.set("brokerId", id);
    command.ext.set("haServerAddr", "h:2");
    let mut body = topics(1, &["T", "U"]);
    body.topic_config_serialize_wrapper.data_version.state_version = state;
    world.call(server, Command { body: body.encode().into(), ..command }).await
}

/// Registers `first`, then `second`, and says who is the master and what the second one heard.
async fn served(first: SocketAddr, second: SocketAddr, world: &World, (id, state): (i64, i64)) -> (bool, Command) {
    let home = tempfile::tempdir().unwrap();
    let server = world.name_server(home.path(), 0, Settings::default()).await;
    assert_eq!(register(world, &server, first, 0, 0).await.code, 0);
    if id > 0 {
        assert_eq!(register(world, &server, second, id, state).await.code, 0);
    }
    let answer = register(world, &server, second, 0, state).await;
    let members = request(code::GET_BROKER_MEMBER_GROUP, &[("clusterName", "c"), ("brokerName", "a")]);
    let members = world.ask(&server, members).await;
    server.stop().await;
    (members.contains(&format!("\"0\":\"{second}\"")), answer)
}

#[tokio::test]
async fn of_two_living_masters_the_one_that_runs_longer_is_served() {
    let world = World::new();
    let old = Broker::start(&world, (HOUR, 100), true);
    let mut new = Broker::start(&world, (SECOND, 500), true);
    let (is_new, answer) = served(old.address, new.address, &world, (0, 0)).await;
    let remark = answer.remark.unwrap_or_default();
    assert!(!is_new && answer.code == 1 && remark.contains(&old.address.to_string()), "{remark}");
    assert_eq!(answer.ext.get("masterAddr").map(str::to_owned), Some(old.address.to_string()));

    // A NameServer that has just started hears of the new one first; that one is told to ask again.
    let (is_old, answer) = served(new.address, old.address, &world, (0, 0)).await;
    assert!(is_old && answer.code == 0, "{:?}", answer.remark);
    let push = tokio::time::timeout(DEADLINE, new.pushes.recv()).await.unwrap().unwrap();
    assert_eq!(push.code, code::NOTIFY_MIN_BROKER_ID_CHANGE);
}

#[tokio::test]
async fn of_two_that_began_about_the_same_time_the_longer_log_is_served() {
    let world = World::new();
    // Both hosts were without power, and that of the old copy was faster.
    let mut copy = Broker::start(&world, (MINUTE, 100), true);
    let master = Broker::start(&world, (SECOND, 500), true);
    let (is_master, answer) = served(copy.address, master.address, &world, (0, 0)).await;
    assert!(is_master && answer.code == 0, "{:?}", answer.remark);
    let push = tokio::time::timeout(DEADLINE, copy.pushes.recv()).await.unwrap().unwrap();
    assert_eq!(push.code, code::NOTIFY_MIN_BROKER_ID_CHANGE);
    let (is_copy, answer) = served(master.address, copy.address, &world, (0, 0)).await;
    let remark = answer.remark.unwrap_or_default();
    assert!(!is_copy && remark.contains("has more in its log than this one"), "{remark}");
}

#[tokio::test]
async fn a_master_that_is_slow_keeps_its_place_and_the_other_one_asks_again() {
    let (home, world) = (tempfile::tempdir().unwrap(), World::new());
    let master = Broker::start(&world, (HOUR, 500), true);
    let copy = Broker::start(&world, (SECOND, 100), true);
    let server = world.name_server(home.path(), 0, Settings::default()).await;
    assert_eq!(register(&world, &server, master.address, 0, 0).await.code, 0);

    master.hangs.store(true, Ordering::Relaxed);
    let answer = register(&world, &server, copy.address, 0, 0).await;
    let (remark, told) = (answer.remark.unwrap_or_default(), answer.ext.get("masterAddr"));
    // Named a master, it would stay out after a minute; but perhaps that one never comes back.
    assert!(answer.code == 2 && told.is_none() && remark.ends_with("try again"), "{remark}");
    let members = request(code::GET_BROKER_MEMBER_GROUP, &[("clusterName", "c"), ("brokerName", "a")]);
    let members = world.ask(&server, members).await;
    assert!(members.contains(&format!("\"0\":\"{}\"", master.address)), "{members}");

    master.hangs.store(false, Ordering::Relaxed);
    let answer = register(&world, &server, copy.address, 0, 0).await;
    assert_eq!(answer.ext.get("masterAddr").map(str::to_owned), Some(master.address.to_string()));
    server.stop().await;
}

#[tokio::test]
async fn a_master_that_moved_or_took_over_is_served_at_once() {
    let world = World::new();
    let old = Broker::start(&world, (HOUR, 500), true);
    let new = Broker::start(&world, (SECOND, 100), true);
    let nobody = {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.local_addr().unwrap()
    };
    let steps_down = Broker::start(&world, (HOUR, 500), false);
    for (what, before, how) in [
        ("its old place is gone, and its connection is not", nobody, (0, 0)),
        ("the old master is a slave now", steps_down.address, (0, 0)),
        ("it was a slave, and was elected", old.address, (1, 0)),
        ("its epoch is newer", old.address, (0, 1)),
    ] {
        let (is_new, answer) = served(before, new.address, &world, how).await;
        assert!(is_new && answer.code == 0, "{what}: {:?}", answer.remark);
    }
}
