//! The stores with an archive in `tests/fixtures/stores`, from format version 4 on. Each belongs to a lone broker.
//!
//! Messages were removed from them by purges and topic deletions, whose floors are partly in the archive's state and
//! partly still in the commit log.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::archive::{log_files, newest_log_file};
use crate::support::minio::Minio;
use crate::support::process::Process;
use crate::support::shell::{Shell, run_with_config};
use crate::support::store_fixtures::{assert_files_are_classified, copy_dir, versions, writer_program};
use crate::support::{DEADLINE, TestResult, broker_table, configuration, free_port};

/// Files are small, and a commit log file is deleted as soon as it is full.
const SETTINGS: &str = r#"
mappedFileSizeCommitLog = 16384
mappedFileSizeConsumeQueue = 400
mappedFileSizeTimerLog = 4096
maxHashSlotNum = 50
maxIndexNum = 100
fileReservedTime = 0
cleanResourceInterval = 100
deleteWhen = "00;01;02;03;04;05;06;07;08;09;10;11;12;13;14;15;16;17;18;19;20;21;22;23"
"#;

const THIS_BUILD: &str = env!("CARGO_BIN_EXE_mqcontainer");

/// The directory of the bucket's objects among the fixtures.
const BUCKET: &str = "bucket";

fn store_name(minio: Option<&Minio>) -> &'static str {
    if minio.is_some() { "with-bucket" } else { "with-directory" }
}

/// The directory and the configuration of a container with the broker `a`.
struct Site {
    dir: TempDir,
    config: PathBuf,
    shell: Shell,
}

impl Site {
    fn new(minio: Option<&Minio>) -> TestResult<Site> {
        let dir = tempfile::tempdir()?;
        let archive = minio.map(Minio::toml).unwrap_or_default();
        let tables = format!("{}{SETTINGS}{archive}", broker_table("a", free_port()));
        let namesrv = free_port();
        let config = dir.path().join("container.toml");
        fs::write(&config, configuration(dir.path(), free_port(), namesrv, &tables))?;
        Ok(Site { dir, config, shell: Shell::new(&format!("127.0.0.1:{namesrv}")) })
    }

    /// Returns a site with a copy of a version's store. If there is a bucket, it gets that version's objects.
    fn from_fixtures(version: &Path, minio: Option<&Minio>) -> TestResult<Site> {
        let site = Site::new(minio)?;
        copy_dir(&version.join(store_name(minio)), &site.store())?;
        if let Some(minio) = minio {
            let objects = minio.objects("")?;
            let mut pending = vec![version.join(BUCKET)];
            while let Some(path) = pending.pop() {
                if path.is_dir() {
                    pending.extend(fs::read_dir(path)?.map(|entry| entry.unwrap().path()));
                } else {
                    objects
                        .put(&path.strip_prefix(version.join(BUCKET))?.to_string_lossy(), fs::read(&path)?.into())?;
                }
            }
        }
        Ok(site)
    }

    fn store(&self) -> PathBuf {
        self.dir.path().join("a")
    }

    fn start(&self, program: &str) -> TestResult<Process> {
        let process =
            Process::start_until_banner(Command::new(program).args(["--log", "error", "-c"]).arg(&self.config))?.0;
        self.shell.ok("status --wait 60s");
        Ok(process)
    }

    /// Creates a topic whose messages do not expire, whatever the date is.
    fn create_topic(&self, name: &str) {
        self.shell.ok(&format!("topic create {name} --queues 1 --retention 36500d"));
    }

