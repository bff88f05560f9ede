//! Tests of two masters that register under the same broker name: the NameServer keeps one master in its routes
//! and notifies the other.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use mqcontainer_env::mailbox::{self, Receiver, Sender};
use mqcontainer_namesrv::Settings;
use mqcontainer_protocol::codes::request as code;
use mqcontainer_protocol::codes::response::{SYSTEM_BUSY, SYSTEM_ERROR};
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{self as remoting, Connection, ReplySlot, Request, Service};

use crate::namesrv::harness::{DEADLINE, Harness, NameServer, registration_body, request};

/// A fake broker that implements only the requests that a NameServer sends to brokers.
struct FakeBroker {
    address: SocketAddr,
    /// The oneway requests that the broker has received.
    pushes: Receiver<Command>,
    /// While set, the broker accepts requests but never responds.
    hangs: Arc<AtomicBool>,
}

struct FakeBrokerService {
    is_master: bool,
    address: SocketAddr,
    uptime: &'static str,
    commit_log_max_offset: u64,
    pushes: Sender<Command>,
    hangs: Arc<AtomicBool>,
    pending_replies: Mutex<Vec<ReplySlot>>,
}

// Uptimes in the format of the `runtime` entry of a broker's runtime information.
const HOUR: &str = "[ 0 days, 1 hours, 0 minutes, 1 seconds ]";
const MINUTE: &str = "[ 0 days, 0 hours, 1 minutes, 0 seconds ]";
const SECOND: &str = "[ 0 days, 0 hours, 0 minutes, 1 seconds ]";

// Values for the parameter `is_master` of `FakeBroker::start`.
const AS_MASTER: bool = true;
const AS_SLAVE: bool = false;

impl Service for FakeBrokerService {
    fn request(&self, Request { command, reply, .. }: Request) {
        if self.hangs.load(Ordering::Relaxed) {
            return self.pending_replies.lock().unwrap().push(reply);
        }
        let mut response = Command::default();
        match command.code {
            code::EXCHANGE_BROKER_HA_INFO if self.is_master => response.ext.set("masterAddress", self.address),
            code::EXCHANGE_BROKER_HA_INFO => {}
            code::GET_BROKER_RUNTIME_INFO => {
                let table = format!(
                    "{{\"runtime\":\"{}\",\"commitLogMaxOffset\":\"{}\"}}",
                    self.uptime, self.commit_log_max_offset
                );
                response.body = format!("{{\"table\":{table}}}").into_bytes().into();
            }
            _ => return self.pushes.try_send(command).unwrap(),
        }
        reply.respond(response);
    }

    fn closed(&self, _connection: &Connection) {}
}

