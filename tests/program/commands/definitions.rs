//! Tests of `definitions`, and of the drift that `doctor` and `status` report.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout. `column` returns one field of each JSON row.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use super::failures::register_dead_broker;
use super::{FAILED, INCOMPLETE, UNHEALTHY, column, one_master, start, two_masters};
use crate::support::consumer::Consumer;
use crate::support::shell::{Exited, Shell};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port};

const AS_ROOT: &str = "--access-key root --secret-key root-password";
const ROOT_USER: &str = "initAuthenticationUser = '{\"username\":\"root\",\"password\":\"root-password\"}'\n";
const ACCESS_CONTROL: &str = "authenticationEnabled = true\nauthorizationEnabled = true\n";

/// Every kind and every field, exactly as `export --with-passwords` prints them.
const EVERYTHING: &str = include_str!("definitions.toml");

/// Runs `definitions` with `text` on stdin.
fn definitions(shell: &Shell, line: &str, text: &str) -> Exited {
    shell.run_with_input(&format!("definitions {line}"), text.as_bytes())
}

/// Starts the masters `a` and `b`, and a slave of `a` that has no credentials with which to copy users.
async fn closed_cluster() -> TestResult<(TestContainer, Shell)> {
    let dir = tempfile::tempdir()?;
    let [a, b, slave] = ["a", "b", "a"].map(|name| broker_table(name, free_port()) + ACCESS_CONTROL + ROOT_USER);
    let role = format!("brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = \"{}/slave\"\n", dir.path().display());
    let running = TestContainer::start_in(dir, &[a, b, slave, role].concat(), |env| env).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok(&format!("status --wait 60s --brokers 3 {AS_ROOT}"));
    Ok((running, shell))
}

