//! Brokers in controller mode from an operator's point of view: shutdowns, disk failures, Controller outages and the
//! conversion of existing groups.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_broker::{ReplicaRole, ReplicaStatus};
use mqcontainer_env::Env;
use mqcontainer_protocol::body::epochs::EpochEntryCache;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY};
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::{json, message_id};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::child::Child;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::raw_connection::RawConnection;
use crate::support::requests::command;
use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, member_tables,
    pull_command, send_command, until,
};

const TOPIC: &str = "Switched";

/// Sets a heartbeat timeout so long that a test fails if a failover has to wait for it to expire.
pub const LONG_HEARTBEAT_TIMEOUT: &str = "controllerHeartBeatTimeoutMills = 600000\n";

/// Raises `slaveTimeout`, because a send waits until the slaves have replicated its topic, which may take seconds.
const SLOW_SLAVES: &str = "slaveTimeout = 20000\n";

pub fn controller_table(dir: &Path, port: u16) -> String {
    format!(
        "[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{port}\"\ncontrollerStorePath = \"{}\"\n",
        dir.display()
    )
}

/// Returns the `[[broker]]` table of a replica of group `g`, with a free port and the store directory `g-<number>`.
pub fn replica_table(dir: &Path, number: usize, extra_config: &str) -> String {
    let store = format!("storePathRootDir = \"{}/g-{number}\"", dir.display());
    format!("{}brokerId = {number}\n{store}\nslaveReadEnable = true\n{extra_config}", broker_table("g", free_port()))
}

fn replica_tables(dir: &Path, controller: u16, count: usize, extra_config: &str) -> String {
    let extra_config =
        format!("enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:{controller}\"\n{extra_config}");
    (0..count).map(|number| replica_table(dir, number, &extra_config)).collect()
}

/// Returns the configuration tables of a Controller and `count` replicas.
pub fn group_tables(dir: &Path, count: usize, extra_config: &str) -> String {
    let port = free_port();
    controller_table(dir, port) + &replica_tables(dir, port, count, extra_config)
}

