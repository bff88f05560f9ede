//! Stock servers and clients that do not connect from loopback. Each machine is a network namespace of the test.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use tokio::runtime::Runtime;

use crate::grpc::client::ClientProcess;
use crate::grpc::deployment::eventually;
use crate::grpc::language::Language;
use crate::run::jvm;
use crate::server::{Broker, Implementation, Server, skip_with_java_peer};
use crate::support::cluster::{Cluster, Mode};
use crate::support::namespaces::run_isolated;
use crate::support::network::{Host, Network};
use crate::support::shell::{Exited, Shell};
use crate::support::{TestResult, get};
use crate::toolchain::{self, Java};

/// The machines of the Java servers. The container has the first one after the test's own.
const NAMESRV_AND_CONTROLLER: Host = Host(2);
const REPLICA: Host = Host(3);
const PROXY: Host = Host(4);

/// No replica counts as dead or behind only because the machine is busy.
const CONTROLLER_MODE: &str =
    "enableControllerMode = true\ncontrollerHeartBeatTimeoutMills = 120000\nhaMaxTimeSlaveNotCatchup = 120000";

const PYTHON_LOG: &str = "logs/rocketmq_python/rocketmq_client.log";

/// The file names the NameServer, the Controller and the replica. Only the Proxy and the test are in a trusted network.
#[test]
fn slow_named_and_trusted_java_servers_join() -> TestResult<()> {
    // The first call builds the programs, for which it needs this machine's network.
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return Ok(()) };
    run_isolated(|| {
        let (runtime, dir) = (Runtime::new()?, tempfile::tempdir()?);
        let network = runtime.block_on(async { Network::create(0, PROXY.0) })?;
        let [test_ip, controller_ip, replica_ip, proxy_ip] =
            [Host::TEST, NAMESRV_AND_CONTROLLER, REPLICA, PROXY].map(|machine| network.network_host(machine).ip);
        let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(1).build();
        cluster.move_into(&network);
        let (own_namesrv, java_namesrv) = (cluster.host("a").namesrv(), format!("{controller_ip}:9876"));
        let (namesrvs, controller) = (format!("{own_namesrv};{java_namesrv}"), format!("{controller_ip}:9878"));
        cluster.edit(&format!(
            "hosts.java = {{ id = 1, address = '{replica_ip}' }}\ncontainer.namesrvAddr = '{namesrvs}'\n\
             security.trusted_networks = ['{test_ip}', '{proxy_ip}']\n\
             [defaults]\n{CONTROLLER_MODE}\ncontrollerAddr = '{controller}'"
        ));
        let mut servers = Server::empty(dir.path(), namesrvs, Vec::new());
        network.run_on(NAMESRV_AND_CONTROLLER, || add_namesrv_and_controller(java, &mut servers, &controller));
        cluster.start();
        let shell = Shell::new(&java_namesrv);
        shell.ok("status --wait 180s --brokers 1");
        shell.ok("topic create orders --queues 1");

        // A Java slave asks for data with its first heartbeat, and learns its master's HA address when it registers.
        let settings = format!(
            "brokerIP1={replica_ip}\nbrokerIP2={replica_ip}\n{CONTROLLER_MODE}\ncontrollerAddr={controller}\n\
             brokerRole=SLAVE\nbrokerId=-1\nhaSendHeartbeatInterval=200\nregisterNameServerPeriod=10000"
        );
        let replica = Broker::replica("a", 2, &settings, dir.path());
        network.run_on(REPLICA, || servers.add_java_brokers(java, vec![replica]));
        network.run_on(PROXY, || add_proxy(java, &mut servers, &own_namesrv, &proxy_ip.to_string()));
        Shell::new(&own_namesrv).ok("status --wait 180s --brokers 2");
        let program = ClientProcess::start_in(dir.path(), Language::Java, remoting(java), format!("{proxy_ip}:8080"));
        eventually("a send through Java's Proxy", || send(&program).ok());

        // The Controller connects to both replicas to announce the result.
        let elect = format!("broker elect a {replica_ip} --yes");
        eventually("the election of Java's replica", || (shell.run(&elect).code == 0).then_some(()));
        let is_master = |broker: &serde_json::Value| broker["id"] == 0 && broker["container"].is_null();
        shell.json_when("broker list", |brokers| is_master(&brokers[0]));
        shell.ok("status --wait 180s --brokers 2");
        eventually("the message on Java's replica", || shell.run("read orders").stdout.contains("hello").then_some(()));

        let (_, metrics) = runtime.block_on(get(cluster.host("a").http().parse()?, "/metrics"))?;
        let refusals = Vec::from_iter(metrics.lines().filter(|it| it.starts_with("mqcontainer_untrusted_refusals")));
        assert!(!refusals.is_empty() && refusals.iter().all(|line| line.ends_with(" 0")), "{refusals:#?}");
        Ok(())
    })
}

