//! A log copied between us and Java, in both directions, with SYNC_MASTER and two copies: byte for byte, over restarts and kills of
//! either side.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::server::{Broker, Implementation, Server, implementation_under_test};
use crate::{run, toolchain};

/// Never a measure of speed; a Java slave waits 5 s before it connects again.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(300);

/// Each send is answered SEND_OK only when the slave has it: StoreWriter takes nothing less.
const MASTER: &str = "brokerRole=SYNC_MASTER\ntotalReplicas=2\ninSyncReplicas=2\nslaveTimeout=300000\n";
const SLAVE: &str = "brokerRole=SLAVE\ntotalReplicas=2\ninSyncReplicas=2\n";

#[test]
fn a_java_slave_replicates_a_native_master() {
    run_replication_scenario(implementation_under_test(), Implementation::Java);
}

#[test]
fn a_native_slave_replicates_a_java_master() {
    run_replication_scenario(Implementation::Java, implementation_under_test());
}

/// Writes, restarts the slave, writes, kills the master, writes; the two logs are the same each time.
fn run_replication_scenario(master: Implementation, slave: Implementation) {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("manifest").display().to_string();
    let namesrv = Server::java_namesrv(java, &create_subdir(directory.path(), "names"));
    let master_broker = Broker::replica("broker-a", 0, MASTER, directory.path());
    let slave_broker = Broker::replica("broker-a", 1, SLAVE, directory.path());
    let start_broker = |peer, broker: &Broker, name: &str| {
        Server::single_broker(java, peer, &create_subdir(directory.path(), name), broker, &namesrv)
    };

    let master_server = start_broker(master, &master_broker, "master-1");
    let slave_server = start_broker(slave, &slave_broker, "slave-1");
    run::java(java, &master_server, "StoreWriter", &[&manifest, "600", "1", "undelayed"]);
    await_same_commit_log(&master_broker, &slave_broker, &[&master_server, &slave_server]);

    slave_server.stop();
    let slave_server = start_broker(slave, &slave_broker, "slave-2");
    run::java(java, &master_server, "StoreWriter", &[&manifest, "200", "2", "undelayed"]);
    await_same_commit_log(&master_broker, &slave_broker, &[&master_server, &slave_server]);

    drop(master_server);
    let master_server = start_broker(master, &master_broker, "master-2");
    run::java(java, &master_server, "StoreWriter", &[&manifest, "200", "3", "undelayed"]);
    run::java(java, &master_server, "StoreReader", &[&manifest]);
    await_same_commit_log(&master_broker, &slave_broker, &[&master_server, &slave_server]);
    await_same_metadata(&master_broker, &slave_broker, &[&master_server, &slave_server]);
    let native_server = if master == Implementation::Java { slave_server } else { master_server };
    native_server.stop();
}

