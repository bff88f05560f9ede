//! Runs the command lines of RocketMQ's official Docker, compose and Helm guides in our image.

use super::clients::{ClientSettings, assert_grpc_round_trip, assert_remoting_round_trip};
use super::docker::{await_started, client_in, start_host, state};
use super::host::Host;

const NAMESRV_STARTED: &str = "The Name Server boot success";
const BROKER_STARTED: &str = "] boot success";
const PROXY_STARTED: &str = "rocketmq-proxy startup successfully";
const NETWORK: &str = "rocketmq";
/// The only addition to the guides' commands.
const TRUSTED: &str = "-e MQCONTAINER_TRUSTED_NETWORKS=172.16.0.0/12";
const CREATE_TOPIC: &str = "docker exec rmqbroker sh mqadmin updatetopic -t TestTopic -c DefaultCluster";

fn start_host_with_network() -> Option<Host> {
    let host = start_host()?;
    host.exec(&format!("docker network create {NETWORK}")).ok();
    Some(host)
}

/// Starts a container of our image with the `options` of `docker run`.
fn start(host: &Host, name: &str, options: &str, command: &str) {
    host.exec(&format!("docker run -d --name {name} --network {NETWORK} {TRUSTED} {options} mqcontainer {command}"))
        .ok();
}

#[test]
fn slow_the_compose_guide_works() {
    let Some(host) = &start_host_with_network() else { return };
    // The guide's `depends_on` does not wait for a service to start, so the reverse order must work too.
    start(host, "rmqproxy", "-e NAMESRV_ADDR=rmqnamesrv:9876 -p 8081:8081", "sh mqproxy");
    start(host, "rmqbroker", "-e NAMESRV_ADDR=rmqnamesrv:9876", "sh mqbroker");
    start(host, "rmqnamesrv", "", "sh mqnamesrv");
    let services = [("rmqproxy", PROXY_STARTED), ("rmqbroker", BROKER_STARTED), ("rmqnamesrv", NAMESRV_STARTED)];
    for (name, line) in services {
        await_started(host, name, line);
    }

    assert_eq!(
        host.exec("docker exec rmqbroker sh -c 'id -un; id -u; id -g; pwd'").ok(),
        "rocketmq\n3000\n3000\n/home/rocketmq/rocketmq-5.5.0/bin\n"
    );
    host.await_exec(CREATE_TOPIC, "success");
    assert_grpc_round_trip(host, ClientSettings::on_host("localhost:8081"), "TestTopic", "YourConsumerGroup");
    assert_remoting_round_trip(host, client_in(host, NETWORK, "rmqnamesrv:9876"), "TestTopic");
    host.exec("docker exec rmqbroker test -d /home/rocketmq/store/commitlog").ok();

    for (name, line) in services {
        let log = host.exec(&format!("docker stop -t 90 {name}; docker logs {name} 2>&1")).ok();
        assert_eq!(state(host, name, "ExitCode"), "0", "{name}");
        assert_eq!(log.matches(line).count(), 1, "{line}");
    }
}

#[test]
fn slow_the_docker_run_guide_works() {
    let Some(host) = &start_host_with_network() else { return };
    start(host, "rmqnamesrv", "-p 9876:9876", "sh mqnamesrv");
    // The path deliberately names a RocketMQ version other than the image's 5.5.0.
    let conf = "/home/rocketmq/rocketmq-5.3.1/conf/broker.conf";
    host.write("/srv/broker.conf", "brokerIP1=127.0.0.1\n");
    let ports = "-p 10909:10909 -p 10911:10911 -p 10912:10912 -p 8080:8080 -p 8081:8081";
    let options = format!("{ports} -e NAMESRV_ADDR=rmqnamesrv:9876 -v /srv/broker.conf:{conf}");
    start(host, "rmqbroker", &options, &format!("sh mqbroker --enable-proxy -c {conf}"));
    await_started(host, "rmqbroker", PROXY_STARTED);
    host.await_exec(CREATE_TOPIC, "success");
    assert_grpc_round_trip(host, ClientSettings::on_host("localhost:8081"), "TestTopic", "YourConsumerGroup");
    assert_remoting_round_trip(host, ClientSettings::on_host("localhost:9876"), "TestTopic");
}

