//! Tests of clusters that share a NameServer: `shop` with the broker `a`, and `finance` with `b`.

use mqcontainer_admin::{AdminClient, LimitChange, Position, Scope, TopicSettings, UserSettings};
use serde_json::{Value, json};

use super::{FAILED, column, start};
use crate::support::consumer::Consumer;
use crate::support::process::isolated;
use crate::support::shell::{Exited, Shell};
use crate::support::{DEADLINE, TestContainer, TestResult, broker_table, free_port, paths};

const AMBIGUOUS: &str = "select one of finance, shop with --cluster";

/// A line for each command that changes something by a name that both clusters have, in an order in which all succeed.
const CHANGES: [&str; 24] = [
    "send events x",
    "topic create new",
    "topic update events --queues 2",
    "group create new",
    "group update g --max-retries 3 --max-rate 5",
    "group pause g",
    "group resume g",
    "group reset g --to last --yes",
    "group reset g --topic events --to first --yes",
    "dlq resend g --mode pull --yes",
    "dlq drop g --id ID --yes",
    "group forget-topic g events --yes",
    "group delete g --yes",
    "topic purge events --yes",
    "topic delete events --yes",
    "user create new",
    "user update u --enabled false",
    "acl create u Group:g Sub",
    "acl update u Topic:events Sub",
    "acl delete u Topic:events --yes",
    "acl delete u --all --yes",
    "user delete u --yes",
    "definitions apply FILE",
    "topic create events",
];

/// The commands that take `--cluster` and change nothing.
const QUERIES: [&str; 17] = [
    "read",
    "trace",
    "topic list",
    "topic show",
    "group list",
    "group show",
    "dlq list",
    "dlq show",
    "user list",
    "user show",
    "acl list",
    "acl show",
    "acl explain",
    "acl migrate",
    "definitions export",
    "definitions check",
    "definitions diff",
];

/// The commands with other tests here. The names of brokers are unique at a NameServer.
const TESTED_SEPARATELY: [&str; 3] = ["broker", "definitions copy", "bench"];

fn table(name: &str, port: u16, cluster: &str) -> String {
    format!("{}brokerClusterName = '{cluster}'\n", broker_table(name, port))
}

/// Starts both clusters, and also returns the addresses of `a` and `b`.
async fn two_clusters() -> TestResult<(TestContainer, Shell, [String; 2])> {
    let ports = [free_port(), free_port()];
    let (running, shell) = start(&(table("a", ports[0], "shop") + &table("b", ports[1], "finance")), 2).await?;
    Ok((running, shell, ports.map(|port| format!("127.0.0.1:{port}"))))
}

/// Gives a cluster the topic `events` with a message, the group `g` with an offset and a dead letter, and the user `u`.
async fn populate(shell: &Shell, cluster: &str, broker: &str) {
    let lines = ["topic create events --queues 1", "send events x", "group create g", "user create u"];
    for line in lines.into_iter().chain(["acl create u Topic:events Pub"]) {
        shell.ok(&format!("{line} --cluster {cluster}"));
    }
    shell.await_messages(&format!("events --cluster {cluster}"), 1);
    let consumer = Consumer::new(broker, "g");
    consumer.send_to_dead_letter_queue(&consumer.pull("events").await[0]).await;
    consumer.commit("events", 0).await;
    shell.await_messages(&format!("%DLQ%g --cluster {cluster}"), 1);
}

fn state_of(shell: &Shell, cluster: &str) -> Value {
    let ask = |line: &str| shell.json(&format!("{line} --cluster {cluster}"));
    let offsets = column(&ask("group show g")["queues"], "consumer_offset");
    json!([ask("definitions export"), ask("topic show events")["messages"], ask("dlq list"), offsets])
}

