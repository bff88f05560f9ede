//! Message traces with stock clients and a Java broker.

use serde_json::Value;

use crate::grpc::client::ClientProcess;
use crate::grpc::deployment::{AccessSettings, Deployment, Layout};
use crate::grpc::language::Language;
use crate::grpc::scenarios::ScenarioContext;
use crate::run::{ClientProgram, jvm};
use crate::server::{Broker, Server};
use crate::support::shell::Shell;
use crate::toolchain::{self, Java};

const BROKER_CONFIG: &str = "traceTopicEnable=true\nrecallMessageEnable=true\ntransactionTimeOut=5000\n\
                             transactionCheckInterval=5000\ntransactionCheckMax=1000";

#[test]
fn the_messages_of_a_java_client_are_traced() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = Server::native(dir.path(), vec![Broker::replica("broker-a", 0, BROKER_CONFIG, dir.path())], None);
    let shell = trace_java_clients(java, &server);
    assert_eq!(shell.json("trace t --key UNKNOW")["state"], "uncommitted");
    shell.json_when("group show g", |group| group["consumers"] == serde_json::json!([]));
    assert_eq!(shell.json("trace t --key unwanted")["groups"]["g"]["state"], "filtered_out");
}

#[test]
fn slow_messages_are_traced_on_a_java_broker_as_far_as_it_shows_them() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::java_namesrv(java, dir.path());
    server.add_java_brokers(java, vec![Broker::replica("broker-a", 0, BROKER_CONFIG, dir.path())]);
    let shell = trace_java_clients(java, &server);
    let open = shell.run("trace t --key UNKNOW").expect(4, "could not be determined");
    assert!(open.contains("open or rolled back"), "{open}");
    assert!(shell.ok("trace t --key good").contains("does not say whether a POP consumer has acknowledged it"));
}

#[test]
fn slow_java_s_mqadmin_reads_the_records_that_the_proxy_writes_for_a_grpc_client() {
    let (Some(java), Some(command)) = (toolchain::java(), Language::Java.command()) else { return };
    let settings = AccessSettings {
        broker_config: "traceTopicEnable=true".to_owned(),
        proxy_config: "trace.enabled = true".to_owned(),
        admin: None,
    };
    let deployment = Deployment::start_with(Layout::Colocated, settings).unwrap();
    let program = ClientProcess::start(Language::Java, command, &deployment);
    let context = ScenarioContext::new(&deployment, &program, "traced");
    let producer = context.producer("TRANSACTION");
    producer.send("commit", &[("transaction", "commit")]);
    let id = &context.consumer("simple", "readers", &[]).consume(1)[0]["id"];
    let server = deployment.proxy();
    Shell::new(&server.namesrv).json_when(&format!("trace {} --id {id}", context.name), |trace| {
        has_record(trace, "EndTransaction", "state", "COMMIT_MESSAGE")
            && has_record(trace, "SubAfter", "is_success", true)
    });

    let mut mqadmin = jvm(&java.client_5_5_0);
    mqadmin.arg(format!("-Duser.home={}", server.directory().display())).env_remove("ROCKETMQ_HOME");
    mqadmin.args(["AdminCommands", &format!("queryMsgTraceById -n {} -i {id}", server.namesrv)]);
    let printed = ClientProgram::start(mqadmin, &server).expect_success(&[&server]);
    let count = |words: [&str; 3]| printed.lines().filter(|line| words.iter().all(|word| line.contains(word))).count();
    assert_eq!(count(["Pub", "Java-traced", "success"]), 1, "{printed}");
    assert_eq!(count(["Sub", "Java-traced-readers", "success"]), 1, "{printed}");
}

fn has_record(trace: &Value, kind: &str, field: &str, value: impl Into<Value>) -> bool {
    let value = value.into();
    trace["records"].as_array().unwrap().iter().any(|record| record["type"] == kind && record[field] == value)
}

/// Runs `TracedClients`, and checks what both kinds of broker can show.
fn trace_java_clients(java: &Java, server: &Server) -> Shell {
    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m --brokers 1");
    shell.ok("topic create t --queues 1");
    // The consumer would otherwise find its retry topic only at its next rebalance.
    shell.ok("mqadmin updateTopic -c DefaultCluster -t %RETRY%g -r 1 -w 1");
    let mut clients = ClientProgram::java(java, server, "TracedClients", &["t", "g"]);
    clients.await_step("traces", &[server]);
    let trace =
        |key: &str, is_ready: &dyn Fn(&Value) -> bool| shell.json_when(&format!("trace t --key {key}"), is_ready);
    for (key, state) in [("good", "passed"), ("poison", "dead_letter"), ("unwanted", "filtered_out")] {
        trace(key, &|it| it["groups"]["g"]["state"] == state);
    }
    for (key, state) in [
        ("soon", "delivered"),
        ("later", "scheduled"),
        ("recalled", "recalled"),
        ("COMMIT_MESSAGE", "committed"),
        ("ROLLBACK_MESSAGE", "rolled_back"),
    ] {
        trace(key, &|it| it["state"] == state);
    }
    trace("good", &|it| has_record(it, "Pub", "body_bytes", 4) && has_record(it, "SubAfter", "group", "g"));
    trace("poison", &|it| has_record(it, "SubBefore", "retries", 1) && has_record(it, "SubAfter", "is_success", false));
    trace("COMMIT_MESSAGE", &|it| has_record(it, "EndTransaction", "state", "COMMIT_MESSAGE"));
    trace("recalled", &|it| has_record(it, "Recall", "is_success", true));
    println!("{}", shell.ok("trace t --key poison"));
    clients.confirm_step();
    clients.expect_success(&[server]);
    shell
}
