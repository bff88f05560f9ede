//! Compares the output and the effect of `mqcontainer mqadmin` with those of Java's `mqadmin` 5.5.0.

use std::process::Command;

use mqcontainer::admin::{self, AdminClient};

use crate::run::{ClientProgram, jvm};
use crate::server::{Broker, Server};
use crate::support::consumer::Consumer;
use crate::support::shell::{Exited, Shell};
use crate::toolchain::{self, Java};

/// Commands that change the cluster. `$TOOL` is `java` or `ours`, so that each tool changes topics and groups of its
/// own. `$A` is the address of the first broker.
const CHANGES: &str = r#"updatetopic -c DefaultCluster -t $TOOL-plain
updateTopic --brokerAddr $A --topic $TOOL-all -r 2 -w 3 -p 4 -u true -s TRUE -o true -a +message.type=FIFO
updateTopic -clusterName=DefaultCluster -t $TOOL-ordered -o true -a +reserve.time=5
updateTopic -c DefaultCluster -t $TOOL-ordered -w 4 --attributes=-reserve.time
updateTopic -c DefaultCluster -t $TOOL-deleted
deleteTopic -c DefaultCluster -t $TOOL-deleted
deleteTopic -c DefaultCluster -t $TOOL-never-created
updateSubGroup -c DefaultCluster -g $TOOL-plain
updateSubGroup -b $A -g $TOOL-all -s false -m true -d true -o true -q 2 -r 3 -i 1 -w 2 -a false --attributes +priority.factor=5
updateSubGroup -b $A -g $TOOL-steps -p {"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,5000]}}
updateSubGroup -b $A -g $TOOL-doubling -p {"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":100,"max":900}}
updateBrokerConfig -b $A -k fileReservedTime -v 100
updateBrokerConfig -c DefaultCluster -k fileReservedTime -v 101
updateBrokerConfig -c DefaultCluster -a true -k fileReservedTime -v 102
sendMessage -t $TOOL-plain -p hello -k key -c tag -b broker-b -i 5"#;

const QUERIES: &str = "clusterList
clusterList -m -c DefaultCluster
topicList
topicList -c
topicRoute -t orders
topicRoute -t orders -l
topicStatus -t orders
topicStatus -t orders -c DefaultCluster
consumerProgress
consumerProgress -g billing
consumerProgress -g billing -t orders -s true
getBrokerConfig -b $A
getBrokerConfig -c DefaultCluster";

#[tokio::test(flavor = "multi_thread")]
async fn slow_output_and_effect_equal_those_of_java_s_tool() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let slave = Broker::replica("broker-a", 1, "brokerRole=SLAVE", dir.path());
    let brokers = vec![Broker::new("broker-a", dir.path()), slave, Broker::new("broker-b", dir.path())];
    let server = Server::native(dir.path(), brokers, None);
    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m --brokers 3");
    compare(java, &server, CHANGES);
    compare_effects(&server).await;
    let [by_java, ours] = ["java", "ours"].map(|tool| {
        shell.await_messages(&format!("{tool}-plain"), 1);
        let message = shell.json(&format!("read {tool}-plain"));
        ["broker", "queue", "body", "tag", "keys"].map(|field| message.get(field).unwrap().clone())
    });
    assert_eq!(ours, by_java);

    shell.ok("topic create orders --queues 2");
    shell.ok("send orders x --count 12");
    shell.await_messages("orders", 12);
    let consumers = [0, 2].map(|master| Consumer::new(&server.brokers[master].address(), "billing"));
    for consumer in &consumers {
        consumer.subscribe("10.0.0.7@42", &["orders"]).await;
        consumer.commit("orders", 2).await;
    }
    // Java's tool queries only the brokers that have the group's retry topic.
    shell.json_when("topic show %RETRY%billing", |topic| topic["brokers"].as_array().unwrap().len() == 2);
    compare(java, &server, QUERIES);
}

#[test]
fn slow_the_commands_have_the_same_output_for_a_java_broker() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::java_namesrv(java, dir.path());
    server.add_java_brokers(java, vec![Broker::new("broker-b", dir.path())]);
    Shell::new(&server.namesrv).ok("status --wait 10m --brokers 1");
    compare(java, &server, CHANGES);
    let queries = "topicRoute -t ours-all\ntopicStatus -t java-plain\nconsumerProgress -g ours-plain -t java-plain";
    compare(java, &server, &format!("{queries}\nclusterList\ngetBrokerConfig -b $A"));
}

