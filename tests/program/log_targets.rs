//! Tests that the program's log names and filters code by its path in the library, whichever crate it is in.

use std::fs;

use crate::support::process::{Process, isolated};
use crate::support::{TestResult, broker_table, configuration, free_port};

/// Starts and stops a container with one broker, and returns its log.
fn log_with_filter(filter: &str) -> TestResult<String> {
    let dir = tempfile::tempdir()?;
    let text = configuration(dir.path(), free_port(), free_port(), &broker_table("a", free_port()));
    fs::write(dir.path().join("container.toml"), text)?;
    let log = dir.path().join("log");
    let mut program = isolated(env!("CARGO_BIN_EXE_mqcontainer"));
    Process::start(program.args(["--log", filter]).current_dir(&dir).stderr(fs::File::create(&log)?))?.stop()?;
    Ok(fs::read_to_string(log)?)
}

#[test]
fn the_name_of_the_library_selects_all_crates() -> TestResult<()> {
    let log = log_with_filter("mqcontainer=info")?;
    for part in ["container", "namesrv", "observe", "store"] {
        assert!(log.contains(&format!(" mqcontainer::{part}::")), "{part}: {log}");
    }
    assert!(!log.contains(" mqcontainer_"), "{log}");
    Ok(())
}

#[test]
fn a_path_selects_only_its_own_code() -> TestResult<()> {
    let log = log_with_filter("mqcontainer::store::files=info")?;
    assert!(log.contains(" mqcontainer::store::files::"), "{log}");
    assert!(!log.contains(" mqcontainer::namesrv::") && !log.contains(" mqcontainer::container::"), "{log}");
    Ok(())
}

#[test]
fn a_misspelled_filter_is_reported_and_does_not_silence_the_log() -> TestResult<()> {
    for filter in ["inof", "store=debug"] {
        let log = log_with_filter(filter)?;
        assert!(log.contains("is neither a level nor") && log.contains(" INFO "), "{log}");
    }
    Ok(())
}
