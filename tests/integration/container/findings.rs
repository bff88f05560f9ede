//! Tests of what an operator sees of damaged and lost data, and of `broker verify` and `broker clear-findings`.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_env::Env;
use mqcontainer_protocol::codes::{own, request};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::{Value, json};

use super::alerts::AlertWatcher;
use super::controller_mode::{LONG_HEARTBEAT_TIMEOUT, controller_table, replica_table, start};
use super::status_api::until_value;
use crate::support::child::Child;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::shell::Shell;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, slave_table, until};

const FAILED: i32 = 2;
const INCOMPLETE: i32 = 4;
const UNHEALTHY: i32 = 5;
const SMALL_FILES: &str = "mappedFileSizeCommitLog = \"1MiB\"\nmaxMessageSize = \"64KiB\"\n";

/// One finding, as each kind of report should show it.
struct Expected<'a> {
    name: &'a str,
    text: &'a str,
    alert: &'a str,
    is_problem: bool,
}

/// Asserts that the finding is reported once everywhere, with its next step, until it is cleared.
async fn assert_reported_until_cleared(
    running: &TestContainer,
    shell: &Shell,
    expected: Expected<'_>,
) -> TestResult<()> {
    let Expected { name, text, alert, is_problem } = expected;
    let clear = format!("broker clear-findings {name}");
    let is_reported = |report: &str| report.matches(text).count() == 1 && report.contains(&clear);
    let mut watcher = AlertWatcher::new(running);
    watcher.until_alert(alert, true, "").await?;
    let status = if is_problem { shell.run("status").expect(UNHEALTHY, "") } else { shell.ok("status --wait 60s") };
    assert!(is_reported(&status), "{status}");
    let doctor = shell.run("doctor --skip clock").expect(UNHEALTHY, "");
    assert!(is_reported(&doctor), "{doctor}");
    assert!(doctor.lines().filter(|line| line.contains(&clear)).all(|line| line.contains("Next step:")), "{doctor}");
    for path in ["cluster/overview", "overview"] {
        until_value(running, path, "/health", json!(if is_problem { "error" } else { "warning" })).await?;
        let page = async || running.http_get(&format!("/api/v1/{path}")).await.unwrap().1;
        until(&format!("{path} has the finding once"), || async { is_reported(&page().await) }).await;
    }

    let cleared = shell.ok(&clear);
    assert!(cleared.contains(text), "{cleared}");
    assert!(!shell.ok("status --wait 60s").contains(text));
    watcher.until_alert(alert, false, "").await
}

/// Waits for the brokers, and sends three messages that all replicas then have.
async fn send_messages(running: &TestContainer) -> Shell {
    let shell = Shell::new(&running.namesrv);
    let brokers = running.container.brokers();
    shell.ok(&format!("status --wait 60s --brokers {}", brokers.len()));
    shell.ok("topic create t --queues 1");
    shell.run_with_input("send t", b"first\nto-be-damaged\nlast\n").ok();
    let client = TestClient::new();
    for broker in brokers {
        let own = || client.own_offsets(&broker.endpoint, "t");
        until("the replica has the messages", || async { own().await.is_ok_and(|own| own.max_offset == 3) }).await;
    }
    shell
}

fn damage_second_message(store: &Path) -> TestResult<()> {
    let path = store.join(format!("commitlog/{:020}", 0));
    let position = fs::read(&path)?.windows(7).position(|bytes| bytes == b"damaged").ok_or("no such message")?;
    Ok(fs::OpenOptions::new().write(true).open(path)?.write_all_at(b"DAM", position as u64)?)
}

/// Repeats the last message of a killed master, as if it had written another one that it could no longer replicate.
fn append_unreplicated_message(store: &Path) -> TestResult<()> {
    let path = store.join(format!("commitlog/{:020}", 0));
    let log = fs::read(&path)?;
    let mut end = 0;
    let mut message = Vec::new();
    while let Ok(record) = RecordView::parse(&log[end..], BodyCrc::Check) {
        end += record.bytes.len();
        if record.topic == "t" {
            message = record.bytes.to_vec();
            message[20..28].copy_from_slice(&(record.queue_offset.0 + 1).to_be_bytes());
        }
    }
    message[28..36].copy_from_slice(&(end as u64).to_be_bytes());
    Ok(fs::OpenOptions::new().write(true).open(path)?.write_all_at(&message, end as u64)?)
}

