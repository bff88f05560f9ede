//! `mqcontainer bench colocated`: it starts its brokers itself, answers, and leaves nothing behind.

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::Outcome;

#[test]
fn it_compares_brokers_of_its_own_and_answers() -> Outcome<()> {
    let folder = tempfile::tempdir()?;
    let output = folder.path().join("new/results");
    let run = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["bench", "colocated", "--quick", "--brokers", "2", "--output"]).arg(&output);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    };
    let process = run()?;
    let id = process.id();
    let ended = process.wait_with_output()?;
    let (page, errors) = (String::from_utf8(ended.stdout)?, String::from_utf8(ended.stderr)?);
    assert!(ended.status.success(), "{page}{errors}");
    assert!(!page.contains("What went wrong"), "{page}{errors}");
    for words in [
        "one process: 2 of 2 for ",
        "a process each: 1 of 2 for ",
        "| 3 brokers: memory, MiB | ",
        "bench colocated --quick",
    ] {
        assert!(page.contains(words), "{words}: {page}");
    }
    assert_eq!(std::fs::read_to_string(output.join("colocated.md"))?, page);
    assert!(std::fs::read_to_string(output.join("colocated.svg"))?.contains("<polyline"));
    let json: Value = serde_json::from_slice(&std::fs::read(output.join("colocated.json"))?)?;
    assert_eq!(json["samples"].as_array().map(Vec::len), Some(12), "six steps of two deployments");
    let mut left =
        std::fs::read_dir(std::env::temp_dir())?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    assert_eq!(left.find(|name| name.starts_with(&format!("mqcontainer-bench-{id}-"))), None);

    // A result that is there stays as it is, and that is said before anything is measured.
    let again = run()?.wait_with_output()?;
    let errors = String::from_utf8(again.stderr)?;
    assert!(!again.status.success() && errors.contains("colocated.md is there"), "{errors}");
    assert_eq!(std::fs::read_to_string(output.join("colocated.md"))?, page);
    Ok(())
}

#[test]
fn a_folder_without_java_is_told_before_anything_starts() -> Outcome<()> {
    let folder = tempfile::tempdir()?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let output = command.args(["bench", "colocated", "--quick", "--java"]).arg(folder.path()).output()?;
    let errors = String::from_utf8(output.stderr)?;
    assert!(!output.status.success() && errors.contains("no lib/rocketmq-container-5"), "{errors}");
    Ok(())
}
