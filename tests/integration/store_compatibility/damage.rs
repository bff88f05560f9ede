//! The store `damaged`, from format version 6 on. Its lone broker has quarantined a message, has found a damaged record,
//! and was stopped in maintenance.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{contents, server};
use crate::support::process::{Process, isolated};
use crate::support::shell::Shell;
use crate::support::store_fixtures::{assert_files_are_classified, copy_dir, versions, writer_program};
use crate::support::{TestClient, TestResult, broker_table, configuration, free_port, paths};

/// The name of the broker and of its store's directory.
const NAME: &str = "damaged";

const SETTINGS: &str = r#"
enabledAppendPropCRC = true
flushDiskType = "SYNC_FLUSH"
syncFlushTimeout = "10m"
[container.masters]
route_wait = 0
"#;

/// The exit code of a command that finds unrepaired damage.
const UNHEALTHY: i32 = 5;

/// The directory and the configuration of the broker's container.
struct Site {
    dir: TempDir,
    config: PathBuf,
    admin_port: u16,
    namesrv: String,
    shell: Shell,
}

impl Site {
    fn new(dir: TempDir) -> TestResult<Site> {
        let admin_port = free_port();
        let namesrv_port = free_port();
        let tables = format!("{}{}{SETTINGS}", broker_table(NAME, free_port()), server::SETTINGS);
        let config = dir.path().join("container.toml");
        fs::write(&config, configuration(dir.path(), admin_port, namesrv_port, &tables))?;
        let namesrv = format!("127.0.0.1:{namesrv_port}");
        Ok(Site { dir, config, admin_port, shell: Shell::new(&namesrv), namesrv })
    }

    fn store(&self) -> PathBuf {
        self.dir.path().join(NAME)
    }

    async fn start(&self, program: &str) -> TestResult<Process> {
        let process = Process::start(isolated(program).args(["--log", "error", "-c"]).arg(&self.config))?;
        contents::leader(&TestClient::new(), &self.namesrv, NAME).await?;
        Ok(process)
    }

    /// Overwrites the first occurrence of `text` in the commit log with copies of `byte`.
    fn overwrite(&self, text: &str, byte: u8) -> TestResult<()> {
        let path = self.store().join("commitlog/00000000000000000000");
        let mut log = fs::read(&path)?;
        let start = log.windows(text.len()).position(|part| part == text.as_bytes()).ok_or("the log lacks the text")?;
        log[start..][..text.len()].fill(byte);
        Ok(fs::write(path, log)?)
    }

    /// Leaves the store as after a power failure before its first checkpoint, with a hole in place of `lost_body`.
    fn simulate_power_failure(&self, lost_body: &str) -> TestResult<()> {
        fs::remove_file(self.store().join("checkpoint"))?;
        fs::write(self.store().join("abort"), "1\nthe id of an earlier boot")?;
        self.overwrite(lost_body, 0)
    }

    async fn write_history(&self, program: &str) -> TestResult<()> {
        let process = self.start(program).await?;
        self.shell.ok("topic create t --queues 1");
        let several_sectors = "x".repeat(2_048);
        for body in ["first", &several_sectors, "quarantined"] {
            self.shell.ok(&format!("send t {body}"));
        }
        process.stop()?;
        self.simulate_power_failure(&several_sectors)?;

        let process = self.start(program).await?;
        for body in ["second", "third", "last"] {
            self.shell.ok(&format!("send t {body} --key key-of-{body}"));
        }
        process.stop()?;
        self.overwrite("key-of-second", b'?')?;

        let process = self.start(program).await?;
        self.shell.run(&format!("broker verify {NAME}")).expect(UNHEALTHY, "");
        self.shell.ok(&format!("maintenance on --yes --container 127.0.0.1:{}", self.admin_port));
        process.stop()
    }

    async fn assert_history_is_kept(&self) -> TestResult<()> {
        // A changed key counts as damage only if the store still knows which records have a checksum.
        self.overwrite("key-of-third", b'?')?;
        let process = self.start(paths::program()).await?;
        // No message has been read yet, so these findings come from the store's files.
        let status = self.shell.run("status").expect(UNHEALTHY, "");
        for finding in ["has 1 damaged range", "has quarantined 1 message", "is in maintenance"] {
            assert!(status.contains(finding), "{finding:?} is missing from:\n{status}");
        }
        assert_eq!(self.shell.ok("read t"), "first\nlast\n");
        process.stop()?;
        assert_files_are_classified(&self.store());
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn findings_checksums_and_maintenance_are_kept() -> TestResult<()> {
    for version in versions(6) {
        Site::new(version.unpack()?)?.assert_history_is_kept().await?;
    }
    Ok(())
}

/// Writes the store, and saves it in the directory that `WRITE_STORES` names, if any.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn this_release_writes_the_same_findings() -> TestResult<()> {
    let site = Site::new(tempfile::tempdir()?)?;
    site.write_history(&writer_program()).await?;
    if let Some(target) = std::env::var_os("WRITE_STORES") {
        copy_dir(&site.store(), &Path::new(&target).join(NAME))?;
    }
    site.assert_history_is_kept().await
}
