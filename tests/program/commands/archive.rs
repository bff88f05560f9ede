//! `archive list`, `verify` and `restore`, and backups of a store that has an archive.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mqcontainer_env::ObjectStore;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{FAILED, INCOMPLETE, UNHEALTHY, column, dledger_tables};
use crate::support::minio::Minio;
use crate::support::process::Process;
use crate::support::shell::{Exited, Shell, run_with_config};
use crate::support::{DEADLINE, TestResult, broker_table, configuration, free_port};

/// The directory of broker `a` in the bucket.
pub(super) const BUCKET_DIR: &str = "DefaultCluster/a";

/// The brokers of a site, all of which are named `a`.
#[derive(Clone, Copy)]
pub(super) enum Layout {
    Lone,
    MasterAndSlave,
    Dledger,
    ControllerMode,
}

/// One container whose brokers delete each commit log file as soon as it is closed. Its data is in `disk`.
pub(super) struct Site {
    dir: TempDir,
    config: PathBuf,
    pub(super) shell: Shell,
    broker_count: usize,
}

impl Layout {
    fn tables(self, disk: &Path) -> String {
        let replica = |id: usize, settings: &str| {
            let root = disk.join(format!("a-{id}"));
            format!("{}brokerId = {id}\nstorePathRootDir = {root:?}\n{settings}", broker_table("a", free_port()))
        };
        match self {
            Layout::Lone => replica(0, ""),
            Layout::MasterAndSlave => replica(0, "") + &replica(1, "brokerRole = \"SLAVE\"\n"),
            Layout::Dledger => dledger_tables("a", &[(); 3].map(|()| free_port()), disk).concat(),
            Layout::ControllerMode => {
                let address = format!("127.0.0.1:{}", free_port());
                let settings =
                    format!("enableControllerMode = true\ncontrollerAddr = {address:?}\nallAckInSyncStateSet = true\n");
                format!(
                    "[controller]\ncontrollerDLegerPeers = [\"n0-{address}\"]\ncontrollerDLegerSelfId = \"n0\"\n\
                     controllerStorePath = {:?}\n{}{}",
                    disk.join("controller"),
                    replica(0, &settings),
                    replica(1, &settings)
                )
            }
        }
    }
}

impl Site {
    pub(super) fn new(layout: Layout, minio: Option<&Minio>) -> TestResult<Site> {
        let dir = tempfile::tempdir()?;
        let disk = dir.path().join("disk");
        let hours: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
        let brokers = layout.tables(&disk);
        let tables = format!(
            "fileReservedTime = 0\ndeleteWhen = {:?}\ncleanResourceInterval = 100\n\
             maxMessageSize = \"64KiB\"\n{brokers}{}",
            hours.join(";"),
            minio.map(Minio::toml).unwrap_or_default()
        );
        let namesrv = free_port();
        let config = dir.path().join("container.toml");
        fs::write(&config, configuration(&disk, free_port(), namesrv, &tables).replace("16MiB", "256KiB"))?;
        let shell = Shell::new(&format!("127.0.0.1:{namesrv}"));
        Ok(Site { dir, config, shell, broker_count: brokers.matches("[[broker]]").count() })
    }

    /// Returns a stopped site whose archive has the messages "1" to "3" of the topic `t`, each in its own upload.
    pub(super) fn with_three_uploads(minio: Option<&Minio>) -> TestResult<Site> {
        let site = Site::new(Layout::Lone, minio)?;
        let process = site.start()?;
        site.create_topic("t");
        for count in 1..=3 {
            site.shell.ok(&format!("send t {count}"));
            site.await_archive(&[("t", count)]);
        }
        process.stop()?;
        Ok(site)
    }

