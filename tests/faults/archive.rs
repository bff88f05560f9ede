//! The archive under kills and lost disks, with real processes and MinIO.

use std::collections::BTreeSet;
use std::process::Command;

use mqcontainer_env::ObjectStore;

use crate::site::{BROKER_NAMES, Site};
use crate::support::archive::{
    EXPIRING_LOG, expire_replicated_log, fill_file, log_files, newest_log_file, until_log_starts_at,
};
use crate::support::minio::Minio;
use crate::support::process::Process;
use crate::support::shell::Shell;
use crate::support::{TestClient, TestResult, broker_table, configuration, free_port, until};

/// Makes everything that was sent so far leave the commit log of every replica.
pub async fn expire_logs(site: &Site) {
    let client = site.client();
    for name in BROKER_NAMES {
        let paths =
            (0..3).flat_map(|node| std::fs::read_dir(site.disk(node)).unwrap()).map(|entry| entry.unwrap().path());
        let stores = Vec::from_iter(paths.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with(name)));
        expire_replicated_log(&client, &site.namesrvs[0], name, &stores).await;
    }
}

/// Replaces each node's disk in turn, so that no replica that has ever had the first messages in its log remains.
async fn history_survives_the_loss_of_every_disk(archive: &str) -> TestResult<()> {
    let mut site = Site::new()?;
    site.add_settings(EXPIRING_LOG, archive);
    site.start();
    site.change("topic create t --queues 1 --retention 30d");
    site.change("topic create filler --queues 1");
    let mut acknowledged = BTreeSet::new();
    for (node, phase) in [(2, "first"), (1, "second"), (0, "third")] {
        let load = site.start_load(0, phase);
        load.advance().await;
        acknowledged.extend(load.stop().await);
        expire_logs(&site).await;
        site.lose_disk(node)?;
        if node == 0 {
            // The configured master must be told to copy its slave.
            std::fs::create_dir_all(site.disk(0).join("pair"))?;
            std::fs::write(site.disk(0).join("pair/give-way"), "")?;
        }
        site.cluster.start();
        site.forget_lost_replica().await;
        site.await_health();
        site.assert_readable(&acknowledged);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_archive_directories_survive_the_loss_of_every_disk_in_every_ha_mode() -> TestResult<()> {
    history_survives_the_loss_of_every_disk("").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_bucket_survives_the_loss_of_every_disk_in_every_ha_mode() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    history_survives_the_loss_of_every_disk(&(minio.toml() + "read_timeout = \"60s\"\n")).await
}

/// Returns the data objects whose upload has no manifest.
fn unfinished_objects(objects: &dyn ObjectStore) -> Vec<String> {
    let data = objects.list("data").unwrap();
    let manifests = objects.list("manifests").unwrap();
    let upload_of = |name: &str| name.rsplit('/').next().unwrap().rsplit_once('-').unwrap().0.to_owned();
    let is_finished = |name: &String| manifests.iter().any(|manifest| manifest.name.ends_with(&upload_of(name)));
    data.into_iter().map(|entry| entry.name).filter(|name| !is_finished(name)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_during_uploads_lose_nothing_and_leave_no_objects() -> TestResult<()> {
    // Each retention has an object of its own, which makes an upload long enough to be interrupted.
    const TOPICS: usize = 24;
    const ROUNDS_MAX: usize = 40;
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let objects = minio.objects("DefaultCluster/a")?;
    let dir = tempfile::tempdir()?;
    let [port, admin, namesrv] = [(); 3].map(|()| free_port());
    let tables = format!("{}{EXPIRING_LOG}{}read_timeout = \"60s\"\n", broker_table("a", port), minio.toml());
    let config = dir.path().join("container.toml");
    std::fs::write(&config, configuration(dir.path(), admin, namesrv, &tables))?;
    let start =
        || Process::start(Command::new(env!("CARGO_BIN_EXE_mqcontainer")).args(["--log", "error", "-c"]).arg(&config));
    let address = format!("127.0.0.1:{port}");
    let store = dir.path().join("a");

    let mut process = start()?;
    let shell = Shell::new(&format!("127.0.0.1:{namesrv}"));
    shell.ok("status --wait 60s");
    for topic in 1..=TOPICS {
        shell.ok(&format!("topic create t{topic} --queues 1 --retention {topic}d"));
    }
    let mut bodies = Vec::new();
    let mut interrupted = 0;
    while interrupted < 3 {
        assert!(bodies.len() < ROUNDS_MAX, "only {interrupted} kills have interrupted an upload");
        let client = TestClient::new();
        bodies.push(bodies.len().to_string());
        for topic in 1..=TOPICS {
            client.send(&address, &format!("t{topic}"), bodies.last().unwrap()).await?;
        }
        let file = newest_log_file(&store);
        fill_file(&client, &address).await;
        until("the upload has begun", || async { !objects.list(&format!("data/{file:020}")).unwrap().is_empty() })
            .await;
        process.kill()?;
        if !unfinished_objects(&*objects).is_empty() {
            interrupted += 1;
            assert!(log_files(&store).contains(&file), "a file is deleted before its upload is complete");
        }
        process = start()?;
        until_log_starts_at(&store, newest_log_file(&store)).await;
    }
    let client = TestClient::new();
    for topic in 1..=TOPICS {
        assert_eq!(client.pull_all(&address, &format!("t{topic}"), bodies.len()).await?, bodies);
    }
    assert_eq!(unfinished_objects(&*objects), [""; 0]);
    process.stop()
}