fn pair_tables(dir: &Path) -> String {
    let slave = slave_table("a", 1, free_port(), dir);
    format!("{}{SMALL_FILES}{slave}{SMALL_FILES}", broker_table("a", free_port()))
}

#[apply(simulated_test!)]
async fn damage_without_a_copy_fails_verify_and_status_across_restarts_until_it_is_cleared() -> TestResult<()> {
    let tables = |_: &Path| broker_table("a", free_port()) + SMALL_FILES;
    let running = start(tempfile::tempdir()?, tables).await?;
    let shell = send_messages(&running).await;
    assert!(shell.ok("broker verify a").starts_with("a is intact."));
    damage_second_message(&running.file("a"))?;
    let result: Value = serde_json::from_str(&shell.run("broker verify a --json").expect(UNHEALTHY, ""))?;
    assert!(result["is_intact"] == false && result["replicas"][0]["unrepaired"] == 1, "{result}");

    let running = start(running.stop().await, tables).await?;
    let shell = Shell::new(&running.namesrv);
    shell.json_when("broker list", |brokers| brokers[0].is_object());
    let expected = Expected { name: "a", text: "has 1 damaged range", alert: "RecordsDamaged", is_problem: true };
    assert_reported_until_cleared(&running, &shell, expected).await?;

    let running = start(running.stop().await, tables).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("status --wait 60s");
    // Clearing repairs nothing, and finding the same damage again does not make it new.
    shell.run("broker verify a").expect(UNHEALTHY, "");
    shell.ok("status");
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn verify_repairs_a_slave_which_leaves_a_warning() -> TestResult<()> {
    let running = start(tempfile::tempdir()?, pair_tables).await?;
    let shell = send_messages(&running).await;
    damage_second_message(&running.file("a-1"))?;
    let result = shell.json("broker verify a");
    assert_eq!(result["is_intact"], true);
    for (id, repaired) in [(0, 0), (1, 1)] {
        let replica = &result["replicas"][id];
        assert!(replica["repaired"] == repaired && replica["checked_bytes"] == replica["total_bytes"], "{result}");
    }
    let expected =
        Expected { name: "a", text: "has repaired 1 damaged record", alert: "RecordsRepaired", is_problem: false };
    assert_reported_until_cleared(&running, &shell, expected).await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn verify_is_incomplete_if_a_replica_is_absent_or_does_not_know_the_request() -> TestResult<()> {
    let running = start(tempfile::tempdir()?, pair_tables).await?;
    let shell = send_messages(&running).await;
    shell.run("broker verify b").expect(FAILED, "broker b is not registered");
    assert!(shell.run("broker verify a --rate 0").stderr.contains("expected a size above 0"));
    let client = TestClient::new();
    client.remove_broker_id(&running.admin, "a", 1).await?;
    shell.json_when("broker list", |brokers| brokers[1].is_null());
    for command in ["broker verify a", "broker clear-findings a"] {
        shell.run(command).expect(INCOMPLETE, "only 1 of the 2 replicas of a are registered");
    }

    // The NameServer stands in for a Java slave, because it does not know the requests either.
    let mut registration = Command { code: request::REGISTER_BROKER, ..Command::default() };
    let identity = [("clusterName", "DefaultCluster"), ("brokerName", "a"), ("brokerId", "1")];
    for (key, value) in
        identity.into_iter().chain([("brokerAddr", &*running.namesrv), ("haServerAddr", &*running.namesrv)])
    {
        registration.ext.set_text(key, value);
    }
    client.call(&running.namesrv, registration).await?;
    let report = shell.run("broker verify a").expect(INCOMPLETE, "was not verified: it is a Java broker");
    assert!(report.contains("is incomplete"), "{report}");
    assert_eq!(shell.json("broker clear-findings a")[1]["cleared"], json!([]));
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctrl_c_stops_the_verification_on_all_replicas() -> TestResult<()> {
    let running = start(tempfile::tempdir()?, pair_tables).await?;
    let shell = send_messages(&running).await;
    shell.ok(&format!("send t {} --count 60", "x".repeat(60_000)));
    shell.json_when("broker list", |brokers| brokers[1]["replication_lag_bytes"] == 0);
    let client = TestClient::new();
    let states = async || {
        let mut states = Vec::new();
        for broker in running.container.brokers() {
            let body = br#"{"action":"status","bytesPerSecond":1}"#.to_vec().into();
            let poll = Command { code: own::VERIFY_STORE, body, ..Command::default() };
            let progress = client.call(&broker.endpoint, poll).await.unwrap().body.to_bytes();
            states.push(serde_json::from_slice::<Value>(&progress).unwrap()["state"].take());
        }
        states
    };
    let child = shell.command("broker verify a --rate 1KiB").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    until("both replicas verify", || async { states().await == ["running"; 2] }).await;
    kill_process(Pid::from_child(&child), Signal::INT)?;
    let output = child.wait_with_output()?;
    assert_eq!(output.status.code(), Some(FAILED), "{output:?}");
    assert!(String::from_utf8(output.stdout)?.contains("is incomplete"));
    assert_eq!(states().await, ["idle"; 2]);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn forced_cleaning_leaves_a_warning_when_the_disk_has_room_again() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let table = || format!("{}{SMALL_FILES}", broker_table("a", free_port()));
    let cleaning = table() + "cleanFileForciblyEnable = true\ncleanResourceInterval = 100\n";
    let running = TestContainer::start_in(dir, &cleaning, |env| Env { disk: Arc::new(disk), ..env }).await?;
    send_messages(&running).await.ok(&format!("send t {} --count 40", "x".repeat(60_000)));
    faults.is_full.store(true, Ordering::SeqCst);
    let second_file = running.file(&format!("a/commitlog/{:020}", 1 << 20));
    until("both closed files are deleted", || async { !second_file.exists() }).await;

    let running = start(running.stop().await, |_| table()).await?;
    let text = "has deleted 2 unexpired commit log files";
    let expected = Expected { name: "a", text, alert: "UnexpiredFilesDeleted", is_problem: false };
    assert_reported_until_cleared(&running, &Shell::new(&running.namesrv), expected).await?;
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tail_of_a_failover_is_a_warning_only_if_the_master_acknowledged_alone() -> TestResult<()> {
    for (waits_for_slave, restarts_slave) in [(false, false), (true, false), (false, true)] {
        let port = free_port();
        let controller = start(tempfile::tempdir()?, |dir| controller_table(dir, port)).await?;
        let shell = Shell::new(&controller.namesrv);
        let keys = format!(
            "enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:{port}\"\n\
             allAckInSyncStateSet = {waits_for_slave}\nhaMaxTimeSlaveNotCatchup = 600000\n{LONG_HEARTBEAT_TIMEOUT}"
        );
        let tables = [0, 1].map(|number| replica_table(controller.dir.path(), number, &keys));
        let master = Child::start_peer(&controller.namesrv, &tables[0])?;
        let address = shell.json("status --wait 60s")["brokers"][0]["address"].as_str().unwrap().to_owned();
        let mut slave = Child::start_peer(&controller.namesrv, &tables[1])?;
        shell.ok("status --wait 60s --brokers 2");
        shell.ok("topic create t --queues 1");
        shell.ok("send t shared");
        shell.json_when("broker list", |brokers| brokers[1]["replication_lag_bytes"] == 0);

        if restarts_slave {
            let slave_pid = Pid::from_raw(slave.id().cast_signed()).unwrap();
            kill_process(slave_pid, Signal::STOP)?;
            waitpid(Some(slave_pid), WaitOptions::UNTRACED)?;
            TestClient::new().send(&address, "t", "tail").await?;
            drop([master, slave]);
            slave = Child::start_peer(&controller.namesrv, &tables[1])?;
        } else {
            drop(master);
            append_unreplicated_message(&controller.file("g-0"))?;
        }
        shell.json_when("broker list", |brokers| brokers[0]["id"] == 0 && brokers[0]["address"] != *address);
        let returned = controller.start_peer(&tables[0], |env| env).await?;
        let status = shell.ok("status --wait 60s --brokers 2");

        let dir = fs::read_dir(controller.file("g-0/set-aside"))?.next().ok_or("nothing is quarantined")??;
        let name = dir.file_name().into_string().unwrap();
        // Tails never stop replication. A restarted slave may run on a snapshot, so its election is not an ordinary one.
        assert_eq!(name.ends_with("-tail"), !restarts_slave, "{name}");
        assert_eq!(status.contains(&name), !waits_for_slave, "{status}");
        if !waits_for_slave {
            let text = "has quarantined 1 message";
            let expected = Expected { name: "g", text, alert: "MessagesQuarantined", is_problem: false };
            assert_reported_until_cleared(&returned, &shell, expected).await?;
            assert!(dir.path().join("commitlog").exists());
        }
        returned.stop().await;
        drop(slave);
        controller.stop().await;
    }
    Ok(())
}