#[test]
fn slow_the_helm_guide_works() {
    let Some(host) = &start_host_with_network() else { return };
    // Each pod replaces the entrypoint by a shell, and reads one file from a read-only ConfigMap.
    let start_pod = |name: &str, command: &str, path: &str, contents: &str| {
        let (directory, file) = path.rsplit_once('/').unwrap();
        host.write(&format!("/srv/{name}/{file}"), contents);
        let variables = "-e NAMESRV_ADDR=nameserver:9876 -e 'HEAP_OPTS=-Xms4g -Xmx4g -Xmn2g'";
        let options = format!("{variables} -v /srv/{name}:{directory}:ro --entrypoint /bin/sh");
        start(host, name, &options, &format!("-c '{command} {path}'"));
    };
    start_pod("nameserver", "./mqnamesrv -c", "/home/rocketmq/config/namesrv.p", "listenPort=9876\n");
    let broker_keys = "brokerClusterName=DefaultCluster\nbrokerName=broker-0\nenableNameServerAddressResolve=true\n\
                       autoCreateTopicEnable=false\nenablePopBufferMerge=true\nflushDiskType=SYNC_FLUSH\n";
    start_pod("broker-0", "./mqbroker -c", "/home/rocketmq/conf/broker-0", broker_keys);
    let proxy_keys = r#"{"rocketMQClusterName": "DefaultCluster", "enableFlowControl": true}"#;
    start_pod("proxy", "./mqproxy -pc", "/home/rocketmq/rocketmq-proxy/configmap/rmq-proxy.json", proxy_keys);
    for (pod, probed_port) in [("nameserver", 9876), ("broker-0", 10911), ("proxy", 8081)] {
        host.await_exec(&format!("docker exec {pod} bash -c 'echo > /dev/tcp/localhost/{probed_port}'"), "");
    }

    let mqadmin = "docker exec broker-0 ./mqadmin";
    host.await_exec(&format!("{mqadmin} updateTopic -n nameserver:9876 -t TestTopic -c DefaultCluster"), "success");
    host.exec(&format!("{mqadmin} updateSubGroup -n nameserver:9876 -g TestGroup -c DefaultCluster")).ok();
    assert_grpc_round_trip(host, client_in(host, NETWORK, "proxy:8081"), "TestTopic", "TestGroup");
    assert_remoting_round_trip(host, client_in(host, NETWORK, "nameserver:9876"), "TestTopic");
}

#[test]
fn slow_the_entrypoint_starts_a_role_or_runs_a_command() {
    let Some(host) = &start_host_with_network() else { return };
    start(host, "namesrv", "", "nameserver");
    start(host, "by-word", "", "broker -n namesrv:9876");
    start(host, "controller", "", "controller");
    start(host, "by-variable", "-e NODE_ROLE=nameserver", "");
    start(host, "idle", "--health-start-period 1ms --health-retries 1", "sleep infinity");
    await_started(host, "namesrv", NAMESRV_STARTED);
    await_started(host, "by-word", "name server is namesrv:9876");
    await_started(host, "controller", "The Controller Server boot success");
    await_started(host, "by-variable", NAMESRV_STARTED);
    host.await_exec("docker ps --filter name=idle", "(unhealthy)");
    host.exec("docker run mqcontainer sh -c 'exit 7'").expect(7, "");
}

#[test]
fn slow_the_image_trusts_no_network_by_itself() {
    let Some(host) = &start_host_with_network() else { return };
    host.exec(&format!("docker run -d --name standalone --network {NETWORK} mqcontainer")).ok();
    await_started(host, "standalone", "");
    host.await_exec("docker exec standalone mqcontainer send greetings Hello", "");
    let read = format!("docker run --network {NETWORK} mqcontainer mqcontainer read greetings -n standalone:9876");
    host.exec(&read).expect(2, "MQCONTAINER_TRUSTED_NETWORKS");
}

#[test]
fn slow_a_store_that_belongs_to_root_is_reported_with_its_remedy() {
    let Some(host) = &start_host_with_network() else { return };
    // Docker creates the missing directory as root.
    start(host, "standalone", "-v /srv/store:/home/rocketmq/store", "");
    host.await_exec("docker logs standalone 2>&1", "chown -R 3000:3000");
    host.await_exec("docker ps --all", "Exited");
    assert_ne!(state(host, "standalone", "ExitCode"), "0");

    host.exec("chown -R 3000:3000 /srv/store; docker start standalone").ok();
    await_started(host, "standalone", "");
    assert_ne!(host.exec("ls /srv/store").ok(), "");
}