fn add_namesrv_and_controller(java: &Java, servers: &mut Server, controller: &str) {
    let file = servers.directory().join("namesrv.conf");
    let text = format!(
        "listenPort=9876\nenableControllerInNamesrv=true\ncontrollerDLegerGroup=group1\ncontrollerDLegerSelfId=n0\n\
         controllerDLegerPeers=n0-{controller}\ncontrollerStorePath={}/controller\nmappedFileSize=1048576\n",
        servers.directory().display()
    );
    fs::write(&file, text).unwrap();
    servers.add_process(java, Implementation::Java, "org.apache.rocketmq.namesrv.NamesrvStartup", &file);
}

fn add_proxy(java: &Java, servers: &mut Server, namesrv: &str, ip: &str) {
    let file = servers.directory().join("rmq-proxy.json");
    let config = json!({
        "proxyMode": "cluster",
        "rocketMQClusterName": "DefaultCluster",
        "namesrvAddr": namesrv,
        "remotingAccessAddr": ip,
        "enablePrintJstack": false,
    });
    fs::write(&file, config.to_string()).unwrap();
    servers.add_java_proxy(java, &file);
}

/// Checks the table of refusals in `docs/deployment/network.md`.
#[test]
fn slow_refused_clients_show_or_log_both_remedies() -> TestResult<()> {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return Ok(()) };
    let (Some(go), Some(grpc_java), Some(grpc_go), Some(grpc_python)) =
        (toolchain::go(), Language::Java.command(), Language::Go.command(), Language::Python.command())
    else {
        return Ok(());
    };
    run_isolated(|| {
        let runtime = Runtime::new()?;
        let network = runtime.block_on(async { Network::create(0, 1) })?;
        let trusts_no_one = "security.trusted_networks = []";
        let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(1).proxies().settings(trusts_no_one).build();
        cluster.move_into(&network);
        cluster.start();
        let (namesrv, proxy) = (cluster.host("a").namesrv(), cluster.host("a").address("proxy.grpcServerPort"));
        let refusal = format!("{} may not use this port", network.network_host(Host::TEST).ip);
        let explains =
            |text: &str| [&*refusal, "trusted_networks", "mqcontainer secure"].iter().all(|it| text.contains(it));

        // The client, a part of its error, and its log if only that has the server's text.
        let table = [
            (Language::Java, grpc_java, &proxy, "ForbiddenException", None),
            (Language::Go, grpc_go, &proxy, "FORBIDDEN", None),
            (Language::Python, grpc_python, &proxy, "failed to fetch topic", Some(PYTHON_LOG)),
            (Language::Java, remoting(java), &namesrv, "No route info", Some("Java.log")),
        ];
        for (language, command, endpoint, expected, log) in table {
            let home = tempfile::tempdir()?;
            let program = ClientProcess::start_in(home.path(), language, command, endpoint.clone());
            // On a busy machine, a client's first attempts may time out.
            eventually(&format!("{expected:?} and the remedies from {language:?}"), || {
                let error = send(&program).expect_err("a stranger has sent a message");
                println!("{language:?}: {error}");
                let logged = log.map(|file| fs::read_to_string(home.path().join(file)).unwrap_or_default());
                (error.contains(expected) && explains(logged.as_ref().unwrap_or(&error))).then_some(())
            });
        }
        eventually("the remedies from Go's remoting client", || {
            let Exited { stdout, stderr, .. } = send_with_go(go, cluster.dir(), &namesrv);
            assert!(stdout.contains("FAIL go the topic=orders route info not found"), "{stdout}{stderr}");
            explains(&stderr).then_some(())
        });
        Ok(())
    })
}

/// Returns Java's remoting client, which logs its warnings to stderr.
fn remoting(java: &Java) -> Command {
    let mut command = jvm(&java.client_5_5_0);
    command.args(["-Duser.home=.", "-Dinterop.log=WARN", "LineClient"]);
    command
}

/// Starts a producer and sends one message.
fn send(program: &ClientProcess) -> Result<(), String> {
    let producer = program.try_client("producer", "orders", &[])?;
    producer.try_run("send", &[("body", "hello")]).map(drop)
}

fn send_with_go(go: &Path, home: &Path, namesrv: &str) -> Exited {
    let mut command = Command::new(go);
    command.args([namesrv, "orders", "1"]).env("HOME", home).env("ROCKETMQ_GO_LOG_LEVEL", "warn");
    Exited::run(&mut command, b"")
}
