//! Containers for the fixture stores, which are checked-in stores written by earlier releases. `Writer` is a child
//! process that writes such stores, and `Server` is an in-process container that opens them at a chosen date.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{Clock, Env};
use mqcontainer_observe::build_info::STORE_FORMAT;
use mqcontainer_protocol::record::{BodyCrc, records};
use tempfile::TempDir;

use super::users;
use crate::support::process::Process;
use crate::support::shell::run_with_config;
use crate::support::store_fixtures::{Version, assert_files_are_classified, copy_dir, writer_program};
use crate::support::{TestClient, TestContainer, TestResult, clock, configuration, free_port, light_queues, until};

/// The store directories of one format version.
const STORES: [&str; 7] = ["master", "slave", "n0", "n1", "n2", "controller", "replica"];

/// Broker settings for all stores. Files are only a few kilobytes long, so that there are several of each kind.
/// Messages never expire, and transactions are checked only in stores that are more than an hour old.
pub const SETTINGS: &str = r#"
mappedFileSizeCommitLog = 16384
mappedFileSizeConsumeQueue = 400
mappedFileSizeTimerLog = 4096
maxHashSlotNum = 50
maxIndexNum = 100
fileReservedTime = 1000000
messageDelayLevel = "1s 1000d"
slaveReadEnable = true
recallMessageEnable = true
flushConsumerOffsetInterval = 100
transactionTimeOut = "1h"
transactionCheckInterval = 200
transactionCheckMax = 100000
"#;

/// Returns the broker settings with which the stores of a format version were written.
fn settings(version: u32) -> String {
    match version {
        ..3 => SETTINGS.to_owned(),
        3..6 => [SETTINGS, light_queues::CONFIG_LINES, users::CONFIG_LINE].concat(),
        6.. => settings(5) + "enabledAppendPropCRC = true\n",
    }
}

/// A copy of the stores of one version, which a test may change.
pub struct StoreDirs {
    dir: TempDir,
    version: u32,
    /// When the stores were written, in milliseconds since 1970.
    written_at: i64,
}

