//! The addresses that brokers advertise: per client network, and changed at run time.

use std::fs::{self, File};
use std::path::Path;

use bytes::Bytes;
use mqcontainer::internal;
use mqcontainer_config::Config;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;

use crate::container::metrics::until_metric_is;
use crate::support::process::Process;
use crate::support::requests::{command, command_with_body};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, java_conf,
    send_command, until,
};

/// Builds an `UPDATE_BROKER_CONFIG` request. `text` holds the new settings as Java properties.
fn update(text: &str) -> Command {
    command_with_body(request::UPDATE_BROKER_CONFIG, &[], text)
}

/// Waits until the route of `topic` at `namesrv` lists a master at `address`.
async fn until_route_is(peer: &TestClient, namesrv: &str, topic: &str, address: &str) {
    let is_listed =
        async || peer.route(namesrv, topic).await.is_ok_and(|masters| masters.iter().any(|(_, at)| at == address));
    until(&format!("{namesrv} lists {address}"), is_listed).await;
}

/// Sends a message to the topic `T` of the broker `a` through the Proxy's remoting port.
async fn send_through_proxy(peer: &TestClient, port: u16) -> TestResult<Command> {
    let mut send = send_command("T", None, Bytes::from_static(b"x"));
    // The header field `n` is the broker name.
    send.ext.set("n", "a");
    peer.call(&format!("127.0.0.1:{port}"), send).await
}

fn proxy_table(remoting_port: u16) -> String {
    format!("[proxy]\ngrpcServerPort = {}\nremotingListenPort = {remoting_port}\n", free_port())
}

