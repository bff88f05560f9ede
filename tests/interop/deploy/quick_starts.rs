//! Runs the command lines of RocketMQ's official Docker, compose and Helm guides in our image.

use std::fs;
use std::os::unix::fs::chown;

use super::clients::{ClientSettings, assert_grpc_round_trip, assert_remoting_round_trip};
use super::container::{Container, ContainerSpec};
use super::image::Image;
use super::sandbox::run_in_sandbox;

const NAMESRV_STARTED: &str = "The Name Server boot success";
const BROKER_STARTED: &str = "] boot success";
const PROXY_STARTED: &str = "rocketmq-proxy startup successfully";

#[test]
fn the_compose_guide_works() {
    run_in_sandbox(|sandbox| {
        let image = Image::build(sandbox);
        let start = |name: &str, script: &str| {
            let spec = ContainerSpec::new(name, &["sh", script]).env("NAMESRV_ADDR", "rmqnamesrv:9876");
            Container::start(sandbox, &image, spec)
        };
        // The guide's `depends_on` does not wait for a service to start, so the reverse order must work too.
        let proxy = start("rmqproxy", "mqproxy");
        let broker = start("rmqbroker", "mqbroker");
        let namesrv = Container::start(sandbox, &image, ContainerSpec::new("rmqnamesrv", &["sh", "mqnamesrv"]));
        proxy.endpoint.publish_port(8081, 8081);
        let mut services = [(proxy, PROXY_STARTED), (broker, BROKER_STARTED), (namesrv, NAMESRV_STARTED)];
        for (container, line) in &services {
            container.await_log(line);
            container.await_healthy();
        }

        let (broker, _) = &services[1];
        assert_eq!(
            broker.exec("id -un; id -u; id -g; pwd").ok(),
            "rocketmq\n3000\n3000\n/home/rocketmq/rocketmq-5.5.0/bin\n"
        );
        broker.await_exec("sh mqadmin updatetopic -t TestTopic -c DefaultCluster", "success");
        assert_grpc_round_trip(sandbox, ClientSettings::on_host("localhost:8081"), "TestTopic", "YourConsumerGroup");
        assert_remoting_round_trip(sandbox, ClientSettings::in_container("rmqnamesrv:9876"), "TestTopic");
        broker.exec("test -d /home/rocketmq/store/commitlog").ok();

        for (container, line) in &mut services {
            container.stop();
            assert_eq!(container.log().matches(*line).count(), 1, "{line}");
        }
    });
}

#[test]
fn the_docker_run_guide_works() {
    run_in_sandbox(|sandbox| {
        let image = Image::build(sandbox);
        let namesrv = Container::start(sandbox, &image, ContainerSpec::new("rmqnamesrv", &["sh", "mqnamesrv"]));
        namesrv.endpoint.publish_port(9876, 9876);
        // The path deliberately names a RocketMQ version other than the image's 5.5.0.
        let conf = "/home/rocketmq/rocketmq-5.3.1/conf/broker.conf";
        let files = sandbox.directory_with_file("broker.conf", "brokerIP1=127.0.0.1\n");
        let spec = ContainerSpec::new("rmqbroker", &["sh", "mqbroker", "--enable-proxy", "-c", conf])
            .env("NAMESRV_ADDR", "rmqnamesrv:9876")
            .mount(&files.join("broker.conf"), conf);
        let broker = Container::start(sandbox, &image, spec);
        for port in [10909, 10911, 10912, 8080, 8081] {
            broker.endpoint.publish_port(port, port);
        }
        broker.await_log(PROXY_STARTED);
        broker.await_healthy();
        broker.await_exec("sh mqadmin updatetopic -t TestTopic -c DefaultCluster", "success");
        assert_grpc_round_trip(sandbox, ClientSettings::on_host("localhost:8081"), "TestTopic", "YourConsumerGroup");
        assert_remoting_round_trip(sandbox, ClientSettings::on_host("localhost:9876"), "TestTopic");
    });
}

