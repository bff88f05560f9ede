//! The pre-online phase of a group with `enableSlaveActingMaster` whose master and slave share a container.
//!
//! In this phase, a starting broker catches up with the other members of its group and is not yet registered with a
//! NameServer.

use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, until};

/// The master and the slave depend on each other to complete the pre-online phase. The container starts them
/// concurrently, so either may be first. Both must complete the phase and then register.
#[apply(simulated_test!)]
async fn a_group_in_one_container_completes_pre_online_and_registers() -> TestResult<()> {
    let (master, slave) = (free_port(), free_port());
    let dir = tempfile::tempdir()?;
    let acting_master_settings = "enableSlaveActingMaster = true\ntotalReplicas = 2\n";
    let store = dir.path().join("a-1").display().to_string();
    let tables = broker_table("a", master)
        + acting_master_settings
        + &broker_table("a", slave)
        + acting_master_settings
        + &format!("brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\nstorePathRootDir = \"{store}\"\n");
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    until("both brokers are serving", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
    let peer = TestClient::new();
    until("both brokers are registered", || async {
        let route = peer.route_data(&running.namesrv, "TBW102").await;
        route.is_ok_and(|route| route.broker_datas.first().is_some_and(|group| group.broker_addrs.len() == 2))
    })
    .await;
    running.stop().await;
    Ok(())
}