    pub(super) fn launch(&self) -> TestResult<Process> {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["--log", "error", "-c"]).arg(&self.config).current_dir(self.dir.path());
        Ok(Process::start_until_banner(&mut command)?.0)
    }

    pub(super) fn start(&self) -> TestResult<Process> {
        let process = self.launch()?;
        self.shell.ok(&format!("status --wait 60s --brokers {}", self.broker_count));
        Ok(process)
    }

    pub(super) fn run(&self, line: &str) -> Exited {
        run_with_config(&self.config, line)
    }

    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json")).ok()).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn edit_config(&self, old: &str, new: &str) -> TestResult<()> {
        Ok(fs::write(&self.config, fs::read_to_string(&self.config)?.replace(old, new))?)
    }

    pub(super) fn lose_disk(&self) -> TestResult<()> {
        Ok(fs::remove_dir_all(self.path("disk"))?)
    }

    pub(super) fn create_topic(&self, name: &str) {
        self.shell.ok(&format!("topic create {name} --queues 1 --retention 30d"));
    }

    /// Fills more than one commit log file with messages that are not archived.
    pub(super) fn close_log_file(&self) {
        self.shell.ok(&format!("send bulk {} --count 5", "x".repeat(60_000)));
    }

    /// Closes commit log files until the newest archive has exactly these numbers of messages.
    #[track_caller]
    pub(super) fn await_archive(&self, expected: &[(&str, u64)]) {
        self.await_archive_apart_from(None, expected);
    }

    #[track_caller]
    fn await_archive_apart_from(&self, ignored: Option<&str>, expected: &[(&str, u64)]) {
        let expected: BTreeMap<&str, u64> = expected.iter().copied().collect();
        let started = Instant::now();
        loop {
            self.close_log_file();
            let listing = self.json("archive list --broker a");
            let archive = listing["brokers"][0]["archives"].as_array().unwrap().last();
            let topics = archive.into_iter().flat_map(|archive| archive["topics"].as_array().unwrap());
            let counts = topics.map(|topic| (topic["topic"].as_str().unwrap(), topic["messages"].as_u64().unwrap()));
            if counts.filter(|(topic, _)| Some(*topic) != ignored).collect::<BTreeMap<_, _>>() == expected {
                return;
            }
            assert!(started.elapsed() < DEADLINE, "timed out waiting for {expected:?}: {listing:#}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until the running broker's archive has superseded all others, which takes a few of its signs of life.
    #[track_caller]
    pub(super) fn await_succession(&self) {
        wait_until("one archive supersedes the others", || {
            self.json("archive list --broker a")["brokers"][0]["archives"].as_array().unwrap().len() == 1
        });
    }

    /// Returns the messages of a topic as "offset:body".
    pub(super) fn read(&self, topic: &str) -> Vec<String> {
        let describe = |message: &Value| format!("{}:{}", message["offset"], message["body"].as_str().unwrap());
        self.shell.json_lines(&format!("read {topic}")).iter().map(describe).collect()
    }

    /// Starts the brokers, and returns the messages of the topic `t`.
    pub(super) fn messages(&self) -> TestResult<Vec<String>> {
        let process = self.start()?;
        let messages = self.read("t");
        process.stop()?;
        Ok(messages)
    }

    /// Archives messages, and then removes some of them in each possible way.
    fn write_history(&self) {
        for topic in ["kept", "purged", "refilled", "deleted", "recreated"] {
            self.create_topic(topic);
            self.shell.ok(&format!("send {topic} old --count 2"));
        }
        self.await_archive(&[("kept", 2), ("purged", 2), ("refilled", 2), ("deleted", 2), ("recreated", 2)]);
        for line in ["topic purge purged", "topic purge refilled", "topic delete deleted", "topic delete recreated"] {
            self.shell.ok(&format!("{line} --yes"));
        }
        self.create_topic("recreated");
        self.shell.ok("send recreated new");
        self.shell.ok("send refilled new");
        self.await_archive(&[("kept", 2), ("refilled", 1), ("recreated", 1)]);
    }

    /// Checks what `write_history` has left, and that the topics continue.
    fn assert_history_continues(&self) {
        assert_eq!(self.read("kept"), ["0:old", "1:old"]);
        assert_eq!(self.read("refilled"), ["2:new"]);
        assert_eq!(self.read("recreated"), ["0:new"]);
        // After a recovery from the archive, this fails if either topic has returned with default settings.
        for topic in ["purged", "deleted"] {
            self.create_topic(topic);
            assert_eq!(self.read(topic), [""; 0]);
        }
        for topic in ["kept", "recreated", "deleted"] {
            self.shell.ok(&format!("send {topic} later"));
        }
        self.await_archive(&[("kept", 3), ("refilled", 1), ("recreated", 2), ("deleted", 1)]);
        assert_eq!(self.read("kept"), ["0:old", "1:old", "2:later"]);
        assert_eq!(self.read("recreated"), ["0:new", "1:later"]);
        assert_eq!(self.read("deleted"), ["0:later"]);
    }
}

#[track_caller]
pub(super) fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < DEADLINE, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Returns the names of the objects below `dir` that end with `suffix`, oldest first.
pub(super) fn names(objects: &dyn ObjectStore, dir: &str, suffix: &str) -> Vec<String> {
    objects.list(dir).unwrap().into_iter().map(|entry| entry.name).filter(|name| name.ends_with(suffix)).collect()
}

fn edit_object(objects: &dyn ObjectStore, name: &str, edit: impl FnOnce(&mut Vec<u8>)) -> TestResult<()> {
    let entry = objects.list("")?.into_iter().find(|entry| entry.name == name).ok_or("no such object")?;
    let mut content = objects.get(name, 0..entry.len)?.to_vec();
    edit(&mut content);
    Ok(objects.put(name, content.into())?)
}

/// `selection` is added to the restore command.
fn recover_from_bucket(layout: Layout, selection: &str) -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::new(layout, Some(&minio))?;
    let process = site.start()?;
    site.write_history();
    process.kill()?;
    site.lose_disk()?;

    site.run("archive verify").ok();
    let output = site.run(&format!("archive restore --yes{selection}")).ok();
    assert!(output.contains("Not restored: messages that were not archived yet"), "{output}");
    let process = site.start()?;
    site.assert_history_continues();
    site.await_succession();
    process.stop()?;
    site.run("archive verify").ok();
    Ok(())
}

#[test]
fn a_lost_broker_is_recovered_from_the_bucket() -> TestResult<()> {
    recover_from_bucket(Layout::Lone, "")
}

#[test]
fn slow_a_lost_master_is_recovered_beside_an_empty_slave() -> TestResult<()> {
    recover_from_bucket(Layout::MasterAndSlave, " --broker a/0")
}

#[test]
fn slow_a_lost_master_and_its_slave_are_both_recovered() -> TestResult<()> {
    recover_from_bucket(Layout::MasterAndSlave, "")
}

#[test]
fn a_lost_dledger_group_is_recovered_from_the_bucket() -> TestResult<()> {
    recover_from_bucket(Layout::Dledger, "")
}

#[test]
fn slow_one_recovered_dledger_member_supplies_the_empty_ones() -> TestResult<()> {
    recover_from_bucket(Layout::Dledger, " --broker a/1")
}

#[test]
fn slow_a_lost_group_in_controller_mode_is_recovered_from_the_bucket() -> TestResult<()> {
    recover_from_bucket(Layout::ControllerMode, "")
}

#[test]
fn a_lost_store_is_recovered_from_its_archive_directory() -> TestResult<()> {
    let site = Site::new(Layout::Lone, None)?;
    let process = site.start()?;
    site.write_history();
    site.run("archive restore").expect(FAILED, "is not empty");
    process.kill()?;
    fs::rename(site.path("disk/a-0/archive"), site.path("survivor"))?;
    site.lose_disk()?;
    site.run("archive restore").expect(FAILED, "nothing to restore");
    site.run("archive verify").expect(FAILED, "no archive");
    fs::create_dir_all(site.path("disk/a-0"))?;
    fs::rename(site.path("survivor"), site.path("disk/a-0/archive"))?;

    // The new store has larger files, and its first restore fails after it has written the log.
    site.edit_config("256KiB", "300KiB")?;
    fs::create_dir(site.path("disk/a-0/durable.new"))?;
    site.run("archive restore --dry-run").expect(0, "can skip them");
    site.run("archive restore").expect(FAILED, "durable");
    site.run("run").expect(FAILED, "a restore has not finished");
    fs::remove_dir(site.path("disk/a-0/durable.new"))?;
    let log_start = site.json("archive restore")["stores"][0]["log_start"].as_u64().unwrap();
    assert!(log_start > 0 && log_start.is_multiple_of(300 << 10), "{log_start}");
    let process = site.start()?;
    site.assert_history_continues();
    process.stop()
}

#[test]
fn verify_finds_corrupt_truncated_and_missing_objects() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::with_three_uploads(Some(&minio))?;
    let objects = minio.objects(BUCKET_DIR)?;
    (0..25).try_for_each(|number| objects.put(&format!("notes/{number}"), "text".into()))?;
    assert!(site.run("archive verify").expect(0, "25 unknown objects").contains("is intact"));
    let listing = site.run("archive list").ok();
    assert!(listing.contains("notes/0\n") && listing.contains("and 5 more"), "{listing}");

    let [flipped, truncated, missing] = names(&*objects, "data", "-0").try_into().unwrap();
    edit_object(&*objects, &flipped, |content| content[100] ^= 1)?;
    edit_object(&*objects, &truncated, |content| content.truncate(100))?;
    objects.delete(&missing)?;
    let report: Value = serde_json::from_str(&site.run("archive verify --json").expect(UNHEALTHY, ""))?;
    let damage = |object, problem| json!({ "object": object, "problem": problem, "topics": ["t"] });
    assert_eq!(
        report["archives"][0]["damaged"],
        json!([damage(&truncated, "corrupt"), damage(&missing, "missing"), damage(&flipped, "corrupt")])
    );
    site.lose_disk()?;
    site.run("archive restore --yes").expect(INCOMPLETE, "2 damaged objects");
    Ok(())
}

