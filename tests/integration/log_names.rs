//! Tests of how the program names itself and its brokers in the log.

use std::fs::{self, File};
use std::process::Command;

use mqcontainer_observe::build_info::{STORE_FORMAT, VERSION};

use crate::support::process::Process;
use crate::support::{TestResult, configuration, free_port, member_tables, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_mqcontainer");

#[test]
fn the_version_option_shows_the_revision_and_the_store_format() -> TestResult<()> {
    let text = String::from_utf8(Command::new(PROGRAM).arg("--version").output()?.stdout)?;
    assert!(text.starts_with(&format!("mqcontainer {VERSION} (revision ")), "{text}");
    assert!(text.ends_with(&format!(", store format {STORE_FORMAT})\n")), "{text}");
    Ok(())
}

#[tokio::test]
async fn the_log_begins_with_the_version_and_has_one_name_for_each_member() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let members = member_tables("d", &[free_port(), free_port(), free_port()], dir.path()).concat();
    let config_file = dir.path().join("container.toml");
    fs::write(&config_file, configuration(dir.path(), free_port(), free_port(), &members))?;
    let log_file = dir.path().join("log");
    let mut command = Command::new(PROGRAM);
    command.args(["--log", "info", "-c"]).arg(&config_file).stderr(File::create(&log_file)?);
    let (process, _banner) = Process::start_until_banner(&mut command)?;
    let read_log = || fs::read_to_string(&log_file).unwrap();
    until("the followers replicate", || async { read_log().matches("slave started replicating").count() >= 2 }).await;
    process.kill()?;

    let log = read_log();
    let first_line = log.lines().next().unwrap();
    assert!(first_line.contains(VERSION) && first_line.contains(&format!("store_format={STORE_FORMAT}")), "{log}");
    for member in 0..3 {
        let lines: Vec<&str> = log.lines().filter(|line| line.contains(&format!("member=\"n{member}\""))).collect();
        assert!(!lines.is_empty(), "{log}");
        assert!(lines.iter().all(|line| line.contains(&format!("DefaultCluster_d_{member} (n{member})"))), "{log}");
    }
    assert!(!log.contains("DefaultCluster_d_3"), "{log}");
    Ok(())
}
