//! What a fleet does without one of its containers: the behaviour that Java's integration tests of its container describe and,
//! being switched off, do not check (`org.apache.rocketmq.test.container`).

use bytes::Bytes;
use mqcontainer::protocol::body::MessageQueue;
use mqcontainer::protocol::body::lock::{LockRequest, LockResponse};
use mqcontainer::protocol::body::route::TopicRouteData;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::send::SendResponse;
use mqcontainer::protocol::ids::QueueOffset;
use mqcontainer::protocol::json;
use mqcontainer::protocol::message_id;

use crate::container::fleet::{Fleet, FleetSettings, SIZE, commit_offset, group_name, query_offset};
use crate::support::{Outcome, send_command, until};

const AUTO_IN_SYNC: FleetSettings = FleetSettings { auto_in_sync: true, remote_escape: true };
const FIXED_IN_SYNC: FleetSettings = FleetSettings { auto_in_sync: false, remote_escape: false };

/// A message of a delay level, from 1.
fn delayed_send_command(topic: &str, level: u32, body: &str) -> Command {
    let properties = format!("DELAY\u{1}{level}\u{2}");
    send_command(topic, Some(&properties), Bytes::copy_from_slice(body.as_bytes()))
}

async fn route(fleet: &Fleet, topic: &str) -> Outcome<TopicRouteData> {
    fleet.peer.route_data(&fleet.namesrv_container.namesrv, topic).await
}

/// `BrokerFailoverIT`, `BrokerMemberGroupIT`, `SlaveBrokerIT`, `GetMaxOffsetFromSlaveIT`, `PullMultipleReplicasIT`,
/// `PushMultipleReplicasIT`, `SyncConsumerOffsetIT`, `GetMetadataReverseIT`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_acts_as_master_and_the_returning_master_adopts_its_consumer_offsets() -> Outcome<()> {
    let mut fleet = Fleet::start(AUTO_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    let [master, first, second] = [0, 1, 2].map(|id| fleet.broker(0, id));
    fleet.until_in_sync(0, 2).await;
    for number in 0..10 {
        fleet.peer.send(&master, "T", &number.to_string()).await?;
    }
    let all_bodies: Vec<String> = (0..10).map(|number| number.to_string()).collect();
    for broker in [&master, &first, &second] {
        assert_eq!(fleet.peer.pull_all(broker, "T", 10).await?, all_bodies, "the same is read from each replica");
    }
    commit_offset(&fleet.peer, &master, "T", "g", 3).await?;
    for slave in [&first, &second] {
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
    until("the slave with the smallest id acts", || async {
        fleet.is_acting_master(0, 1).await.is_ok_and(|acts| acts)
    })
    .await;
    assert!(!fleet.is_acting_master(0, 2).await?);
    // Clients find it in place of the master, to read only.
    let route_data = route(&fleet, "T").await?;
    let broker =
        route_data.broker_datas.iter().find(|broker| broker.broker_name == group_name(0)).ok_or("no brokers")?;
    assert_eq!(broker.broker_addrs.get(&0), Some(&first));
    let queues = route_data.queue_datas.iter().find(|queues| queues.broker_name == group_name(0)).ok_or("no queues")?;
    assert_eq!(queues.perm, 4);
    let send_error =
        fleet.peer.send(&first, "T", "refused").await.expect_err("an acting slave takes no messages").to_string();
    assert!(send_error.starts_with("code 14: "), "{send_error}");
    assert_eq!(query_offset(&fleet.peer, &first, request::GET_MAX_OFFSET, "T", "").await?, Some(10));
    assert_eq!(fleet.peer.pull_all(&first, "T", 10).await?, all_bodies);
    commit_offset(&fleet.peer, &first, "T", "g", 8).await?;

    fleet.start_container(0).await?;
    fleet.until_members(0, SIZE).await;
    let committed = query_offset(&fleet.peer, &master, request::QUERY_CONSUMER_OFFSET, "T", "g").await?;
    assert_eq!(committed, Some(8), "the master has what consumers committed to the slave");
    until("the slave acts no more", || async { fleet.is_acting_master(0, 1).await.is_ok_and(|acts| !acts) }).await;
    fleet.until_in_sync(0, 2).await;
    assert_eq!(fleet.peer.send(&master, "T", "10").await?, QueueOffset(10));
    assert_eq!(query_offset(&fleet.peer, &first, request::QUERY_CONSUMER_OFFSET, "T", "g").await?, Some(8));
    fleet.stop().await
}

/// What the masters of groups 1 and 2 and the first slave of group 0 have of the topic, sorted.
async fn delivered_bodies(fleet: &Fleet) -> Vec<String> {
    let mut bodies = Vec::new();
    for (group, id) in [(1, 0), (2, 0), (0, 1)] {
        bodies.extend(fleet.peer.pull(&fleet.broker(group, id), "T", QueueOffset(0)).await.unwrap_or_default());
    }
    bodies.sort();
    bodies
}

/// `ScheduledMessageIT`, `ScheduleSlaveActingMasterIT`: with a master beside the acting slave and without one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_messages_are_delivered_once_while_their_master_is_down() -> Outcome<()> {
    for has_local_master in [true, false] {
        let mut fleet = Fleet::start(AUTO_IN_SYNC).await?;
        fleet.create_topic("T").await?;
        fleet.until_in_sync(0, 2).await;
        if !has_local_master {
            // Container 1 has the acting slave and the master of group 1: that master goes, group 2's stays elsewhere.
            fleet.peer.remove_broker(&fleet.container(1).admin.clone(), &group_name(1)).await?;
        }
        let master = fleet.broker(0, 0);
        for number in 0..4 {
            // Level 2 is 5 s: time enough to take the master away, and nothing depends on that.
            fleet.peer.call(&master, delayed_send_command("T", 2, &format!("delayed {number}"))).await?;
        }
        fleet.until_in_sync(0, 2).await;
        fleet.stop_container(0).await?;
        until("all that was delayed has come", || async { delivered_bodies(&fleet).await.len() >= 4 }).await;
        let expected: Vec<String> = (0..4).map(|number| format!("delayed {number}")).collect();
        assert_eq!(delivered_bodies(&fleet).await, expected);

        // The master that is back does not deliver them again: what it delivers next is the new one.
        fleet.start_container(0).await?;
        fleet.until_members(0, SIZE).await;
        fleet.until_in_sync(0, 2).await;
        let before = fleet.peer.pull(&master, "T", QueueOffset(0)).await?;
        fleet.peer.call(&master, delayed_send_command("T", 1, "new")).await?;
        let on_master = fleet.peer.pull_all(&master, "T", before.len() + 1).await?;
        assert_eq!(on_master.last().map(String::as_str), Some("new"));
        let mut all_bodies = [delivered_bodies(&fleet).await, on_master].concat();
        all_bodies.sort();
        all_bodies.dedup();
        assert_eq!(all_bodies, [expected, vec!["new".to_owned()]].concat());
        fleet.stop().await?;
    }
    Ok(())
}