/// Runs each line with both tools, and asserts that they print the same.
fn compare(java: &Java, server: &Server, script: &str) {
    let script = script.replace("$A", &server.brokers[0].address());
    let lines = |tool: &str| -> Vec<String> {
        script.lines().map(|line| format!("{} -n {}", line.replace("$TOOL", tool), server.namesrv)).collect()
    };
    let mut command = jvm(&java.client_5_5_0);
    command.arg(format!("-Duser.home={}", server.directory().display())).env_remove("ROCKETMQ_HOME");
    command.arg("AdminCommands").args(lines("java"));
    let printed = ClientProgram::start(command, server).expect_success(&[server]);
    let outputs: Vec<&str> = printed.split_terminator("END OF COMMAND\n").collect();
    assert_eq!(outputs.len(), script.lines().count(), "{printed}");
    let mut differences = String::new();
    for (line, by_java) in lines("ours").iter().zip(outputs) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        command.env_remove("ROCKETMQ_HOME").arg("mqadmin").args(line.split(' ')).arg("--timeout=60s");
        let ours = Exited::run(&mut command, b"").ok();
        // Leave out the stack trace that Java's tool prints when the NameServer has no `ORDER_TOPIC_CONFIG` entry for
        // an ordered topic yet.
        let is_stack_trace =
            |text: &&str| text.starts_with('\t') && text.contains(".java:") || text.starts_with("For more");
        let by_java: Vec<&str> =
            by_java.lines().filter(|text| !is_stack_trace(text) && !text.contains("No config item")).collect();
        let by_java = by_java.join("\n").replace("java-", "ours-");
        if normalize(line, &ours.replace("java-", "ours-")) != normalize(line, &by_java) {
            differences += &format!("== {line}\n-- Java:\n{by_java}\n-- ours:\n{ours}\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

/// Removes what may differ: the order of hash tables, and the values that change with time. Padding is kept.
fn normalize(command: &str, output: &str) -> Vec<String> {
    let mask = |text: &str| text.replace(|character: char| character.is_ascii_hexdigit(), "9");
    let mut lines: Vec<String> = output.trim_end_matches('\n').lines().map(str::to_owned).collect();
    for line in &mut lines {
        if let Some((label, _rate)) = line.split_once(" TPS: ") {
            *line = label.to_owned();
        } else if let Some((label, order)) = line.split_once("orderConf=[") {
            let mut entries: Vec<&str> = order.trim_end_matches(']').split(';').collect();
            entries.sort_unstable();
            *line = format!("{label}{entries:?}");
        } else if let Some((receipt, id)) = line.split_once("SEND_OK") {
            // The length of an id depends on the sender's IP version.
            *line = format!("{receipt}{}", mask(id.get(..49).unwrap_or(id)));
        } else if command.starts_with("clusterList -n") {
            // The first 94 characters of a row identify the broker, and the rest reports its load.
            let (broker, load) = line.split_at(line.len().min(94));
            // A rate can gain a digit, which then takes the place of a space.
            *line = format!("{broker}{}", mask(load).replace(' ', "9"));
        }
    }
    if command.starts_with("topicRoute") && output.starts_with('{') {
        // The order of the brokers decides which object is followed by a comma.
        lines.iter_mut().for_each(|line| line.truncate(line.trim_end_matches(',').len()));
    }
    let is_ordered = ["clusterList", "topicStatus", "consumerProgress -g"].iter().any(|name| command.starts_with(name));
    if !is_ordered {
        lines.sort();
    }
    lines
}

/// Asserts that both tools have left the same topics and groups, and that the ordered topics of our tool have the
/// expected `ORDER_TOPIC_CONFIG` entries.
async fn compare_effects(server: &Server) {
    let client = AdminClient::new(&server.namesrv).with_timeout(crate::support::DEADLINE);
    let broker = admin::Broker::from_address(&server.brokers[0].address());
    let (topics, groups) = (client.topic_configs(&broker).await.unwrap(), client.group_configs(&broker).await.unwrap());
    let entries =
        topics.values().map(|topic| format!("{topic:?}")).chain(groups.values().map(|group| format!("{group:?}")));
    let entries: Vec<String> = entries.collect();
    let [by_java, ours] = ["\"java-", "\"ours-"].map(|prefix| {
        entries
            .iter()
            .filter(|entry| entry.contains(prefix))
            .map(|entry| entry.replace(prefix, "\""))
            .collect::<Vec<_>>()
    });
    assert_eq!((ours.len(), ours), (7, by_java));
    for (topic, order) in [("ours-all", "broker-a:3"), ("ours-ordered", "broker-a:8;broker-b:8")] {
        assert_eq!(client.kv_config("ORDER_TOPIC_CONFIG", topic).await.unwrap().as_deref(), Some(order));
    }
}