impl StoreDirs {
    pub fn unpack(version: &Version) -> TestResult<StoreDirs> {
        println!("format version {}", version.number);
        let dir = version.unpack()?;
        let log = fs::read(dir.path().join("master/commitlog/00000000000000000000"))?;
        let first = records(&log, BodyCrc::Check).next().ok_or("the master's log is empty")??;
        Ok(StoreDirs { dir, version: version.number, written_at: first.store_timestamp.0 })
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Backs up the stores `names`, and restores them into an empty directory.
    pub fn back_up_and_restore(self, names: &[&'static str]) -> TestResult<StoreDirs> {
        let dir = tempfile::tempdir()?;
        let backup = self.dir.path().join("backup").display().to_string();
        let steps = [(&self.dir, format!("backup {backup} --local")), (&dir, format!("restore {backup} --new-group"))];
        for (dir, line) in steps {
            let (tables, _addresses) = config_tables(dir.path(), self.version, names);
            let config = dir.path().join("container.toml");
            fs::write(&config, configuration(dir.path(), free_port(), free_port(), &tables))?;
            run_with_config(&config, &line).ok();
        }
        Ok(StoreDirs { dir, ..self })
    }
}

/// Copies the stores that a [`Writer`] has left in `dir` to `target`.
pub fn save_fixtures(dir: &Path, target: &Path) -> TestResult<()> {
    for name in STORES {
        copy_dir(&dir.join(name), &target.join(name))?;
    }
    Ok(())
}

/// The client address of each store's broker, by store name.
type Addresses = BTreeMap<&'static str, String>;

/// Builds the configuration tables for the stores `names`, on free ports.
fn config_tables(dir: &Path, version: u32, names: &[&'static str]) -> (String, Addresses) {
    let settings = settings(version);
    // A port stays reserved until the process exits, so only the stores that are opened get one.
    let ports: BTreeMap<&str, u16> = names.iter().map(|name| (*name, free_port())).collect();
    let members = || ["n0", "n1", "n2"].map(|name| format!("{name}-127.0.0.1:{}", ports[name] + 1)).join(";");
    let controller = || format!("127.0.0.1:{}", ports["controller"]);
    let table = |name: &&str| {
        let (port, store) = (ports[*name], dir.join(name).display().to_string());
        let role = match *name {
            "controller" => {
                let controller = controller();
                return format!(
                    "[controller]\ncontrollerDLegerPeers = \"n0-{controller}\"\ncontrollerStorePath = \"{store}\"\n"
                );
            }
            "master" => "brokerName = \"pair\"\nbrokerRole = \"SYNC_MASTER\"\ninSyncReplicas = 1\n".to_owned(),
            "slave" => "brokerName = \"pair\"\nbrokerRole = \"SLAVE\"\nbrokerId = 1\n".to_owned(),
            "replica" => {
                let controller = controller();
                format!("brokerName = \"controlled\"\nenableControllerMode = true\ncontrollerAddr = \"{controller}\"\n")
            }
            _ => format!(
                "brokerName = \"group\"\nenableDLegerCommitLog = true\ndLegerSelfId = \"{name}\"\n\
                 dLegerPeers = \"{}\"\nraft.election_timeout_millis = [2500, 3500]\n",
                members()
            ),
        };
        format!("[[broker]]\n{role}listenPort = {port}\nstorePathRootDir = \"{store}\"\n{settings}")
    };
    let addresses = names.iter().map(|name| (*name, format!("127.0.0.1:{}", ports[name]))).collect();
    (names.iter().map(table).collect(), addresses)
}

/// A clock whose wall time differs from the test's by `offset_millis`.
struct OffsetClock {
    base: Arc<dyn Clock>,
    offset_millis: i64,
}

impl OffsetClock {
    fn starting_at(millis: i64) -> OffsetClock {
        let base = clock::current();
        OffsetClock { offset_millis: millis - base.now_millis(), base }
    }
}

impl Clock for OffsetClock {
    fn now_millis(&self) -> i64 {
        self.base.now_millis() + self.offset_millis
    }

    fn monotonic(&self) -> Duration {
        self.base.monotonic()
    }
}

/// A container of this build, with a NameServer.
pub struct Server {
    pub running: TestContainer,
    pub addresses: Addresses,
    version: u32,
    written_at: i64,
}

impl Server {
    /// Opens these stores as if `age` had passed since they were written. Waits for a master, if one is among them.
    pub async fn open(
        StoreDirs { dir, version, written_at }: StoreDirs,
        names: &[&'static str],
        age: Duration,
    ) -> TestResult<Server> {
        let (config_tables, addresses) = config_tables(dir.path(), version, names);
        let clock = Arc::new(OffsetClock::starting_at(written_at + i64::try_from(age.as_millis())?));
        let running = TestContainer::start_in(dir, &config_tables, |env| Env { clock, ..env }).await?;
        if !matches!(names, ["slave" | "controller"]) {
            let is_writable = |line: &str| line.starts_with("mqcontainer_broker_writable{") && line.ends_with(" 1");
            until("a broker accepts writes", || async {
                running.http_get("/metrics").await.is_ok_and(|(_, metrics)| metrics.lines().any(is_writable))
            })
            .await;
        }
        Ok(Server { running, addresses, version, written_at })
    }

    pub fn namesrv(&self) -> &str {
        &self.running.namesrv
    }

    pub async fn stop(self) -> StoreDirs {
        let dir = self.running.stop().await;
        for name in self.addresses.keys().filter(|name| **name != "controller") {
            assert_files_are_classified(&dir.path().join(name));
        }
        StoreDirs { dir, version: self.version, written_at: self.written_at }
    }
}

/// A process of [`writer_program`] that writes all stores and runs a NameServer.
pub struct Writer {
    process: Process,
    admin: String,
    pub namesrv: String,
    pub addresses: Addresses,
}

impl Writer {
    pub fn start(dir: &Path) -> TestResult<Writer> {
        let (config_tables, addresses) = config_tables(dir, STORE_FORMAT, &STORES);
        let (admin, namesrv) = (free_port(), free_port());
        let file = dir.join("container.toml");
        fs::write(&file, configuration(dir, admin, namesrv, &config_tables))?;
        let (process, _banner) =
            Process::start_until_banner(Command::new(writer_program()).args(["--log", "warn", "-c"]).arg(&file))?;
        let [admin, namesrv] = [admin, namesrv].map(|port| format!("127.0.0.1:{port}"));
        Ok(Writer { process, admin, namesrv, addresses })
    }

    /// Shuts down the slave and the broker in Controller mode gracefully, and then kills the process, which still
    /// runs the other brokers and the Controller.
    pub async fn stop_and_kill(self, client: &TestClient) -> TestResult<()> {
        for (broker_name, id) in [("pair", 1), ("controlled", 0)] {
            let response = client.remove_broker_id(&self.admin, broker_name, id).await?;
            assert_eq!(response.code, 0, "{:?}", response.remark);
        }
        self.process.kill()
    }
}
