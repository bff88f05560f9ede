//! Store swap between Java and mqcontainer. Each must read exactly what the other wrote, and append to the same store.
//!
//! The Java program `StoreWriter` sends messages and lists them in a manifest file, and `StoreReader` verifies them.
//! The writer's arguments are the manifest, the number of messages, a random seed, and optionally `undelayed` to omit
//! delayed messages. In names, "native" means mqcontainer.

use std::path::Path;

use mqcontainer_protocol::record::{self, BodyCrc};
use mqcontainer_store::{Checksum, verify_checksum};
use serde_json::{Value, json};

use crate::server::{Broker, Implementation, Server, implementation_under_test};
use crate::support::shell::{Shell, run_with_config};
use crate::support::{TestClient, zero_window};
use crate::toolchain::Java;
use crate::{run, toolchain};

#[test]
fn slow_a_java_store_is_taken_over_and_given_back() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("manifest").display().to_string();
    let broker = Broker::new("broker-a", directory.path());

    let server = start(java, Implementation::Java, directory.path(), &broker);
    run::java(java, &server, "StoreWriter", &[&manifest, "20000", "1"]);
    server.stop();

    let server = start(java, implementation_under_test(), directory.path(), &broker);
    run::java(java, &server, "StoreReader", &[&manifest]);
    run::java(java, &server, "StoreWriter", &[&manifest, "3000", "2"]);
    run::java(java, &server, "StoreReader", &[&manifest]);
    server.stop();

    let server = start(java, Implementation::Java, directory.path(), &broker);
    run::java(java, &server, "StoreReader", &[&manifest]);
    run::java(java, &server, "StoreWriter", &[&manifest, "500", "3"]);
    run::java(java, &server, "StoreReader", &[&manifest]);
}

#[test]
fn slow_a_store_of_5_5_1_is_taken_over_and_given_back() {
    let (Some(java), Some(release)) = (toolchain::java(), toolchain::java_release("5.5.1")) else { return };
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("manifest").display().to_string();
    let broker = Broker::new("broker-a", directory.path());
    let start_java = || {
        let mut server = Server::namesrv_of_release(&release, directory.path());
        server.add_brokers_of_release(&release, vec![broker.clone()]);
        server
    };

    let server = start_java();
    run::java_5_5_1(java, &server, "StoreWriter", &[&manifest, "2000", "11"]);
    let shell = Shell::new(&server.namesrv);
    shell.ok("send waiting timer --delay 1h");
    shell.ok("send waiting half -p TRAN_MSG=true -p PGROUP=p");
    assert_check_knows_all_keys(&shell, &broker, directory.path());
    server.stop();

    let server = start(java, Implementation::Native, directory.path(), &broker);
    run::java_5_5_1(java, &server, "StoreReader", &[&manifest]);
    Shell::new(&server.namesrv).json_when("topic show waiting", |topic| {
        ["timers", "transactions"].iter().all(|kind| topic["brokers"][0]["pending"][kind] == 1)
    });
    run::java_5_5_1(java, &server, "StoreWriter", &[&manifest, "500", "12"]);
    server.stop();

    run::java_5_5_1(java, &start_java(), "StoreReader", &[&manifest]);
}

/// Checks a file with all keys that a Java broker reports. Only the fields without a setter may count as ignored by Java.
fn assert_check_knows_all_keys(shell: &Shell, broker: &Broker, directory: &Path) {
    let config = shell.ok(&format!("mqadmin getBrokerConfig -b {}", broker.address()));
    let lines: Vec<&str> = config.lines().filter(|line| line.starts_with(char::is_alphabetic)).collect();
    assert!(lines.iter().any(|line| line.starts_with("popOrderLockTimerTickMs")), "{config}");
    let file = directory.join("all-keys.conf");
    std::fs::write(&file, lines.join("\n")).unwrap();
    let checked = run_with_config(&file, "check");
    let output = checked.stdout + &checked.stderr;
    assert!(output.contains("popOrderLockTimerTickMs: known to Java"), "{output}");
    let ignored = output.lines().filter_map(|line| line.split_once(": Java ignores")?.0.rsplit(' ').next());
    let without_setter = "isBrokerContainer isInBrokerContainer isScanAvailableNameSrv timerCheckMetricsWhen \
                          timerEnableDisruptor timerStopDequeue timerWarmEnable";
    assert_eq!(Vec::from_iter(ignored.filter(|key| !without_setter.contains(key))), [""; 0]);
}