#[apply(simulated_test!)]
async fn clients_get_the_addresses_of_their_network_and_servers_the_internal_ones() -> TestResult<()> {
    let [admin, namesrv, outside, master, slave, other, proxy] = std::array::from_fn(|_| free_port());
    let tables = [
        broker_table("a", master) + "networks.addresses = [\"outside=out.test:1\", \"office=office.test\"]\n",
        broker_table("a", slave) + "brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = \"DIR/slave\"\n",
        "networks.addresses = [\"outside=[fd00::1]:2\"]\n".to_owned(),
        broker_table("b", other) + &proxy_table(proxy),
    ];
    let networks = format!(
        "[namesrv]\nnetworks.ports = [\"outside={outside}\"]\n\
         networks.clients = [\"lab=10.0.0.0/8\", \"office=127.0.0.0/8\", \"outside=0.0.0.0/0\"]\n"
    );
    let dir = tempfile::tempdir()?;
    let text = configuration(dir.path(), admin, namesrv, &tables.concat()).replace("[namesrv]\n", &networks);
    let text = text.replace("DIR/", &format!("{}/", dir.path().display()));
    let (running, peer) = (TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?, TestClient::new());
    running.container.settled().await;
    let [outside, internal, internal_slave, other] =
        [outside, master, slave, other].map(|port| format!("127.0.0.1:{port}"));
    let office = format!("office.test:{master}");

    let check = async |namesrv: &str, code, fields: &[(&str, &str)], expected: &[&str]| {
        let body = peer.call(namesrv, command(code, fields)).await.unwrap().body.to_bytes();
        let body = String::from_utf8_lossy(&body);
        assert!(expected.iter().all(|address| body.contains(&format!("\"{address}\""))), "{code} {expected:?}: {body}");
    };
    for code in [request::GET_ROUTEINFO_BY_TOPIC, request::GET_BROKER_CLUSTER_INFO] {
        check(&outside, code, &[("topic", "TBW102")], &["out.test:1", "[fd00::1]:2", &other]).await;
        check(&running.namesrv, code, &[("topic", "TBW102")], &[&office, &internal_slave, &other]).await;
    }
    check(&outside, request::GET_SYSTEM_TOPIC_LIST_FROM_NS, &[], &["out.test:1"]).await;
    let group = [("clusterName", "DefaultCluster"), ("brokerName", "a"), ("topic", "rmq_sys_SYNC_BROKER_MEMBER_a")];
    for code in [request::GET_BROKER_MEMBER_GROUP, request::GET_ROUTEINFO_BY_TOPIC] {
        check(&outside, code, &group, &[&internal, &internal_slave]).await;
    }
    peer.call(&internal, create_topic_command("T", "NORMAL", 1)).await?;
    until_route_is(&peer, &outside, "T", "out.test:1").await;
    send_through_proxy(&peer, proxy).await?;

    peer.call(&internal, update("networks.addresses=outside=moved.test:3")).await?;
    until_route_is(&peer, &outside, "T", "moved.test:3").await;
    until_route_is(&peer, &running.namesrv, "T", &internal).await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn each_port_of_the_name_server_has_its_own_metrics() -> TestResult<()> {
    let [admin, namesrv, used, unused] = std::array::from_fn(|_| free_port());
    let networks = format!("[namesrv]\nnetworks.ports = [\"outside={used}\", \"office={unused}\"]\n");
    let dir = tempfile::tempdir()?;
    let text = configuration(dir.path(), admin, namesrv, &broker_table("a", free_port()));
    let text = text.replace("[namesrv]\n", &networks);
    let (running, peer) = (TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?, TestClient::new());
    peer.call(&format!("127.0.0.1:{used}"), command(request::GET_BROKER_CLUSTER_INFO, &[])).await?;
    // The broker registers at the main port.
    for (port, connections) in [("main".to_owned(), 1.0), (used.to_string(), 1.0), (unused.to_string(), 0.0)] {
        let labels = format!(r#"node_id="namesrv",broker_id="",broker_role="",port="{port}""#);
        until_metric_is(&running, "mqcontainer_connections", &labels, &[connections]).await;
    }
    running.stop().await;
    Ok(())
}

#[test]
fn malformed_networks_are_reported() {
    let check = |namesrv: &str, broker: &str, expected: &str| {
        let text = format!("[namesrv]\n{namesrv}\n[[broker]]\nbrokerName = \"a\"\n{broker}\n");
        let errors = Config::load(Path::new("c.toml"), text.as_bytes(), &internal::host_env()).unwrap_err().to_string();
        assert!(errors.contains(expected), "{errors}");
    };
    check("networks.ports = [\"19876\"]", "", "c.toml:2: networks.ports: \"19876\" is not a network name and a port");
    check("networks.ports = [\"outside=9876\"]", "", "the network outside in networks.ports");
    check("networks.clients = [\"office=host\"]", "", "is not a network name and an address range");
    check(
        "",
        "networks.addresses = [\"outside=0.0.0.0:1\"]",
        "c.toml:5: networks.addresses: \"outside=0.0.0.0:1\" is not",
    );
}

#[apply(simulated_test!)]
async fn a_broker_in_a_container_advertises_a_mapped_port_and_keeps_its_sockets() -> TestResult<()> {
    let (dir, port, mapped, proxy) = (tempfile::tempdir()?, free_port(), free_port(), free_port());
    let (conf, broker) = (dir.path().join("a.conf"), format!("127.0.0.1:{port}"));
    fs::write(&conf, java_conf("a", port, &dir.path().join("a")))?;
    let tables = format!("[[broker]]\ninclude = \"a.conf\"\n{}", proxy_table(proxy));
    let (running, peer) = (TestContainer::start_in(dir, &tables, |env| env).await?, TestClient::new());

    peer.call(&broker, update("brokerIP1=localhost")).await?;
    peer.call(&broker, update(&format!("listenPort={mapped}"))).await?;
    peer.call(&broker, create_topic_command("T", "NORMAL", 1)).await?;
    until_route_is(&peer, &running.namesrv, "T", &format!("localhost:{mapped}")).await;
    TestClient::new().send(&broker, "T", "on the old port").await?;
    // Nothing listens on the mapped port, so this send succeeds only because the Proxy reaches a broker of its own
    // process without a socket.
    send_through_proxy(&peer, proxy).await?;
    let saved = fs::read_to_string(&conf)?;
    assert!(saved.contains("brokerIP1=localhost\n") && saved.contains(&format!("listenPort={port}\n")), "{saved}");

    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn only_the_sole_broker_of_a_container_may_change_the_name_servers() -> TestResult<()> {
    let (ports, peer) = ([free_port(), free_port(), free_port()], TestClient::new());
    let [alone, with_neighbour, _] = ports.map(|port| format!("127.0.0.1:{port}"));
    let first = TestContainer::start(&broker_table("a", ports[0])).await?;
    let second = TestContainer::start(&(broker_table("b", ports[1]) + &broker_table("c", ports[2]))).await?;
    let both = format!("namesrvAddr={};{}", first.namesrv, second.namesrv);
    let refused = peer.call(&with_neighbour, update(&both)).await.unwrap_err();
    assert!(refused.to_string().contains("the container's admin port"), "{refused}");
    peer.call(&alone, update(&both)).await?;
    until_route_is(&peer, &second.namesrv, "a", &alone).await;
    tokio::join!(first.stop(), second.stop());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_broker_applies_new_addresses_at_once_and_keeps_them_after_a_restart() -> TestResult<()> {
    let (first, second, peer) = (TestContainer::start("").await?, TestContainer::start("").await?, TestClient::new());
    let (port, new_port, conf, log) = (free_port(), free_port(), first.file("a.conf"), first.file("log"));
    let [broker, moved] = [port, new_port].map(|port| format!("127.0.0.1:{port}"));
    let keys = format!("bindAddress=127.0.0.1\nnamesrvAddr={}\nnetworks.addresses=outside=out.test\n", first.namesrv);
    fs::write(&conf, java_conf("a", port, &first.file("a")) + &keys)?;
    let start = || {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        Process::start(command.args(["--log", "warn", "-c"]).arg(&conf).stderr(File::create(&log)?))
    };
    let process = start()?;
    until_route_is(&peer, &first.namesrv, "TBW102", &broker).await;

    assert_eq!(peer.call_any_code(&broker, update("namesrvAddr=")).await?.code, response::INVALID_PARAMETER);
    peer.call(&broker, update(&format!("namesrvAddr={}\nlistenPort={new_port}", second.namesrv))).await?;
    until_route_is(&peer, &second.namesrv, "TBW102", &moved).await;
    process.stop()?;
    let warnings = fs::read_to_string(&log)?.matches("does not define this network").count();
    assert_eq!(warnings, 2, "one for each NameServer");

    let process = start()?;
    until_route_is(&peer, &second.namesrv, "TBW102", &moved).await;
    peer.call(&moved, command(request::GET_BROKER_CONFIG, &[])).await?;
    process.stop()?;
    tokio::join!(first.stop(), second.stop());
    Ok(())
}

#[apply(simulated_test!)]
async fn only_a_super_user_changes_addresses() -> TestResult<()> {
    let (port, mapped) = (free_port(), free_port());
    let keys = "authenticationEnabled = true\nauthorizationEnabled = false\n\
                initAuthenticationUser = '{\"username\":\"root\",\"password\":\"root-secret\"}'\n";
    let (running, broker) =
        (TestContainer::start(&(broker_table("a", port) + keys)).await?, format!("127.0.0.1:{port}"));
    let (root, user) =
        (TestClient::new().signing_as("root", "root-secret"), TestClient::new().signing_as("ann", "ann-secret"));
    let ann = r#"{"username":"ann","password":"ann-secret"}"#;
    root.call(&broker, command_with_body(request::AUTH_CREATE_USER, &[("username", "ann")], ann)).await?;

    user.call(&broker, update("traceOn=false")).await?;
    let change = format!("listenPort={mapped}");
    for text in [
        &change,
        "brokerIP1=localhost",
        "networks.addresses=outside=localhost",
        "namesrvAddr=localhost:1",
        "brokerIP2=localhost",
        "controllerAddr=localhost:1",
        "haMasterAddress=localhost:1",
    ] {
        assert_eq!(user.call_any_code(&broker, update(text)).await?.code, response::NO_PERMISSION, "{text}");
    }
    let inside_a_key = user.call_any_code(&broker, update(r"brokerIP1\=localhost\n\#x=1")).await?;
    assert_eq!(inside_a_key.code, response::INVALID_PARAMETER, "a key is never read as lines of the request");

    // The NameServer cannot query this broker. It must still recognize the broker at the new address, and not treat it
    // as a second master.
    root.call(&broker, update(&change)).await?;
    until_route_is(&user, &running.namesrv, "TBW102", &format!("127.0.0.1:{mapped}")).await;
    let change_back = user.call_any_code(&broker, update(&format!("listenPort={port}"))).await?;
    assert_eq!(change_back.code, response::NO_PERMISSION, "the value from the start is a change too");
    running.stop().await;
    Ok(())
}
