//! Clusters that mix Java 5.5.0 and mqcontainer ("native") servers, with ACL 2.0 on every broker and Proxy.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::ids::QueueOffset;
use serde_json::json;

use super::closed_cluster::{ACL_V2, CONTAINER, Cluster, broker, java_client, password, run_scenarios};
use crate::run::{self, jvm};
use crate::server::{Broker, Server, free_ports, skip_with_java_peer};
use crate::support::{TestClient, pull_command};
use crate::toolchain::{self, Java};

/// A generous limit that only detects a hang. A Java slave fetches its master's topics once a minute.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(300);

/// A setting that allows unsigned replication from localhost, because a Java broker cannot authenticate its replication
/// connection.
const UNSIGNED_REPLICATION: &str = "ha.unsigned_addresses = [\"127.0.0.1\"]\n";

const SLAVE_READS: &str = "slaveReadEnable=true\n";

/// Returns the access settings of a Java broker, whose inner credentials are the container's.
fn java_access() -> String {
    const PACKAGE: &str = "org.apache.rocketmq.auth";
    let inner_credentials = json!({"accessKey": CONTAINER, "secretKey": password(CONTAINER)});
    format!(
        "{ACL_V2}{SLAVE_READS}innerClientAuthenticationCredentials={inner_credentials}\n\
         authenticationMetadataProvider={PACKAGE}.authentication.provider.LocalAuthenticationMetadataProvider\n\
         authorizationMetadataProvider={PACKAGE}.authorization.provider.LocalAuthorizationMetadataProvider\n"
    )
}

#[test]
fn slow_a_native_master_with_a_java_proxy_and_a_java_slave() {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let dir = tempfile::tempdir().unwrap();
    let proxy_user = json!({"username": "proxy", "password": password("proxy")});
    let master = broker(0, &format!("{ACL_V2}initAuthenticationUser={proxy_user}\n"), dir.path());
    let slave = broker(1, &java_access(), dir.path());
    let mut cluster = Cluster::start_container("java_proxy", dir, master.clone(), &master, UNSIGNED_REPLICATION)
        .with_scenarios(&["transaction", "push", "wrong_key", "wrong_topic"]);
    cluster.create_topics();
    cluster.create_users();
    cluster.server.add_java_brokers(java, vec![slave.clone()]);
    start_java_proxy(java, &mut cluster);
    // Java's Proxy has no response code for the refusals of ACL 2.0.
    cluster.refusal_code = response::SYSTEM_ERROR;
    run_scenarios(java_client(&java.client_5_5_0, &[&cluster]), &[&cluster]);

    // A Java slave gets no users from its master.
    cluster.create_users_on(&slave, "push");
    expect_replica_enforces_access(&cluster, &slave);
    let refusals = cluster.stop();
    assert!(refusals.is_empty(), "the Proxy or the slave was refused: {refusals:#?}");
}

/// Starts the Java Proxy and makes it the address that the cluster's clients connect to.
fn start_java_proxy(java: &Java, cluster: &mut Cluster) {
    const PACKAGE: &str = "org.apache.rocketmq.proxy.auth";
    let [grpc, remoting] = [(); 2].map(|()| free_ports(&[0]));
    let config = json!({
        "proxyMode": "cluster",
        "rocketMQClusterName": "DefaultCluster",
        "namesrvAddr": cluster.server.namesrv,
        "grpcServerPort": grpc,
        "remotingListenPort": remoting,
        "remotingAccessAddr": "127.0.0.1",
        "enablePrintJstack": false,
        "transactionHeartbeatPeriodSecond": 1,
        "authenticationEnabled": true,
        "authorizationEnabled": true,
        "authenticationMetadataProvider": format!("{PACKAGE}.ProxyAuthenticationMetadataProvider"),
        "authorizationMetadataProvider": format!("{PACKAGE}.ProxyAuthorizationMetadataProvider"),
        "enableAclRpcHookForClusterMode": true,
        "innerClientAuthenticationCredentials": json!({"accessKey": "proxy", "secretKey": password("proxy")}).to_string(),
    });
    let file = cluster.server.directory().join("rmq-proxy.json");
    fs::write(&file, config.to_string()).unwrap();
    cluster.server.add_java_proxy(java, &file);
    cluster.entry = format!("127.0.0.1:{remoting}");
}

