//! No command loses or opens something without saying so.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_env::Env;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{FAILED, column, numbers, one_master, start};
use crate::support::consumer::Consumer;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::process::{Process, isolated};
use crate::support::shell::{Exited, Shell, run_with_config};
use crate::support::{TestContainer, TestResult, broker_table, configuration, free_port, java_conf};

/// Returns the table of a slave of `a`.
fn slave_table(store: &std::path::Path) -> String {
    broker_table("a", free_port()) + &format!("brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = {store:?}\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_line_of_a_definitions_file_opens_and_reorders_nothing_without_a_question() -> TestResult<()> {
    const FILE: &str = "
        topic = [{ name = 'f', type = 'fifo' }, { name = 'closed', readable = false, writable = false }]
        group = [{ name = 'g', ordered = true, consume_enabled = false }]
        user = [{ name = 'u', password = 'secret' }]
        policy = [
            { user = 'u', resource = 'Topic:closed', entries = [{ actions = ['Sub'], deny = true }] },
            { user = 'u', resource = 'Topic:f', default = true, entries = [{ actions = ['Pub'], source_ips = ['::1'] }] },
        ]";
    let root = "initAuthenticationUser = '{\"username\":\"root\",\"password\":\"secret\"}'\n";
    let (_running, shell, _) = one_master(root).await?;
    let apply =
        |file: &str| shell.run_with_input("definitions apply - --access-key root --secret-key secret", file.as_bytes());
    apply(FILE).ok();
    for (lost, risk) in [
        (", deny = true", "lifts a denial"),
        (", source_ips = ['::1']", "allows further"),
        (", default = true", "a denial may cover"),
        (", type = 'fifo'", "ends the order"),
        (", ordered = true", "ends the ordered delivery"),
        (", readable = false", "lets consumers read"),
        (", writable = false", "lets producers write"),
        (", consume_enabled = false", "consume again"),
    ] {
        apply(&FILE.replace(lost, "")).expect(FAILED, risk);
    }
    apply("request_mode = [{ group = 'g', topic = 'f', mode = 'pop' }]").expect(FAILED, "can end their order");
    assert_eq!(apply(FILE).ok(), "Applied 0 changes.\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_saves_the_tables_once_for_many_deletions() -> TestResult<()> {
    const COUNT: usize = 24;
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    let disk = Arc::new(FaultyDisk { dir: dir.path().join("a/config"), faults: Arc::clone(&faults) });
    let running = TestContainer::start_in(dir, &broker_table("a", free_port()), |env| Env { disk, ..env }).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("status --wait 60s --brokers 1");
    let file: String = (0..COUNT).map(|it| format!("[[topic]]\nname = 't{it}'\n[[group]]\nname = 'g{it}'\n")).collect();
    shell.run_with_input("definitions apply -", file.as_bytes()).ok();

    // The requests that arrive during a slow save share the next one.
    faults.replaces_are_slow.store(true, Ordering::SeqCst);
    let before = faults.replaces.load(Ordering::SeqCst);
    shell.run_with_input("definitions apply - --prune --yes", b"topic = []\ngroup = []").ok();
    let saves = faults.replaces.load(Ordering::SeqCst) - before;
    assert!(saves < COUNT, "{saves} files were saved");
    assert_eq!([shell.json("topic list"), shell.json("group list")], [json!([]), json!([])]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_of_a_json_line_takes_effect_or_is_named() -> TestResult<()> {
    let (_running, shell, _) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    let send = |line: Value| shell.run_with_input("send t --from-json", line.to_string().as_bytes());
    let misspelled = json!({ "body": "misspelled", "key": "k", "tags": "a", "offset": 1 });
    send(misspelled).expect(0, r#"unknown fields ["key", "tags"]"#);
    send(json!({ "body": "x", "delay": "soon" })).expect(FAILED, "delay: expected");
    send(json!({ "body": "x", "delay": "1h", "message_group": "m" })).expect(FAILED, "both a delay and");
    send(json!({ "body": "later", "delay": "1h" })).ok();
    send(json!({ "body": "ordered", "message_group": "m" })).ok();
    send(json!({ "body": "now", "properties": { "TIMER_DELAY_SEC": "3600" } })).expect(0, "property TIMER_DELAY_SEC");

    shell.await_messages("t", 3);
    let messages = json!(shell.json_lines("read t"));
    assert_eq!(column(&messages, "body"), json!(["misspelled", "ordered", "now"]));
    assert_eq!(messages[1]["properties"]["__SHARDINGKEY"], "m");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_send_reports_exactly_how_many_messages_it_has_sent() -> TestResult<()> {
    let (_running, shell, _) = one_master("").await?;
    // The first two wait for their input when the signal arrives, and the last is sending.
    for (topic, source, signal) in
        [("a1", "--from-json", Signal::INT), ("a2", "-", Signal::TERM), ("a3", "x --count 1000000", Signal::INT)]
    {
        shell.ok(&format!("topic create {topic} --queues 1"));
        let mut command = shell.command(&format!("send {topic} {source} --json"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(&b"{\"body\":\"x\"}\n".repeat(3))?;
        let mut receipts = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(receipts.by_ref().take(3).count(), 3);
        kill_process(Pid::from_child(&child), signal)?;
        let sent = 3 + receipts.count();

        let output = child.wait_with_output()?;
        let stderr = String::from_utf8(output.stderr)?;
        assert_eq!(stderr, format!("error: stopped after {sent} messages: interrupted by a signal\n"));
        assert_eq!(output.status.code(), Some(FAILED));
        shell.await_messages(topic, sent);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_a_broker_names_the_ignored_keys_of_its_file() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    let conf = running.file("b.conf");
    fs::write(&conf, java_conf("b", free_port(), &running.file("b")) + "flushDisktype=SYNC_FLUSH\n")?;
    let add = format!("broker add {} --container {}", conf.display(), running.admin);
    let added = shell.run(&add);
    let is_warning = |line: &str| line.starts_with("warning: ") && line.contains("flushDisktype");
    assert!(added.code == 0 && added.stderr.lines().any(is_warning), "{added:?}");
    shell.run(&add).expect(FAILED, "flushDisktype");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_master_names_what_remains_even_if_it_has_a_slave() -> TestResult<()> {
    let slave_store = tempfile::tempdir()?;
    let (running, shell) = start(&(broker_table("a", free_port()) + &slave_table(slave_store.path())), 2).await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t later --delay 1h");
    shell.json_when("broker show a", |shown| shown["remaining"]["items"][0]["kind"] == "timers");
    let remove = |options: &str| shell.run(&format!("broker remove a --container {}{options}", running.admin));
    remove("").expect(FAILED, "the master, with remaining messages (timers: 1)");
    let slave = shell.json("broker list")[1]["address"].as_str().unwrap().to_owned();
    remove(" --id 1 --dry-run").expect(0, &format!("stop replica 1 of a at {slave} in {}. Nothing", running.admin));
    remove(" --id 7 --dry-run").expect(FAILED, "has no replica 7 of a");
    shell.ok("status --brokers 2");
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_that_were_resent_out_of_turn_are_not_resent_with_the_rest() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.run_with_input("send t", numbers(7).as_bytes()).ok();
    shell.await_messages("t", 7);
    let consumer = Consumer::new(&broker, "g");
    for message in consumer.pop("t", 7, 600_000).await {
        consumer.send_to_dead_letter_queue(&message).await;
    }
    shell.await_messages("%DLQ%g", 7);
    let ids = column(&json!(shell.json_lines("dlq show g")), "id");
    let resend = "dlq resend g --mode pop --yes";
    for index in [2, 3, 6, 3] {
        shell.ok(&format!("{resend} --id {}", ids[index].as_str().unwrap()));
    }
    shell.ok(&format!("{resend} --from first --count 1"));
    let pending = || column(&shell.json("dlq list"), "pending");
    assert_eq!(pending(), json!([3]));
    shell.run("dlq resend g --mode pop").expect(FAILED, "deliver 3 dead letters");

    assert_eq!(column(&json!(shell.json_lines(resend)), "id"), json!([ids[1], ids[4], ids[5]]));
    assert_eq!(pending(), json!([0]));
    assert_eq!(shell.ok(resend), "Resent 0 dead letters to group g.\n");
    Ok(())
}

#[test]
fn commands_connect_as_the_configuration_says_and_every_restore_warns_about_consumers() -> TestResult<()> {
    let temporary = tempfile::tempdir()?;
    let dir = temporary.path();
    let namesrv = free_port();
    let brokers = format!("{}{}", broker_table("a", free_port()), slave_table(&dir.join("slave")));
    let config = dir.join("container.toml");
    fs::write(&config, configuration(dir, free_port(), namesrv, &brokers) + "[security]\ndirectory = \"secrets\"\n")?;
    let program = |line: &str| {
        let mut command = isolated(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(line.split(' ')).current_dir(dir);
        command
    };
    let run = |line: &str| Exited::run(&mut program(line), b"");
    run("secure --ca-key ca.key").ok();
    let (process, _) = Process::start_until_banner(&mut program("--log error"))?;

    run("status --wait 60s --brokers 2 --timeout 60s").ok();
    let named = format!("send t x --timeout 60s -n 127.0.0.1:{namesrv}");
    run(&format!("-c container.toml {named}")).ok();
    run(&named).expect(FAILED, "may require TLS");
    run("send t x --timeout 60s --access-key nobody --secret-key wrong").expect(FAILED, "NO_PERMISSION");
    run("bench send --duration 1s --warmup 0s --inflight 1 --connections 1").ok();
    run_with_config(&config, "backup saved --broker a/1 --timeout 60s").ok();
    process.stop()?;

    for restore in ["restore saved --dry-run", "restore saved --yes", "restore --in-place --yes"] {
        run_with_config(&config, &format!("{restore} --broker a/1")).expect(0, "can skip them");
    }
    Ok(())
}
