//! Other users of the machine cannot read the files of a container.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::file_modes::{modes, open_to_others};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port};

#[apply(simulated_test!)]
async fn new_and_existing_data_is_closed_to_others_but_not_to_the_group() -> TestResult<()> {
    let (dir, port) = (tempfile::tempdir()?, free_port());
    let tables = format!(
        "{}storePathCommitLog = '{dir}/log'\n\
         [controller]\ncontrollerDLegerPeers = 'n0-127.0.0.1:{}'\ncontrollerStorePath = '{dir}/controller'\n\
         [security]\naudit.file = '{dir}/audit.log'\n",
        broker_table("a", port),
        free_port(),
        dir = dir.path().display()
    );
    let (broker, client) = (format!("127.0.0.1:{port}"), TestClient::new());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    client.send(&broker, "t", "salary").await?;
    let dir = running.stop().await;
    for name in ["a/consumequeue/t", "log", "controller/controller-n0", "kvConfig.json.lock", "audit.log"] {
        assert!(dir.path().join(name).exists(), "{name}");
    }
    assert_eq!(open_to_others(dir.path()), [] as [&Path; 0]);

    let foreign = dir.path().join("notes");
    fs::write(&foreign, "")?;
    for (path, _) in modes(dir.path()) {
        fs::set_permissions(&path, Permissions::from_mode(if path.is_dir() { 0o775 } else { 0o664 }))?;
    }
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    assert_eq!(TestClient::new().pull_all(&broker, "t", 1).await?, ["salary"]);
    let dir = running.stop().await;
    assert_eq!(open_to_others(dir.path()), [foreign]);
    assert!(modes(&dir.path().join("log")).iter().any(|(_, mode)| *mode == 0o660));
    Ok(())
}
