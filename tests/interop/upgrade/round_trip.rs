//! A rolling upgrade, the way back and a second upgrade, under load and with an archive in a bucket.
//!
//! After each container's restart, all messages so far leave every commit log and are then read from the archive. Each
//! release therefore reads what the other has archived, and copies the pending work that the other has written.

use std::collections::BTreeSet;
use std::path::Path;

use super::newer_program;
use crate::server::skip_with_java_peer;
use crate::support::archive::{EXPIRING_LOG, expire_replicated_log, newest_log_file};
use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::consumer::Consumer;
use crate::support::load::Load;
use crate::support::minio::Minio;
use crate::support::pending_work::{commit_offset, committed_offset, open_transaction, send_timer};
use crate::support::{TestClient, TestResult, last_release, until, zero_window};

const HOUR_SECONDS: u32 = 3_600;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_one_master_is_upgraded_and_goes_back() -> TestResult<()> {
    upgrade_and_go_back(Mode::MasterSlave, 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_master_and_its_slave_are_upgraded_and_go_back() -> TestResult<()> {
    upgrade_and_go_back(Mode::MasterSlave, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_dledger_group_is_upgraded_and_goes_back() -> TestResult<()> {
    upgrade_and_go_back(Mode::Dledger, 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_controllers_and_their_brokers_are_upgraded_and_go_back() -> TestResult<()> {
    upgrade_and_go_back(Mode::Controller, 3).await
}

async fn upgrade_and_go_back(mode: Mode, host_count: usize) -> TestResult<()> {
    if skip_with_java_peer() {
        return Ok(());
    }
    let older_program = last_release::program();
    let newer_program = newer_program();
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let archive = minio.toml() + "read_timeout = \"60s\"\n";
    let older = Release { program: older_program, archive: &archive };
    let newer = Release { program: &newer_program, archive: &archive };
    // With the default, the newer release would upload parts of a commit log file only after an hour.
    let early_uploads = format!("{archive}upload_within = \"1s\"\n");

    let mut scenario = Scenario::start(mode, host_count, older).await?;
    scenario.roll_out("upgrade", Release { archive: &early_uploads, ..newer }).await?;
    scenario.await_upload_from_current_file(&minio).await?;
    scenario.roll_out("way back", older).await?;
    scenario.roll_out("second upgrade", newer).await
}

/// Half of the tests use each flush type.
fn uses_sync_flush(mode: Mode, host_count: usize) -> bool {
    mode == Mode::Dledger || host_count == 1
}

/// What a container runs.
#[derive(Clone, Copy)]
struct Release<'a> {
    program: &'a Path,
    /// The table `[archive]`.
    archive: &'a str,
}

impl Release<'_> {
    fn start_on(self, host: &mut Host) {
        host.file.remove("archive");
        host.file.edit(self.archive);
        host.start_release(self.program);
    }
}

/// A cluster, and what it must still have after each restart.
struct Scenario {
    mode: Mode,
    cluster: Cluster,
    client: TestClient,
    /// The bodies that the topic `t` must have.
    bodies: BTreeSet<String>,
    /// The consumer offset of the group `g`.
    offset: i64,
}

impl Scenario {
    /// Starts a cluster with archived messages, a timer, an open transaction and a popped message in flight.
    async fn start(mode: Mode, host_count: usize, release: Release<'_>) -> TestResult<Scenario> {
        let flush = if uses_sync_flush(mode, host_count) { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        // A transaction must stay open however long the test takes.
        let settings = format!("[defaults]\n{EXPIRING_LOG}transactionCheckMax = 1000\nflushDiskType = '{flush}'\n");
        let builder = Cluster::builder(mode).hosts(host_count).release(release.program).ordinary_files();
        let cluster = builder.settings(&settings).settings(release.archive).start();
        for topic in ["t --retention 30d", "purged --retention 30d", "filler"] {
            cluster.shell().ok(&format!("topic create {topic} --queues 1"));
        }
        cluster.shell().ok("group create g");
        cluster.shell().ok("group create poppers");
        let mut scenario = Scenario { mode, cluster, client: TestClient::new(), bodies: BTreeSet::new(), offset: 0 };
        let load = scenario.start_load(0, "start".to_owned()).await;
        scenario.bodies.extend(load.stop().await);
        let master = scenario.master();
        send_timer(&scenario.client, &master, "distant", HOUR_SECONDS).await?;
        open_transaction(&scenario.client, &master).await?;
        assert_eq!(Consumer::new(&master, "poppers").pop("t", 1, HOUR_SECONDS * 1_000).await.len(), 1);
        scenario.expire_log().await;
        Ok(scenario)
    }

    /// Follows "Upgrade one host at a time" in `docs/operations/upgrades.md`, with the slaves first.
    async fn roll_out(&mut self, name: &str, release: Release<'_>) -> TestResult<()> {
        self.advance_offset().await?;
        self.purge_archived_message().await?;
        for host in (0..self.cluster.hosts.len()).rev() {
            let step = format!("{name} of container {host}");
            println!("{step}");
            if release.program == last_release::program() {
                self.leave_zero_window(&self.cluster.hosts[host]).await;
            }
            self.restart_under_load(host, release, step).await?;
            self.assert_nothing_is_lost().await?;
        }
        Ok(())
    }

    /// With `SYNC_FLUSH`, leaves zeros ahead of the host's commit log, for the older release to find.
    async fn leave_zero_window(&self, host: &Host) {
        if uses_sync_flush(self.mode, self.cluster.hosts.len()) {
            let master = self.master();
            let send = async |body: &str| {
                self.client.send(&master, "filler", body).await.unwrap();
            };
            zero_window::send_until_exists(&host.store("a"), send).await;
        }
    }

    async fn restart_under_load(&mut self, host: usize, release: Release<'_>, step: String) -> TestResult<()> {
        // This timer becomes due during or soon after the restart.
        let timer = format!("timer of the {step}");
        send_timer(&self.client, &self.master(), &timer, 2).await?;
        self.bodies.insert(timer);
        // The load gets its routes from a container that keeps running, if there is one.
        let load = self.start_load((host + 1) % self.cluster.hosts.len(), step).await;
        self.cluster.hosts[host].stop();
        if self.mode != Mode::MasterSlave {
            load.advance().await;
        }
        release.start_on(&mut self.cluster.hosts[host]);
        self.cluster.await_ready(self.cluster.hosts.len());
        load.advance().await;
        self.bodies.extend(load.stop().await);
        Ok(())
    }

    async fn assert_nothing_is_lost(&self) -> TestResult<()> {
        self.expire_log().await;
        let shell = self.cluster.shell();
        until("every acknowledged message and due timer is readable", || async {
            let read = shell.run("read t");
            let found = BTreeSet::from_iter(read.stdout.lines());
            let missing = self.bodies.iter().find(|body| !found.contains(body.as_str()));
            missing.inspect(|body| println!("missing: {body} {}", read.stderr)).is_none()
        })
        .await;
        shell.json_when("broker list", |brokers| {
            ["timers", "transactions", "in_flight"].iter().all(|kind| brokers[0]["pending"][kind] == 1)
        });
        assert_eq!(shell.ok("read purged"), "");
        assert_eq!(committed_offset(&self.client, &self.master()).await?, self.offset);
        Ok(())
    }

    /// Commits another consumer offset, and waits for its asynchronous replication.
    async fn advance_offset(&mut self) -> TestResult<()> {
        self.offset += 1;
        commit_offset(&self.client, &self.master(), self.offset).await?;
        for host in &self.cluster.hosts {
            let has_offset =
                || async { committed_offset(&self.client, &host.broker("a")).await.ok() == Some(self.offset) };
            until(&format!("{} has the consumer offset", host.broker("a")), has_offset).await;
        }
        Ok(())
    }

    /// The purged message stays in an object that it shares with `t`, so each release must know that it is hidden.
    async fn purge_archived_message(&self) -> TestResult<()> {
        self.client.send(&self.master(), "purged", "purged").await?;
        self.expire_log().await;
        self.cluster.shell().ok("topic purge purged --yes");
        Ok(())
    }

    /// Leaves an upload of a part of the current commit log file in the bucket, for the older release to find.
    async fn await_upload_from_current_file(&mut self, minio: &Minio) -> TestResult<()> {
        let load = self.start_load(0, "early upload".to_owned()).await;
        self.bodies.extend(load.stop().await);
        let objects = minio.objects("DefaultCluster/a")?;
        let prefix =
            format!("manifests/{:020}", newest_log_file(&self.cluster.hosts[self.cluster.master()].store("a")));
        until("the bucket has a part of the current file", || async {
            objects.list("manifests").unwrap().iter().any(|manifest| manifest.name >= prefix)
        })
        .await;
        Ok(())
    }

    /// Starts a load with the routes of the container `host`, and waits for its first acknowledgements.
    async fn start_load(&self, host: usize, phase: String) -> Load {
        let load = Load::start_with(&self.cluster.hosts[host].namesrv(), phase.leak(), &["a"], TestClient::new);
        load.advance().await;
        load
    }

    async fn expire_log(&self) {
        let stores = Vec::from_iter(self.cluster.hosts.iter().map(|host| host.store("a")));
        expire_replicated_log(&self.client, &self.cluster.hosts[0].namesrv(), "a", &stores).await;
    }

    /// Returns the master's address.
    fn master(&self) -> String {
        self.cluster.hosts[self.cluster.master()].broker("a")
    }
}
