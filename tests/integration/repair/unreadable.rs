//! A disk that fails to read a block of the commit log.

use std::sync::atomic::Ordering;

use mqcontainer_protocol::codes::response;

use super::group::{Group, Mode};
use super::numbered;
use crate::support::{TestResult, until};

/// Sends messages that fill the first blocks of the log, and returns the position of one of them.
async fn fill(group: &Group) -> TestResult<u64> {
    let positions = group.replicas[0].send_numbered("orders", None, 40).await?;
    group.replicas[0].evict_log_tail().await?;
    group.until_replicated(0).await?;
    Ok(positions[5])
}

#[apply(simulated_test!)]
async fn an_unreadable_block_is_repaired_and_reported_in_every_mode() -> TestResult<()> {
    for mode in [Mode::MasterSlave, Mode::Controller, Mode::DLedger] {
        let group = Group::start(mode, 2, "").await?;
        let position = fill(&group).await?;
        let master = &group.replicas[0];
        master.faults.make_unreadable(master.first_log_file(), position);
        assert_eq!(master.consume("orders", 40).await, numbered(40));
        master.until_no_damage_is_listed().await;
        let findings = master.findings().await?;
        assert!(findings.failed_reads > 0 && findings.repaired_records > 0, "{findings:?}");
        group.stop().await?;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_lone_broker_skips_nothing_at_an_unreadable_block() -> TestResult<()> {
    let group = Group::start(Mode::MasterSlave, 1, "").await?;
    let position = fill(&group).await?;
    let master = &group.replicas[0];
    master.faults.make_unreadable(master.first_log_file(), position);
    let verified = master.verify().await?;
    assert!(verified.unrepaired == 1 && verified.error.is_some(), "{verified:?}");
    assert_eq!(master.pull("orders", 5).await.code, response::SYSTEM_BUSY);
    assert_eq!(master.findings().await?.unreadable_files, 1);
    master.faults.make_all_readable();
    assert_eq!(master.consume("orders", 40).await, numbered(40));
    group.stop().await
}

#[apply(simulated_test!)]
async fn a_verification_repairs_the_log_and_a_queue_of_a_slave() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let position = fill(&group).await?;
    group.stop_replica(1).await;
    let queue_file = group.replicas[1].store.join("consumequeue/orders/0/00000000000000000000");
    let intact = std::fs::read(&queue_file)?;
    let mut damaged = intact.clone();
    // This byte belongs to the tags code of the eleventh entry.
    damaged[219] ^= 4;
    std::fs::write(&queue_file, damaged)?;
    group.start_replica(1).await?;
    group.until_replicated(0).await?;
    let slave = &group.replicas[1];
    slave.faults.make_unreadable(slave.first_log_file(), position);
    let verified = slave.verify().await?;
    assert!(verified.repaired > 0 && verified.unrepaired == 0 && verified.error.is_none(), "{verified:?}");
    assert!(std::fs::read(&queue_file)? == intact);
    group.stop().await
}

#[apply(simulated_test!)]
async fn a_master_that_cannot_repair_a_block_hands_over() -> TestResult<()> {
    let check = async |mode| {
        let group = Group::start(mode, 2, "").await?;
        let position = fill(&group).await?;
        let (master, successor) = (&group.replicas[0], &group.replicas[1]);
        master.faults.has_no_spare_blocks.store(true, Ordering::SeqCst);
        master.faults.make_unreadable(master.first_log_file(), position);
        assert_eq!(master.pull("orders", 5).await.code, response::SYSTEM_BUSY);
        let leads = async || successor.client.ha_status(&successor.address).await.is_ok_and(|status| status.master);
        until("the other replica leads", leads).await;
        assert_eq!(successor.consume("orders", 40).await, numbered(40));
        group.stop().await
    };
    tokio::try_join!(check(Mode::Controller), check(Mode::DLedger)).map(drop)
}