/// Java must be able to open a store that mqcontainer wrote, both after kill -9 and after a graceful shutdown. It
/// must keep a group's limit, which it does not enforce, and still be able to update that group.
#[test]
fn slow_a_native_store_opens_in_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("manifest").display().to_string();
    let broker = Broker::replica("broker-a", 0, "flushDiskType=SYNC_FLUSH\n", directory.path());

    let server = start(java, implementation_under_test(), directory.path(), &broker);
    run::java(java, &server, "StoreWriter", &[&manifest, "2000", "4", "undelayed"]);
    let has_limits = implementation_under_test() == Implementation::Native;
    if has_limits {
        for line in ["group create held", "group update held --max-rate 5", "group pause held"] {
            Shell::new(&server.namesrv).ok(line);
        }
    }
    leave_zero_window(&server, &broker);
    drop(server);
    assert!(broker.store.join("abort").exists(), "a killed broker leaves its abort file");

    let server = start(java, Implementation::Java, directory.path(), &broker);
    run::java(java, &server, "StoreReader", &[&manifest]);
    run::java(java, &server, "StoreWriter", &[&manifest, "500", "5"]);
    if has_limits {
        let shell = Shell::new(&server.namesrv);
        shell.ok("group update held --max-retries 3");
        shell.run("group pause held").expect(2, "broker-a cannot slow or pause a group");
        assert_eq!(held_group(&server), json!([true, 5, ["broker-a"], 3]));
    }
    server.stop();

    let server = start(java, implementation_under_test(), directory.path(), &broker);
    run::java(java, &server, "StoreReader", &[&manifest]);
    run::java(java, &server, "StoreWriter", &[&manifest, "500", "6"]);
    if has_limits {
        assert_eq!(held_group(&server), json!([true, 5, [], 3]));
    }
    leave_zero_window(&server, &broker);
    server.stop();
    assert!(!broker.store.join("abort").exists(), "a graceful shutdown must remove the abort file");

    let server = start(java, Implementation::Java, directory.path(), &broker);
    run::java(java, &server, "StoreReader", &[&manifest]);
}

fn leave_zero_window(server: &Server, broker: &Broker) {
    if implementation_under_test() == Implementation::Native {
        Shell::new(&server.namesrv).ok("send filler first");
        let send = async |body: &str| {
            TestClient::new().send(&broker.address(), "filler", body).await.unwrap();
        };
        tokio::runtime::Runtime::new().unwrap().block_on(zero_window::send_until_exists(&broker.store, send));
    }
}

/// With `forceVerifyPropCRC`, Java's recovery ends the log at the first record whose checksum it does not accept.
#[test]
fn slow_record_checksums_are_valid_in_both_directions() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("manifest").display().to_string();
    let broker =
        Broker::replica("broker-a", 0, "enabledAppendPropCRC=true\nforceVerifyPropCRC=true\n", directory.path());

    let server = start(java, implementation_under_test(), directory.path(), &broker);
    run::java(java, &server, "StoreWriter", &[&manifest, "300", "9"]);
    server.stop();

    let server = start(java, Implementation::Java, directory.path(), &broker);
    run::java(java, &server, "StoreReader", &[&manifest]);
    run::java(java, &server, "StoreWriter", &[&manifest, "300", "10", "undelayed"]);
    server.stop();

    let log = std::fs::read(broker.store.join("commitlog/00000000000000000000")).unwrap();
    let records: Vec<_> = record::records(&log, BodyCrc::Check).map_while(Result::ok).collect();
    assert!(records.len() >= 600, "{} records", records.len());
    for record in records {
        assert_eq!(verify_checksum(record.bytes), Checksum::Valid, "at {}", record.physical_offset);
    }
    let server = start(java, implementation_under_test(), directory.path(), &broker);
    run::java(java, &server, "StoreReader", &[&manifest]);
}

/// The way out that the refusal of several commit log directories names. Java also writes extension files here.
#[test]
fn slow_a_commit_log_in_several_directories_is_taken_over_after_merging_them() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("manifest").display().to_string();
    let settings = "enableConsumeQueueExt=true\nmappedFileSizeCommitLog=5242880\n";
    let broker = Broker::replica("broker-a", 0, settings, directory.path());
    let first_dir = broker.store.join("commitlog");
    let second_dir = directory.path().join("second-disk");
    let mut on_two_disks = broker.clone();
    on_two_disks.extra_config += &format!("storePathCommitLog={},{}", first_dir.display(), second_dir.display());

    let server = start(java, Implementation::Java, directory.path(), &on_two_disks);
    run::java(java, &server, "StoreWriter", &[&manifest, "20000", "7"]);
    server.stop();

    let files = |dir: &Path| std::fs::read_dir(dir).unwrap().map(Result::unwrap).collect::<Vec<_>>();
    let counts = [files(&first_dir).len(), files(&second_dir).len()];
    assert!(counts.iter().all(|count| *count > 1), "Java must have filled a file in each directory: {counts:?}");
    for file in files(&second_dir) {
        std::fs::rename(file.path(), first_dir.join(file.file_name())).unwrap();
    }
    let server = start(java, implementation_under_test(), directory.path(), &broker);
    run::java(java, &server, "StoreWriter", &[&manifest, "100", "8"]);
    run::java(java, &server, "StoreReader", &[&manifest]);
}

/// Returns the limit of the group `held`, the brokers that do not enforce it, and the group's maximum of retries.
fn held_group(server: &Server) -> Value {
    let group = Shell::new(&server.namesrv).json("group show held");
    ["is_paused", "max_rate", "limit_exceptions", "max_retries"].iter().map(|field| group[field].clone()).collect()
}

/// Starts a NameServer and `broker`, both of the given implementation.
pub fn start(java: &Java, implementation: Implementation, directory: &Path, broker: &Broker) -> Server {
    match implementation {
        Implementation::Native => Server::native(directory, vec![broker.clone()], None),
        Implementation::Java => {
            let mut server = Server::java_namesrv(java, directory);
            server.add_java_brokers(java, vec![broker.clone()]);
            server
        }
    }
}