/// Starts a container in `dir` and waits until it is ready. `tables` builds the configuration tables from the path of
/// `dir`.
pub async fn start(dir: TempDir, tables: impl FnOnce(&Path) -> String) -> TestResult<TestContainer> {
    let tables = tables(dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    until_ready(&running).await;
    Ok(running)
}

/// Starts a group in which faults can be injected into the disk of replica 0.
async fn start_faulty(count: usize, extra_config: &str) -> TestResult<(TestContainer, Arc<Faults>)> {
    let (dir, faults) = (tempfile::tempdir()?, Arc::new(Faults::default()));
    let disk = FaultyDisk { dir: dir.path().join("g-0"), faults: Arc::clone(&faults) };
    let tables = group_tables(dir.path(), count, extra_config);
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    // Start a spare runtime worker thread, as the binary does, because a hung append may block the thread that polls
    // sockets and timers.
    running.env.tasks.start_spare_worker();
    Ok((running, faults))
}

async fn until_ready(running: &TestContainer) {
    until("all brokers are ready", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
}

/// A replica's number (the `brokerId` in its configuration), its address and its status. The id in the status is the
/// one that the Controller assigned.
pub type ReplicaInfo = (i64, String, ReplicaStatus);

/// Waits until a replica satisfies `is_wanted`, and returns that replica.
async fn find_replica(running: &TestContainer, is_wanted: impl Fn(&ReplicaInfo) -> bool) -> ReplicaInfo {
    let found = std::cell::RefCell::new(None);
    until("a matching replica exists", || async {
        let brokers = running.container.brokers().into_iter();
        let mut replicas = brokers.filter_map(|broker| {
            Some((broker.identity.id.0, broker.endpoint.clone(), broker.controller_mode_status()?))
        });
        found.replace(replicas.find(&is_wanted));
        found.borrow().is_some()
    })
    .await;
    found.take().unwrap()
}

/// Waits until a replica has `role`, and returns that replica.
pub async fn find_in_role(running: &TestContainer, role: ReplicaRole) -> ReplicaInfo {
    find_replica(running, |(.., status)| status.role == role).await
}

/// Sends a message to the master that the NameServer reports, retrying until the send succeeds.
async fn send(running: &TestContainer, body: &str) {
    let peer = TestClient::new();
    until("a master accepts the message", || async {
        let Some((_, master)) = peer.route(&running.namesrv, "TBW102").await.unwrap_or_default().pop() else {
            return false;
        };
        peer.send(&master, TOPIC, body).await.is_ok()
    })
    .await;
}

/// Waits until every replica has exactly these bodies. Consecutive duplicates are ignored, because a send that is
/// retried after a lost response may be stored twice.
async fn until_all_replicas_have(running: &TestContainer, bodies: &[&str]) {
    let peer = TestClient::new();
    for broker in running.container.brokers() {
        until(&format!("{} has {bodies:?}", broker.display_name()), || async {
            let mut stored = peer.pull(&broker.endpoint, TOPIC, Default::default()).await.unwrap_or_default();
            // A former master relays pulls, so they do not show what it has stored.
            let own = peer.own_offsets(&broker.endpoint, TOPIC).await;
            let has_own_copy = own.is_ok_and(|own| usize::try_from(own.max_offset) == Ok(stored.len()));
            stored.dedup();
            has_own_copy && stored == bodies
        })
        .await;
    }
}

async fn epochs(address: &str) -> TestResult<EpochEntryCache> {
    let response = TestClient::new().call(address, command(request::GET_BROKER_EPOCH_CACHE, &[])).await?;
    Ok(json::from_java(&response.body.to_bytes())?)
}

/// Waits until all replicas are ready, then makes replica `number` the master.
async fn elect(running: &TestContainer, number: i64) -> TestResult<ReplicaInfo> {
    until_ready(running).await;
    elect_without_waiting(running, number).await
}

/// Makes replica `number` the master, as `mqadmin electMaster` does, unless it already is.
async fn elect_without_waiting(running: &TestContainer, number: i64) -> TestResult<ReplicaInfo> {
    let (.., status) = find_replica(running, |found| found.0 == number && found.2.controller.is_some()).await;
    let id = status.id.unwrap().to_string();
    let fields =
        [("clusterName", "DefaultCluster"), ("brokerName", "g"), ("brokerId", &id), ("designateElect", "true")];
    let (peer, controller) = (TestClient::new(), status.controller.unwrap());
    // The election is retried: on a busy machine, a slave that lags after an election briefly leaves the SyncStateSet.
    until("the Controller elects the replica", || async {
        let response = peer.call_any_code(&controller, command(request::CONTROLLER_ELECT_MASTER, &fields)).await;
        matches!(response.unwrap().code, response::SUCCESS | response::CONTROLLER_MASTER_STILL_EXIST)
    })
    .await;
    Ok(find_replica(running, |(found, _, status)| *found == number && status.role == ReplicaRole::Master).await)
}

#[apply(simulated_test!)]
async fn a_stopped_master_hands_over_topics_groups_offsets_and_scheduled_messages() -> TestResult<()> {
    let extra_config = format!("{LONG_HEARTBEAT_TIMEOUT}{SLOW_SLAVES}");
    let running =
        start(tempfile::tempdir()?, |dir| group_tables(dir, 3, &extra_config) + "asyncLearner = true\n").await?;
    find_replica(&running, |(.., status)| status.role == ReplicaRole::Master && status.sync_state_set.len() >= 2).await;
    let (peer, (old_master, address, before)) = (TestClient::new(), find_in_role(&running, ReplicaRole::Master).await);
    assert_eq!(before.sync_state_set.len(), 2, "the async learner must not join the SyncStateSet");
    send(&running, "before").await;
    let group = br#"{"groupName":"readers","retryMaxTimes":7}"#.to_vec().into();
    peer.call(&address, Command { body: group, ..command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]) }).await?;
    let scheduled = [("Level", "DELAY\u{1}1\u{2}"), ("Timer", "TIMER_DELAY_SEC\u{1}2\u{2}")];
    for (topic, property) in scheduled {
        peer.call(&address, send_command(topic, Some(property), "later".into())).await?;
    }
    let offset_fields = [("consumerGroup", "readers"), ("topic", TOPIC), ("queueId", "0"), ("commitOffset", "1")];
    peer.call(&address, command(request::UPDATE_CONSUMER_OFFSET, &offset_fields)).await?;
    let beyond_end_fields = [("consumerGroup", "readers"), ("topic", TOPIC), ("queueId", "1"), ("commitOffset", "9")];
    peer.call(&address, command(request::UPDATE_CONSUMER_OFFSET, &beyond_end_fields)).await?;

    assert_eq!(peer.remove_broker_id(&running.admin, "g", old_master).await?.code, response::SUCCESS);
    let (new_master, address, after) = find_in_role(&running, ReplicaRole::Master).await;
    assert_eq!((new_master, after.epoch.0), (1 - old_master, before.epoch.0 + 1));
    assert_eq!(
        peer.call(&address, command(request::QUERY_CONSUMER_OFFSET, &offset_fields)).await?.ext.get("offset"),
        Some("1")
    );
    let clamped = peer.call(&address, command(request::QUERY_CONSUMER_OFFSET, &beyond_end_fields)).await?;
    assert_eq!(
        clamped.ext.get("offset"),
        Some("0"),
        "a consumer offset beyond the end of its queue would skip new messages"
    );
    let group = peer.call(&address, command(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "readers")])).await?;
    assert_eq!(serde_json::from_slice::<Value>(&group.body.to_bytes())?["retryMaxTimes"], 7);
    // A duplicate delivery of the earlier message would appear in the queue before the message that is sent now.
    for (topic, property) in scheduled {
        peer.pull_all(&address, topic, 1).await?;
        peer.call(&address, send_command(topic, Some(property), "last".into())).await?;
    }
    for (topic, _) in scheduled {
        assert_eq!(peer.pull_all(&address, topic, 2).await?, ["later", "last"]);
    }
    send(&running, "after").await;
    until_all_replicas_have(&running, &["before", "after"]).await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn an_open_transaction_and_a_popped_message_survive_a_failover() -> TestResult<()> {
    let extra_config = format!("{LONG_HEARTBEAT_TIMEOUT}{SLOW_SLAVES}");
    let running = start(tempfile::tempdir()?, |dir| group_tables(dir, 2, &extra_config)).await?;
    let (peer, (old_master, address, _)) = (TestClient::new(), find_in_role(&running, ReplicaRole::Master).await);
    let pop = async |address: &str| {
        let fields = [
            ("consumerGroup", "readers"),
            ("topic", TOPIC),
            ("queueId", "0"),
            ("maxMsgNums", "8"),
            ("invisibleTime", "600000"),
        ];
        let response = peer.call(address, command(request::POP_MESSAGE, &fields)).await.unwrap_or_default();
        records(&response.body.to_bytes(), BodyCrc::Check)
            .map(|record| record.unwrap().body.to_vec())
            .collect::<Vec<_>>()
    };
    peer.send(&address, TOPIC, "popped").await?;
    until("the message is popped", || async { pop(&address).await == [b"popped"] }).await;
    let properties = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}examples\u{2}UNIQ_KEY\u{1}K\u{2}";
    let half = peer.call(&address, send_command(TOPIC, Some(properties), "committed".into())).await?;
    let log_offset = message_id::decode(half.ext.get("msgId").unwrap()).unwrap().1.to_string();

    let (_, address, _) = elect(&running, 1 - old_master).await?;
    // A `commitOrRollback` of 8 commits the transaction.
    let end_fields = [
        ("producerGroup", "examples"),
        ("tranStateTableOffset", "0"),
        ("commitLogOffset", &log_offset),
        ("commitOrRollback", "8"),
        ("msgId", "K"),
    ];
    until("the transaction is committed", || async {
        peer.call(&address, command(request::END_TRANSACTION, &end_fields)).await.is_ok()
    })
    .await;
    until_all_replicas_have(&running, &["popped", "committed"]).await;
    until("a pop returns only the committed message", || async { pop(&address).await == [b"committed"] }).await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn elections_without_writes_keep_their_epochs_and_http_endpoints_show_them() -> TestResult<()> {
    let running = start(tempfile::tempdir()?, |dir| group_tables(dir, 2, LONG_HEARTBEAT_TIMEOUT)).await?;
    let (first, ..) = find_in_role(&running, ReplicaRole::Master).await;
    let (peer, (_, second, _)) = (TestClient::new(), elect(&running, 1 - first).await?);
    until("the old master replicates from the new one", || async {
        peer.ha_status(&second).await.is_ok_and(|status| status.ha_connection_info.iter().any(|link| link.diff == 0))
    })
    .await;
    let (_, address, status) = elect(&running, first).await?;
    until_ready(&running).await;
    let epochs = epochs(&address).await?.epoch_list;
    assert_eq!(epochs.iter().map(|entry| entry.epoch).collect::<Vec<_>>(), [1, 2, 3]);

    let (id, leader) = (status.id.unwrap(), status.controller.unwrap());
    let line = format!("replica {id} is master in epoch 3, SyncStateSet [1, 2], Controller {leader}");
    until(&line, || async { running.http_get("/readyz").await.is_ok_and(|(_, body)| body.contains(&line)) }).await;
    let body: Value = serde_json::from_str(&running.http_get("/brokers").await?.1)?;
    let controller_status = &body["brokers"][usize::try_from(first)?]["controller"];
    assert_eq!(
        (&controller_status["role"], &controller_status["epoch"], &controller_status["master"]),
        (&"master".into(), &3.into(), &id.0.into())
    );
    let (_, metrics) = running.http_get("/metrics").await?;
    assert!(
        metrics.lines().any(|line| line.starts_with("mqcontainer_master_epoch{") && line.ends_with(" 3")),
        "{metrics}"
    );
    let identity = std::fs::read_to_string(running.file(&format!("g-{first}/brokerIdentity")))?;
    assert_eq!(identity, format!("DefaultCluster#g#{id}"));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_corrupt_epoch_file_is_restored_from_its_backup_whatever_its_name() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables =
        group_tables(dir.path(), 1, &format!("storePathEpochFile = \"{}/epochs.txt\"\n", dir.path().display()));
    let running = start(dir, |_| tables.clone()).await?;
    send(&running, "before").await;
    let dir = running.stop().await;
    std::fs::copy(dir.path().join("epochs.txt"), dir.path().join("epochs.txt.bak"))?;
    std::fs::write(dir.path().join("epochs.txt"), "not an epoch file")?;
    let running = start(dir, |_| tables).await?;
    until_all_replicas_have(&running, &["before"]).await;
    running.stop().await;
    Ok(())
}