/// Starts an mqcontainer Proxy in a process of its own and makes it the address that the cluster's clients connect to.
fn start_native_proxy(dir: &Path, cluster: &mut Cluster) -> Server {
    let [grpc, remoting, http, admin] = [(); 4].map(|()| free_ports(&[-2, 0]));
    let (namesrv, secret) = (&cluster.server.namesrv, password(CONTAINER));
    let toml = format!(
        "[container]\nlistenPort = {admin}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"{namesrv}\"\n\
         [http]\nlisten = \"127.0.0.1:{http}\"\n[security]\naccess_key = \"{CONTAINER}\"\nsecret_key = \"{secret}\"\n\
         [proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {remoting}\n{ACL_V2}"
    );
    cluster.entry = format!("127.0.0.1:{remoting}");
    Server::container(Path::new(env!("CARGO_BIN_EXE_mqcontainer")), dir, &toml, http, (namesrv, Vec::new()))
}

/// This test also copies the Java master's users and policies to a second cluster with `mqadmin copyUser` and
/// `copyAcl`. A separate test would have to start another JVM.
#[test]
fn slow_a_java_master_with_a_native_proxy_and_slave_and_its_users_copied() {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let dir = tempfile::tempdir().unwrap();
    let master = broker(0, &java_access(), dir.path());
    let slave = broker(1, &format!("{ACL_V2}{SLAVE_READS}"), dir.path());
    let mut cluster = Cluster::start_container("native_proxy", dir, master.clone(), &slave, UNSIGNED_REPLICATION)
        .with_scenarios(&["dead_letter", "transaction", "pull", "push", "wrong_key", "wrong_topic"]);
    cluster.server.add_java_brokers(java, vec![master]);
    cluster.create_topics();
    cluster.create_users();
    let proxy_dir = tempfile::tempdir().unwrap();
    let _proxy = start_native_proxy(proxy_dir.path(), &mut cluster);

    let target_dir = tempfile::tempdir().unwrap();
    let target = broker(0, ACL_V2, target_dir.path());
    let target_cluster = Cluster::start_container("copied_users", target_dir, target.clone(), &target, "")
        .with_scenarios(&["pull", "wrong_topic"]);
    target_cluster.create_topics();
    run_mqadmin(java, &cluster.master, &target_cluster);

    run_scenarios(java_client(&java.client_5_5_0, &[&cluster]), &[&cluster, &target_cluster]);
    // The slave has the users that were created only on its master.
    expect_replica_enforces_access(&cluster, &slave);
    target_cluster.expect_only_provoked_refusals();
}

/// Runs `mqadmin.script`, which copies the users and policies of the broker `source` to the master of `target`.
fn run_mqadmin(java: &Java, source: &Broker, target: &Cluster) {
    let home = target.server.directory();
    fs::create_dir(home.join("conf")).unwrap();
    fs::write(home.join("conf/tools.yml"), format!("accessKey: {CONTAINER}\nsecretKey: {}\n", password(CONTAINER)))
        .unwrap();
    let mut command = jvm(&java.client_5_5_0);
    command
        .args(["user.home", "rocketmq.home.dir"].map(|property| format!("-D{property}={}", home.display())))
        .args(["AdminScript", &target.server.namesrv])
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interop/access/mqadmin.script"))
        .args([format!("JAVA={}", source.address()), format!("BROKER={}", target.master.address())]);
    run::assert_passes(command, &target.server);
}

/// Checks that `slave` has replicated the topic `push` and its messages, and serves it only to the user with the right.
fn expect_replica_enforces_access(cluster: &Cluster, slave: &Broker) {
    let pull = |peer: &TestClient| {
        let template = pull_command("push", QueueOffset(0));
        let mut command = Command { code: template.code, ..Command::default() };
        PullRequest { consumer_group: "push-reader", ..PullRequest::decode(&template.ext).unwrap() }
            .encode(&mut command.ext);
        cluster.runtime.block_on(peer.call_any_code(&slave.address(), command)).unwrap().code
    };
    let user = |name: &str| cluster.operator.signing_as(name, &password(name));
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    while pull(&user("push-reader")) != response::SUCCESS {
        assert!(Instant::now() < deadline, "the slave serves no message\n{}", cluster.server.logs());
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(pull(&user("push-sender")), response::NO_PERMISSION);
    assert_eq!(pull(&cluster.operator.signing_as("push-reader", "another-secret")), response::NO_PERMISSION);
}
