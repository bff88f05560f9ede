//! Requests that are queued behind a hung disk. Their clients may time out or disconnect before the requests are
//! processed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer::State;
use mqcontainer::types::Serving;
use mqcontainer_env::Env;
use mqcontainer_ports::Lane;
use mqcontainer_protocol::body::heartbeat::{ConsumerData, HeartbeatData};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_remoting::CloseReason;
use tokio::task::JoinHandle;

use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, has_open_files, pull_command, until,
};

/// Starts a broker whose commit log can be made to hang. Its other files are unaffected and periodic flushes are off,
/// so any blocked disk call is a write of messages. Returns the container, the fault switches and the broker's address.
async fn start(settings: &str) -> TestResult<(TestContainer, Arc<Faults>, String)> {
    let port = free_port();
    let table = format!(
        "{}flushDiskType = \"ASYNC_FLUSH\"\nflushCommitLogThoroughInterval = \"1d\"\n\
         flushCommitLogLeastPages = 1000000\n{settings}",
        broker_table("a", port)
    );
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    let disk = FaultyDisk { dir: dir.path().join("a/commitlog"), faults: Arc::clone(&faults) };
    let running = TestContainer::start_in(dir, &table, |env| Env { disk: Arc::new(disk), ..env }).await?;
    // Like the binary, reserve a spare worker thread. Without it, the thread that hangs on the disk may be the one that
    // has to wake the runtime's other threads.
    running.env.tasks.start_spare_worker();
    let address = format!("127.0.0.1:{port}");
    TestClient::new().send(&address, "T", "first").await?;
    Ok((running, faults, address))
}

/// Returns the handles of the container's only broker. Panics unless that broker is serving.
fn serving(running: &TestContainer) -> Serving {
    match running.container.supervisor().brokers().remove(0).state {
        State::Serving(serving) => serving,
        other => panic!("{}", other.name()),
    }
}

type PendingSend = JoinHandle<Result<(), String>>;

fn send(address: &str, body: &str) -> PendingSend {
    let (address, body) = (address.to_owned(), body.to_owned());
    tokio::spawn(async move {
        TestClient::new().send(&address, "T", &body).await.map(drop).map_err(|error| error.to_string())
    })
}