/// Injects a disk fault into the master and asserts that its slave takes over. `set_fault` switches the fault on or
/// off, and `timeout` is the configuration line that sets the heartbeat timeout.
async fn assert_master_is_replaced(set_fault: fn(&Faults, bool), timeout: &str) -> TestResult<()> {
    let (running, faults) = start_faulty(2, timeout).await?;
    let (_, address, _) = elect(&running, 0).await?;
    send(&running, "before").await;
    find_replica(&running, |(number, _, status)| *number == 0 && status.sync_state_set.len() == 2).await;

    set_fault(&faults, true);
    let unacked_send = tokio::spawn(async move { TestClient::new().send(&address, "Other", "lost").await.is_ok() });
    find_replica(&running, |(number, _, status)| *number == 1 && status.role == ReplicaRole::Master).await;
    set_fault(&faults, false);
    assert!(!unacked_send.await?, "the old master acknowledged a message that the new master does not have");
    send(&running, "after").await;
    until_all_replicas_have(&running, &["before", "after"]).await;
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_master_whose_disk_fails_is_replaced() -> TestResult<()> {
    assert_master_is_replaced(|faults, on| faults.writes_fail.store(on, Ordering::SeqCst), LONG_HEARTBEAT_TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_master_whose_disk_hangs_is_replaced() -> TestResult<()> {
    assert_master_is_replaced(Faults::set_stuck, "controllerHeartBeatTimeoutMills = 3000\n").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_master_whose_disk_is_full_steps_down() -> TestResult<()> {
    let (running, faults) = start_faulty(2, &format!("{LONG_HEARTBEAT_TIMEOUT}cleanResourceInterval = 100\n")).await?;
    elect(&running, 0).await?;
    faults.is_full.store(true, Ordering::SeqCst);
    find_replica(&running, |(number, _, status)| *number == 1 && status.role == ReplicaRole::Master).await;
    send(&running, "where there is room").await;
    running.stop().await;
    Ok(())
}

/// Starts a group in which replica 1 is master and replica 0 has the faulty disk. All replicas are connected and in the
/// SyncStateSet, and long timeouts keep slow ones in it. The returned string is the master's address.
async fn start_with_faulty_slave(count: usize, slave_timeout: u32) -> TestResult<(TestContainer, Arc<Faults>, String)> {
    let long_timeouts = "haMaxTimeSlaveNotCatchup = 600000\nhaHousekeepingInterval = 600000";
    let (running, faults) =
        start_faulty(count, &format!("{LONG_HEARTBEAT_TIMEOUT}{long_timeouts}\nslaveTimeout = {slave_timeout}\n"))
            .await?;
    let (_, address, _) = elect(&running, 1).await?;
    // The first pull creates its consumer group, and the next send waits until the slaves have that group. Pulling now
    // keeps that wait from happening later, while a slave hangs.
    TestClient::new().call_any_code(&address, pull_command(TOPIC, Default::default())).await?;
    send(&running, "before").await;
    until_all_replicas_have(&running, &["before"]).await;
    find_replica(&running, |(number, _, status)| *number == 1 && status.sync_state_set.len() == count).await;
    Ok((running, faults, address))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_new_topic_is_acknowledged_when_it_is_on_the_disk_of_the_slave() -> TestResult<()> {
    let (running, faults, master) = start_with_faulty_slave(2, 60_000).await?;
    faults.replaces_are_slow.store(true, Ordering::SeqCst);
    let response = TestClient::new().call_any_code(&master, create_topic_command("Kept", "NORMAL", 1)).await?;
    // The master waits for its slaves for at most 3 s, regardless of `slaveTimeout`.
    let timed_out = response.code == response::SYSTEM_ERROR;
    let is_persisted =
        || std::fs::read_to_string(running.file("g-0/config/topics.json")).is_ok_and(|text| text.contains("Kept"));
    assert!(is_persisted() || timed_out, "the topic was acknowledged before the slave had persisted it");
    until("the slave has persisted the topic", || async { is_persisted() }).await;
    faults.replaces_are_slow.store(false, Ordering::SeqCst);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_new_topic_is_refused_while_a_member_of_the_sync_state_set_cannot_save_it() -> TestResult<()> {
    let (running, faults, master) = start_with_faulty_slave(2, 500).await?;
    let peer = TestClient::new();
    let create = || peer.call_any_code(&master, create_topic_command("Kept", "NORMAL", 1));
    faults.replaces_fail.store(true, Ordering::SeqCst);
    let refused = create().await?;
    faults.replaces_fail.store(false, Ordering::SeqCst);
    assert!(refused.remark.is_some_and(|remark| remark.contains("too few slaves have confirmed it")));
    until("the repeated request succeeds", || async { create().await.is_ok_and(|response| response.code == 0) }).await;
    assert!(std::fs::read_to_string(running.file("g-0/config/topics.json"))?.contains("Kept"));
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_send_back_is_acknowledged_only_when_the_sync_state_set_has_it() -> TestResult<()> {
    let (peer, (running, faults, master)) = (TestClient::new(), start_with_faulty_slave(2, 500).await?);
    let pulled = peer.call(&master, pull_command(TOPIC, Default::default())).await?.body.to_bytes();
    let log_offset = records(&pulled, BodyCrc::Check).next().unwrap()?.physical_offset.to_string();
    let send_back = command(
        request::CONSUMER_SEND_MSG_BACK,
        &[("offset", &log_offset), ("group", "examples"), ("delayLevel", "18")],
    );
    until("the send-back is accepted", || async { peer.call(&master, send_back.clone()).await.is_ok() }).await;
    faults.set_stuck(true);
    let response = peer.call_any_code(&master, send_back).await?;
    faults.set_stuck(false);
    assert_ne!(
        response.code,
        response::SUCCESS,
        "after a success the consumer would move on, but the next master would not have the message"
    );
    running.stop().await;
    Ok(())
}

/// No key says how many replicas the group has, or how many must have a message.
#[apply(simulated_test!)]
async fn a_master_continues_alone_only_in_a_group_of_two() -> TestResult<()> {
    // The last of the replicas gets the extra line.
    for (count, last_line, in_sync, expected) in [
        (2, "", 2, response::SUCCESS),
        (3, "asyncLearner = true\n", 2, response::SUCCESS),
        (3, "", 3, response::SYSTEM_ERROR),
    ] {
        let running = start(tempfile::tempdir()?, |dir| group_tables(dir, count, SLOW_SLAVES) + last_line).await?;
        let has_set = |size: usize| {
            move |(.., status): &ReplicaInfo| status.role == ReplicaRole::Master && status.sync_state_set.len() == size
        };
        let (peer, (master, address, _)) = (TestClient::new(), find_replica(&running, has_set(in_sync)).await);
        send(&running, "replicated").await;
        for slave in (0..i64::try_from(in_sync)?).filter(|number| *number != master) {
            assert_eq!(peer.remove_broker_id(&running.admin, "g", slave).await?.code, response::SUCCESS);
        }
        find_replica(&running, has_set(1)).await;
        let response = peer.call_any_code(&address, send_command(TOPIC, None, "alone".into())).await?;
        assert_eq!(response.code, expected, "{count} replicas {last_line}: {:?}", response.remark);
        running.stop().await;
    }
    Ok(())
}

/// A hung slave holds back the confirm offset, so another slave replicates a backlog that it cannot dispatch. That
/// slave is then promoted, and only as the new master can it advance the confirm offset over the backlog. A promotion
/// that waited for the backlog to be dispatched would therefore never finish.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_slave_promoted_with_an_undispatched_backlog_continues_its_queue_offsets() -> TestResult<()> {
    const BACKLOG: i64 = 100;
    let (peer, (running, faults, old_master)) = (TestClient::new(), start_with_faulty_slave(3, 60_000).await?);
    let (_, new_master, _) = find_replica(&running, |found| found.0 == 2).await;
    let visible_max_offset = peer.offset(&old_master, request::GET_MAX_OFFSET, TOPIC).await?;
    faults.set_stuck(true);
    // No send is acknowledged while the slave hangs.
    let one_way_send = Command { flag: FLAG_ONEWAY, ..send_command(TOPIC, None, "backlog".into()) };
    let mut producer = RawConnection::connect(&old_master).await?;
    for _ in 0..BACKLOG {
        let end = epochs(&old_master).await?.max_offset;
        producer.write(&one_way_send, 1).await?;
        until("the slave has the message", || async { epochs(&new_master).await.unwrap().max_offset > end }).await;
    }
    assert_eq!(peer.offset(&new_master, request::GET_MAX_OFFSET, TOPIC).await?, visible_max_offset);

    elect_without_waiting(&running, 2).await?;
    assert_eq!(peer.send(&new_master, TOPIC, "after").await?, visible_max_offset + BACKLOG);
    faults.set_stuck(false);
    let mut bodies = peer.pull_all(&new_master, TOPIC, usize::try_from(visible_max_offset.0 + BACKLOG + 1)?).await?;
    bodies.dedup();
    assert_eq!(bodies, ["before", "backlog", "after"]);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_handover_is_not_logged_as_a_warning() -> TestResult<()> {
    let (dir, port, peer) = (tempfile::tempdir()?, free_port(), TestClient::new());
    let (log, controller) = (dir.path().join("log"), format!("127.0.0.1:{port}"));
    let tables = controller_table(dir.path(), port) + &replica_tables(dir.path(), port, 2, LONG_HEARTBEAT_TIMEOUT);
    let child = Child::start_with(&format!("{tables}[container.log]\nfile = {log:?}\n"))?;
    let ports = tables.lines().filter_map(|line| line.strip_prefix("listenPort = "));
    let replicas: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let master = std::cell::Cell::new(0);
    until("a master accepts messages", || async {
        master.set(1 - master.get());
        peer.send(&replicas[master.get()], "T", "m").await.is_ok()
    })
    .await;
    // The slave has id 1 or 2, so the test alternates between both. The Controller refuses to elect the current master,
    // and refuses to elect the slave until the slave is in the SyncStateSet.
    let id = std::cell::Cell::new(1);
    until("the Controller elects the slave", || async {
        let id = id.replace(3 - id.get()).to_string();
        let fields =
            [("clusterName", "DefaultCluster"), ("brokerName", "g"), ("brokerId", &id), ("designateElect", "true")];
        peer.call(&controller, command(request::CONTROLLER_ELECT_MASTER, &fields)).await.is_ok()
    })
    .await;
    until("the slave has taken over", || async { peer.send(&replicas[1 - master.get()], "T", "m").await.is_ok() })
        .await;
    assert!(child.stop()?.success());
    let warnings = std::fs::read_to_string(log)?;
    assert!(!warnings.contains("stepped down as leader"), "{warnings}");
    Ok(())
}

#[test]
fn the_startup_banner_shows_role_epoch_sync_state_set_and_controller() -> TestResult<()> {
    // The banner waits only briefly for an election. On a busy machine it may report that the replica is still waiting
    // for its role, in which case the test tries again.
    let started = std::time::Instant::now();
    loop {
        let (dir, port) = (tempfile::tempdir()?, free_port());
        let tables = controller_table(dir.path(), port) + &replica_tables(dir.path(), port, 1, LONG_HEARTBEAT_TIMEOUT);
        let banner = Child::start_with(&tables)?.wait_until_ready()?;
        assert!(banner.contains(&format!("Controller  127.0.0.1:{port}, n0 of controller")), "{banner}");
        if banner.contains(&format!("replica 1 is master in epoch 1, SyncStateSet [1], Controller 127.0.0.1:{port}")) {
            return Ok(());
        }
        assert!(banner.contains("joining") && started.elapsed() < DEADLINE, "{banner}");
    }
}

#[apply(simulated_test!)]
async fn a_master_without_a_controller_accepts_sends_until_it_loses_its_slave() -> TestResult<()> {
    let port = free_port();
    let peer = TestClient::new();
    // The lease has to expire in this test, but a stall of the machine must not end it while the Controller runs.
    let heartbeat_timeout = std::time::Duration::from_secs(10);
    let controller = start(tempfile::tempdir()?, |dir| controller_table(dir, port)).await?;
    let timeout = format!("controllerHeartBeatTimeoutMills = {}\n", heartbeat_timeout.as_millis());
    let running = start(tempfile::tempdir()?, |dir| replica_tables(dir, port, 2, &timeout)).await?;
    let dir = controller.stop().await;
    tokio::time::sleep(heartbeat_timeout).await;
    send(&running, "without a Controller").await;

    peer.remove_broker_id(&running.admin, "g", find_in_role(&running, ReplicaRole::Slave).await.0).await?;
    // A fenced master has stopped accepting writes, because another master may have been elected.
    let (_, address, _) = find_in_role(&running, ReplicaRole::Fenced).await;
    let refusal = peer.call_any_code(&address, send_command(TOPIC, None, "refused".into())).await?;
    assert_eq!((refusal.code, running.http_get("/readyz").await?.0), (response::SERVICE_NOT_AVAILABLE, 503));

    let controller = start(dir, |dir| controller_table(dir, port)).await?;
    send(&running, "alone").await;
    // A Controller that has lost its store learns about the group again from the brokers.
    controller.stop().await;
    let (.., before) = find_in_role(&running, ReplicaRole::Master).await;
    let controller = start(tempfile::tempdir()?, |dir| controller_table(dir, port)).await?;
    find_replica(&running, |(.., status)| status.id == before.id && status.epoch > before.epoch).await;
    send(&running, "anew").await;
    until_all_replicas_have(&running, &["without a Controller", "alone", "anew"]).await;
    running.stop().await;
    controller.stop().await;
    Ok(())
}

/// The copy has the replica's last start and all data that the Controller knows of, so only its inodes reveal it.
#[apply(simulated_test!)]
async fn a_replica_in_a_copied_directory_waits_for_the_other_member() -> TestResult<()> {
    let (dir, port) = (tempfile::tempdir()?, free_port());
    let [first, second] = [0, 1].map(|number| {
        let mode = format!("enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:{port}\"\n");
        replica_table(dir.path(), number, &(mode + "allAckInSyncStateSet = true\n"))
    });
    let controller = start(tempfile::tempdir()?, |dir| controller_table(dir, port)).await?;
    let running = start(dir, |_| format!("{first}{second}")).await?;
    send(&running, "kept").await;
    until_all_replicas_have(&running, &["kept"]).await;
    until_ready(&running).await;
    // Without a Controller, both replicas stay in the SyncStateSet when they stop.
    let controller_dir = controller.stop().await;
    let dir = running.stop().await;
    let (store, original) = (dir.path().join("g-0"), dir.path().join("original"));
    std::fs::rename(&store, &original)?;
    assert!(std::process::Command::new("cp").arg("-a").args([&original, &store]).status()?.success());

    let controller = start(controller_dir, |dir| controller_table(dir, port)).await?;
    let running = TestContainer::start_without_waiting(dir, &first, |env| env).await?;
    find_replica(&running, |(.., status)| status.in_doubt && status.master.is_none()).await;
    let running = start(running.stop().await, |_| format!("{first}{second}")).await?;
    until_all_replicas_have(&running, &["kept"]).await;
    running.stop().await;
    controller.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_master_that_an_older_copy_has_replaced_logs_an_error_when_it_returns() -> TestResult<()> {
    let (port, copy_dir) = (free_port(), tempfile::tempdir()?);
    let controller = start(tempfile::tempdir()?, |dir| controller_table(dir, port)).await?;
    // At the original's address, the Controller cannot tell the copy from a restart.
    let tables = replica_tables(Path::new("STORE"), port, 1, "");
    let run_and_send = async |dir: TempDir, body: &str| {
        let running = start(dir, |dir| tables.replace("STORE", &dir.to_string_lossy())).await.unwrap();
        send(&running, body).await;
        running
    };
    let dir = run_and_send(tempfile::tempdir()?, "in both").await.stop().await;
    let copied =
        std::process::Command::new("cp").arg("-a").arg(dir.path().join("g-0")).arg(copy_dir.path()).status()?;
    assert!(copied.success());
    let dir = run_and_send(dir, "only in the original").await.stop().await;
    let copy = run_and_send(copy_dir, "only in the copy").await;

    let (log, tables) = (dir.path().join("log"), replica_tables(dir.path(), port, 1, ""));
    let original = Child::start_with(&format!("{tables}[container.log]\nfile = {log:?}\n"))?;
    until("the original reports the messages that the copy lacks", || async {
        let log = std::fs::read_to_string(&log).unwrap_or_default();
        log.lines().any(|line| line.contains("ERROR") && line.contains("may have been acknowledged"))
    })
    .await;
    assert!(original.stop()?.success());
    copy.stop().await;
    controller.stop().await;
    Ok(())
}

/// Converts the group that `tables` configures to controller mode, replicates to an additional empty replica, changes
/// the master, and converts the group back to its original mode. Unless `keeps_epochs` is set, the epoch files are
/// deleted before the conversion.
async fn convert_to_controller_mode_and_back(
    tables: impl Fn(&Path) -> String,
    count: usize,
    keeps_epochs: bool,
) -> TestResult<()> {
    let running = start(tempfile::tempdir()?, &tables).await?;
    send(&running, "before").await;
    until_all_replicas_have(&running, &["before"]).await;
    let dir = running.stop().await;
    let stores: Vec<_> = (0..count).map(|number| dir.path().join(format!("g-{number}"))).collect();
    for store in stores.iter().filter(|_| !keeps_epochs) {
        std::fs::remove_file(store.join("epochFileCheckpoint"))?;
        let _never_written = std::fs::remove_file(store.join("epochFileCheckpoint.bak"));
    }

    let (port, extra_config) = (free_port(), LONG_HEARTBEAT_TIMEOUT);
    let controller = start(tempfile::tempdir()?, |dir| controller_table(dir, port)).await?;
    let running = start(dir, |dir| replica_tables(dir, port, count, extra_config)).await?;
    let empty_replica = start(tempfile::tempdir()?, |dir| replica_tables(dir, port, 1, extra_config)).await?;
    until_all_replicas_have(&empty_replica, &["before"]).await;
    empty_replica.stop().await;
    elect(&running, find_in_role(&running, ReplicaRole::Slave).await.0).await?;
    send(&running, "controlled").await;
    until_all_replicas_have(&running, &["before", "controlled"]).await;
    controller.stop().await;

    let running = start(running.stop().await, &tables).await?;
    send(&running, "back").await;
    until_all_replicas_have(&running, &["before", "controlled", "back"]).await;
    // Any change of the master may leave an unconfirmed tail.
    let mut quarantined =
        stores.iter().flat_map(|store| std::fs::read_dir(store.join("set-aside"))).flatten().flatten();
    assert!(
        quarantined.all(|dir| dir.file_name().to_string_lossy().ends_with("-tail")),
        "a replica discarded confirmed data"
    );
    running.stop().await;
    Ok(())
}

fn pair_tables(dir: &Path) -> String {
    replica_table(dir, 0, "") + &replica_table(dir, 1, "brokerRole = \"SLAVE\"\n")
}

#[apply(simulated_test!)]
async fn a_master_and_its_slave_are_converted_in_place_and_back() -> TestResult<()> {
    // The second run deletes the epoch files, because Java's masters and slaves have none.
    tokio::try_join!(
        convert_to_controller_mode_and_back(pair_tables, 2, true),
        convert_to_controller_mode_and_back(pair_tables, 2, false)
    )
    .map(drop)
}

#[apply(simulated_test!)]
async fn a_dledger_group_is_converted_in_place_and_back() -> TestResult<()> {
    let ports = [(); 3].map(|()| free_port());
    convert_to_controller_mode_and_back(
        |dir| "slaveReadEnable = true\n".to_owned() + &member_tables("g", &ports, dir).concat(),
        3,
        true,
    )
    .await
}

#[apply(simulated_test!)]
async fn replicas_with_negative_ids_elect_a_master_and_fail_over() -> TestResult<()> {
    let running = start(tempfile::tempdir()?, |dir| {
        let tables = group_tables(dir, 3, &format!("{LONG_HEARTBEAT_TIMEOUT}{SLOW_SLAVES}"));
        (0..3)
            .fold(tables, |tables, id| tables.replace(&format!("brokerId = {id}"), &format!("brokerId = -{}", id + 1)))
    })
    .await?;
    find_replica(&running, |(.., status)| status.role == ReplicaRole::Master && status.sync_state_set.len() == 3).await;
    let (.., master) = elect(&running, -3).await?;
    send(&running, "before").await;
    let peer = TestClient::new();
    until("all replicas are registered under the ids that the Controller assigned", || async {
        let Ok(route) = peer.route_data(&running.namesrv, TOPIC).await else { return false };
        let ids = &route.broker_datas[0].broker_addrs;
        ids.len() == 3 && ids.keys().next() == Some(&0)
    })
    .await;

    // The test removes the master by the id that the Controller assigned, because Java's mqadmin cannot send a negative
    // id.
    peer.remove_broker_id(&running.admin, "g", master.id.unwrap().0).await?;
    let mut remaining: Vec<i64> = running.container.brokers().iter().map(|broker| broker.identity.id.0).collect();
    remaining.sort_unstable();
    // The replica with `brokerId = -1` has id 0, because -1 stands for the default id.
    assert_eq!(remaining, [-2, 0]);
    send(&running, "after").await;
    until_all_replicas_have(&running, &["before", "after"]).await;
    Ok(())
}
