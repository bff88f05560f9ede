//! `backup` and `restore` for the brokers of one container: what they keep, refuse and leave behind.

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{FAILED, INCOMPLETE, UNHEALTHY};
use crate::support::process::Process;
use crate::support::shell::{Exited, Shell, run_with_config};
use crate::support::{TestClient, TestResult, broker_table, configuration, free_port, until};

const FIRST_LOG_FILE: &str = "commitlog/00000000000000000000";
/// The directory of the master in the backup `saved`.
const SAVED_MASTER: &str = "saved/DefaultCluster_a_0";
const EPOCH_FILE: &str = "epochFileCheckpoint";
/// One epoch that begins at offset 0. A checksum of 0 is not compared.
const ONE_EPOCH: &str = "1\n0\n7-0\n";
const SLAVE: &str = "brokerRole = \"SLAVE\"\nbrokerId = 1\nstorePathRootDir = \"slave\"\nslaveReadEnable = true\n";

/// A directory with a configuration, whose first broker is the master `a`. Relative paths start there.
struct Host {
    dir: TempDir,
    config: PathBuf,
    shell: Shell,
    master: String,
}

impl Host {
    /// `settings` follow the master's table.
    fn new(settings: &str) -> TestResult<Host> {
        let dir = tempfile::tempdir()?;
        let [admin, namesrv, port] = [(); 3].map(|()| free_port());
        let config = dir.path().join("container.toml");
        let tables = format!("{}{settings}", broker_table("a", port));
        fs::write(&config, configuration(dir.path(), admin, namesrv, &tables))?;
        Ok(Host {
            dir,
            config,
            shell: Shell::new(&format!("127.0.0.1:{namesrv}")),
            master: format!("127.0.0.1:{port}"),
        })
    }

    /// Returns a host whose stopped master has the message "one" in the backup `saved`, and also "two" in its store.
    fn with_backup(settings: &str) -> TestResult<Host> {
        let host = Host::new(settings)?;
        let process = host.start()?;
        host.shell.ok("topic create t --queues 1");
        host.shell.ok("send t one");
        host.shell.ok("user create shipping");
        host.run("backup saved").ok();
        host.shell.ok("send t two");
        process.stop()?;
        Ok(host)
    }

