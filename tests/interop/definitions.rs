//! Tests of `mqcontainer definitions` against a Java broker that keeps its tables in RocksDB.

use std::process::Command;

use crate::access::users::ACCESS;
use crate::server::{Broker, Server};
use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::toolchain;

const AS_ADMIN: &str = "--access-key admin --secret-key admin-secret";

const DEFINITIONS: &str = r#"
topic = [{ name = "t", queues = 1, attributes = { "reserve.time" = "48" } }, { name = "f", type = "fifo" }]
group = [{ name = "g", max_retries = 2, retry_delays_ms = [1000], attributes = { "priority.factor" = "50" } }]
request_mode = [{ group = "g", topic = "f", mode = "pop" }]
forbidden_topic = [{ group = "g", topic = "f" }]
user = [{ name = "app", password = "app-secret" }]
policy = [{ user = "app", resource = "Topic:t*", entries = [{ actions = ["Pub"], source_ips = ["10.0.0.0/8"] }] }]
"#;

#[test]
fn slow_definitions_reach_a_java_broker_and_survive_its_move_out_of_rocksdb() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    // The broker keeps users but does not check requests, because `Consumer` does not sign them.
    let access = ACCESS.replace("Enabled=true", "Enabled=false");
    let rocksdb = format!("{access}storeType=defaultRocksDB\nconfigManagerVersion=v2\n");
    let broker = Broker::replica("broker-a", 0, &rocksdb, dir.path());
    let mut server = Server::java_namesrv(java, dir.path());
    server.add_java_brokers(java, vec![broker.clone()]);
    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m --brokers 1");
    shell.run_with_input("definitions apply -", DEFINITIONS.as_bytes()).ok();
    shell.run_with_input("definitions diff -", DEFINITIONS.as_bytes()).ok();
    shell.ok("send t x --count 3");
    shell.await_messages("t", 3);
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(async { Consumer::new(&broker.address(), "g").commit("t", 2).await });
    let export = format!("definitions export --with-passwords {AS_ADMIN}");
    let exported = shell.ok(&export);
    let files = dir.path().join("files");
    shell.ok(&format!("definitions export --broker broker-a --store-files {}", files.display()));
    server.stop();

    assert!(Command::new("cp").arg("-r").arg(files.join(".")).arg(&broker.store).status().unwrap().success());
    let server = Server::native(dir.path(), vec![Broker { extra_config: String::new(), ..broker }], None);
    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m --brokers 1");
    assert_eq!(shell.ok(&export), exported);
    assert_eq!(shell.json("group show g")["lag"], 1);
    assert_eq!(shell.ok("read t"), "x\nx\nx\n");
}