#[test]
fn an_archive_without_its_state_is_restored_only_by_force() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::with_three_uploads(Some(&minio))?;
    site.lose_disk()?;
    let objects = minio.objects(BUCKET_DIR)?;
    let flip = |name: &str| edit_object(&*objects, name, |content| content[20] ^= 1);
    let manifest = names(&*objects, "manifests", "").pop().unwrap();
    flip(&manifest)?;
    site.run("archive restore --yes").expect(FAILED, "could reuse the queue offsets");
    flip(&manifest)?;
    flip(&names(&*objects, "state", "").pop().unwrap())?;
    site.run("archive verify").expect(UNHEALTHY, "");
    site.run("archive restore --yes").expect(FAILED, "purged and deleted messages would return");
    assert!(!site.path("disk").exists());

    site.run("archive restore --yes --force").expect(INCOMPLETE, "lacks the settings of topic t");
    let process = site.start()?;
    site.shell.ok("send t 4");
    site.await_archive(&[("t", 4)]);
    assert_eq!(site.read("t"), ["0:1", "1:2", "2:3", "3:4"]);
    // Until then, a verification includes the old archive with its corrupt state.
    site.await_succession();
    process.stop()?;
    site.run("archive verify").ok();
    Ok(())
}

#[test]
fn slow_one_of_several_archives_is_chosen_by_its_id() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::with_three_uploads(Some(&minio))?;
    site.lose_disk()?;
    let process = site.start()?;
    site.create_topic("t");
    site.shell.ok("send t unrelated");
    site.await_archive(&[("t", 1)]);
    process.stop()?;
    site.lose_disk()?;

    // The operator knows nothing but the bucket.
    fs::write(site.path("bucket.toml"), format!("[namesrv]\n{}", minio.toml()))?;
    let listing: Value = serde_json::from_str(&run_with_config(&site.path("bucket.toml"), "archive list --json").ok())?;
    assert_eq!(column(&listing["brokers"], "broker"), json!(["a"]));
    run_with_config(&site.path("bucket.toml"), "archive verify --broker b").expect(FAILED, "has a broker b");
    let [older, _newer]: [String; 2] = serde_json::from_value(column(&listing["brokers"][0]["archives"], "id"))?;

    site.run("archive restore --yes").expect(FAILED, "several archives");
    site.run("archive restore --yes --id 0000000000000001").expect(FAILED, "nothing to restore");

    // A directory cannot serve only one of its archives, and its data must not give way to the bucket's catalog.
    let objects = minio.objects(BUCKET_DIR)?;
    let entries = objects.list("")?;
    let local = site.path("disk/a-0/archive");
    for entry in &entries {
        let path = local.join(&entry.name);
        fs::create_dir_all(path.parent().unwrap())?;
        fs::write(path, objects.get(&entry.name, 0..entry.len)?)?;
    }
    fs::write(site.path("local.toml"), fs::read_to_string(&site.config)?.replace(&minio.toml(), ""))?;
    let restore_older = format!("archive restore --id {older} --yes");
    run_with_config(&site.path("local.toml"), &restore_older).expect(FAILED, "serves everything in its directory");
    site.run(&restore_older).expect(FAILED, "has data in its directory archive");
    assert!(entries.iter().all(|entry| local.join(&entry.name).exists()));
    site.lose_disk()?;

    site.run(&format!("archive restore --id {older}")).expect(FAILED, "add --yes");
    assert!(site.run(&format!("archive restore --id {older} --dry-run")).ok().starts_with("Would restore"));
    assert!(!site.path("disk").exists());
    site.run(&restore_older).ok();
    assert_eq!(site.messages()?, ["0:1", "1:2", "2:3"]);
    Ok(())
}