/// `ScheduleSlaveActingMasterIT` and `GetMetadataReverseIT`, for timers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_continue_on_an_acting_master_and_then_on_the_returning_master() -> Outcome<()> {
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
    until("both have come", || async { delivered_bodies(&fleet).await.len() >= 2 }).await;
    until("the slave knows that", || async {
        let counts = fleet.peer.call(&slave, Command { code: request::GET_TIMER_METRICS, ..Command::default() }).await;
        counts.is_ok_and(|counts| String::from_utf8_lossy(&counts.body.to_bytes()).contains(r#""count":0"#))
    })
    .await;

    fleet.start_container(0).await?;
    fleet.until_members(0, SIZE).await;
    until("the slave acts no more", || async { fleet.is_acting_master(0, 1).await.is_ok_and(|acts| !acts) }).await;
    fleet.until_in_sync(0, 2).await;
    fleet.peer.call(&master, timer(1, "3 at the master again")).await?;
    until("the third has come", || async { delivered_bodies(&fleet).await.len() >= 3 }).await;
    assert_eq!(delivered_bodies(&fleet).await, ["1 at the master", "2 at the slave", "3 at the master again"]);
    let (_, metrics) = fleet.container(1).page("/metrics").await?;
    assert!(
        metrics.lines().any(|line| line.starts_with("rocketmq_timer_dequeue_total{") && line.contains(r#"topic="T""#)),
        "{metrics}"
    );
    fleet.stop().await
}

/// `PullMultipleReplicasIT`: what a consumer sends back to a slave is stored by a master of the same container.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_sent_back_to_a_slave_is_redelivered() -> Outcome<()> {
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
    // The master beside that slave.
    assert_eq!(fleet.peer.pull_all(&fleet.broker(1, 0), "%RETRY%g", 1).await?, ["again"]);
    send_back.ext.set("delayLevel", "-1");
    fleet.peer.call(&slave, send_back).await?;
    until("it is in the dead letter topic", || async {
        let max = query_offset(&fleet.peer, &fleet.broker(1, 0), request::GET_MAX_OFFSET, "%DLQ%g", "").await;
        max.is_ok_and(|max| max == Some(1))
    })
    .await;
    fleet.stop().await
}

/// How many queues a client gets when it locks one of group 0 at the master.
async fn lock_queue_count(fleet: &Fleet) -> Outcome<usize> {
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

/// ASYNC_FLUSH: what two replicas have acknowledged survives the power failure of the master alone. The power failure is a log that
/// ends in zeros, as a file system leaves it, and a process that has not said goodbye.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_recovers_lost_messages_from_its_slaves() -> Outcome<()> {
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
    // It says what was synced, which in this story nothing was.
    std::fs::remove_file(store.join("checkpoint"))?;
    let log = std::fs::read_dir(store.join("commitlog"))?.next().ok_or("no log")??.path();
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

/// `AddAndRemoveBrokerIT` and `SlaveBrokerIT`: one slave is removed by 903 and added again by 902.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_is_removed_and_added_again() -> Outcome<()> {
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
    assert_eq!(fleet.peer.ask(admin, remove).await?.code, 211);
    fleet.until_members(0, 2).await;
    until("one link is left", || async {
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

/// `RebalanceLockOnSlaveIT` and `SendMultipleReplicasIT`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_and_sends_with_fewer_replicas() -> Outcome<()> {
    let mut fleet = Fleet::start(FIXED_IN_SYNC).await?;
    fleet.create_topic("T").await?;
    fleet.until_in_sync(0, 2).await;
    until("three lock", || async { lock_queue_count(&fleet).await.is_ok_and(|count| count == 1) }).await;
    fleet.peer.send(&fleet.broker(0, 0), "T", "three replicas").await?;

    // Two of three: the master of group 0 and its slave 1.
    fleet.stop_container(2).await?;
    fleet.until_members(0, 2).await;
    until("two of three lock", || async { lock_queue_count(&fleet).await.is_ok_and(|count| count == 1) }).await;
    fleet.peer.send(&fleet.broker(0, 0), "T", "two replicas").await?;

    fleet.stop_container(1).await?;
    fleet.until_members(0, 1).await;
    fleet.until_in_sync(0, 0).await;
    until("one of three locks nothing", || async { lock_queue_count(&fleet).await.is_ok_and(|count| count == 0) })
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
    until("one replica is enough", || async { fleet.peer.send(&fleet.broker(0, 0), "T", "one replica").await.is_ok() })
        .await;
    fleet.stop().await
}
