//! Tests of the messages with which `mqcontainer check` refuses a configuration.

use std::process::Command;

use crate::support::shell::Exited;

/// Returns the lines that `check` prints for an invalid `container.toml`.
fn errors(toml: &str) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("container.toml"), toml).unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let exited = Exited::run(check.arg("check").current_dir(dir.path()).env("HOME", dir.path()), b"");
    assert_eq!(exited.code, 1, "{exited:?}");
    exited.stderr.lines().map(str::to_owned).collect()
}

#[test]
fn a_typo_in_the_defaults_is_reported_once_and_for_that_table() {
    let defaults = "[defaults]\ndeletewhen = \"04\"\n";
    let in_defaults = "error: container.toml:2: unknown key deletewhen in [defaults], did you mean deleteWhen?";
    assert_eq!(errors(&format!("{defaults}[namesrv]\n")), [in_defaults]);
    let brokers = "[[broker]]\nbrokerName = \"a\"\ndeletewhen = \"05\"\n\
                   [[broker]]\nbrokerName = \"b\"\nlistenPort = 20911\nstorePathRootDir = \"b\"\n";
    let in_broker = "error: container.toml:5: unknown key deletewhen in [[broker]], did you mean deleteWhen?";
    assert_eq!(errors(&format!("{defaults}{brokers}")), [in_defaults, in_broker]);
}

#[test]
fn controller_mode_replicas_without_ids_are_told_to_set_them() {
    let replicas = "[defaults]\nenableControllerMode = true\ncontrollerAddr = \"127.0.0.1:9878\"\n\
                    [[broker]]\nbrokerName = \"a\"\n[[broker]]\nbrokerName = \"a\"\n";
    let [error] = errors(replicas).try_into().unwrap();
    assert!(error.contains("give each Controller-mode replica in this container its own brokerId"), "{error}");
    let [error] = errors("[[broker]]\nbrokerName = \"a\"\nbrokerRole = \"SLAVE\"\nbrokerId = -2\n").try_into().unwrap();
    assert!(error.contains("the id of a slave is greater than 0"), "{error}");
}

#[test]
fn a_refused_store_setting_says_what_to_do() {
    let store = tempfile::tempdir().unwrap();
    std::fs::write(store.path().join("checkpoint"), "").unwrap();
    let broker = format!("[[broker]]\nbrokerName = \"a\"\nstorePathRootDir = {:?}", store.path());
    for (setting, advice) in [
        ("storeType = \"defaultRocksDB\"", "the consume queues are rebuilt from the commit log"),
        ("configManagerVersion = \"v2\"", "export the topics, groups and offsets"),
        ("storePathCommitLog = \"/a,/b\"", "move the files of all of them into one"),
        ("messageStorePlugIn = \"org.apache.rocketmq.tieredstore.TieredMessageStore\"", "use [archive]"),
    ] {
        let [error] = errors(&format!("{broker}\n{setting}\n")).try_into().unwrap();
        assert!(error.contains(advice), "{error}");
    }
}

/// Runs a command beside a `container.toml`, with one limit of the shell's `ulimit`.
fn run_with_limit(limit: &str, command: &str, toml: &str) -> Exited {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("container.toml"), toml).unwrap();
    let mut sh = Command::new("sh");
    sh.arg("-c").arg(format!("ulimit {limit} && exec \"$0\" {command}")).arg(env!("CARGO_BIN_EXE_mqcontainer"));
    Exited::run(sh.current_dir(dir.path()).env("HOME", dir.path()), b"")
}

#[test]
fn a_file_that_needs_too_much_memory_is_refused() {
    let toml = format!("a = [{}]", "{a.a.a.a=1},".repeat(300_000));
    run_with_limit("-v 1048576", "check", &toml).expect(1, "the file is too large");
    run_with_limit("-v 1048576", "definitions check container.toml", &toml).expect(2, "the file is too large");
}

#[test]
fn a_name_from_elsewhere_leads_to_the_right_table_or_key() {
    for (mistake, advice) in [
        ("[metrics]", "did you mean http?"),
        ("[nameserver]", "did you mean namesrv?"),
        ("[http]\nlistenPort = 5557", "did you mean listen?"),
    ] {
        let [error] = errors(&format!("[namesrv]\n{mistake}\n")).try_into().unwrap();
        assert!(error.ends_with(advice), "{error}");
    }
}

#[test]
fn a_forgotten_key_is_not_reported_for_each_pair_of_brokers() {
    for (only_key, errors_per_broker) in [("listenPort", 1), ("storePathRootDir", 2)] {
        let brokers = [1, 2, 3, 4, 5].map(|id| format!("[[broker]]\nbrokerName = 'b{id}'\n{only_key} = '70{id}0'\n"));
        assert_eq!(errors(&brokers.concat()).len(), 4 * errors_per_broker, "{only_key}");
    }
}

#[test]
fn unwritable_paths_and_a_low_file_limit_get_warnings() {
    // Not even root can create a directory below a file.
    let toml = "[namesrv]\nkvConfigPath = 'container.toml/kv.json'\n[controller]\ncontrollerStorePath = 'container.toml/c'\n\
                [[broker]]\nbrokerName = 'a'\nstorePathRootDir = 'new/store'";
    let checked = run_with_limit("-n 256", "check", toml);
    assert_eq!(checked.stderr.matches("cannot be written").count(), 2, "{checked:?}");
    checked.expect(0, "warning: the limit of 256 open files allows");
    let checked = run_with_limit("-n 256", "check", &toml.replace("new/", "container.toml/"));
    assert!(checked.stderr.contains("a_0 cannot be written: container.toml is not a directory"), "{checked:?}");
}