/// Appends the commands at and below `path` that take `--cluster`, according to the program's help.
fn commands_with_cluster(path: &str, found: &mut Vec<String>) {
    let help = Exited::run(isolated(paths::program()).args(path.split_whitespace()).arg("-h"), b"").ok();
    let sections = help.split("\n\n").filter(|it| it.lines().next().is_some_and(|title| title.ends_with("ommands:")));
    let names = sections.flat_map(|section| section.lines().skip(1)).filter_map(|line| line.split_whitespace().next());
    // Java's commands have Java's options.
    let children = Vec::from_iter(names.filter(|name| *name != "help" && !name.starts_with("mq")));
    if children.is_empty() && help.contains("--cluster <NAME>") {
        found.push(path.trim().to_owned());
    }
    children.into_iter().for_each(|child| commands_with_cluster(&format!("{path} {child}"), found));
}

#[test]
fn every_command_with_a_cluster_is_a_query_or_is_tested_here() {
    let mut commands = Vec::new();
    commands_with_cluster("", &mut commands);
    assert!(commands.iter().any(|command| command == "topic delete"), "{commands:?}");
    commands.retain(|command| {
        !QUERIES.contains(&command.as_str())
            && !CHANGES.iter().any(|line| line.starts_with(&format!("{command} ")))
            && !TESTED_SEPARATELY.iter().any(|prefix| command.starts_with(prefix))
    });
    assert!(commands.is_empty(), "add these to CHANGES or QUERIES: {commands:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_refuses_an_ambiguous_name_and_stays_in_the_selected_cluster() -> TestResult<()> {
    let (running, shell, [a, b]) = two_clusters().await?;
    populate(&shell, "shop", &a).await;
    populate(&shell, "finance", &b).await;
    let file = running.file("definitions.toml");
    std::fs::write(&file, "[[topic]]\nname = 'defined'\n")?;
    let dead_letter = shell.json("dlq show g --cluster shop");
    let complete =
        |line: &str| line.replace("ID", dead_letter["id"].as_str().unwrap()).replace("FILE", file.to_str().unwrap());
    let before = ["shop", "finance"].map(|cluster| state_of(&shell, cluster));
    for line in CHANGES.into_iter().chain(["topic delete events", "send new x", "definitions copy --to a --from b"]) {
        shell.run(&complete(line)).expect(FAILED, AMBIGUOUS);
    }
    let bench = ["bench", "send", "--topic", "events", "--duration", "100ms", "--warmup", "0", "-n", &running.namesrv];
    Exited::run(isolated(paths::program()).args(bench), b"").expect(FAILED, AMBIGUOUS);
    assert_eq!(["shop", "finance"].map(|cluster| state_of(&shell, cluster)), before);

    shell.run("topic delete events --cluster shop").expect(FAILED, "on the cluster shop at ");
    shell.run("send events x --cluster shpo").expect(FAILED, "cluster shpo does not exist");
    Exited::run(isolated(paths::program()).args(bench).args(["--cluster", "shop"]), b"").ok();
    for line in CHANGES {
        shell.ok(&format!("{} --cluster shop", complete(line)));
    }
    assert_eq!(state_of(&shell, "finance"), before[1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_refuses_an_ambiguous_name_too() -> TestResult<()> {
    let (running, shell, [a, b]) = two_clusters().await?;
    populate(&shell, "shop", &a).await;
    populate(&shell, "finance", &b).await;
    let (admin, all) = (AdminClient::new(&running.namesrv).with_timeout(DEADLINE), Scope::default());
    let errors = [
        admin.producer("events").await.err(),
        admin.update_topic("events", &TopicSettings::default(), &all).await.err(),
        admin.purge_topic("events", None, &all).await.err(),
        admin.delete_topic("events").await.err(),
        admin.update_group("g", &Default::default(), &all).await.err(),
        admin.limit_group("g", LimitChange::Pause, &all).await.err(),
        admin.plan_reset("g", None, Position::Last).await.err(),
        admin.forget_group_topic("g", "events").await.err(),
        admin.resender("g", None, None, None).await.err(),
        admin.delete_group("g").await.err(),
        admin.update_user("u", &UserSettings::default(), &all).await.err(),
        admin.delete_acl_entries("u", None, &all).await.err(),
        admin.delete_user("u", &all).await.err(),
    ];
    for (index, error) in errors.into_iter().enumerate() {
        assert!(error.as_ref().is_some_and(|error| error.to_string().contains(AMBIGUOUS)), "{index}: {error:?}");
    }
    admin.clone().in_cluster("shop").delete_topic("events").await?.into_complete()?;
    let route = admin.route("events").await?.unwrap();
    assert_eq!(Vec::from_iter(route.queue_datas.iter().map(|queues| queues.broker_name.as_str())), ["b"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_only_one_cluster_has_needs_no_selection() -> TestResult<()> {
    let (_running, shell, [a, _]) = two_clusters().await?;
    populate(&shell, "shop", &a).await;
    for line in ["send events x", "group pause g", "user update u --enabled false", "acl create u Group:g Sub"] {
        shell.ok(line);
    }
    shell.run("topic delete events --yes --cluster finance").expect(FAILED, "topic events does not exist");
    assert_eq!(shell.ok("group delete g --yes"), "Deleted group g on a.\n");
    assert_eq!(shell.ok("topic delete events --yes"), "Deleted topic events on a.\n");
    shell.run("group delete g --yes").expect(FAILED, "group g does not exist");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outage_of_one_cluster_does_not_redirect_a_change_to_the_other() -> TestResult<()> {
    let (first, shell) = start(&table("a", free_port(), "shop"), 1).await?;
    let finance = first.start_peer(&table("b", free_port(), "finance"), |env| env).await?;
    shell.ok("status --wait 60s --brokers 2");
    for cluster in ["shop", "finance"] {
        for line in ["topic create events", "group create g", "user create u"] {
            shell.ok(&format!("{line} --cluster {cluster}"));
        }
    }
    finance.stop().await;
    for line in [
        "topic delete events --yes",
        "group delete g --yes",
        "user delete u --yes",
        "topic create new",
        "send events x",
        "send new x",
    ] {
        shell.run(line).expect(FAILED, AMBIGUOUS);
    }
    assert_eq!(shell.ok("topic delete events --yes --cluster shop"), "Deleted topic events on a.\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_of_another_cluster_is_refused() -> TestResult<()> {
    let (_running, shell, _) = two_clusters().await?;
    for line in [
        "remove b b",
        "elect b --id 1",
        "forget b",
        "start-afresh b",
        "drain b",
        "resume b",
        "verify b",
        "resync b --keep b",
        "clear-findings b",
        "give-up b --replica b",
    ] {
        shell.run(&format!("broker {line} --cluster shop")).expect(FAILED, "b is in the cluster finance, not in shop");
    }
    shell.run("definitions copy --to b --cluster shop").expect(FAILED, "broker b is not registered");
    shell
        .run(&format!("broker add b.conf --container 127.0.0.1:{} --cluster shop", free_port()))
        .expect(FAILED, "omit --cluster");
    shell.run("broker rebalance --cluster shpo").expect(FAILED, "cluster shpo has no registered broker");
    assert_eq!(shell.json("broker list --cluster shop").as_array().unwrap().len(), 1);
    shell.ok("broker clear-findings b --cluster finance");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_a_built_in_topic_is_refused() -> TestResult<()> {
    let (_running, shell, _) = two_clusters().await?;
    for name in ["a", "shop", "shop_REPLY_TOPIC", "b", "finance", "TBW102", "BenchmarkTest", "rmq_sys_new"] {
        shell.run(&format!("topic create {name} --cluster shop")).expect(FAILED, "reserved for a built-in topic");
    }
    assert_eq!(shell.json("topic list"), json!([]));
    Ok(())
}
