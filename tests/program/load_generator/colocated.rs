//! Tests of `mqcontainer bench colocated`, which starts its own brokers, writes a report and removes its temporary
//! files.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{TestResult, until};

/// Returns the text that is in the name of every temporary directory of the run with this process ID.
fn directory_prefix(pid: u32) -> String {
    format!("mqcontainer-bench-{pid}-")
}

fn temporary_directories(pid: u32) -> TestResult<Vec<String>> {
    let names = std::fs::read_dir(std::env::temp_dir())?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    Ok(names.filter(|name| name.starts_with(&directory_prefix(pid))).collect())
}

/// Returns the command lines of the running servers that the run with this process ID has started.
fn servers(pid: u32) -> Vec<String> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let commands = processes.filter_map(|process| std::fs::read_to_string(process.path().join("cmdline")).ok());
    commands.filter(|command| command.contains(&directory_prefix(pid))).collect()
}

#[test]
fn starts_its_own_brokers_and_writes_a_report() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let report_dir = dir.path().join("new/results");
    let run = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        command
            .args(["bench", "colocated", "--quick", "--brokers", "2", "--size", "200B", "--output"])
            .arg(&report_dir);
        // The user's connection settings must not reach the load generator that runs in a child process.
        command.env("MQCONTAINER_CONNECTION", dir.path().join("missing.yml"));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    };
    let process = run()?;
    let pid = process.id();
    let finished = process.wait_with_output()?;
    let (report, stderr) = (String::from_utf8(finished.stdout)?, String::from_utf8(finished.stderr)?);
    assert!(finished.status.success(), "{report}{stderr}");
    assert!(!report.contains("What went wrong"), "{report}{stderr}");
    assert!(stderr.contains("round 1 of 1: a process each, about "), "{stderr}");
    for expected in [
        "process?\n\n**This run gives no clear recommendation.** At 200 messages/s, it is not clear whether",
        "A crash of the shared process stops 2 of 2 brokers instead of 1, and the effect on the downtime is not clear.",
        "| Memory at 200 messages/s, MiB | ",
        "| Median latency of a quiet broker beside a saturated one, ms | ",
        "| Brokers that a crash stops | 2 | 1 | - |",
        "repeat the command on an idle machine without `--quick`.",
        "| One process / a process each | 3 brokers |",
        "messages of 200 bytes",
        "A send does not wait for an fsync (`ASYNC_FLUSH`).",
        "bench colocated --quick",
    ] {
        assert!(report.contains(expected), "{expected}: {report}");
    }
    let saved_report = std::fs::read_to_string(report_dir.join("colocated.md"))?;
    assert!(saved_report.strip_prefix(&report).is_some_and(|links| links.contains("(colocated.svg)")));
    let chart = std::fs::read_to_string(report_dir.join("colocated.svg"))?;
    assert!(chart.contains("<polyline") && !chart.contains("PSS"), "{chart}");
    assert_eq!(chart.contains("distorted"), report.contains("distorted"));
    let json: Value = serde_json::from_slice(&std::fs::read(report_dir.join("colocated.json"))?)?;
    assert_eq!(json["samples"].as_array().map(Vec::len), Some(12), "expected six steps for each of two deployments");
    assert_eq!(json["is_durable"], false);
    let neighbour = &json["verdict"][2];
    assert!(neighbour["question"] == "neighbour_p50" && neighbour["winner"] == "unknown", "{neighbour}");
    assert!(neighbour["one_process"]["median"].as_f64() > Some(0.0), "{neighbour}");
    let downtime = &json["curve"][3];
    assert!(downtime["question"] == "downtime" && downtime["step"]["hosts"] == 3, "{downtime}");
    assert!(downtime["process_each"]["median"].as_f64() > Some(0.0), "{downtime}");
    assert_eq!(temporary_directories(pid)?, [""; 0]);

    // An existing report is not overwritten, and the error is reported before anything is measured.
    let second_run = run()?.wait_with_output()?;
    let stderr = String::from_utf8(second_run.stderr)?;
    assert!(!second_run.status.success() && stderr.contains("colocated.md already exists"), "{stderr}");
    assert_eq!(std::fs::read_to_string(report_dir.join("colocated.md"))?, saved_report);
    Ok(())
}

fn check_replicated_run(mode: &str) -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command
        .args(["bench", "colocated", "--quick", "--brokers", "2", "--replication", mode, "--output"])
        .arg(dir.path());
    let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pid = process.id();
    let finished = process.wait_with_output()?;
    let report = String::from_utf8(finished.stdout)?;
    let stderr = String::from_utf8(finished.stderr)?;
    assert!(finished.status.success() && !report.contains("What went wrong"), "{report}{stderr}");
    assert!(report.contains("| Brokers that a crash stops | 2 | 1 |"), "{report}");
    let json: Value = serde_json::from_slice(&std::fs::read(dir.path().join("colocated.json"))?)?;
    assert_eq!(json["replication"], mode.replace('-', "_"));
    let idle = &json["curve"][4];
    assert_eq!(idle["question"], "idle_cpu");
    assert!(idle["one_process"]["median"].is_f64() && idle["process_each"]["median"].is_f64(), "{idle}");
    assert_eq!(servers(pid), [""; 0]);
    assert_eq!(temporary_directories(pid)?, [""; 0]);
    Ok(())
}

#[test]
fn slow_compares_replicated_groups_of_master_and_slave() -> TestResult<()> {
    check_replicated_run("master-slave")
}