#[test]
fn the_helm_guide_works() {
    run_in_sandbox(|sandbox| {
        let image = Image::build(sandbox);
        // Each pod replaces the entrypoint by a shell, and reads one file from a read-only ConfigMap.
        let start = |name: &str, command: &str, path: &str, contents: &str| {
            let (directory, file) = path.rsplit_once('/').unwrap();
            let mut spec = ContainerSpec::new(name, &["-c", &format!("{command} {path}")])
                .env("NAMESRV_ADDR", "nameserver:9876")
                .env("HEAP_OPTS", "-Xms4g -Xmx4g -Xmn2g")
                .mount_read_only(&sandbox.directory_with_file(file, contents), directory);
            spec.entrypoint = Some(vec!["/bin/sh".to_owned()]);
            Container::start(sandbox, &image, spec)
        };
        let namesrv = start("nameserver", "./mqnamesrv -c", "/home/rocketmq/config/namesrv.p", "listenPort=9876\n");
        let broker_keys = "brokerClusterName=DefaultCluster\nbrokerName=broker-0\nenableNameServerAddressResolve=true\n\
                           autoCreateTopicEnable=false\nenablePopBufferMerge=true\nflushDiskType=SYNC_FLUSH\n";
        let broker = start("broker-0", "./mqbroker -c", "/home/rocketmq/conf/broker-0", broker_keys);
        let proxy_file = "/home/rocketmq/rocketmq-proxy/configmap/rmq-proxy.json";
        let proxy_keys = r#"{"rocketMQClusterName": "DefaultCluster", "enableFlowControl": true}"#;
        let proxy = start("proxy", "./mqproxy -pc", proxy_file, proxy_keys);
        for (pod, probed_port) in [(&namesrv, 9876), (&broker, 10911), (&proxy, 8081)] {
            pod.await_exec(&format!("bash -c 'echo > /dev/tcp/localhost/{probed_port}'"), "");
        }

        broker.await_exec("./mqadmin updateTopic -n nameserver:9876 -t TestTopic -c DefaultCluster", "success");
        broker.exec("./mqadmin updateSubGroup -n nameserver:9876 -g TestGroup -c DefaultCluster").ok();
        assert_grpc_round_trip(sandbox, ClientSettings::in_container("proxy:8081"), "TestTopic", "TestGroup");
        assert_remoting_round_trip(sandbox, ClientSettings::in_container("nameserver:9876"), "TestTopic");
    });
}

#[test]
fn the_entrypoint_starts_a_role_or_runs_a_command() {
    run_in_sandbox(|sandbox| {
        let image = Image::build(sandbox);
        for (spec, line) in [
            (ContainerSpec::new("namesrv", &["nameserver"]), NAMESRV_STARTED),
            (ContainerSpec::new("by-word", &["broker", "-n", "namesrv:9876"]), "name server is namesrv:9876"),
            (ContainerSpec::new("controller", &["controller"]), "The Controller Server boot success"),
            (ContainerSpec::new("by-variable", &[]).env("NODE_ROLE", "nameserver"), NAMESRV_STARTED),
        ] {
            let container = Container::start(sandbox, &image, spec);
            container.await_log(line);
            container.await_healthy();
        }

        let mut other = Container::start(sandbox, &image, ContainerSpec::new("other", &["sh", "-c", "exit 7"]));
        assert_eq!(other.wait_for_exit(), Some(7));
        let idle = Container::start(sandbox, &image, ContainerSpec::new("idle", &["sleep", "infinity"]));
        assert!(!idle.is_healthy(), "a container without a server is healthy");
    });
}

#[test]
fn a_store_that_belongs_to_root_is_reported_with_its_remedy() {
    run_in_sandbox(|sandbox| {
        let image = Image::build(sandbox);
        let store = sandbox.new_directory("store");
        let spec = ContainerSpec::new("standalone", &[]).mount(&store, "/home/rocketmq/store");
        let mut refused = Container::start(sandbox, &image, spec.clone());
        assert_ne!(refused.wait_for_exit(), Some(0));
        assert!(refused.log().contains("chown"));

        chown(&store, Some(3000), Some(3000)).unwrap();
        Container::start(sandbox, &image, spec).await_healthy();
        assert_ne!(fs::read_dir(&store).unwrap().count(), 0);
    });
}
