//! Tests of mqcontainer's shell commands (such as `send`, `read` and `topic`) with the stock Java client, against Java
//! brokers and against mqcontainer. `Shell` runs one command line, and `expect` checks its exit code and error text.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use serde_json::{Value, json};

use crate::access::users::ACCESS;
use crate::run::ClientProgram;
use crate::server::{self, Broker, Server};
use crate::support::TestClient;
use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::toolchain::{self, Java};

#[test]
fn slow_the_commands_work_against_a_java_cluster() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::java_namesrv(java, dir.path());
    server.add_java_brokers(java, vec![Broker::new("broker-a", dir.path())]);
    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m --brokers 1");
    exchange_messages(java, &server, Lag::AllTags);
    resend_to_a_pop_group(&shell, &server.brokers[0].address());

    shell.run("send new hello").expect(0, "Created topic new on broker-a");
    shell.await_messages("new", 1);
    assert_eq!(shell.ok("read new"), "hello\n");
    let reader = shell.start("read new --follow --count 2");
    assert_eq!(reader.next_line(), "hello");
    shell.ok("send new later --delay 1s");
    assert_eq!(reader.next_line(), "later");
    shell.ok("topic update new --queues 6 --type delay");
    let topic = &shell.json("topic show new")["brokers"][0];
    assert_eq!([&topic["read_queues"], &topic["attributes"]["message.type"]], [&json!(6), &json!("DELAY")]);
    shell.ok("topic delete new --yes");
    // The list below shows that this query does not create the group.
    shell.run("group show absent").expect(2, "group absent does not exist");
    // A Java broker holds the stopped consumer's pulls for up to 20 s. It then processes them again, which would
    // recreate the deleted group.
    disable_automatic_group_creation(&server.brokers[0].address());
    shell.ok("group delete shell-group --yes");
    shell.run("group show shell-group").expect(2, "group shell-group does not exist");
    assert_eq!(names(&shell.json("topic list")), ["pop", "shell-in", "shell-out"]);
    assert_eq!(names(&shell.json("group list")), ["poppers"]);
    // This broker has no store for users.
    let definitions = shell.json("definitions export");
    assert_eq!((names(&definitions["group"]), &definitions["user"]), (vec!["poppers"], &Value::Null));
    grow_an_ordered_topic(&shell);
}

/// Checks that a change of queues needs a confirmation until an offset covers the messages.
pub fn grow_an_ordered_topic(shell: &Shell) {
    // A Java broker clears the flag `order` if it registers before the NameServer has the topic's order configuration.
    for _ in 0..2 {
        shell.ok("mqadmin updateTopic -c DefaultCluster -t ledger -r 2 -w 2 -o true");
    }
    shell.ok("send ledger entry --count 3");
    shell.await_messages("ledger", 3);
    let growth = "topic update ledger --queues 4";
    shell.run(growth).expect(2, "overtake 3 unconsumed");
    shell.ok("group create auditors");
    shell.ok("group reset auditors --topic ledger --to first --yes");
    shell.run(growth).expect(2, "overtake 3 unconsumed");
    shell.ok("group reset auditors --topic ledger --to last --yes");
    shell.run(growth).expect(0, "the message groups of ledger move");
}

#[test]
fn slow_users_reach_a_java_slave_and_java_secrets_stay_out_of_a_bundle() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::java_namesrv(java, dir.path());
    let broker = |id, role| Broker::replica("broker-a", id, &format!("brokerRole={role}\n{ACCESS}"), dir.path());
    server.add_java_brokers(java, vec![broker(0, "ASYNC_MASTER"), broker(1, "SLAVE")]);
    let shell = Shell::new(&server.namesrv);
    let signed = |line: &str| format!("{line} --access-key admin --secret-key admin-secret");
    shell.ok(&signed("status --wait 10m --brokers 2"));
    for change in [
        "user create app",
        "acl create app Topic:t* Pub --source-ip 10.0.0.1,10.1.0.0/16",
        "acl create app Group:g Sub",
        "acl update app Topic:t* Pub,Sub --deny",
        "acl delete app Group:g --yes",
        "user update app --enabled false",
    ] {
        assert!(shell.ok(&signed(change)).contains("on broker-a, broker-a/1."), "{change}");
    }
    let entry = json!({ "policy": "Custom", "resource": "Topic:t*", "actions": ["Pub", "Sub"], "decision": "Deny", "source_ips": [] });
    let brokers = ["broker-a", "broker-a/1"];
    assert_eq!(
        shell.json(&signed("user show app")),
        json!([{ "name": "app", "is_super": false, "is_enabled": false, "entries": [entry], "brokers": brokers }])
    );
    shell.ok(&signed("user delete app --yes"));
    shell.run(&signed("user show app")).expect(2, "user app does not exist");

    // Exit code 5 means that `doctor` found a problem.
    let report = shell.run(&signed("doctor --skip disk --json")).expect(5, "");
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["not_checked"], json!([]));
    let findings = report["findings"].as_array().unwrap().iter();
    let problems = findings.filter(|finding| finding["check"] != "file-limit" && finding["check"] != "inodes");
    let no_credentials_finding = format!("NameServer {} accepts admin requests without credentials", server.namesrv);
    assert_eq!(
        problems.map(|finding| finding["problem"].as_str().unwrap()).collect::<Vec<_>>(),
        [no_credentials_finding]
    );

    let bundle = dir.path().join("bundle.tar.gz");
    shell.ok(&signed(&format!("support-bundle --output {}", bundle.display())));
    let content = std::io::read_to_string(flate2::read::GzDecoder::new(std::fs::File::open(bundle).unwrap())).unwrap();
    assert!(content.contains(r#""initAuthenticationUser": "<hidden>""#) && !content.contains("-secret"), "{content}");
}

#[test]
fn the_commands_and_the_java_client_exchange_messages() {
    let Some(java) = toolchain::java() else { return };
    exchange_messages(java, &server::shared(java), Lag::SubscribedTags);
}

fn disable_automatic_group_creation(broker: &str) {
    let body = b"autoCreateSubscriptionGroup=false".to_vec().into();
    let update = Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        TestClient::new().call(broker, update).await.unwrap();
    });
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