#[test]
fn slow_compares_replicated_groups_in_dledger_mode() -> TestResult<()> {
    check_replicated_run("dledger")
}

#[test]
fn slow_compares_replicated_groups_in_controller_mode() -> TestResult<()> {
    check_replicated_run("controller")
}

/// Interrupts a run with `--durable` after its first trial, and checks the configuration of a broker and the results.
async fn check_durable_run(options: &[&str]) -> TestResult<()> {
    // The default temporary directory may be on tmpfs.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command.args("bench colocated --durable --rounds 100 --duration 300ms --brokers 2 --rates 100".split(' '));
    command.args(["--broker-counts", "1", "--output"]).arg(dir.path()).args(options).env("TMPDIR", dir.path());
    let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(process.stderr.take().ok_or("no stderr")?).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("a process each")), "the second trial did not start");
    let mut conf = String::new();
    until("a broker is configured", || {
        let mut entries = std::fs::read_dir(dir.path()).into_iter().flatten().flatten();
        conf = entries
            .find_map(|entry| std::fs::read_to_string(entry.path().join("broker-0-0.conf")).ok())
            .unwrap_or_default();
        std::future::ready(!conf.is_empty())
    })
    .await;
    kill_process(Pid::from_child(&process), Signal::TERM)?;
    let report = String::from_utf8(process.wait_with_output()?.stdout)?;
    assert!(conf.contains("\nflushDiskType=SYNC_FLUSH\n"), "{conf}");
    assert!(report.contains("The brokers are durable"), "{report}");
    let json: Value = serde_json::from_slice(&std::fs::read(dir.path().join("colocated.json"))?)?;
    assert_eq!(json["is_durable"], true);
    assert_eq!(json["failures"], serde_json::json!(["interrupted by SIGTERM before the run was complete"]));
    assert!(std::fs::read_to_string(dir.path().join("colocated.svg"))?.contains("SYNC_FLUSH"));
    Ok(())
}

#[tokio::test]
async fn slow_compares_durable_brokers() -> TestResult<()> {
    check_durable_run(&[]).await
}

#[tokio::test]
async fn slow_compares_replicated_groups_of_durable_brokers() -> TestResult<()> {
    check_durable_run(&["--replication", "dledger"]).await
}

#[test]
fn durable_brokers_are_not_measured_on_tmpfs() -> TestResult<()> {
    let dir = tempfile::tempdir_in("/dev/shm")?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let output = command.args(["bench", "colocated", "--quick", "--durable"]).env("TMPDIR", dir.path()).output()?;
    let stderr = String::from_utf8(output.stderr)?;
    assert!(!output.status.success() && stderr.contains("does nothing on tmpfs: set TMPDIR"), "{stderr}");
    Ok(())
}

/// Starts a run that would take hours, and ends it with `signal` once its brokers have started. Asserts that it leaves
/// nothing behind, and returns its standard error.
async fn interrupt_long_run(signal: Signal, options: &[&str]) -> TestResult<String> {
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -n 1024 && exec "$@""#, "sh", env!("CARGO_BIN_EXE_mqcontainer")]);
    command.args(["bench", "colocated", "--brokers", "2", "--duration", "10m"]).args(options);
    let mut process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let pid = process.id();
    until("a NameServer and a container run, or the command has failed", || {
        std::future::ready(servers(pid).len() >= 2 || !matches!(process.try_wait(), Ok(None)))
    })
    .await;
    if process.try_wait()?.is_none() {
        kill_process(Pid::from_child(&process), signal)?;
    }
    let stderr = String::from_utf8(process.wait_with_output()?.stderr)?;
    assert_eq!(servers(pid), [""; 0], "{stderr}");
    assert_eq!(temporary_directories(pid)?, [""; 0], "{stderr}");
    Ok(stderr)
}

#[tokio::test]
async fn an_interrupted_run_leaves_no_process_or_directory() -> TestResult<()> {
    for (signal, name) in [(Signal::INT, "Ctrl-C"), (Signal::TERM, "SIGTERM")] {
        let stderr = interrupt_long_run(signal, &[]).await?;
        assert!(stderr.contains(&format!("interrupted by {name}")), "{stderr}");
    }
    Ok(())
}

#[tokio::test]
async fn broker_counts_that_need_too_many_open_files_are_skipped() -> TestResult<()> {
    let stderr = interrupt_long_run(Signal::TERM, &["--broker-counts", "32,128"]).await?;
    assert!(stderr.contains("skipped 128 brokers: they need 2176 open files, but the limit is 1024"), "{stderr}");
    assert!(!stderr.contains("skipped 32"), "{stderr}");
    Ok(())
}

#[test]
fn a_directory_without_java_jars_is_rejected_before_startup() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let output = command.args(["bench", "colocated", "--quick", "--java"]).arg(dir.path()).output()?;
    let stderr = String::from_utf8(output.stderr)?;
    assert!(!output.status.success() && stderr.contains("no lib/rocketmq-container-5"), "{stderr}");
    Ok(())
}

#[test]
fn an_interrupted_run_fails_although_it_has_results() -> TestResult<()> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command.args("bench colocated --rounds 100 --duration 100ms --brokers 2 --rates 100 --broker-counts 1".split(' '));
    let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(process.stderr.take().ok_or("no stderr")?).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("a process each")), "the second trial did not start");
    kill_process(Pid::from_child(&process), Signal::TERM)?;
    let finished = process.wait_with_output()?;
    assert_eq!(finished.status.code(), Some(2));
    assert!(String::from_utf8(finished.stdout)?.contains("The run is incomplete"));
    Ok(())
}