    /// Waits until all that was sent so far has left the commit log.
    fn expire_log(&self) {
        self.shell.ok(&format!("send filler {} --count 3", "x".repeat(6_000)));
        let start = newest_log_file(&self.store());
        let started = Instant::now();
        while log_files(&self.store()).first().is_none_or(|first| *first < start) {
            assert!(started.elapsed() < DEADLINE, "the commit log still starts before {start}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the messages of a topic as "offset:body".
    fn read(&self, topic: &str) -> Vec<String> {
        let describe = |message: &Value| format!("{}:{}", message["offset"], message["body"].as_str().unwrap());
        self.shell.json_lines(&format!("read {topic}")).iter().map(describe).collect()
    }

    fn write_history(&self) {
        for topic in ["kept", "purged", "deleted", "recreated", "purged-last", "deleted-last"] {
            self.create_topic(topic);
            self.shell.ok(&format!("send {topic} old --key first --count 2"));
        }
        self.expire_log();
        for line in ["topic purge purged", "topic delete deleted", "topic delete recreated"] {
            self.shell.ok(&format!("{line} --yes"));
        }
        self.create_topic("recreated");
        for topic in ["kept", "purged", "recreated"] {
            self.shell.ok(&format!("send {topic} new"));
        }
        self.expire_log();
        self.shell.ok("topic purge purged-last --yes");
        self.shell.ok("topic delete deleted-last --yes");
        self.create_topic("in-log");
        self.shell.ok("send in-log new");
        self.shell.await_messages("in-log", 1);
    }

    /// Checks the archived messages, and that new ones continue their queues and are archived too.
    fn assert_archive_continues(&self) {
        self.create_topic("deleted");
        let expected: [(&str, &[&str]); 4] = [
            ("kept", &["0:old", "1:old", "2:new", "3:later"]),
            ("purged", &["2:new", "3:later"]),
            ("recreated", &["0:new", "1:later"]),
            ("deleted", &["0:later"]),
        ];
        for (topic, messages) in expected {
            assert_eq!(self.read(topic), messages[..messages.len() - 1], "{topic}");
            self.shell.ok(&format!("send {topic} later"));
        }
        self.expire_log();
        for (topic, messages) in expected {
            assert_eq!(self.read(topic), messages, "{topic}");
        }
        assert_eq!(self.shell.ok("read kept --key first"), "old\nold\n");
    }

    /// Checks what was written after the last upload. A recovery from the archive need not have it.
    fn assert_last_changes_are_kept(&self) {
        self.create_topic("deleted-last");
        assert_eq!(self.read("in-log"), ["0:new"]);
        assert_eq!(self.read("purged-last"), [""; 0]);
        assert_eq!(self.read("deleted-last"), [""; 0]);
    }

    fn verify_archive(&self) {
        run_with_config(&self.config, "archive verify").ok();
    }
}

fn check_store_opens_intact(version: &Path, minio: Option<&Minio>) -> TestResult<()> {
    let site = Site::from_fixtures(version, minio)?;
    site.verify_archive();
    let process = site.start(THIS_BUILD)?;
    site.assert_last_changes_are_kept();
    site.assert_archive_continues();
    process.stop()?;

    // The records of the last changes have left the commit log by now.
    let process = site.start(THIS_BUILD)?;
    site.assert_last_changes_are_kept();
    process.stop()?;
    site.verify_archive();
    Ok(())
}

fn check_lost_store_is_recovered(version: &Path, minio: Option<&Minio>) -> TestResult<()> {
    let site = Site::from_fixtures(version, minio)?;
    fs::remove_dir_all(site.store())?;
    if minio.is_none() {
        copy_dir(&version.join(store_name(minio)).join("archive"), &site.store().join("archive"))?;
    }
    run_with_config(&site.config, "archive restore --yes").ok();
    let process = site.start(THIS_BUILD)?;
    site.assert_archive_continues();
    process.stop()?;
    site.verify_archive();
    Ok(())
}

/// Runs a check on each version, with a new bucket for each.
fn with_buckets(check: fn(&Path, Option<&Minio>) -> TestResult<()>) -> TestResult<()> {
    for version in versions(4) {
        let Some(minio) = Minio::start()? else { return Ok(()) };
        check(version.unpack()?.path(), Some(&minio))?;
    }
    Ok(())
}

#[test]
fn a_store_with_an_archive_directory_opens_intact() -> TestResult<()> {
    versions(4).iter().try_for_each(|version| check_store_opens_intact(version.unpack()?.path(), None))
}

#[test]
fn a_store_with_a_bucket_opens_intact() -> TestResult<()> {
    with_buckets(check_store_opens_intact)
}

#[test]
fn a_lost_store_is_recovered_from_its_archive_directory() -> TestResult<()> {
    versions(4).iter().try_for_each(|version| check_lost_store_is_recovered(version.unpack()?.path(), None))
}

#[test]
fn a_lost_store_is_recovered_from_its_bucket() -> TestResult<()> {
    with_buckets(check_lost_store_is_recovered)
}

/// Writes a store and its bucket, and saves them in the directory that `WRITE_STORES` names, if any.
fn write_store(minio: Option<&Minio>) -> TestResult<()> {
    let site = Site::new(minio)?;
    let process = site.start(&writer_program())?;
    site.write_history();
    assert_eq!(site.read("kept"), ["0:old", "1:old", "2:new"]);
    if minio.is_some() { process.kill() } else { process.stop() }?;
    assert_files_are_classified(&site.store());
    let Some(target) = std::env::var_os("WRITE_STORES").map(PathBuf::from) else { return Ok(()) };
    copy_dir(&site.store(), &target.join(store_name(minio)))?;
    let Some(minio) = minio else { return Ok(()) };
    let objects = minio.objects("")?;
    for entry in objects.list("")? {
        let path = target.join(BUCKET).join(&entry.name);
        fs::create_dir_all(path.parent().unwrap())?;
        fs::write(path, objects.get(&entry.name, 0..entry.len)?)?;
    }
    Ok(())
}

#[test]
fn this_release_writes_the_same_archives() -> TestResult<()> {
    write_store(None)?;
    Minio::start()?.map_or(Ok(()), |minio| write_store(Some(&minio)))
}
