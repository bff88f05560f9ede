//! Damage on a master while another replica is stopped.

use super::group::{Group, Mode};
use super::{BODY_AT, bodies, numbered};
use crate::support::archive::{EXPIRING_LOG, fill_file, until_log_starts_at};
use crate::support::shell::Shell;
use crate::support::{TestResult, until};

#[apply(simulated_test!)]
async fn a_queue_waits_for_an_absent_replica_then_skips_and_is_repaired_later() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let positions = group.replicas[0].send_numbered("damaged", None, 3).await?;
    group.replicas[0].send_numbered("other", None, 3).await?;
    group.until_replicated(0).await?;
    group.stop_all().await;
    group.replicas[0].flip(positions[1] + BODY_AT, 1)?;

    group.start_replica(0).await?;
    let master = &group.replicas[0];
    assert_eq!(master.consume("damaged", 1).await, ["000"]);
    master.assert_pull_waits("damaged", 1).await;
    master.client.send(&master.address, "other", "003").await?;
    assert_eq!(master.consume("other", 4).await, numbered(4));
    master.assert_pull_waits("damaged", 1).await;

    group.stop_replica(0).await;
    group.repair_wait = Some("1s");
    group.start_replica(0).await?;
    assert_eq!(group.replicas[0].consume("damaged", 3).await, ["000", "002"]);

    group.start_replica(1).await?;
    let master = &group.replicas[0];
    until("the skipped message is back", async || bodies(&master.pull("damaged", 0).await) == numbered(3)).await;
    group.stop().await
}

#[apply(simulated_test!)]
async fn a_crashed_master_waits_for_a_slave_that_has_missed_its_pre_online_phase() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let positions = group.replicas[0].send_numbered("damaged", None, 3).await?;
    group.until_replicated(0).await?;
    group.stop_all().await;
    group.replicas[0].flip(positions[1] + BODY_AT, 1)?;
    std::fs::write(group.replicas[0].store.join("abort"), "1")?;

    // The second start no longer waits for the slave, but the repair must still know of it.
    for _ in 0..2 {
        group.stop_replica(0).await;
        group.start_replica(0).await?;
        assert_eq!(group.replicas[0].consume("damaged", 1).await, ["000"]);
        group.replicas[0].assert_pull_waits("damaged", 1).await;
    }
    group.start_replica(1).await?;
    assert_eq!(group.replicas[0].consume("damaged", 3).await, numbered(3));
    group.stop().await
}

/// Waits until `status` says that replica 0 waits for `awaited`, and runs the command that it advises.
async fn give_up_as_advised(group: &Group, awaited: &str) {
    let shell = Shell::new(group.namesrv());
    let advice = format!("broker give-up g --replica {}", group.replicas[0].address);
    until("status names the awaited replica", async || {
        let status = shell.run("status").stdout;
        status.contains(&format!("waits for {awaited}")) && status.contains(&advice)
    })
    .await;
    shell.run(&format!("{advice} --yes")).expect(0, "no longer waits for");
}

/// Only the last replica has intact copies of two records, and it is stopped while the others restart.
async fn check_waits_until_given_up(mode: Mode, count: usize, awaited: &str) -> TestResult<()> {
    let mut group = Group::start(mode, count, "").await?;
    let positions = group.replicas[0].send_numbered("damaged", None, 4).await?;
    group.until_replicated(0).await?;
    group.stop_all().await;
    for number in 0..count - 1 {
        positions[1..3].iter().try_for_each(|position| group.replicas[number].flip(position + BODY_AT, 1))?;
        group.start_replica(number).await?;
    }
    group.elect(0).await?;
    assert_eq!(group.replicas[0].consume("damaged", 1).await, ["000"]);
    // Clearing the findings must not hide the wait.
    Shell::new(group.namesrv()).run("broker clear-findings g");
    group.replicas[0].assert_pull_waits("damaged", 1).await;
    give_up_as_advised(&group, awaited).await;
    assert_eq!(group.replicas[0].consume("damaged", 4).await, ["000", "003"]);
    group.stop().await
}

#[apply(simulated_test!)]
async fn a_master_waits_for_its_slave_until_an_operator_gives_up() -> TestResult<()> {
    check_waits_until_given_up(Mode::MasterSlave, 2, "slave 1").await
}

#[apply(simulated_test!)]
async fn a_leader_waits_for_the_last_member_until_an_operator_gives_up() -> TestResult<()> {
    check_waits_until_given_up(Mode::DLedger, 3, "member n2").await
}

#[apply(simulated_test!)]
async fn an_elected_master_waits_for_the_last_replica_until_an_operator_gives_up() -> TestResult<()> {
    check_waits_until_given_up(Mode::Controller, 3, "each replica that no NameServer lists").await
}

#[apply(simulated_test!)]
async fn a_master_that_cannot_register_until_a_repair_is_given_up_by_its_address() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let positions = group.replicas[0].send_numbered("damaged", None, 3).await?;
    group.until_replicated(0).await?;
    group.stop_all().await;
    group.replicas[0].erase(positions[1], positions[2])?;
    group.replicas[0].remove_consume_queues()?;
    std::fs::write(group.replicas[0].store.join("abort"), "1")?;

    group.start_replica(0).await?;
    give_up_as_advised(&group, "slave 1").await;
    group.elect(0).await?;
    assert_eq!(group.replicas[0].consume("damaged", 3).await, ["000", "002"]);
    group.stop().await
}

/// The erased message has no queue entry, so only the list of damage shows that the file is still needed.
#[apply(simulated_test!)]
async fn the_archive_gets_a_message_that_awaited_repair_when_its_file_expired() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, EXPIRING_LOG).await?;
    let shell = Shell::new(group.namesrv());
    until("the topic is created", async || shell.run("topic create kept --queues 1 --retention 30d").code == 0).await;
    let positions = group.replicas[0].send_numbered("kept", None, 3).await?;
    group.replicas[0].evict_log_tail().await?;
    group.until_replicated(0).await?;
    group.stop_all().await;
    group.replicas[0].erase(positions[1], positions[2])?;
    group.replicas[0].remove_consume_queues()?;

    group.start_replica(0).await?;
    group.elect(0).await?;
    let master = &group.replicas[0];
    fill_file(&master.client, &master.address).await;
    master.until_archive_has_backlog().await;
    master.assert_pull_waits("kept", 1).await;
    assert!(master.first_log_file().exists());

    // The slave must keep its copy until the master has fetched it.
    group.settings = group.settings.replace("\"0h\"", "\"1h\"");
    group.start_replica(1).await?;
    until_log_starts_at(&group.replicas[0].store, 1).await;
    assert_eq!(group.replicas[0].consume("kept", 3).await, numbered(3));
    group.stop().await
}
