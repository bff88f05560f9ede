//! Import of a Java DLedger broker's store. An mqcontainer broker and an ordinary Java master must each be able to run
//! on their own imported copy.
//!
//! The group has one member by default. `INTEROP_IMPORT_MEMBERS=3 cargo test --test interop dledger_import` uses three.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant, SystemTime};

use crate::server::{Broker, Implementation, Server, free_ports, skip_with_java_peer};
use crate::toolchain::Java;
use crate::{run, toolchain};

/// Small commit log files, so that there are several, and frequent flushes of the consumer offsets.
const STORE_CONFIG: &str = "mappedFileSizeCommitLog=1048576\nflushConsumerOffsetInterval=1000";
const NAME: &str = "broker-a";

#[test]
fn slow_a_java_dledger_log_is_imported_as_a_plain_commit_log() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    // The Java program `StoreWriter` lists the messages that it sends in the manifest, and `StoreReader` verifies them.
    // `Moved` lets a group consume half of a topic before the import and the rest after it. It keeps the names of its
    // topics and its group in `names_file`.
    let manifest = directory.path().join("manifest").display().to_string();
    let names_file = directory.path().join("moved").display().to_string();
    let store_dirs = write_java_stores(java, directory.path(), &manifest, &names_file);
    let before: Vec<_> = store_dirs.iter().map(|store_dir| fingerprint_files(store_dir)).collect();

    for (number, implementation) in [Implementation::Native, Implementation::Java].into_iter().enumerate() {
        let dir = create_subdir(directory.path(), &format!("imported-{number}"));
        let broker = Broker { store: dir.join("store"), ..Broker::replica(NAME, 0, STORE_CONFIG, &dir) };
        let output = import(&store_dirs, &broker.store);
        assert!(output.status.success(), "{output:?}");
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("{}{printed}", String::from_utf8_lossy(&output.stderr));
        assert!(printed.contains("mappedFileSizeCommitLog = 1048576"), "{printed}");
        assert!(
            fs::read_dir(broker.store.join("commitlog")).unwrap().count() > 1,
            "the commit log must have several files"
        );
        let server = match implementation {
            Implementation::Native => Server::native(&dir, vec![broker], None),
            Implementation::Java => {
                let mut server = Server::java_namesrv(java, &dir);
                server.add_java_brokers(java, vec![broker]);
                server
            }
        };
        // "moved" tells `StoreReader` that the messages have new commit log offsets, and thus new `offsetMsgId`s.
        run::java(java, &server, "StoreReader", &[&manifest, "moved"]);
        run::java(java, &server, "Moved", &["after", &names_file]);
        if implementation == Implementation::Native {
            server.stop();
        }
    }
    let after: Vec<_> = store_dirs.iter().map(|store_dir| fingerprint_files(store_dir)).collect();
    assert!(before == after, "the import must not modify the source stores");
}

/// Writes messages to a Java DLedger group, checks that the import rejects the stores while it runs, and kills the
/// group. Returns the members' store directories.
fn write_java_stores(java: &Java, directory: &Path, manifest: &str, names_file: &str) -> Vec<PathBuf> {
    let brokers = members(directory);
    let namesrv_dir = create_subdir(directory, "names");
    let mut namesrv = Server::java_namesrv(java, &namesrv_dir);
    // The Java test programs wait until the NameServer knows one master for each entry of `namesrv.brokers`. A DLedger
    // group has one master, so add only one member.
    namesrv.brokers.push(brokers[0].clone());
    let start = |number: usize| {
        let dir = create_subdir(directory, &format!("member-{number}"));
        Server::single_broker(java, Implementation::Java, &dir, &brokers[number], &namesrv)
    };
    let mut servers: Vec<Server> = (0..brokers.len()).map(start).collect();
    // Write 1500 messages from the random seed 7. "undelayed" leaves out delayed messages, because a killed broker may
    // deliver them again.
    run::java(java, &namesrv, "StoreWriter", &[manifest, "1500", "7", "undelayed"]);
    run::java(java, &namesrv, "Moved", &["before", names_file]);
    let store_dirs: Vec<PathBuf> = brokers.iter().map(|broker| broker.store.clone()).collect();
    let names: Vec<String> = fs::read_to_string(names_file).unwrap().lines().map(str::to_owned).collect();
    await_offsets(&store_dirs, &names);
    let refused = import(&store_dirs, &directory.join("too-early"));
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && printed.contains("its broker is still running"), "{refused:?}");
    servers.iter_mut().for_each(Server::kill);
    store_dirs
}

/// Waits until the committed consumer offsets are on the leader's disk, because a killed broker loses unflushed
/// offsets. In `names`, the first entry is the topic and the third is the group, which has consumed five messages from
/// each of four queues.
fn await_offsets(store_dirs: &[PathBuf], names: &[String]) {
    let deadline = Instant::now() + Duration::from_secs(300);
    let key = format!("\"{}@{}\"", names[0], names[2]);
    let is_written = |store_dir: &PathBuf| {
        let text = fs::read_to_string(store_dir.join("config/consumerOffset.json")).unwrap_or_default();
        let queues = text.split_once(&key).and_then(|(_, rest)| rest.split_once('}')).map(|(queues, _)| queues);
        queues.is_some_and(|queues| queues.matches(":5").count() == 4)
    };
    while !store_dirs.iter().any(is_written) {
        assert!(Instant::now() < deadline, "the offsets of {key} are not written");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn members(directory: &Path) -> Vec<Broker> {
    let size: u32 = std::env::var("INTEROP_IMPORT_MEMBERS").map_or(1, |size| size.parse().unwrap());
    let peers: Vec<String> = (0..size).map(|number| format!("n{number}-127.0.0.1:{}", free_ports(&[0]))).collect();
    let member = |number: u32| {
        let extra_config = format!(
            "{STORE_CONFIG}\nenableDLegerCommitLog=true\ndLegerGroup={NAME}\ndLegerPeers={}\ndLegerSelfId=n{number}",
            peers.join(";")
        );
        Broker::replica(NAME, number, &extra_config, directory)
    };
    (0..size).map(member).collect()
}

fn import(store_dirs: &[PathBuf], to: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command.arg("import");
    for store_dir in store_dirs {
        command.arg("--from").arg(store_dir);
    }
    let levels = crate::server::MESSAGE_DELAY_LEVEL.split_once('=').unwrap().1;
    command.args(["--delay-levels", levels]).arg("--to").arg(to).output().unwrap()
}

/// Returns the modification time, size and CRC of every file under `store_dir`. The CRC is 0 for files above 16 MiB,
/// which are mostly empty.
fn fingerprint_files(store_dir: &Path) -> BTreeMap<PathBuf, (SystemTime, u64, u32)> {
    let (mut pending, mut files) = (vec![store_dir.to_owned()], BTreeMap::new());
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let metadata = fs::metadata(&path).unwrap();
            let crc = if metadata.len() > 16 << 20 { 0 } else { crc32fast::hash(&fs::read(&path).unwrap()) };
            files.insert(path, (metadata.modified().unwrap(), metadata.len(), crc));
        }
    }
    files
}

fn create_subdir(directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    fs::create_dir_all(&path).unwrap();
    path
}
