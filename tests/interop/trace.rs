//! Message traces with stock clients and a Java broker.

use serde_json::Value;

use crate::run::ClientProgram;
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
fn messages_are_traced_on_a_java_broker_as_far_as_it_shows_them() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::java_namesrv(java, dir.path());
    server.add_java_brokers(java, vec![Broker::replica("broker-a", 0, BROKER_CONFIG, dir.path())]);
    let shell = trace_java_clients(java, &server);
    let open = shell.run("trace t --key UNKNOW").expect(4, "could not be determined");
    assert!(open.contains("open or rolled back"), "{open}");
    assert!(shell.ok("trace t --key good").contains("does not say whether a POP consumer has acknowledged it"));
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