#[test]
fn a_file_is_checked_without_a_cluster() {
    let shell = Shell::new(&format!("127.0.0.1:{}", free_port()));
    assert_eq!(definitions(&shell, "check -", EVERYTHING).ok(), "The definitions are valid.\n");
    definitions(&shell, "check -", "topic = [{ name = 'orders', queus = 4 }]").expect(FAILED, "queus");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_applied_file_is_exported_unchanged_and_can_be_pruned() -> TestResult<()> {
    let (_running, shell) = closed_cluster().await?;
    let as_root = |line: &str, text: &str| definitions(&shell, &format!("{line} {AS_ROOT}"), text);
    let differences = as_root("diff -", EVERYTHING).expect(UNHEALTHY, "");
    assert!(
        differences.contains("create topic local on a\n") && differences.contains("create user app on a, a/1, b\n")
    );
    assert!(as_root("apply - --dry-run", EVERYTHING).ok().contains("Would apply"));
    assert_eq!(as_root("diff -", EVERYTHING).expect(UNHEALTHY, ""), differences);

    as_root("apply -", &format!("\u{feff}{}", EVERYTHING.replace('\n', "\r\n"))).ok();
    assert_eq!(as_root("export --with-passwords", "").ok(), EVERYTHING);
    assert_eq!(as_root("apply - --prune", EVERYTHING).ok(), "Applied 0 changes.\n");
    shell.ok("send orders x --access-key app --secret-key app-password");
    for export in ["export", "export --json"] {
        let exported = as_root(export, "").ok();
        assert!(exported.contains("app") && !exported.contains("password"), "{exported}");
        assert_eq!(as_root("diff - --prune", &exported).ok(), "Found 0 differences.\n");
    }

    let rotated = EVERYTHING.replace("app-password", "new-password");
    let printed = as_root("apply -", &rotated).expect(FAILED, "add --yes");
    assert!(printed.contains("update user app on a, a/1, b: password") && !printed.contains("-password"), "{printed}");
    as_root("apply - --yes", &rotated).ok();
    shell.ok("send orders x --access-key app --secret-key new-password");

    // Omitted fields return to their defaults.
    let reduced =
        "kinds = ['forbidden_topic', 'policy']\ntopic = [{ name = 'orders' }]\ngroup = [{ name = 'billing' }]";
    as_root("apply - --prune --yes", reduced).ok();
    assert_eq!(as_root("diff - --prune", reduced).ok(), "Found 0 differences.\n");
    as_root("apply - --prune --yes", "user = []").expect(INCOMPLETE, "you are connected as this user");
    assert_eq!(column(&shell.json(&format!("user list {AS_ROOT}")), "name"), json!(["root"]));
    definitions(&shell, "export", "").expect(FAILED, "nothing was exported");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_deleted_or_hidden_only_after_confirmation() -> TestResult<()> {
    let (running, shell, broker) = one_master("").await?;
    let file = "topic = [{ name = 'kept', queues = 2 }]\ngroup = []";
    for line in ["topic create kept --queues 2", "topic create old", "group create idle", "group create busy"] {
        shell.ok(line);
    }
    shell.ok("topic create %DLQ%idle --queues 1");
    for topic in ["kept", "old"] {
        shell.ok(&format!("send {topic} x --count 4"));
        shell.await_messages(topic, 4);
    }
    let consumer = Consumer::new(&broker, "busy");
    consumer.subscribe("client", &["kept"]).await;
    assert_eq!(definitions(&shell, "apply - --yes", file).expect(0, "lacks 3 definitions"), "Applied 0 changes.\n");
    definitions(&shell, "apply -", &file.replace('2', "1")).expect(FAILED, "from consumers (2 stored)");
    definitions(&shell, "apply - --prune", file).expect(FAILED, "pending timers (4 stored)");
    definitions(&shell, "apply - --prune --yes", "").expect(FAILED, "it has no definitions");
    definitions(&shell, "apply - --prune --yes --broker a", file).expect(FAILED, "cannot be used with");
    let misspelled = "topic = [{ name = 'kept', brokers = ['aa'] }]";
    definitions(&shell, "apply - --prune --yes", misspelled).expect(FAILED, "the file names aa");
    let rejected = "topic = [{ name = 'new', attributes = { unknown = 'x' } }]";
    definitions(&shell, "apply - --prune --yes", rejected).expect(FAILED, "nothing was deleted");
    shell.await_messages("old", 4);

    let printed = definitions(&shell, "apply - --prune --yes --json", file).expect(INCOMPLETE, "are connected");
    let steps: Value = serde_json::from_str(&printed)?;
    assert_eq!(column(&steps, "name"), json!(["old", "busy", "idle"]));
    assert_eq!(column(&steps, "is_applied"), json!([true, false, true]));
    shell.run("topic show old").expect(FAILED, "does not exist");
    shell.ok("topic show %DLQ%idle");

    let peer = TestClient::new();
    register_dead_broker(&peer, &running.namesrv).await?;
    assert_eq!(definitions(&shell, "export", "").expect(FAILED, "nothing was exported"), "");
    definitions(&shell, "apply - --prune --yes", "topic = []").expect(FAILED, "--prune needs every broker");
    let printed = definitions(&shell, "apply -", "topic = [{ name = 'new' }]").expect(INCOMPLETE, "incomplete");
    assert_eq!(printed, "create topic new on a\nApplied 1 change.\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn drift_is_reported_until_the_new_broker_has_a_copy() -> TestResult<()> {
    let [a, b, new] = ["a", "b", "new"].map(|name| broker_table(name, free_port()) + ROOT_USER);
    let (_running, shell) = start(&format!("{a}{b}{new}"), 3).await?;
    shell.ok("topic create local --broker a");
    shell.ok("topic create events --type fifo --broker a --broker b");
    shell.ok("group create audit --max-retries 3 --broker a --broker b");
    shell.ok("group create audit --broker new");
    shell.ok("user create app --broker a --broker b");
    let doctor = "doctor --skip file-limit,disk,inodes,authentication";
    let report: Value = serde_json::from_str(&shell.run(&format!("{doctor} --json")).expect(UNHEALTHY, ""))?;
    let problems = ["group audit differs between a, b and new (max_retries)", "user app is missing on new"];
    assert_eq!(column(&report["findings"], "problem"), json!(problems));
    shell.ok(&format!("{doctor},definitions"));
    let status = shell.ok("status");
    assert!(status.starts_with("Healthy") && status.contains("- user app is missing on new"), "{status}");

    shell.ok("send events unconsumed");
    shell.await_messages("events", 1);
    shell.run("definitions copy --to new").expect(FAILED, "moves message groups");
    shell.run("definitions copy --to new --yes").expect(INCOMPLETE, "its password is unknown");
    shell.run(&format!("definitions copy --to new {AS_ROOT}")).expect(0, "topic local is on only some brokers");
    shell.ok(&format!("{doctor} {AS_ROOT}"));
    assert!(!shell.ok("status").contains("Warnings"));
    assert_eq!(column(&shell.json("topic show events")["brokers"], "broker"), json!(["a", "b", "new"]));
    assert_eq!(column(&shell.json("topic show local")["brokers"], "broker"), json!(["a"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_accepts_no_sends_keeps_the_permissions_of_its_topics() -> TestResult<()> {
    let read_only = broker_table("a", free_port()) + "brokerPermission = 4\n";
    let running = TestContainer::start(&read_only).await?;
    let shell = Shell::new(&running.namesrv);
    shell.json_when("topic list", |_| true);
    definitions(&shell, "apply -", "topic = [{ name = 't' }]").ok();
    assert_eq!(shell.json("definitions export")["topic"], json!([{ "name": "t", "queues": 8 }]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn javas_export_and_the_example_of_the_manual_can_be_applied() -> TestResult<()> {
    let (running, shell) = two_masters().await?;
    let metadata = json!({
        "exportTime": 1,
        "topicConfigTable": { "t": { "readQueueNums": 2, "writeQueueNums": 2, "attributes": { "message.type": "DELAY" } } },
        "subscriptionGroupTable": { "g": { "retryMaxTimes": 5 }, "TOOLS_CONSUMER": { "consumeEnable": false } },
    });
    fs::write(running.file("metadata.json"), metadata.to_string())?;
    shell.ok("user create app");
    let apply = format!("definitions apply {} --prune", running.file("metadata.json").display());
    shell.run(&apply).expect(0, "adds up the queues");
    let exported = shell.json("definitions export");
    assert_eq!(exported["topic"], json!([{ "name": "t", "queues": 2, "type": "delay" }]));
    assert_eq!(exported["group"], json!([{ "name": "g", "max_retries": 5 }]));
    assert_eq!(exported["user"], json!([{ "name": "app" }]));

    let page = include_str!("../../../docs/operations/definitions.md");
    let example = page.split("```toml definitions\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    shell.ok("user create shipping");
    definitions(&shell, "apply -", &example.replace("broker-a", "a")).ok();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn store_files_replace_the_tables_and_queues_of_a_store() -> TestResult<()> {
    let (running, shell, broker) = one_master(ROOT_USER).await?;
    shell.ok("topic create t --queues 1");
    shell.ok("group create g --max-retries 2");
    shell.ok("user create app");
    shell.ok("acl create app Topic:t Pub");
    shell.ok("send t x --count 3");
    shell.await_messages("t", 3);
    Consumer::new(&broker, "g").commit("t", 2).await;
    let exported = shell.ok(&format!("definitions export --with-passwords {AS_ROOT}"));
    for (option, expected_mode) in [("--with-passwords", 0o660), ("--without-users", 0o664)] {
        let output = fs::File::create(running.file("export.toml"))?;
        output.set_permissions(fs::Permissions::from_mode(0o664))?;
        let mut command = shell.command(&format!("definitions export {option} {AS_ROOT}"));
        assert!(command.stdout(output.try_clone()?).status()?.success());
        assert_eq!(output.metadata()?.permissions().mode() & 0o777, expected_mode, "{option}");
    }
    let files = running.file("files");
    let line = format!("definitions export --broker a --store-files {}/", files.display());
    shell.run(&line).expect(FAILED, "connect as a super user");
    shell.ok(&format!("{line} {AS_ROOT}"));
    shell.run(&format!("{line} {AS_ROOT}")).expect(FAILED, "name a new directory");
    assert_eq!(files.join("config/users.json").metadata()?.permissions().mode() & 0o777, 0o600);
    assert!(fs::read_to_string(files.join("queueEnds"))?.lines().any(|line| line == "3 0 t"));

    // The new store has nothing else but the commit log.
    let dir = running.stop().await;
    fs::rename(dir.path().join("a/commitlog"), files.join("commitlog"))?;
    let table = format!("{}storePathRootDir = \"{}\"\n", broker_table("a", free_port()), files.display());
    let (_running, shell) = start(&table, 1).await?;
    assert_eq!(shell.ok(&format!("definitions export --with-passwords {AS_ROOT}")), exported);
    assert_eq!(shell.json("group show g")["lag"], 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_right_is_granted_after_the_broker_has_rejected_a_denial() -> TestResult<()> {
    const ENTRIES_PER_USER_MAX: usize = 4_096;
    let (_running, shell, _) = one_master(ROOT_USER).await?;
    shell.ok("user create app");
    shell.ok("acl create app Group:g Sub");
    shell.ok("user update app --enabled false");
    // The denial is valid by itself, but too long for a user that already has an entry.
    let deny = |number: usize| json!({ "actions": ["Sub"], "deny": true, "source_ips": [format!("10.0.{}.{}", number / 256, number % 256)] });
    let file = json!({ "user": [{ "name": "app" }], "policy": [
        { "user": "app", "resource": "Topic:*", "entries": [{ "actions": ["Sub"] }] },
        { "user": "app", "resource": "Topic:secret", "entries": Vec::from_iter((0..ENTRIES_PER_USER_MAX).map(deny)) },
    ] });
    definitions(&shell, "apply - --yes", &file.to_string()).expect(FAILED, "no further change was tried on a");
    assert_eq!(column(&shell.json("acl show app")[0]["entries"], "resource"), json!(["Group:g"]));
    assert!(shell.ok("definitions export").contains("enabled = false"), "the user must stay disabled");
    Ok(())
}
