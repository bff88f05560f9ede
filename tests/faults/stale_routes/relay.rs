//! A former master responds as its successor does, also after a restart.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{CONSUMER_GROUP, Failure, Group, REPLICAS, assert_no_failures, builder, grants_lock, lock_command};
use crate::support::cluster::{Host, Mode};
use crate::support::raw_connection::RawConnection;
use crate::support::requests::{command, command_with_body};
use crate::support::{TestClient, TestResult, pull_command, send_command, until};

const TOPIC: &str = "orders";

fn start(mode: Mode) -> Group {
    let group =
        Group::start(builder(mode).settings("[defaults]\nlockInStrictMode = true\ntotalReplicas = 3").build(), mode);
    group.cluster.shell().ok(&format!("topic create {TOPIC} --queues 1"));
    group.cluster.shell().ok(&format!("group create {CONSUMER_GROUP}"));
    group
}

struct Handover {
    group: Group,
    former: String,
    successor: usize,
}

async fn start_and_hand_over(mode: Mode) -> TestResult<Handover> {
    let group = start(mode);
    let former = group.master().await;
    let successor = (former + 1) % REPLICAS;
    group.hand_over_to(successor).await;
    group.cluster.await_ready(REPLICAS);
    let former = group.address(former);
    group.operator.send(&former, TOPIC, "first").await?;
    group.operator.pull_all(&former, TOPIC, 1).await?;
    Ok(Handover { group, former, successor })
}

/// Java's `seek()` throws if the queue ends before a message that the consumer has received.
#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_state_of_the_master_and_tools_that_of_the_replica() -> TestResult<()> {
    let Handover { group, former, .. } = start_and_hand_over(Mode::Dledger).await?;
    let client = &group.operator;
    for _ in 0..20 {
        let offset = client.send(&former, TOPIC, "body").await?;
        until("the message is readable", || async { !client.pull(&former, TOPIC, offset).await.unwrap().is_empty() })
            .await;
        assert_eq!(client.offset(&former, request::GET_MAX_OFFSET, TOPIC).await?, offset + 1);
    }
    assert!(grants_lock(&client.call(&former, lock_command(TOPIC)).await?));
    assert!(!client.ha_status(&former).await?.master);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn back_to_back_handovers_refuse_no_stored_send() {
    let group = start(Mode::Controller);
    let first = group.master().await;
    let address = group.address(first);
    let is_done = std::cell::Cell::new(false);
    let producers = join_all((0..4).map(|_| async {
        let client = TestClient::new();
        let mut failures = Vec::new();
        while !is_done.get() {
            let started = Instant::now();
            if let Err(error) = client.send(&address, TOPIC, "body").await {
                failures.push(Failure { error: error.to_string(), after: started.elapsed() });
            }
        }
        failures
    }));
    let handovers = async {
        for step in 1..=12 {
            group.hand_over_to((first + step) % REPLICAS).await;
            // The next handover meets the new master in a different phase each time.
            tokio::time::sleep(Duration::from_millis(5 * step as u64)).await;
        }
        is_done.set(true);
    };
    let (failures, ()) = tokio::join!(producers, handovers);
    assert_no_failures(group.mode, &Vec::from_iter(failures.into_iter().flatten()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broadcasting_consumer_with_two_connections_is_reset_and_listed_once() -> TestResult<()> {
    let Handover { group, former, successor } = start_and_hand_over(Mode::Controller).await?;
    let (client, master) = (&group.operator, group.address(successor));
    let subscriptions = json!([{"topic": TOPIC, "subString": "*"}]);
    let data =
        json!({"groupName": CONSUMER_GROUP, "messageModel": "BROADCASTING", "subscriptionDataSet": subscriptions});
    let heartbeat = command_with_body(request::HEART_BEAT, &[], &json!({"clientID": "c", "consumerDataSet": [data]}));
    for broker in [&former, &master] {
        client.call(broker, heartbeat.clone()).await?;
        client.pull(broker, TOPIC, QueueOffset(0)).await?;
    }
    let fields = [("topic", TOPIC), ("group", CONSUMER_GROUP), ("timestamp", "0"), ("isForce", "true")];
    for [first, second] in [[&former, &master], [&master, &former]] {
        client.call(&master, command(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields)).await?;
        for (broker, expected) in [(first, response::PULL_OFFSET_MOVED), (second, response::PULL_NOT_FOUND)] {
            assert_eq!(client.call_any_code(broker, pull_command(TOPIC, QueueOffset(1))).await?.code, expected);
        }
    }
    let list = command(request::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", CONSUMER_GROUP)]);
    let listed: Value = serde_json::from_slice(&client.call(&master, list).await?.body.to_bytes())?;
    assert_eq!(listed["connectionSet"].as_array().unwrap().len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_sends_beyond_the_size_of_an_outbox_wait_for_a_slow_master() -> TestResult<()> {
    const SENDS: i32 = 24;
    let Handover { group, former, successor } = start_and_hand_over(Mode::Controller).await?;
    let mut connection = RawConnection::connect(&former).await?;
    connection.call(&pull_command(TOPIC, QueueOffset(0))).await?;
    let master = &group.cluster.hosts[successor];
    master.freeze();
    let send = send_command(TOPIC, None, vec![0; 4_000_000].into());
    for opaque in 1..=SENDS {
        connection.write(&Command { opaque, ..send.clone() }, 1).await?;
    }
    kill_process(Pid::from_raw(master.pid().try_into()?).unwrap(), Signal::CONT)?;
    for _ in 0..SENDS {
        let response = connection.next_response().await?;
        assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
        assert_eq!(response.ext.get("queueOffset").unwrap(), response.opaque.to_string());
    }
    Ok(())
}

/// Prints how long after its readiness a restarted master accepts a send.
async fn check_restarts(mode: Mode) -> TestResult<()> {
    let mut group = start(mode);
    let send = send_command(TOPIC, None, "body".into());
    let slave = (group.master().await + 1) % REPLICAS;
    group.cluster.hosts[slave].kill_and_restart();
    group.cluster.await_ready(REPLICAS);
    let refusal = RawConnection::connect(&group.address(slave)).await?.call(&send).await?;
    assert_eq!(refusal.code, response::SERVICE_NOT_AVAILABLE, "a replica that was never the master relays nothing");
    for (event, end) in [("stop", Host::stop as fn(&mut Host)), ("kill", Host::kill)] {
        group.cluster.await_ready(REPLICAS);
        let former = group.master().await;
        let address = group.address(former);
        end(&mut group.cluster.hosts[former]);
        assert_ne!(group.master().await, former);
        group.cluster.start();
        group.cluster.hosts[former].await_ready();
        let ready_at = Instant::now();
        until("the restarted replica accepts a send", || async {
            RawConnection::connect(&address).await.unwrap().call(&send).await.unwrap().code == response::SUCCESS
        })
        .await;
        println!("{mode:?}, {event}: a send succeeded {} ms after /readyz", ready_at.elapsed().as_millis());
        assert_ne!(group.master().await, former);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_master_relays_in_controller_mode() -> TestResult<()> {
    check_restarts(Mode::Controller).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_a_restarted_master_relays_in_dledger_mode() -> TestResult<()> {
    check_restarts(Mode::Dledger).await
}