    fn start_without_waiting(&self) -> TestResult<Process> {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["--log", "error", "-c"]).arg(&self.config).current_dir(self.dir.path());
        Ok(Process::start_until_banner(&mut command)?.0)
    }

    fn start(&self) -> TestResult<Process> {
        let process = self.start_without_waiting()?;
        self.shell.ok("status --wait 60s");
        Ok(process)
    }

    fn run(&self, line: &str) -> Exited {
        run_with_config(&self.config, line)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn manifest(&self, backup: &str) -> TestResult<Value> {
        Ok(serde_json::from_slice(&fs::read(self.path(backup).join("backup.json"))?)?)
    }

    /// Makes the master's store claim that its log was flushed up to `offset`.
    fn set_durable_offset(&self, offset: u64) -> TestResult<()> {
        let offset = offset.to_be_bytes();
        Ok(fs::write(self.path("a/durable"), [&offset[..], &crc32fast::hash(&offset).to_be_bytes()].concat())?)
    }

    /// Starts the brokers, and returns the bodies in the topic `t`.
    fn messages(&self) -> TestResult<String> {
        let process = self.start()?;
        let bodies = self.shell.ok("read t");
        process.stop()?;
        Ok(bodies)
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn assert_private(path: &Path) {
    assert_eq!(mode(path), if path.is_dir() { 0o700 } else { 0o600 }, "{path:?}");
    fs::read_dir(path).into_iter().flatten().for_each(|entry| assert_private(&entry.unwrap().path()));
}

fn flip_a_bit(path: &Path, index: usize) {
    let mut content = fs::read(path).unwrap();
    content[index] ^= 1;
    fs::write(path, content).unwrap();
}

#[test]
fn a_restore_asks_first_and_keeps_the_data_that_it_replaces() -> TestResult<()> {
    let host = Host::with_backup("storePathCommitLog = \"other-disk/log\"\n")?;
    assert_private(&host.path("saved"));
    host.run("backup saved").expect(FAILED, "exists");
    host.run("backup a/inside").expect(FAILED, "inside the store");
    host.run("backup other --broker b").expect(FAILED, "no broker b, only a/0");
    host.run("restore saved").expect(FAILED, "add --yes");
    let dry_run = host.run("restore saved --dry-run").ok();
    assert!(dry_run.starts_with("Would restore") && dry_run.contains("would be set aside"), "{dry_run}");
    let process = host.start()?;
    host.run("restore saved --yes").expect(FAILED, "stop a/0 first");
    assert_eq!(host.shell.ok("read t"), "one\ntwo\n");
    process.stop()?;

    fs::write(host.path("a/notes"), "")?;
    let report: Value = serde_json::from_str(&host.run("restore saved --yes --json").ok())?;
    assert!(host.path("a/notes").exists());
    assert_eq!(mode(&host.path("a/config/users.json")), 0o600);
    assert_eq!(host.messages()?, "one\n");
    assert!(fs::read_to_string(host.path("a/slaves"))?.starts_with("restored"));

    // The restore can be undone.
    host.run(&format!("backup replaced --store {}", report["stores"][0]["set_aside"].as_str().unwrap())).ok();
    host.run("restore replaced --yes").ok();
    assert_eq!(host.messages()?, "one\ntwo\n");
    Ok(())
}

#[test]
fn a_damaged_or_unsuitable_backup_changes_nothing() -> TestResult<()> {
    let host = Host::with_backup("")?;
    let assert_refused = |text: &str| {
        host.run("backup saved --verify").expect(FAILED, text);
        host.run("restore saved --yes").expect(FAILED, text);
    };
    for name in [FIRST_LOG_FILE, "config/topics.json"] {
        let path = host.path(SAVED_MASTER).join(name);
        let content = fs::read(&path)?;
        flip_a_bit(&path, 20);
        assert_refused("has the wrong checksum");
        fs::write(&path, &content[1..])?;
        assert_refused("bytes instead of");
        fs::remove_file(&path)?;
        assert_refused("is missing");
        fs::write(&path, content)?;
    }
    let manifest = fs::read_to_string(host.path("saved/backup.json"))?;
    let edits = [("config/topics.json", "../topics.json", "outside"), ("\"format\": 1", "\"format\": 3", "or later")];
    for (old, new, text) in edits {
        fs::write(host.path("saved/backup.json"), manifest.replace(old, new))?;
        assert_refused(text);
    }
    let mut lacks_a_file: Value = serde_json::from_str(&manifest)?;
    lacks_a_file["stores"][0]["files"].as_array_mut().unwrap().retain(|file| file["name"] != FIRST_LOG_FILE);
    fs::write(host.path("saved/backup.json"), lacks_a_file.to_string())?;
    assert_refused("does not list all files");
    fs::remove_file(host.path("saved/backup.json"))?;
    assert_refused("not a complete backup");
    fs::write(host.path("saved/backup.json"), manifest)?;
    host.run("backup saved --verify").ok();

    let config = fs::read_to_string(&host.config)?;
    for (old, new, text) in [("16MiB", "32MiB", "mappedFileSizeCommitLog"), ("\"a\"", "\"b\"", "no store of b")] {
        fs::write(host.path("changed.toml"), config.replace(old, new))?;
        run_with_config(&host.path("changed.toml"), "restore saved --yes").expect(FAILED, text);
    }
    assert_eq!(host.messages()?, "one\ntwo\n");
    Ok(())
}

#[test]
fn an_interrupted_restore_blocks_the_store_until_it_is_repeated() -> TestResult<()> {
    let host = Host::with_backup("")?;
    // This makes the restore fail after it has moved the old data and copied the log.
    fs::create_dir(host.path("a/durable.new"))?;
    host.run("restore saved --yes").expect(FAILED, "durable");
    host.run("check").expect(1, "a restore has not finished");
    host.run("run").expect(FAILED, "a restore has not finished");
    host.run("backup other").expect(FAILED, "a restore has not finished");
    host.run("restore --in-place --yes").expect(FAILED, "a restore has not finished");

    fs::remove_dir(host.path("a/durable.new"))?;
    host.run("restore saved").ok();
    assert_eq!(fs::read_dir(host.path("a/set-aside"))?.count(), 1, "only the old data is quarantined");
    assert_eq!(host.messages()?, "one\n");
    Ok(())
}

#[test]
fn a_killed_backup_has_no_name_and_the_next_one_replaces_it() -> TestResult<()> {
    let host = Host::new(&(broker_table("a", free_port()) + SLAVE))?;
    let process = host.start()?;
    host.shell.ok("send t one");
    // This NameServer never responds, so the backup stops before it finishes the slave.
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let line = format!("backup {} -c {}", host.path("saved").display(), host.config.display());
    let mut command = Shell::new(&silent.local_addr()?.to_string()).command(&line);
    let mut backup = command.current_dir(host.dir.path()).spawn()?;
    let _connection = silent.accept()?;
    host.run("backup saved").expect(FAILED, "another backup is writing");
    backup.kill()?;
    backup.wait()?;
    assert!(!host.path("saved").exists());
    host.run("restore saved.unfinished-backup --dry-run").expect(FAILED, "not a complete backup");

    host.run("backup saved --timeout 60s").ok();
    assert!(!host.path("saved.unfinished-backup").exists());
    host.run("backup saved --verify").ok();
    process.stop()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_a_replica_that_is_behind_is_reported_as_incomplete() -> TestResult<()> {
    let host = Host::new(&(broker_table("a", free_port()) + SLAVE))?;
    let process = host.start()?;
    host.shell.ok("send t one");
    host.run("backup current --broker a/1 --timeout 60s").ok();
    process.stop()?;
    host.run("backup unchecked --broker a/1").expect(INCOMPLETE, "the master could not be asked");
    host.run("backup accepted --broker a/1 --local").ok();

    // Only the master runs.
    let config = fs::read_to_string(&host.config)?;
    fs::write(host.path("pair.toml"), &config)?;
    fs::write(&host.config, config.rsplit_once("[[broker]]").unwrap().0)?;
    let process = host.start()?;
    host.shell.ok("send t two");
    run_with_config(&host.path("pair.toml"), "backup behind --broker a/1 --timeout 60s")
        .expect(INCOMPLETE, "lacks the newest");
    process.stop()?;
    host.run("restore behind --yes").expect(INCOMPLETE, "lacks the newest");
    assert_eq!(host.messages()?, "one\n");
    Ok(())
}

#[test]
fn a_restored_master_fetches_newer_messages_from_its_slave() -> TestResult<()> {
    let host = Host::with_backup(&format!("brokerRole = \"SYNC_MASTER\"\n{}{SLAVE}", broker_table("a", free_port())))?;
    fs::remove_dir_all(host.path("a"))?;
    host.run("restore saved --broker a/0").ok();
    assert_eq!(host.messages()?, "one\ntwo\n");
    Ok(())
}

#[test]
fn a_log_that_both_brokers_gave_up_is_restored_from_the_quarantine() -> TestResult<()> {
    let host = Host::with_backup(&(broker_table("a", free_port()) + SLAVE))?;
    ["a/give-way", "slave/give-way"].into_iter().try_for_each(|name| fs::write(host.path(name), ""))?;
    host.run("backup other").expect(FAILED, "about to get its log");
    // Both brokers move their logs to the quarantine, and then wait for each other.
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let mut child = command.args(["--log", "error", "-c"]).arg(&host.config).current_dir(host.dir.path()).spawn()?;
    let have_moved = || async { !host.path("a/give-way").exists() && !host.path("slave/give-way").exists() };
    tokio::runtime::Runtime::new()?.block_on(until("both logs are quarantined", have_moved));
    child.kill()?;
    child.wait()?;

    let quarantined = fs::read_dir(host.path("a/set-aside"))?.next().ok_or("nothing is quarantined")??.path();
    host.run(&format!("backup kept --broker a/0 --store {}", quarantined.display())).ok();
    host.run("restore kept --broker a/0 --yes").ok();
    assert_eq!(host.messages()?, "one\ntwo\n");
    Ok(())
}

#[test]
fn a_snapshot_is_marked_as_restored_in_place() -> TestResult<()> {
    let host = Host::with_backup("")?;
    host.run("restore --in-place").expect(FAILED, "add --yes");
    host.run("restore --in-place --yes").ok();
    assert_eq!(host.messages()?, "one\ntwo\n");
    assert!(fs::read_to_string(host.path("a/slaves"))?.starts_with("restored"));
    Ok(())
}

#[test]
fn a_corrupt_message_is_reported_and_the_later_ones_are_restored() -> TestResult<()> {
    let host = Host::with_backup("")?;
    let log = host.path("a").join(FIRST_LOG_FILE);
    let body = fs::read(&log)?.windows(3).position(|bytes| bytes == b"one").ok_or("the message is not in the log")?;
    (body..body + 3).for_each(|index| flip_a_bit(&log, index));
    host.run("backup damaged").expect(INCOMPLETE, "the commit log is corrupt");
    host.run("restore damaged --yes").expect(INCOMPLETE, "the commit log is corrupt");
    let process = host.start_without_waiting()?;
    host.shell.await_messages("t", 2);
    assert_eq!(host.shell.ok("read t"), "two\n");
    let status = host.shell.run("status").expect(UNHEALTHY, "");
    assert!(status.contains("1 damaged range"), "{status}");
    process.stop()
}

/// The broker deletes files as fast as they fill up, so a timer survives only by being copied forward.
#[tokio::test(flavor = "multi_thread")]
async fn pending_timers_and_queue_offsets_survive_retention_during_backups() -> TestResult<()> {
    let host =
        Host::new("mappedFileSizeCommitLog = \"256KiB\"\nmaxMessageSize = \"64KiB\"\nfileReservedTime = \"0h\"\n")?;
    let process = host.start()?;
    let client = TestClient::new();
    client.send(&host.master, "quiet", "old").await?;
    host.shell.ok("send t timer --delay 20s");
    let config = host.config.clone();
    let (expired_sender, expired) = std::sync::mpsc::sync_channel(1);
    let backups = std::thread::spawn(move || {
        expired.recv().unwrap();
        (0..5).for_each(|number| drop(run_with_config(&config, &format!("backup saved{number}")).ok()));
    });
    while !backups.is_finished() {
        client.send(&host.master, "bulk", &"x".repeat(30_000)).await?;
        client.call(&host.master, Command { code: request::DELETE_EXPIRED_COMMITLOG, ..Command::default() }).await?;
        if !host.path("a").join(FIRST_LOG_FILE).exists() {
            let _was_sent_before = expired_sender.try_send(());
        }
    }
    backups.join().unwrap();
    process.kill()?;

    // The restored log must not expire while the test reads it.
    fs::write(&host.config, fs::read_to_string(&host.config)?.replace("\"0h\"", "\"1h\""))?;
    host.run("restore saved4 --yes").ok();
    let process = host.start()?;
    let client = TestClient::new();
    assert_eq!(client.send(&host.master, "quiet", "new").await?, QueueOffset(1));
    host.shell.await_messages("t", 1);
    assert_eq!(host.shell.ok("read t"), "timer\n");
    process.stop()
}

#[test]
fn a_restore_in_place_removes_only_the_identity_files_that_no_longer_apply() -> TestResult<()> {
    const ALL: [&str; 5] = ["raftState", "raftPeers", "replicaHistory", "brokerIdentity", "brokerIdentity-temp"];
    let host = Host::with_backup("storePathRootDir = \"a\"\n")?;
    let store = host.path("a");
    let remaining = || ALL.into_iter().filter(|name| store.join(name).exists()).collect::<Vec<_>>();
    ALL.into_iter().try_for_each(|name| fs::write(store.join(name), ""))?;
    host.run("restore --in-place --new-group").expect(FAILED, "as a new group");
    host.run("restore --in-place --new-group --dry-run").ok();
    host.run("restore --in-place --yes").ok();
    host.run("restore --in-place --rename --yes").ok();
    assert_eq!(remaining(), ALL);

    // The Controllers gave the id for the former name.
    fs::write(&host.config, fs::read_to_string(&host.config)?.replace("brokerName = \"a\"", "brokerName = \"b\""))?;
    host.run("restore --in-place --rename --yes").ok();
    assert_eq!(remaining(), ["raftState", "raftPeers", "replicaHistory"]);

    ALL.into_iter().try_for_each(|name| fs::write(store.join(name), ""))?;
    host.run("restore --in-place --new-group --yes").ok();
    assert_eq!(remaining(), [""; 0]);
    assert_eq!(host.messages()?, "one\ntwo\n");
    Ok(())
}

#[test]
fn a_store_that_is_missing_or_cannot_be_copied_whole_gets_no_backup() -> TestResult<()> {
    let host = Host::new("")?;
    fs::create_dir_all(host.path("a/config"))?;
    host.run("backup saved").expect(FAILED, "holds no store");
    host.run("restore --in-place --yes").expect(FAILED, "holds no store");

    fs::write(host.path("a/config/topics.json"), "{}")?;
    fs::create_dir(host.path("a/config/users"))?;
    fs::write(host.path("a/config/users/CURRENT"), "")?;
    host.run("backup saved").expect(FAILED, "is a RocksDB database");
    assert!(!host.path("saved").exists() && !host.path("saved.unfinished-backup").exists());
    Ok(())
}

#[test]
fn the_epochs_are_backed_up_and_set_aside_with_their_log() -> TestResult<()> {
    let host = Host::with_backup("")?;
    let settings = format!(
        "enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:{}\"\nstorePathEpochFile = \"epochs\"\n",
        free_port()
    );
    fs::write(&host.config, fs::read_to_string(&host.config)? + &settings)?;

    // Java can leave an incomplete file, or none, beside an intact copy.
    fs::write(host.path("epochs"), "1\n")?;
    host.run("backup without-copy --local").expect(FAILED, "not a CRC");
    fs::write(host.path("epochs.bak"), ONE_EPOCH)?;
    host.run("backup incomplete --local").ok();
    fs::remove_file(host.path("epochs"))?;
    host.run("backup missing --local").ok();
    for backup in ["incomplete", "missing"] {
        assert_eq!(host.manifest(backup)?["stores"][0]["last_epoch"], 7, "{backup}");
    }

    fs::write(host.path("epochs"), ONE_EPOCH)?;
    let report: Value = serde_json::from_str(&host.run("restore saved --yes --json").ok())?;
    let set_aside = host.path(report["stores"][0]["set_aside"].as_str().unwrap());
    assert_eq!(fs::read_to_string(set_aside.join(EPOCH_FILE))?, ONE_EPOCH);
    assert_eq!(fs::read(host.path("epochs"))?, fs::read(host.path(SAVED_MASTER).join(EPOCH_FILE))?);
    assert!(!host.path("epochs.bak").exists());
    Ok(())
}

#[test]
fn nothing_is_copied_that_would_fill_the_disk_or_make_a_broker_delete_messages_early() -> TestResult<()> {
    let host = Host::with_backup("")?;
    let config = fs::read_to_string(&host.config)?;
    let mut manifest = host.manifest("saved")?;
    // Only the manifest grows, so a restore that finds enough space fails in its next step, the verification.
    let mut claim_size = |bytes: u64| {
        manifest["stores"][0]["bytes"] = json!(bytes);
        manifest["stores"][0]["files"] = json!([{ "name": FIRST_LOG_FILE, "bytes": bytes, "crc32": 0 }]);
        fs::write(host.path("saved/backup.json"), manifest.to_string())
    };
    let restore = || host.run("restore saved --broker a --yes");
    let space = SystemDisk.space(host.dir.path())?;
    claim_size(space.total * 2)?;
    restore().expect(FAILED, "but its disk has only");

    // This would leave the disk at least half full.
    claim_size(space.available / 2)?;
    let neighbor = broker_table("b", free_port()) + "diskSpaceCleanForciblyRatio = 30\n";
    fs::write(&host.config, format!("{config}{neighbor}cleanFileForciblyEnable = true\n"))?;
    restore().expect(FAILED, "b/0 would delete messages that have not expired");
    // A backup estimates its size from this offset.
    host.set_durable_offset(space.available / 2)?;
    host.run("backup other --broker a").expect(FAILED, "b/0 would delete messages that have not expired");
    assert!(!host.path("other").exists());

    fs::write(&host.config, format!("{config}{neighbor}cleanFileForciblyEnable = false\n"))?;
    restore().expect(FAILED, "bytes instead of");
    assert!(!host.path("a/set-aside").exists());
    Ok(())
}

#[test]
fn a_restore_says_where_the_log_ends_if_its_last_flushed_bytes_cannot_be_repaired() -> TestResult<()> {
    let host = Host::with_backup("")?;
    let second_message = host.manifest("saved")?["stores"][0]["log_end"].as_u64().unwrap();
    let garbage = [b'x'; 1000];
    let flushed_end = second_message + garbage.len() as u64;
    let log = fs::File::options().write(true).open(host.path("a").join(FIRST_LOG_FILE))?;
    log.write_all_at(&garbage, second_message)?;
    host.set_durable_offset(flushed_end)?;
    // The checkpoint would tell recovery where the corrupt message ends.
    fs::remove_file(host.path("a/checkpoint"))?;

    host.run("backup damaged").expect(INCOMPLETE, "the commit log is corrupt");
    let warning = format!("ends at offset {second_message} instead of {flushed_end}");
    host.run("restore damaged --yes").expect(INCOMPLETE, &warning);
    assert_eq!(host.messages()?, "one\n");
    Ok(())
}

#[test]
fn the_advice_after_a_restore_rewinds_one_group_and_leaves_a_lagging_one() -> TestResult<()> {
    let host = Host::with_backup("")?;
    let restored = host.run("restore saved --yes");
    let _process = host.start()?;
    host.shell.ok("send t new");
    host.shell.await_messages("t", 2);
    for (group, position, lag) in [("lagging", "first", 2), ("ahead", "last", 1)] {
        host.shell.ok(&format!("group create {group}"));
        host.shell.ok(&format!("group reset {group} --topic t --to {position} --yes"));
        let mut advice = restored.advice("group reset", |line| line.replace("GROUP", group) + " --yes --timeout 60s");
        Exited::run(&mut advice, b"").ok();
        assert_eq!(host.shell.json(&format!("group show {group}"))["lag"], lag, "{group}");
    }
    Ok(())
}
