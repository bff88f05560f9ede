//! Acting-master behaviour of a fleet that has lost one of its containers.
//!
//! The fleet has three containers and three broker groups. Container N runs the master of group N and a slave of each
//! other group. `broker(group, id)` returns an address. `until_members(group, count)` waits for that many registered
//! replicas, and `until_in_sync(group, count)` for that many in-sync slaves.
//!
//! The tests cover what Java's container integration tests (`org.apache.rocketmq.test.container`) describe. Those tests
//! are disabled in Java, so they check nothing there.

use bytes::Bytes;
use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::lock::{LockRequest, LockResponse};
use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::json;
use mqcontainer_protocol::message_id;

use crate::container::fleet::{Fleet, FleetSettings, SIZE, commit_offset, group_name, query_offset};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, send_command, slave_table, until,
};

/// The fleet's settings with `enableAutoInSyncReplicas` and `enableRemoteEscape`.
const AUTO_IN_SYNC: FleetSettings = FleetSettings { auto_in_sync: true, remote_escape: true };
/// The fleet's settings with neither of the two.
const FIXED_IN_SYNC: FleetSettings = FleetSettings { auto_in_sync: false, remote_escape: false };

/// Builds a send request with the given delay level. Levels start at 1.
fn delayed_send_command(topic: &str, level: u32, body: &str) -> Command {
    let properties = format!("DELAY\u{1}{level}\u{2}");
    send_command(topic, Some(&properties), Bytes::copy_from_slice(body.as_bytes()))
}

async fn route(fleet: &Fleet, topic: &str) -> TestResult<TopicRouteData> {
    fleet.peer.route_data(&fleet.namesrv_container.namesrv, topic).await
}