/// Makes the commit log hang and starts a send that blocks in the write. Returns that pending send.
async fn hang_commit_log(faults: &Faults, address: &str) -> PendingSend {
    faults.set_stuck(true);
    let sending = send(address, "written");
    until("a write to the commit log is blocked", || async { faults.blocked_calls() > 0 }).await;
    sending
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn sends_that_have_waited_too_long_are_refused() -> TestResult<()> {
    let (running, faults, address) = start("waitTimeMillsInSendQueue = 50\n").await?;
    let blocked_send = hang_commit_log(&faults, &address).await;
    let queued: Vec<PendingSend> = (0..10).map(|number| send(&address, &number.to_string())).collect();
    until("all sends are queued", || async { serving(&running).handle.queued_requests() == 10 }).await;
    // This guarantees that the sends have been queued for longer than `waitTimeMillsInSendQueue`.
    tokio::time::sleep(Duration::from_millis(60)).await;
    faults.set_stuck(false);
    assert_eq!(blocked_send.await?, Ok(()));
    for sending in queued {
        let refused = sending.await?.expect_err("a send that was queued too long must be refused");
        assert!(
            refused.starts_with(
                "code 2: [TIMEOUT_CLEAN_QUEUE]broker busy, start flow control for a while, period in queue: "
            ),
            "{refused}"
        );
    }
    let peer = TestClient::new();
    assert_eq!(peer.send(&address, "T", "after").await?.0, 2);
    assert_eq!(peer.pull_all(&address, "T", 3).await?, ["first", "written", "after"]);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn sends_are_refused_while_one_write_lasts_too_long() -> TestResult<()> {
    let (running, faults, address) = start("osPageCacheBusyTimeOutMills = 1\n").await?;
    let blocked_send = hang_commit_log(&faults, &address).await;
    // This guarantees that the write has lasted longer than `osPageCacheBusyTimeOutMills`.
    tokio::time::sleep(Duration::from_millis(5)).await;
    let refused = send(&address, "refused").await?.expect_err("a send must be refused while the commit log hangs");
    assert!(refused.starts_with("code 2: [REJECTREQUEST]system busy, start flow control for a while"), "{refused}");
    assert!(faults.blocked_calls() > 0, "the send must be refused without waiting for the hung write");
    faults.set_stuck(false);
    assert_eq!(blocked_send.await?, Ok(()));
    running.stop().await;
    Ok(())
}

fn heartbeat(group: &str) -> Command {
    let consumer = ConsumerData { group_name: group.to_owned(), ..ConsumerData::default() };
    let data =
        HeartbeatData { client_id: "c".to_owned(), consumer_data_set: vec![consumer], ..HeartbeatData::default() };
    let body = serde_json::to_vec(&data).unwrap_or_default();
    Command { code: request::HEART_BEAT, body: Bytes::from(body).into(), ..Command::default() }
}

/// Queries the consumer list of `group` and returns the response code: 0 (`SUCCESS`) if the group has consumers, and 1
/// (`SYSTEM_ERROR`) if it has none.
async fn consumer_list_code(address: &str, group: &str) -> TestResult<i32> {
    let mut command = Command { code: request::GET_CONSUMER_LIST_BY_GROUP, ..Command::default() };
    command.ext.set("consumerGroup", group);
    Ok(TestClient::new().call_any_code(address, command).await?.code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn clients_that_disconnect_with_queued_requests_leave_no_state() -> TestResult<()> {
    // More clients than the broker's queue of connection-closed notifications can hold.
    const REGISTERED_CLIENTS: usize = 400;
    if !has_open_files(2_000) {
        return Ok(());
    }
    let (running, faults, address) = start("").await?;
    let registered: Vec<TestClient> = (0..REGISTERED_CLIENTS).map(|_| TestClient::new()).collect();
    for peer in &registered {
        peer.call(&address, heartbeat("known")).await?;
    }
    assert_eq!(consumer_list_code(&address, "known").await?, 0);
    let blocked_send = hang_commit_log(&faults, &address).await;
    let new_clients: Vec<Arc<TestClient>> = (0..20).map(|_| Arc::new(TestClient::new())).collect();
    let mut pull = pull_command("T", QueueOffset(0));
    // The system flag 6 asks for a long poll and includes the subscription. Queue 1 is empty, so the broker holds the
    // pull.
    pull.ext.set("queueId", "1");
    pull.ext.set("sysFlag", "6");
    pull.ext.set("suspendTimeoutMillis", "3600000");
    for (number, peer) in new_clients.iter().enumerate() {
        let (peer, address) = (Arc::clone(peer), address.clone());
        let command = if number % 2 == 0 { heartbeat("fresh") } else { pull.clone() };
        tokio::spawn(async move {
            peer.call_any_code(&address, command).await.map(drop).map_err(|error| error.to_string())
        });
    }
    until("all requests are queued", || async { serving(&running).handle.queued_requests() == 20 }).await;
    let closed_connections = || serving(&running).ports[0].closed(CloseReason::Peer);
    let before = closed_connections();
    registered.iter().chain(new_clients.iter().map(|peer| &**peer)).for_each(|peer| peer.disconnect(&address));
    until("all connections are closed", || async { closed_connections() >= before + REGISTERED_CLIENTS as u64 + 20 })
        .await;
    faults.set_stuck(false);
    assert_eq!(blocked_send.await?, Ok(()));

    assert_eq!(consumer_list_code(&address, "known").await?, 1);
    assert_eq!(consumer_list_code(&address, "fresh").await?, 1);
    until("no pull is held", || async {
        // Admission control counts pulls in its `Fetch` lane. `in_flight` returns their number and their bytes.
        let Serving { handle, admission, .. } = serving(&running);
        handle.snapshot().await.is_some_and(|snapshot| snapshot.held_pulls == 0)
            && admission.in_flight(Lane::Fetch).0 == 0
    })
    .await;
    running.stop().await;
    Ok(())
}