#[test]
fn a_restore_warns_about_messages_that_will_expire_and_can_keep_them() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::new(Layout::Lone, Some(&minio))?;
    site.edit_config("[archive]\n", "[archive]\nretention = \"30d\"\n")?;
    let process = site.start()?;
    site.shell.ok("topic create bulk --retention 1s");
    site.shell.ok("topic create t --queues 1");
    // A topic's settings reach the bucket after its first upload, and before the next one.
    for count in 1..=2 {
        site.shell.ok(&format!("send t {count}"));
        // The messages that close the files are archived too, and new ones can arrive faster than they expire.
        site.await_archive_apart_from(Some("bulk"), &[("t", count)]);
    }
    process.stop()?;
    site.lose_disk()?;

    site.edit_config("\"30d\"", "\"1s\"")?;
    let started = Instant::now();
    loop {
        let planned = site.run("archive restore --dry-run");
        if planned.stderr.contains("all messages of topic t of a are older than") {
            break;
        }
        assert!(started.elapsed() < DEADLINE, "timed out waiting for the warning: {planned:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
    let restored = site.run("archive restore --yes --retention 7d");
    assert!(!restored.stderr.contains("topic t of a are older"), "{restored:?}");
    assert_eq!(site.messages()?, ["0:1", "1:2"]);
    Ok(())
}

#[test]
fn a_backup_carries_the_archive_directory() -> TestResult<()> {
    let site = Site::new(Layout::Lone, None)?;
    fs::create_dir_all(site.path("disk/a-0/archive/set-aside/earlier"))?;
    fs::write(site.path("disk/a-0/archive/set-aside/earlier/replica"), "")?;
    let process = site.start()?;
    site.write_history();
    assert!(site.json("backup saved")["stores"][0]["archive_bytes"].as_u64() > Some(0));
    process.kill()?;
    let saved = site.path("saved/DefaultCluster_a_0/archive");
    assert!(!saved.join("set-aside").exists());
    let replica = fs::read(saved.join("replica"))?;
    fs::write(saved.join("replica"), replica.to_ascii_uppercase())?;
    site.run("backup saved --verify").expect(FAILED, "has the wrong checksum");
    fs::write(saved.join("replica"), replica)?;

    site.lose_disk()?;
    site.run("restore saved").ok();
    site.run("archive verify").ok();
    let process = site.start()?;
    site.assert_history_continues();
    process.stop()
}

#[test]
fn a_restore_sets_aside_an_archive_that_is_on_its_own_disk() -> TestResult<()> {
    let site = Site::with_three_uploads(None)?;
    site.run("backup saved").ok();
    // A rename into or out of /dev/shm fails as it does for any mount point.
    let other_disk = tempfile::tempdir_in("/dev/shm")?;
    let link = site.path("disk/a-0/archive");
    fs::remove_dir_all(site.path("disk/a-0"))?;
    fs::create_dir(site.path("disk/a-0"))?;
    std::os::unix::fs::symlink(other_disk.path(), &link)?;
    site.run("restore saved").ok();
    let process = site.start()?;
    site.shell.ok("send t 4");
    site.await_archive(&[("t", 4)]);
    process.stop()?;

    let set_aside = site.json("restore saved --yes")["stores"][0]["set_aside"].take();
    assert!(link.is_symlink());
    assert_eq!(site.messages()?, ["0:1", "1:2", "2:3"]);
    assert_eq!(site.json("archive list")["brokers"][0]["unknown_objects"], 0);
    site.run(&format!("backup replaced --store {}", set_aside.as_str().unwrap())).ok();
    site.run("restore replaced --yes").ok();
    assert_eq!(site.messages()?, ["0:1", "1:2", "2:3", "3:4"]);
    Ok(())
}

#[test]
fn a_backup_refers_to_the_bucket_and_a_restore_says_what_that_requires() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::with_three_uploads(Some(&minio))?;
    site.run("backup saved").expect(0, "not in the backup, but in s3://archive/test/DefaultCluster/a");
    assert!(!site.path("saved/DefaultCluster_a_0/archive/data").exists());
    site.lose_disk()?;
    fs::write(site.path("local.toml"), fs::read_to_string(&site.config)?.replace(&minio.toml(), ""))?;
    run_with_config(&site.path("local.toml"), "restore saved --dry-run").expect(INCOMPLETE, "has no bucket");
    site.run("restore saved").expect(0, "deletes none of the original's objects");
    assert_eq!(site.messages()?, ["0:1", "1:2", "2:3"]);

    site.edit_config("brokerName = \"a\"", "brokerName = \"b\"")?;
    site.run("restore --in-place --rename --yes").expect(0, "look for them in s3://archive/test/DefaultCluster/b");
    let old = minio.objects(BUCKET_DIR)?;
    let new = minio.objects("DefaultCluster/b")?;
    old.list("")?.iter().try_for_each(|entry| new.put(&entry.name, old.get(&entry.name, 0..entry.len)?))?;
    assert_eq!(site.messages()?, ["0:1", "1:2", "2:3"]);
    Ok(())
}

