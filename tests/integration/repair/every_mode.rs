//! Damaged bodies and headers in each HA mode.

use std::fs;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use super::group::{ACCESS_CONTROL, Group, Mode};
use super::{BODY_AT, QUEUE_ID_AT, QUEUE_OFFSET_AT, numbered};
use crate::support::pending_work::{commit_offset, committed_offset};
use crate::support::requests::command;
use crate::support::{TestResult, send_command, until};

/// A body is damaged while replica 0 is stopped. It then leads again.
async fn check_master_serves_a_damaged_message(group: &mut Group) -> TestResult<()> {
    let positions = group.replicas[0].send_numbered("orders", None, 10).await?;
    group.until_replicated(0).await?;
    group.stop_replica(0).await;
    group.replicas[0].flip(positions[5] + BODY_AT, 1)?;
    group.start_replica(0).await?;
    group.elect(0).await?;
    assert_eq!(group.replicas[0].consume("orders", 10).await, numbered(10));
    Ok(())
}

/// Headers are damaged on the master before replica 2 copies them. Where there are elections, that replica then leads.
async fn check_damaged_headers_do_not_spread(group: &mut Group, mode: Mode) -> TestResult<()> {
    group.until_replicated(0).await?;
    group.stop_replica(2).await;
    let master = &group.replicas[0];
    let raised = master.send_numbered("raised", None, 10).await?;
    let lowered = master.send_numbered("lowered", None, 10).await?;
    master.send_numbered("queues", None, 10).await?;
    let mut to_queue_1 = send_command("queues", None, "one".into());
    to_queue_1.ext.set("e", 1);
    let in_queue_1 = master.send(to_queue_1).await?;
    master.send_numbered("name0", None, 10).await?;
    let renamed = master.send_numbered("name1", None, 1).await?;
    master.evict_log_tail().await?;
    group.until_replicated(0).await?;
    master.flip(raised[8] + QUEUE_OFFSET_AT - 3, 64)?;
    master.flip(lowered[8] + QUEUE_OFFSET_AT, 8)?;
    master.flip(in_queue_1 + QUEUE_ID_AT, 1)?;
    master.flip(renamed[0] + BODY_AT + "000\u{5}name".len() as u64, 1)?;

    group.start_replica(2).await?;
    group.until_replicated(0).await?;
    let master = if mode == Mode::MasterSlave { 0 } else { 2 };
    group.elect(master).await?;
    let topics = ["raised", "lowered", "queues", "name0"];
    for topic in topics {
        let master = &group.replicas[master];
        assert_eq!(master.client.send(&master.address, topic, "010").await?.0, 10, "{topic}");
        for replica in &group.replicas {
            assert_eq!(replica.consume(topic, 11).await, numbered(11), "{topic} in {:?}", replica.store);
        }
    }
    assert_eq!(group.replicas[2].consume("name1", 1).await, numbered(1));
    // As a former master, replica 0 has relayed those pulls instead of reading its own log.
    group.elect(0).await?;
    for topic in topics {
        assert_eq!(group.replicas[0].consume(topic, 11).await, numbered(11), "{topic}");
    }
    Ok(())
}

async fn check_mode(mode: Mode) -> TestResult<()> {
    let mut group = Group::start(mode, 3, "").await?;
    check_master_serves_a_damaged_message(&mut group).await?;
    check_damaged_headers_do_not_spread(&mut group, mode).await?;
    group.stop().await
}

#[apply(simulated_test!)]
async fn a_master_and_its_slaves_repair_each_other() -> TestResult<()> {
    check_mode(Mode::MasterSlave).await
}

#[apply(simulated_test!)]
async fn replicas_in_controller_mode_repair_each_other() -> TestResult<()> {
    check_mode(Mode::Controller).await
}

#[apply(simulated_test!)]
async fn dledger_members_repair_each_other() -> TestResult<()> {
    check_mode(Mode::DLedger).await
}

#[apply(simulated_test!)]
async fn repair_works_with_access_control() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, ACCESS_CONTROL).await?;
    check_master_serves_a_damaged_message(&mut group).await?;
    group.stop().await
}

/// Member 0 has the longest log, so it wins the election and gets no tables from another leader.
#[apply(simulated_test!)]
async fn a_dledger_member_replays_a_damaged_metadata_record_after_its_repair() -> TestResult<()> {
    let mut group = Group::start(Mode::DLedger, 3, "").await?;
    let leader = &group.replicas[0];
    for name in ["damaged-group", "g"] {
        let body = format!(r#"{{"groupName":"{name}"}}"#).into_bytes().into();
        leader.call(Command { body, ..command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]) }).await?;
    }
    leader.send_numbered("t", None, 3).await?;
    commit_offset(&leader.client, &leader.address, 2).await?;
    until("the offset is in the log", async || leader.find("t@g").is_ok()).await;
    group.until_replicated(0).await?;
    group.stop_replica(2).await;
    group.until_replicated(0).await?;
    group.stop_all().await;

    let member = &group.replicas[0];
    member.flip(member.find("damaged-group")?, 1)?;
    fs::remove_dir_all(member.store.join("config"))?;
    group.start_replica(0).await?;
    group.start_replica(2).await?;
    group.elect(0).await?;
    let leader = &group.replicas[0];
    let groups = leader.call(command(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])).await?.body.to_bytes();
    assert!(str::from_utf8(&groups)?.contains("damaged-group"));
    assert_eq!(committed_offset(&leader.client, &leader.address).await?, 2);
    group.stop().await
}
