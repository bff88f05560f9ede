//! Every shell command works on a broker of RocketMQ 4.9, or says what the broker lacks before it changes anything.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::server::{Broker, Server};
use crate::support::consumer::Consumer;
use crate::support::shell::{Exited, Shell};
use crate::toolchain;

/// Half messages and those of delay level 2 stay where they are.
const SETTINGS: &str = "transactionCheckInterval=3600000\nmessageDelayLevel=1s 1h";

#[tokio::test(flavor = "multi_thread")]
async fn slow_each_command_works_or_names_what_the_broker_lacks() {
    let Some(release) = toolchain::java_release(super::VERSION) else { return };
    let [dir, new_dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut server = Server::namesrv_of_release(&release, dir.path());
    server.add_brokers_of_release(&release, vec![Broker::replica("old", 0, SETTINGS, dir.path())]);
    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m --brokers 1");
    let address = server.brokers[0].address();

    create_read_and_reset(&shell);
    let consumer = Consumer::new(&address, "g");
    resend_and_drop_dead_letters(&shell, &consumer).await;
    // From now on, the broker leaves the topic `t` out of the group's statistics.
    consumer.subscribe("c", &["other"]).await;
    inspect(&shell, dir.path());
    // A heartbeat expires after two minutes.
    consumer.subscribe("c", &["other"]).await;
    refuse_missing_features(&shell, &address, dir.path());
    drain(&shell);
    run_mqadmin_and_bench(&shell, &server.namesrv, &address);
    crate::commands::grow_an_ordered_topic(&shell);

    // In a mixed cluster, no broker gets a change that the old one would ignore.
    let _new = Server::native(new_dir.path(), vec![Broker::new("new", new_dir.path())], Some(&server.namesrv));
    shell.ok("status --wait 10m --brokers 2");
    shell.ok("definitions copy --to new");
    shell.run("topic create f --type fifo").expect(2, "lacks topic types");
    assert!(shell.ok("topic create f --type fifo --broker new").starts_with("Created"));

    for line in ["group create gone", "group reset gone --topic t --to last --yes", "group delete gone --yes"] {
        shell.ok(line);
    }
    shell.ok("group create gone");
    assert_eq!(shell.json("group show gone")["queues"], json!([]), "the offsets must have been deleted too");
    shell.ok("topic delete t --yes");
    shell.run("topic show t").expect(2, "topic t does not exist");
}

/// Leaves three messages in the topic `t`, and the group `g` at its second.
fn create_read_and_reset(shell: &Shell) {
    for line in ["topic create t --queues 2", "topic update t --queues 1 --yes", "group create g"] {
        shell.ok(line);
    }
    assert!(shell.ok("topic create t --queues 1 --type normal").starts_with("No change"));
    shell.ok("group update g --max-retries 3");
    let receipts = ["a", "b", "c"].map(|body| shell.json(&format!("send t {body} --key {body}")));
    shell.await_messages("t", 3);
    assert_eq!(shell.json("topic show t")["brokers"][0]["read_queues"], 1);
    let id = receipts[0]["id"].as_str().unwrap();
    let first = shell.json_when("read t --key a", |message| message["id"] == id);
    assert_eq!(shell.ok(&format!("read t --id {id}")), "a\n");

    // The first message is the nearest to this time, but older.
    let time = first["stored_at"].as_i64().unwrap() + 1;
    assert_eq!(shell.ok(&format!("read t --from {time}")), "b\nc\n");
    assert_eq!(shell.ok(&format!("read t --until {time}")), "a\n");
    assert_eq!(shell.ok("read t --from now"), "");
    for (target, lag) in
        [("--to last", 0), ("--to first", 3), ("--queue 0 --offset 2", 1), (&format!("--to {time}"), 2)]
    {
        shell.ok(&format!("group reset g --topic t {target} --yes"));
        assert_eq!(shell.json("group show g")["lag"], lag, "{target}");
    }
    assert!(shell.ok("trace t --key c").contains("waiting"));
}

async fn resend_and_drop_dead_letters(shell: &Shell, consumer: &Consumer) {
    for message in &consumer.pull("t").await[..2] {
        consumer.send_to_dead_letter_queue(message).await;
    }
    shell.await_messages("%DLQ%g", 2);
    shell.run("dlq resend g --mode pop --yes").expect(2, "lacks POP");
    shell.ok(&format!("dlq drop g --yes --id {}", shell.json_lines("dlq show g")[1]["id"].as_str().unwrap()));
    assert_eq!(shell.ok("dlq resend g --mode pull --yes"), "Resent 1 dead letter to group g.\n");
    shell.await_messages("%RETRY%g", 1);
    assert_eq!(shell.json("dlq list")[0]["pending"], 0);
}

fn inspect(shell: &Shell, dir: &Path) {
    assert_eq!(shell.json("group list")[0]["lag"], 2);
    let dir = dir.display();
    std::fs::write(format!("{dir}/all.toml"), shell.ok("definitions export")).unwrap();
    for line in [
        "status",
        "topic list",
        "group resume g",
        "broker list",
        "broker show old",
        "broker rebalance",
        "broker clear-findings old",
        "top --once",
        "top --once topics",
        "top --once groups",
        "top --once clients",
        &format!("definitions diff {dir}/all.toml"),
        &format!("definitions export --broker old --store-files {dir}/files"),
        &format!("support-bundle --output {dir}/bundle.tar.gz"),
    ] {
        assert!(!shell.ok(line).contains("NOT_SUPPORTED"), "{line}");
    }
    // The cluster has no access control, which is a problem.
    let report: Value = serde_json::from_str(&shell.run("doctor --json").expect(5, "")).unwrap();
    assert_eq!(report["not_checked"], json!([]));
}

fn refuse_missing_features(shell: &Shell, address: &str, dir: &Path) {
    let file = dir.join("new.toml");
    let definitions = "topic = [{ name = 'f', type = 'fifo' }]\ngroup = [{ name = 'o', ordered = true }]\n\
                       request_mode = [{ group = 'g', topic = 't', mode = 'pop' }]";
    std::fs::write(&file, definitions).unwrap();
    let state = || ["definitions export", "read t"].map(|line| shell.ok(line));
    let before = state();
    for (line, code, text) in [
        ("send t x --delay 1h", 2, "lacks timers"),
        ("topic create f --type fifo", 2, "lacks topic types"),
        ("topic update t --queues 4 --retention 1h --yes", 2, "retention"),
        ("topic purge t --yes", 2, "cannot purge"),
        ("group create o --ordered", 2, "lacks ordered groups"),
        ("group update g --max-retries 9 --ordered", 2, "lacks ordered groups"),
        ("group update g --max-retries 9 --max-rate 5", 2, "cannot slow or pause"),
        ("group pause g", 2, "cannot slow or pause"),
        ("group reset g --topic t --queue 0 --offset 0 --yes", 2, "lacks the reset of one queue"),
        (&format!("definitions apply {} --yes", file.display()), 4, "skipping 3 changes"),
        ("broker verify old", 4, "it is a Java broker"),
        ("broker elect old --id 1 --yes", 2, "Controller mode"),
        ("broker forget old --id 1 --yes", 2, "RocketMQ 4"),
        (&format!("broker remove old --container {address} --yes"), 2, "not the admin port of a container"),
    ] {
        shell.run(line).expect(code, text);
    }
    for line in [
        "user list",
        "user show u",
        "user create u",
        "user update u --enabled false",
        "user delete u --yes",
        "acl list",
        "acl show u",
        "acl create u Topic:t Pub",
        "acl update u Topic:t Sub",
        "acl delete u Topic:t --yes",
        "acl explain u Topic:t Pub",
    ] {
        shell.run(line).expect(2, "runs RocketMQ 4, which lacks");
    }
    assert_eq!(state(), before);
}

fn drain(shell: &Shell) {
    shell.ok("send t delayed -p DELAY=2");
    shell.ok("send t half -p TRAN_MSG=true -p PGROUP=p");
    shell.json_when("broker drain old --yes", |drained| {
        let items = drained["remaining"]["items"].as_array().unwrap().iter();
        let counts: Value = items.map(|item| json!([item["kind"], item["messages"]])).collect();
        counts == json!([["lag", 2], ["retries", 1], ["delayed", 1], ["transactions", 1]])
    });
    assert_eq!(shell.json("broker show old")["is_writable"], false);
    shell.ok("broker resume old");
    shell.json_when("broker show old", |shown| shown["is_writable"] == true);
}

fn run_mqadmin_and_bench(shell: &Shell, namesrv: &str, address: &str) {
    shell.run("mqadmin updateTopic -c DefaultCluster -t m -a +message.type=FIFO").expect(0, "lacks topic types");
    shell.run("mqadmin updateSubGroup -c DefaultCluster -g m -o true").expect(0, "lacks ordered groups");
    shell.ok("group reset m --topic m --to first --yes");
    for line in [
        "clusterList",
        "topicList",
        "topicRoute -t m",
        "sendMessage -t m -p x",
        "topicStatus -t m",
        "consumerProgress -g m",
        "deleteTopic -c DefaultCluster -t m",
        &format!("getBrokerConfig -b {address}"),
        &format!("updateBrokerConfig -b {address} -k fileReservedTime -v 100"),
        &format!("deleteExpiredCommitLog -b {address}"),
        "wipeWritePerm -b old",
        "addWritePerm -b old",
    ] {
        shell.ok(&format!("mqadmin {line}"));
    }
    for line in ["send --messages 20", "consume --drain"] {
        // `Shell` would add --timeout, which `bench` lacks.
        let line = format!("bench {line} --topic load --warmup 0s --namesrv {namesrv}");
        Exited::run(Command::new(env!("CARGO_BIN_EXE_mqcontainer")).args(line.split(' ')), b"").ok();
    }
}