/// Waits until the files of the follower name the topics, groups and offsets that those of the leader name. A Java slave asks its
/// master once a minute.
fn await_same_metadata(master_broker: &Broker, slave_broker: &Broker, servers: &[&Server]) {
    let tables = [
        ("topics.json", "topicConfigTable"),
        ("subscriptionGroup.json", "subscriptionGroupTable"),
        ("consumerOffset.json", "offsetTable"),
    ];
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    for (file, table) in tables {
        // A table that never had anything in it may have no file.
        let names = |broker: &Broker| -> BTreeSet<String> {
            let content = fs::read(broker.store.join("config").join(file)).unwrap_or_default();
            let content: serde_json::Value = mqcontainer::protocol::json::from_java(&content).unwrap_or_default();
            content[table].as_object().into_iter().flat_map(|table| table.keys().cloned()).collect()
        };
        loop {
            let (one, other) = (names(master_broker), names(slave_broker));
            if one == other && (!one.is_empty() || table == "offsetTable") {
                break;
            }
            let logs = || servers.iter().map(|server| server.logs()).collect::<String>();
            assert!(Instant::now() < deadline, "{file} differs: {one:?} {other:?}\n{}", logs());
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

fn create_subdir(directory: &Path, name: &str) -> std::path::PathBuf {
    let path = directory.join(name);
    fs::create_dir_all(&path).unwrap();
    path
}

/// Waits until the follower has all bytes of the leader.
fn await_same_commit_log(master_broker: &Broker, slave_broker: &Broker, servers: &[&Server]) {
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    while let Some(difference) =
        difference(&master_broker.store.join("commitlog"), &slave_broker.store.join("commitlog"))
    {
        let logs = || servers.iter().map(|server| server.logs()).collect::<String>();
        assert!(Instant::now() < deadline, "{difference}\n{}", logs());
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Where two commit logs differ. A file that is there on one side only was made ahead: it must be empty.
fn difference(master_log: &Path, slave_log: &Path) -> Option<String> {
    let names = |dir: &Path| -> BTreeSet<String> {
        let entries = fs::read_dir(dir).into_iter().flatten();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    };
    let mut written = false;
    for name in &names(master_log) | &names(slave_log) {
        let [one, other] = [master_log, slave_log].map(|dir| fs::read(dir.join(&name)).unwrap_or_default());
        let length = one.len().max(other.len());
        let byte_at = |bytes: &[u8], index: usize| bytes.get(index).copied().unwrap_or(0);
        if one != other
            && let Some(index) = (0..length).find(|index| byte_at(&one, *index) != byte_at(&other, *index))
        {
            return Some(format!("{name} differs at {index} of {length}"));
        }
        written |= one.iter().any(|byte| *byte != 0);
    }
    (!written).then(|| "nothing is written".to_owned())
}

/// A Java master gives an empty slave its newest file only, and says where its queues end.
#[test]
fn a_late_native_slave_learns_the_max_offsets_of_a_java_master() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("manifest").display().to_string();
    let namesrv = Server::java_namesrv(java, &create_subdir(directory.path(), "names"));
    let master_broker =
        Broker::replica("broker-a", 0, "brokerRole=ASYNC_MASTER\nmappedFileSizeCommitLog=2097152\n", directory.path());
    let slave_broker = Broker::replica(
        "broker-a",
        1,
        "brokerRole=SLAVE\nmappedFileSizeCommitLog=2097152\nmaxMessageSize=1048576\n",
        directory.path(),
    );
    let master_server = Server::single_broker(
        java,
        Implementation::Java,
        &create_subdir(directory.path(), "master"),
        &master_broker,
        &namesrv,
    );
    run::java(java, &master_server, "StoreWriter", &[&manifest, "2000", "1", "undelayed"]);
    let slave_server = Server::single_broker(
        java,
        implementation_under_test(),
        &create_subdir(directory.path(), "slave"),
        &slave_broker,
        &namesrv,
    );
    let logs = || master_server.logs() + &slave_server.logs();

    let files = |broker: &Broker| {
        let files = fs::read_dir(broker.store.join("commitlog")).into_iter().flatten();
        files.map(|file| file.unwrap().file_name()).collect::<BTreeSet<_>>()
    };
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    while files(&slave_broker).is_empty() {
        assert!(Instant::now() < deadline, "{}", logs());
        std::thread::sleep(Duration::from_millis(200));
    }
    assert!(files(&slave_broker).first() > files(&master_broker).first(), "{:?}\n{}", files(&master_broker), logs());
    // Each queue of the master that has a message, with its end.
    let reported_ends = fs::read_to_string(slave_broker.store.join("queueEnds")).unwrap_or_default();
    let queues = fs::read_dir(master_broker.store.join("consumequeue")).unwrap().flat_map(|topic| {
        let topic = topic.unwrap();
        let name = topic.file_name().into_string().unwrap();
        fs::read_dir(topic.path()).unwrap().map(move |queue| (name.clone(), queue.unwrap().path()))
    });
    let mut expected: Vec<String> = queues
        .map(|(topic, queue)| {
            let files: BTreeSet<_> = fs::read_dir(&queue).unwrap().map(|file| file.unwrap().path()).collect();
            let entries = fs::read(files.first().unwrap()).unwrap();
            let count = entries.chunks_exact(20).take_while(|entry| entry[8..12] != [0; 4]).count();
            format!("{count} {} {topic}", queue.file_name().unwrap().display())
        })
        .collect();
    let mut reported_ends: Vec<&str> = reported_ends.lines().collect();
    reported_ends.sort_unstable();
    expected.sort_unstable();
    assert_eq!(reported_ends, expected, "{}", logs());
    slave_server.stop();
}