/// Covers Java's `BrokerFailoverIT`, `BrokerMemberGroupIT`, `SlaveBrokerIT`, `GetMaxOffsetFromSlaveIT`,
/// `PullMultipleReplicasIT`, `PushMultipleReplicasIT`, `SyncConsumerOffsetIT` and `GetMetadataReverseIT`.
#[apply(simulated_test!)]
async fn a_slave_acts_as_master_and_the_returning_master_adopts_its_consumer_offsets() -> TestResult<()> {
    let mut fleet = Fleet::start(AUTO_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    let [master, first_slave, second_slave] = [0, 1, 2].map(|id| fleet.broker(0, id));
    fleet.until_in_sync(0, 2).await;
    for number in 0..10 {
        fleet.peer.send(&master, "T", &number.to_string()).await?;
    }
    let all_bodies: Vec<String> = (0..10).map(|number| number.to_string()).collect();
    for broker in [&master, &first_slave, &second_slave] {
        assert_eq!(
            fleet.peer.pull_all(broker, "T", 10).await?,
            all_bodies,
            "every replica must return the same messages"
        );
    }
    commit_offset(&fleet.peer, &master, "T", "g", 3).await?;
    for slave in [&first_slave, &second_slave] {
        until("the slave has the offset", || async {
            query_offset(&fleet.peer, slave, request::QUERY_CONSUMER_OFFSET, "T", "g")
                .await
                .is_ok_and(|offset| offset == Some(3))
        })
        .await;
    }

    fleet.stop_container(0).await?;
    for group in 0..SIZE {
        fleet.until_members(group, 2).await;
    }
    until("the slave with the smallest id is the acting master", || async {
        fleet.is_acting_master(0, 1).await.is_ok_and(|is_acting| is_acting)
    })
    .await;
    assert!(!fleet.is_acting_master(0, 2).await?);
    // The route lists the acting master under the master's id, with read-only permission.
    let route_data = route(&fleet, "T").await?;
    let broker =
        route_data.broker_datas.iter().find(|broker| broker.broker_name == group_name(0)).ok_or("no brokers")?;
    assert_eq!(broker.broker_addrs.get(&0), Some(&first_slave));
    let queues = route_data.queue_datas.iter().find(|queues| queues.broker_name == group_name(0)).ok_or("no queues")?;
    assert_eq!(queues.perm, 4);
    let send_error = fleet
        .peer
        .send(&first_slave, "T", "refused")
        .await
        .expect_err("an acting master must reject sends")
        .to_string();
    // Code 14 is SERVICE_NOT_AVAILABLE.
    assert!(send_error.starts_with("code 14: "), "{send_error}");
    assert_eq!(query_offset(&fleet.peer, &first_slave, request::GET_MAX_OFFSET, "T", "").await?, Some(10));
    assert_eq!(fleet.peer.pull_all(&first_slave, "T", 10).await?, all_bodies);
    commit_offset(&fleet.peer, &first_slave, "T", "g", 8).await?;

    fleet.start_container(0).await?;
    fleet.until_members(0, SIZE).await;
    let committed = query_offset(&fleet.peer, &master, request::QUERY_CONSUMER_OFFSET, "T", "g").await?;
    assert_eq!(committed, Some(8), "the master must adopt the offset that was committed to the slave");
    until("the slave has stopped acting as master", || async {
        fleet.is_acting_master(0, 1).await.is_ok_and(|is_acting| !is_acting)
    })
    .await;
    fleet.until_in_sync(0, 2).await;
    assert_eq!(fleet.peer.send(&master, "T", "10").await?, QueueOffset(10));
    assert_eq!(query_offset(&fleet.peer, &first_slave, request::QUERY_CONSUMER_OFFSET, "T", "g").await?, Some(8));
    fleet.stop().await
}

/// Returns the sorted bodies in topic `T` on the masters of groups 1 and 2 and on the first slave of group 0.
async fn delivered_bodies(fleet: &Fleet) -> Vec<String> {
    let mut bodies = Vec::new();
    for (group, id) in [(1, 0), (2, 0), (0, 1)] {
        bodies.extend(fleet.peer.pull(&fleet.broker(group, id), "T", QueueOffset(0)).await.unwrap_or_default());
    }
    bodies.sort();
    bodies
}

/// Covers Java's `ScheduledMessageIT` and `ScheduleSlaveActingMasterIT`, both with and without another group's master
/// in the acting master's container.
#[apply(simulated_test!)]
async fn delayed_messages_are_delivered_once_while_their_master_is_down() -> TestResult<()> {
    for has_local_master in [true, false] {
        let mut fleet = Fleet::start(AUTO_IN_SYNC).await?;
        fleet.create_topic("T").await?;
        fleet.until_in_sync(0, 2).await;
        if !has_local_master {
            // Container 1 holds the future acting master and the master of group 1. Removing that master leaves only
            // the master of group 2, which is in another container.
            fleet.peer.remove_broker(&fleet.container(1).admin.clone(), &group_name(1)).await?;
        }
        let master = fleet.broker(0, 0);
        for number in 0..4 {
            // Level 2 is 5 s. That is normally enough time to stop the master, but the test also passes if it is not.
            fleet.peer.call(&master, delayed_send_command("T", 2, &format!("delayed {number}"))).await?;
        }
        fleet.until_in_sync(0, 2).await;
        fleet.stop_container(0).await?;
        until("all delayed messages are delivered", || async { delivered_bodies(&fleet).await.len() >= 4 }).await;
        let expected: Vec<String> = (0..4).map(|number| format!("delayed {number}")).collect();
        assert_eq!(delivered_bodies(&fleet).await, expected);

        // The restarted master must not deliver them again, so its next delivery is the new message.
        fleet.start_container(0).await?;
        fleet.until_members(0, SIZE).await;
        fleet.until_in_sync(0, 2).await;
        let before = fleet.peer.pull(&master, "T", QueueOffset(0)).await?;
        fleet.peer.call(&master, delayed_send_command("T", 1, "new")).await?;
        let on_master = fleet.peer.pull_all(&master, "T", before.len() + 1).await?;
        assert_eq!(on_master.last().map(String::as_str), Some("new"));
        // The slaves of group 0 are left out, because they hold copies of the master's messages.
        let mut all_bodies = on_master;
        for group in [1, 2] {
            all_bodies.extend(fleet.peer.pull(&fleet.broker(group, 0), "T", QueueOffset(0)).await.unwrap_or_default());
        }
        all_bodies.sort();
        assert_eq!(all_bodies, [expected, vec!["new".to_owned()]].concat());
        fleet.stop().await?;
    }
    Ok(())
}

/// Covers Java's `ScheduleSlaveActingMasterIT` and `GetMetadataReverseIT` for timer messages.
#[apply(simulated_test!)]
async fn timers_continue_on_an_acting_master_and_then_on_the_returning_master() -> TestResult<()> {
    let timer = |seconds: u32, body: &'static str| {
        send_command("T", Some(&format!("TIMER_DELAY_SEC\u{1}{seconds}")), body.into())
    };
    let mut fleet = Fleet::start(AUTO_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    fleet.until_in_sync(0, 2).await;
    let (master, slave) = (fleet.broker(0, 0), fleet.broker(0, 1));
    fleet.peer.call(&master, timer(4, "2 at the slave")).await?;
    fleet.peer.call(&master, timer(1, "1 at the master")).await?;
    fleet.peer.pull_all(&slave, "T", 1).await?;
    fleet.stop_container(0).await?;
    until("both timer messages are delivered", || async { delivered_bodies(&fleet).await.len() >= 2 }).await;
    until("the slave reports no pending timer messages", || async {
        let counts = fleet.peer.call(&slave, Command { code: request::GET_TIMER_METRICS, ..Command::default() }).await;
        counts.is_ok_and(|counts| String::from_utf8_lossy(&counts.body.to_bytes()).contains(r#""count":0"#))
    })
    .await;

    fleet.start_container(0).await?;
    fleet.until_members(0, SIZE).await;
    until("the slave has stopped acting as master", || async {
        fleet.is_acting_master(0, 1).await.is_ok_and(|is_acting| !is_acting)
    })
    .await;
    fleet.until_in_sync(0, 2).await;
    fleet.peer.call(&master, timer(1, "3 at the master again")).await?;
    until("the third timer message is delivered", || async { delivered_bodies(&fleet).await.len() >= 3 }).await;
    assert_eq!(delivered_bodies(&fleet).await, ["1 at the master", "2 at the slave", "3 at the master again"]);
    let (_, metrics) = fleet.container(1).http_get("/metrics").await?;
    assert!(
        metrics.lines().any(|line| line.starts_with("rocketmq_timer_dequeue_total{") && line.contains(r#"topic="T""#)),
        "{metrics}"
    );
    fleet.stop().await
}

/// Covers Java's `PullMultipleReplicasIT`: a message that a consumer sends back to a slave is stored by a master in the
/// same container.
#[apply(simulated_test!)]
async fn a_message_sent_back_to_a_slave_is_redelivered() -> TestResult<()> {
    let fleet = Fleet::start(AUTO_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    fleet.until_in_sync(0, 2).await;
    fleet.peer.send(&fleet.broker(0, 0), "T", "again").await?;
    let slave = fleet.broker(0, 1);
    fleet.peer.pull_all(&slave, "T", 1).await?;
    let mut send_back = Command { code: request::CONSUMER_SEND_MSG_BACK, ..Command::default() };
    for (key, value) in [("offset", "0"), ("group", "g"), ("delayLevel", "1"), ("originTopic", "T")] {
        send_back.ext.set(key, value);
    }
    fleet.peer.call(&slave, send_back.clone()).await?;
    // The master of group 1 runs in the same container as that slave.
    assert_eq!(fleet.peer.pull_all(&fleet.broker(1, 0), "%RETRY%g", 1).await?, ["again"]);
    send_back.ext.set("delayLevel", "-1");
    fleet.peer.call(&slave, send_back).await?;
    until("the message is in the dead letter topic", || async {
        let max = query_offset(&fleet.peer, &fleet.broker(1, 0), request::GET_MAX_OFFSET, "%DLQ%g", "").await;
        max.is_ok_and(|max| max == Some(1))
    })
    .await;
    fleet.stop().await
}

/// Asks the master of group 0 to lock one queue and returns the number of queues that it locked.
async fn try_lock_queue(fleet: &Fleet) -> TestResult<usize> {
    let queue = MessageQueue { topic: "T".into(), broker_name: group_name(0), queue_id: 0 };
    let lock_request = LockRequest {
        client_id: "c".into(),
        consumer_group: "g".into(),
        mq_set: [queue].into(),
        only_this_broker: false,
    };
    let lock =
        Command { code: request::LOCK_BATCH_MQ, body: json::to_java(&lock_request).into(), ..Command::default() };
    let response = fleet.peer.call(&fleet.broker(0, 0), lock).await?;
    Ok(json::from_java::<LockResponse>(&response.body.to_bytes())?.locked.len())
}

/// With `ASYNC_FLUSH`, a message that two replicas have acknowledged survives a power failure of the master alone. The
/// test simulates the failure with a commit log that ends in zeros, as a file system would leave it, and with the
/// `abort` file of an unclean shutdown.
#[apply(simulated_test!)]
async fn a_master_recovers_lost_messages_from_its_slaves() -> TestResult<()> {
    let mut fleet = Fleet::start(AUTO_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    fleet.until_in_sync(0, 2).await;
    let master = fleet.broker(0, 0);
    let mut log_offsets = Vec::new();
    for number in 0..20 {
        let response = fleet.peer.call(&master, send_command("T", None, Bytes::from(number.to_string()))).await?;
        let (_, log_offset) = message_id::decode(SendResponse::decode(&response.ext)?.msg_id).ok_or("no message id")?;
        log_offsets.push(log_offset.0);
    }
    fleet.until_in_sync(0, 2).await;
    fleet.stop_container(0).await?;
    let store = fleet.store(0, 0);
    std::fs::write(store.join("abort"), "")?;
    // The checkpoint records how much was fsynced. In this scenario nothing was.
    std::fs::remove_file(store.join("checkpoint"))?;
    let log = std::fs::read_dir(store.join("commitlog"))?.next().ok_or("no commit log file")??.path();
    let mut bytes = std::fs::read(&log)?;
    bytes[usize::try_from(log_offsets[12])? + 20..].fill(0);
    std::fs::write(&log, bytes)?;

    fleet.start_container(0).await?;
    fleet.until_members(0, SIZE).await;
    let all_bodies: Vec<String> = (0..20).map(|number| number.to_string()).collect();
    for id in 0..SIZE {
        assert_eq!(fleet.peer.pull_all(&fleet.broker(0, id), "T", 20).await?, all_bodies, "broker {id}");
    }
    assert_eq!(fleet.peer.send(&master, "T", "20").await?, QueueOffset(20));
    fleet.until_in_sync(0, 2).await;
    fleet.stop().await
}

/// Covers Java's `AddAndRemoveBrokerIT` and `SlaveBrokerIT`: a slave is removed with `REMOVE_BROKER` (903) and added
/// again with `ADD_BROKER` (902).
#[apply(simulated_test!)]
async fn a_slave_is_removed_and_added_again() -> TestResult<()> {
    let fleet = Fleet::start(AUTO_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    fleet.until_in_sync(0, 2).await;
    let admin = &fleet.container(1).admin;
    let conf = fleet.conf(0, 1)?;
    let mut remove = Command { code: request::REMOVE_BROKER, ..Command::default() };
    for (key, value) in [("brokerName", "g0"), ("brokerClusterName", "DefaultCluster"), ("brokerId", "1")] {
        remove.ext.set(key, value);
    }
    fleet.peer.call(admin, remove.clone()).await?;
    // Code 211 is BROKER_NOT_EXIST.
    assert_eq!(fleet.peer.call_any_code(admin, remove).await?.code, 211);
    fleet.until_members(0, 2).await;
    until("the master has one replication connection left", || async {
        fleet.peer.ha_status(&fleet.broker(0, 0)).await.is_ok_and(|status| status.ha_connection_info.len() == 1)
    })
    .await;
    fleet.peer.send(&fleet.broker(0, 0), "T", "with one slave").await?;

    let added = fleet.peer.add_broker(admin, &conf).await?;
    assert_eq!(added.code, 0, "{:?}", added.remark);
    fleet.until_members(0, SIZE).await;
    fleet.until_in_sync(0, 2).await;
    assert_eq!(fleet.peer.pull_all(&fleet.broker(0, 1), "T", 1).await?, ["with one slave"]);
    fleet.stop().await
}

/// Covers Java's `RebalanceLockOnSlaveIT` and `SendMultipleReplicasIT`.
#[apply(simulated_test!)]
async fn locks_need_a_majority_and_sends_need_enough_in_sync_replicas() -> TestResult<()> {
    let mut fleet = Fleet::start(FIXED_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    fleet.until_in_sync(0, 2).await;
    until("the lock is granted with all three replicas running", || async {
        try_lock_queue(&fleet).await.is_ok_and(|count| count == 1)
    })
    .await;
    fleet.peer.send(&fleet.broker(0, 0), "T", "three replicas").await?;

    // Two of the three replicas of group 0 remain: the master and slave 1.
    fleet.stop_container(2).await?;
    fleet.until_members(0, 2).await;
    until("the lock is granted with two of three replicas running", || async {
        try_lock_queue(&fleet).await.is_ok_and(|count| count == 1)
    })
    .await;
    fleet.peer.send(&fleet.broker(0, 0), "T", "two replicas").await?;

    fleet.stop_container(1).await?;
    fleet.until_members(0, 1).await;
    fleet.until_in_sync(0, 0).await;
    until("the lock is refused with one of three replicas running", || async {
        try_lock_queue(&fleet).await.is_ok_and(|count| count == 0)
    })
    .await;
    let refused =
        fleet.peer.send(&fleet.broker(0, 0), "T", "one replica").await.expect_err("inSyncReplicas = 2").to_string();
    assert!(refused.starts_with("code 1: in-sync replicas not enough"), "{refused}");
    fleet.stop().await?;

    let mut fleet = Fleet::start(AUTO_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    for container in [1, 2] {
        fleet.stop_container(container).await?;
    }
    fleet.until_members(0, 1).await;
    until("a send succeeds with a single replica", || async {
        fleet.peer.send(&fleet.broker(0, 0), "T", "one replica").await.is_ok()
    })
    .await;
    fleet.stop().await
}

#[apply(simulated_test!)]
async fn a_new_topic_does_not_wait_for_a_slave_that_messages_no_longer_need() -> TestResult<()> {
    let slave_dir = tempfile::tempdir()?;
    let port = free_port();
    let running = TestContainer::start(&format!(
        "enableSlaveActingMaster = true\ntotalReplicas = 2\ninSyncReplicas = 2\nenableAutoInSyncReplicas = true\n\
         {}brokerRole = \"SYNC_MASTER\"\n{}",
        broker_table("a", port),
        slave_table("a", 1, free_port(), slave_dir.path())
    ))
    .await?;
    let (peer, master) = (TestClient::new(), format!("127.0.0.1:{port}"));
    for slaves in [1, 0] {
        until(&format!("{slaves} slaves are in sync"), || async {
            peer.send(&master, "old", "m").await.is_ok()
                && peer.ha_status(&master).await.is_ok_and(|status| status.in_sync_slave_nums == slaves)
        })
        .await;
        peer.send(&master, &format!("new-{slaves}"), "first").await?;
        if slaves > 0 {
            peer.remove_broker_id(&running.admin, "a", 1).await?;
        }
    }
    running.stop().await;
    Ok(())
}