impl FakeBroker {
    /// Starts a broker that reports this uptime and commit log max offset, and whether it is a master.
    fn start(harness: &Harness, (uptime, commit_log_max_offset): (&'static str, u64), is_master: bool) -> FakeBroker {
        let (sender, pushes) = mailbox::bounded(16);
        let listener = remoting::bind(([127, 0, 0, 1], 0).into(), 16).unwrap();
        let address = listener.local_addr();
        let hangs = Arc::<AtomicBool>::default();
        let (push_sender, pending_replies) = (sender, Mutex::default());
        let service = FakeBrokerService {
            is_master,
            address,
            uptime,
            commit_log_max_offset,
            pushes: push_sender,
            hangs: Arc::clone(&hangs),
            pending_replies,
        };
        listener.serve(&"broker".into(), Arc::new(service), &harness.transport, &harness.env.tasks);
        FakeBroker { address, pushes, hangs }
    }
}

/// Registers the broker at `address` under the broker name `a` and the broker id `id`. `state_version` is its epoch.
async fn register(harness: &Harness, server: &NameServer, address: SocketAddr, id: i64, state_version: i64) -> Command {
    let mut command = request(code::REGISTER_BROKER, &[("brokerName", "a"), ("clusterName", "c")]);
    command.ext.set("brokerAddr", address);
    command.ext.set("brokerId", id);
    // Give each broker its own HA address. All registrations share one connection, on which two registrations with
    // the same HA address would count as one broker.
    command.ext.set("haServerAddr", format!("h:{}", address.port()));
    let mut body = registration_body(1, &["T", "U"]);
    body.topic_config_serialize_wrapper.data_version.state_version = state_version;
    harness.call(server, Command { body: body.encode().into(), ..command }).await
}

/// Registers `first` and then `second` as master. If `former_id` is positive, `second` registers as a slave with that
/// id beforehand. `state_version` is the epoch that `second` reports, whereas `first` reports 0. Returns whether
/// `second` ends up as the master, and the response to its registration.
async fn register_both(
    first: SocketAddr,
    second: SocketAddr,
    harness: &Harness,
    (former_id, state_version): (i64, i64),
) -> (bool, Command) {
    let home = tempfile::tempdir().unwrap();
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    assert_eq!(register(harness, &server, first, 0, 0).await.code, 0);
    if former_id > 0 {
        assert_eq!(register(harness, &server, second, former_id, state_version).await.code, 0);
    }
    let response = register(harness, &server, second, 0, state_version).await;
    let members = request(code::GET_BROKER_MEMBER_GROUP, &[("clusterName", "c"), ("brokerName", "a")]);
    let members = harness.call_formatted(&server, members).await;
    server.stop().await;
    (members.contains(&format!("\"0\":\"{second}\"")), response)
}

#[apply(simulated_test!)]
async fn master_with_longer_uptime_wins() {
    let harness = Harness::new();
    let old = FakeBroker::start(&harness, (HOUR, 100), AS_MASTER);
    let mut new = FakeBroker::start(&harness, (SECOND, 500), AS_MASTER);
    let (new_wins, response) = register_both(old.address, new.address, &harness, (0, 0)).await;
    let remark = response.remark.unwrap_or_default();
    assert!(!new_wins && response.code == SYSTEM_ERROR && remark.contains(&old.address.to_string()), "{remark}");
    assert_eq!(response.ext.get("masterAddr").map(str::to_owned), Some(old.address.to_string()));

    // On a freshly started NameServer the newer master may register first. It is then notified so that it registers
    // again.
    let (old_wins, response) = register_both(new.address, old.address, &harness, (0, 0)).await;
    assert!(old_wins && response.code == 0, "{:?}", response.remark);
    let push = tokio::time::timeout(DEADLINE, new.pushes.recv()).await.unwrap().unwrap();
    assert_eq!(push.code, code::NOTIFY_MIN_BROKER_ID_CHANGE);
}

#[apply(simulated_test!)]
async fn longer_log_wins_when_uptimes_are_similar() {
    let harness = Harness::new();
    // Both hosts lost power, and the host with the stale replica came back first.
    let mut stale = FakeBroker::start(&harness, (MINUTE, 100), AS_MASTER);
    let master = FakeBroker::start(&harness, (SECOND, 500), AS_MASTER);
    let (master_wins, response) = register_both(stale.address, master.address, &harness, (0, 0)).await;
    assert!(master_wins && response.code == 0, "{:?}", response.remark);
    let push = tokio::time::timeout(DEADLINE, stale.pushes.recv()).await.unwrap().unwrap();
    assert_eq!(push.code, code::NOTIFY_MIN_BROKER_ID_CHANGE);
    let (stale_wins, response) = register_both(master.address, stale.address, &harness, (0, 0)).await;
    let remark = response.remark.unwrap_or_default();
    assert!(!stale_wins && remark.contains("has a longer commit log than this one"), "{remark}");
}

#[apply(simulated_test!)]
async fn unresponsive_master_stays_registered_and_the_other_retries() {
    let (home, harness) = (tempfile::tempdir().unwrap(), Harness::new());
    let master = FakeBroker::start(&harness, (HOUR, 500), AS_MASTER);
    let stale = FakeBroker::start(&harness, (SECOND, 100), AS_MASTER);
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    assert_eq!(register(&harness, &server, master.address, 0, 0).await.code, 0);

    master.hangs.store(true, Ordering::Relaxed);
    let response = register(&harness, &server, stale.address, 0, 0).await;
    let (remark, master_address) = (response.remark.unwrap_or_default(), response.ext.get("masterAddr"));
    // If the response named a master, the stale broker would give up its role after a minute. It is asked to retry
    // instead, because the unresponsive master may never come back.
    assert!(response.code == SYSTEM_BUSY && master_address.is_none() && remark.ends_with("try again"), "{remark}");
    let members = request(code::GET_BROKER_MEMBER_GROUP, &[("clusterName", "c"), ("brokerName", "a")]);
    let members = harness.call_formatted(&server, members).await;
    assert!(members.contains(&format!("\"0\":\"{}\"", master.address)), "{members}");

    master.hangs.store(false, Ordering::Relaxed);
    let response = register(&harness, &server, stale.address, 0, 0).await;
    assert_eq!(response.ext.get("masterAddr").map(str::to_owned), Some(master.address.to_string()));
    server.stop().await;
}

#[apply(simulated_test!)]
async fn moved_or_promoted_master_is_accepted_at_once() {
    let harness = Harness::new();
    let old = FakeBroker::start(&harness, (HOUR, 500), AS_MASTER);
    let new = FakeBroker::start(&harness, (SECOND, 100), AS_MASTER);
    let closed_address = {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.local_addr().unwrap()
    };
    let demoted = FakeBroker::start(&harness, (HOUR, 500), AS_SLAVE);
    for (case, previous_master, id_and_state_version) in [
        ("the old address is unreachable, but its connection is still open", closed_address, (0, 0)),
        ("the old master is a slave now", demoted.address, (0, 0)),
        ("the new master is a slave that was elected", old.address, (1, 0)),
        ("the new master has a newer epoch", old.address, (0, 1)),
    ] {
        let (new_wins, response) = register_both(previous_master, new.address, &harness, id_and_state_version).await;
        assert!(new_wins && response.code == 0, "{case}: {:?}", response.remark);
    }
}