/// Uploads are written and expire all the time, in files that also have messages which must stay.
#[test]
fn backups_are_consistent_while_the_archive_changes() -> TestResult<()> {
    const BACKUPS: usize = 4;
    let site = Site::new(Layout::Lone, None)?;
    let process = site.start()?;
    site.create_topic("t");
    site.shell.ok("topic create brief --queues 1 --retention 1s");
    site.shell.ok("send t first");
    site.await_archive(&[("t", 1)]);
    let config = site.config.clone();
    let backups = std::thread::spawn(move || {
        (0..BACKUPS).for_each(|number| drop(run_with_config(&config, &format!("backup saved{number}")).ok()));
    });
    while !backups.is_finished() {
        site.shell.ok("send t more");
        site.shell.ok(&format!("send brief {} --count 5", "x".repeat(60_000)));
    }
    backups.join().unwrap();
    process.kill()?;

    for number in 0..BACKUPS {
        site.run(&format!("restore saved{number} --yes")).ok();
        let messages = site.messages()?;
        let expected =
            (0..messages.len().max(1)).map(|offset| format!("{offset}:{}", if offset == 0 { "first" } else { "more" }));
        assert_eq!(messages, expected.collect::<Vec<_>>());
        site.run("archive verify").ok();
    }
    Ok(())
}

#[test]
fn an_archive_restore_refuses_a_part_of_a_backup_and_sets_aside_the_metadata_that_it_replaces() -> TestResult<()> {
    let site = Site::with_three_uploads(None)?;
    let store = site.path("disk/a-0");
    site.run("backup saved").ok();
    // This interrupts the restore of the backup after it has copied the archive and the log.
    fs::create_dir(store.join("durable.new"))?;
    site.run("restore saved --yes").expect(FAILED, "durable");
    fs::remove_dir(store.join("durable.new"))?;
    site.run("archive restore").expect(FAILED, "holds a part of a backup");
    site.run("restore saved").ok();

    // Only the archive and the metadata survive.
    ["commitlog", "consumequeue"].into_iter().try_for_each(|name| fs::remove_dir_all(store.join(name)))?;
    fs::remove_file(store.join("checkpoint"))?;
    let topics = fs::read(store.join("config/topics.json"))?;
    let report = site.json("archive restore");
    let set_aside = Path::new(report["stores"][0]["set_aside"].as_str().ok_or("nothing was set aside")?);
    assert_eq!(fs::read(set_aside.join("config/topics.json"))?, topics);
    assert_eq!(site.messages()?, ["0:1", "1:2", "2:3"]);
    Ok(())
}