/// The messages that a broker counts as lag. Java brokers report only offsets.
#[derive(Clone, Copy)]
enum Lag {
    AllTags,
    SubscribedTags,
}

/// Sends messages in both directions, and follows the Java consumer through a dead letter and a reset.
fn exchange_messages(java: &Java, server: &Server, lag: Lag) {
    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m");
    shell.ok("topic create shell-in --queues 1 --broker broker-a");
    shell.ok("topic create shell-out --queues 2 --broker broker-a");
    shell.ok("group create shell-group");
    let mut java_client = ClientProgram::java(java, server, "ShellPeer", &["shell-in", "shell-out", "shell-group"]);
    let output = java_client.await_output("the consumer", &[server], |output| output.contains("WANT commands"));
    shell.await_messages("shell-in", 3);
    for (message, format) in
        shell.json_lines("read shell-in --tag java --sql size=5").iter().zip(["ZLIB", "LZ4", "ZSTD"])
    {
        let id = message["id"].as_str().unwrap();
        assert!(output.contains(&format!("SENT {format} {id}")), "{output}");
        assert_eq!(message["body"], format!("{format} ").repeat(5000));
        for lookup in [
            format!("--key {format}"),
            format!("--id {id}"),
            format!("--id {}", message["offset_id"].as_str().unwrap()),
        ] {
            shell.json_when(&format!("read shell-in {lookup}"), |found| found == message);
        }
    }
    assert_eq!(shell.ok("read shell-in").lines().count(), 3);

    let body = "größe".repeat(100);
    let send = |key: &str, options: &str| {
        let receipt = shell.json(&format!("send shell-out {body} --tag shell --key {key} --property size=5{options}"));
        format!("GOT shell-out {key} {} 5 {body}\n", receipt["id"].as_str().unwrap())
    };
    let mut await_line =
        |line: &str, times| java_client.await_output(line, &[server], |output| output.matches(line).count() >= times);
    let lines = ["zlib", "lz4", "zstd"].map(|format| send(format, &format!(" --compress {format}")));
    lines.iter().for_each(|line| drop(await_line(line, 1)));

    let poison = send("poison", "");
    shell.json_when("dlq list shell-group", |list| list[0]["pending"] == 1);
    assert_eq!(shell.json_when("dlq show shell-group", |_| true)["body"], body);
    assert_eq!(shell.ok("dlq resend shell-group --yes"), "Resent 1 dead letter to group shell-group.\n");
    await_line(&poison, 1);
    assert_eq!(shell.json("dlq list shell-group")[0]["pending"], 0);

    let is_assigned = |queue: &Value| queue["client_id"].as_str().is_some_and(|id| id.starts_with("127.0.0.1@push"));
    shell.json_when("group show shell-group", |group| {
        group["lag"] == 0 && group["queues"].as_array().unwrap().iter().all(is_assigned)
    });
    shell.ok("group reset shell-group --to first --yes");
    lines.iter().for_each(|line| drop(await_line(line, 2)));
    shell.json_when("group show shell-group", |group| group["lag"] == 0);
    java_client.confirm_step();
    java_client.expect_success(&[server]);

    // The subscription still counts after the consumer has gone.
    let others = match lag {
        Lag::AllTags => 2,
        Lag::SubscribedTags => 0,
    };
    shell.ok("send shell-out x --count 2 --tag other");
    shell.ok("send shell-out x --count 3 --tag shell");
    let group = shell
        .json_when("group show shell-group", |group| group["lag"] == 3 + others && group["consumers"] == json!([]));
    assert!((0..600_000).contains(&group["lag_millis"].as_i64().unwrap()), "{group}");
    shell.ok("group reset shell-group --topic shell-out --to 1h --yes");
    assert_eq!(shell.json("group show shell-group")["lag"], 7 + others);
    shell.ok("group reset shell-group --to last --yes");
    assert_eq!(shell.json("group show shell-group")["lag"], 0);
}

/// Makes a message of a POP consumer a dead letter, and checks that `dlq resend` delivers it again.
fn resend_to_a_pop_group(shell: &Shell, broker: &str) {
    shell.ok("topic create pop --queues 1");
    shell.ok("group create poppers");
    shell.ok("send pop poison");
    shell.await_messages("pop", 1);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let consumer = Consumer::new(broker, "poppers");
        consumer.send_to_dead_letter_queue(&consumer.pop("pop", 1, 600_000).await[0]).await;
        shell.await_messages("%DLQ%poppers", 1);
        shell.ok("dlq resend poppers --mode pop --yes");
        shell.await_messages("%RETRY%poppers_pop", 1);
        let redelivered = consumer.pop("pop", 1, 600_000).await;
        assert_eq!((redelivered[0].body.as_str(), redelivered[0].retries), ("poison", 0));
    });
}
