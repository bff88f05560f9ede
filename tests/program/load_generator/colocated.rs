//! Tests of `mqcontainer bench colocated`, which starts its own brokers, writes a report and removes its temporary
//! files.

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::TestResult;

#[test]
fn starts_its_own_brokers_and_writes_a_report() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let report_dir = dir.path().join("new/results");
    let run = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["bench", "colocated", "--quick", "--brokers", "2", "--output"]).arg(&report_dir);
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
    for expected in [
        "- **Memory: no verdict from fewer than 3 rounds.** MiB at 200 messages/s: ",
        "one process: 2 of 2 for ",
        "a process each: 1 of 2 for ",
        "| 3 brokers: memory, MiB | ",
        "| beside a saturated one: p50, ms | ",
        "real-time priority",
        "bench colocated --quick",
    ] {
        assert!(report.contains(expected), "{expected}: {report}");
    }
    assert_eq!(std::fs::read_to_string(report_dir.join("colocated.md"))?, report);
    assert!(std::fs::read_to_string(report_dir.join("colocated.svg"))?.contains("<polyline"));
    let json: Value = serde_json::from_slice(&std::fs::read(report_dir.join("colocated.json"))?)?;
    assert_eq!(json["samples"].as_array().map(Vec::len), Some(12), "expected six steps for each of two deployments");
    let neighbour = &json["verdict"][2];
    assert!(neighbour["question"] == "neighbour_p50" && neighbour["winner"] == "unknown", "{neighbour}");
    assert!(neighbour["one_process"]["median"].as_f64() > Some(0.0), "{neighbour}");
    let mut leftovers =
        std::fs::read_dir(std::env::temp_dir())?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    assert_eq!(leftovers.find(|name| name.starts_with(&format!("mqcontainer-bench-{pid}-"))), None);

    // An existing report is not overwritten, and the error is reported before anything is measured.
    let second_run = run()?.wait_with_output()?;
    let stderr = String::from_utf8(second_run.stderr)?;
    assert!(!second_run.status.success() && stderr.contains("colocated.md already exists"), "{stderr}");
    assert_eq!(std::fs::read_to_string(report_dir.join("colocated.md"))?, report);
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
