//! Tests of starting and stopping servers with the scripts that have Java's command names, such as `mqbroker` and
//! `mqshutdown`. `host.run` runs a shell command. `ok` requires success, and `expect(code, text)` asserts the exit code
//! and a part of stderr. Both return stdout.

use std::net::TcpListener;

use tokio::runtime::Runtime;

use super::{SMALL_STORE, boot_lines, on_new_host, read, stop, wait_for_output, wait_until};
use crate::support::{TestClient, TestResult, get, skip, until};

const NAMESRV_LINE: &str = "The Name Server boot success. serializeType=JSON, address 0.0.0.0:9876";
const PROXY_LINE: &str = "rocketmq-proxy startup successfully";

#[test]
fn servers_start_side_by_side_before_the_ones_they_depend_on() -> TestResult<()> {
    on_new_host(|host| {
        let keys = "brokerName=b\nenableControllerMode=true\ncontrollerAddr=127.0.0.1:9878\n";
        host.write("b.conf", &format!("{keys}{SMALL_STORE}"));
        let proxy = host.start_until("NAMESRV_ADDR=localhost:9876 sh mqproxy", PROXY_LINE);
        let broker = host.start_until("sh mqbroker -n localhost:9876 -c ~/b.conf autoCreateTopicEnable=true", "boot s");
        let namesrv = host.start_until("sh mqnamesrv", NAMESRV_LINE);
        let controller = host.start_until("sh mqcontroller", "boot success");
        let container = host.start_until("sh mqbrokercontainer -n localhost:9876", "boot success");

        Runtime::new()?.block_on(async {
            let peer = TestClient::new();
            let has_master = async |at| peer.route(at, "TBW102").await.is_ok_and(|masters| masters.len() == 1);
            until("the broker is a registered master", || has_master("127.0.0.1:9876")).await;
            until("the Proxy has the route", || has_master("127.0.0.1:8080")).await;
        });
        wait_until("all are ready", || host.run("./mqcontainer health").code == 0);

        let broker_line =
            "The broker[b, 127.0.0.1:10911] boot success. serializeType=JSON and name server is localhost:9876";
        let container_line = "The broker container boot success. serializeType=JSON and name server is localhost:9876";
        for (server, log, line) in [
            (proxy, "proxy", PROXY_LINE),
            (container, "broker", container_line),
            (broker, "broker", broker_line),
            (controller, "controller", "The Controller Server boot success. serializeType=JSON"),
            (namesrv, "namesrv", NAMESRV_LINE),
        ] {
            assert_eq!(boot_lines(&stop(server)), [line]);
            let log = read(host.path(&format!("logs/rocketmqlogs/{log}.log")));
            assert_eq!(boot_lines(&log).iter().filter(|logged| **logged == line).count(), 1, "{log}");
            assert!(log.contains("stopped"), "the file has the whole log: {log}");
        }
        Ok(())
    })
}

#[test]
fn broker_with_proxy_reads_a_mounted_file_and_system_properties() -> TestResult<()> {
    on_new_host(|host| {
        host.write("rocketmq-5.5.0/conf/broker.conf", "brokerName=stock\n");
        host.write(
            "rocketmq-5.3.1/conf/broker.conf",
            &format!("brokerName=mounted\nmetricsExporterType=PROM\n{SMALL_STORE}"),
        );
        let options = "JAVA_OPT_EXT=\"-Xmx1g -Duser.home=$HOME/moved -Drocketmq.namesrv.addr=localhost:9876\"";
        let mut server = host.start_until(&format!("{options} sh mqbroker --enable-proxy"), PROXY_LINE);
        assert!(host.path("moved/store/lock").exists() && !host.path("store").exists());
        let (status, metrics) = Runtime::new()?.block_on(get("127.0.0.1:5557".parse()?, "/metrics"))?;
        assert!(status == 200 && metrics.contains("mounted"), "{metrics}");

        let output = host.run("sh mqshutdown broker").ok();
        assert_eq!(output, format!("Send shutdown request to mqbroker({}) OK\n", server.pid()));
        wait_until("the server exits", || server.has_exited());
        let broker_line =
            "The broker[mounted, 127.0.0.1:10911] boot success. serializeType=JSON and name server is localhost:9876";
        assert_eq!(boot_lines(&server.output()), [broker_line, PROXY_LINE]);
        assert_eq!(boot_lines(&read(host.path("moved/logs/rocketmqlogs/proxy.log"))), [broker_line, PROXY_LINE]);
        Ok(())
    })
}

#[test]
fn restarted_broker_is_announced_once() -> TestResult<()> {
    on_new_host(|host| {
        for (name, port) in [("a", 10_911), ("b", 10_921)] {
            let store = host.path(name).display().to_string();
            let keys = format!("brokerName={name}\nlistenPort={port}\nstorePathRootDir={store}\n{SMALL_STORE}");
            host.write(&format!("{name}.conf"), &keys);
        }
        let port_of_b = TcpListener::bind("0.0.0.0:10921")?;
        let mut server = host.start_until("sh mqbrokercontainer -b ../../a.conf:../../b.conf", "Broker [a-0]");
        assert!(!server.output().contains("Broker [b-0]"));
        let report = host.run("./mqcontainer health").expect(1, "");
        assert!(report.contains("not ready: 1 of 2 brokers are ready; DefaultCluster_b_0"), "{report}");

        Runtime::new()?.block_on(async {
            let peer = TestClient::new();
            assert_eq!(peer.remove_broker("127.0.0.1:10811", "a").await.unwrap().code, 0);
            assert_eq!(peer.add_broker("127.0.0.1:10811", &host.path("a.conf")).await.unwrap().code, 0);
        });
        drop(port_of_b);
        wait_for_output(&mut server, "Broker [b-0]");
        host.run("./mqcontainer health").ok();
        let expected = ["The broker container", "Broker [a-0]", "Broker [b-0]"];
        assert_eq!(boot_lines(&stop(server)), expected.map(|it| format!("{it} boot success. serializeType=JSON")));
        Ok(())
    })
}

#[test]
fn mqshutdown_stops_only_the_named_kind_of_server_in_its_pid_namespace() -> TestResult<()> {
    on_new_host(|host| {
        host.write("other.toml", "[container]\nbindAddress = \"127.0.0.1\"\n[namesrv]\nlistenPort = 9877\n");
        host.write("nested.conf", "listenPort=9875\n");
        let others = [
            host.start_until("sh mqproxy -n localhost:9876", PROXY_LINE),
            host.start_until("./mqcontainer -c ~/other.toml", "brokers serve after"),
            host.start_until("unshare --pid --fork --kill-child sh mqnamesrv -c ~/nested.conf", "boot success"),
        ];
        host.run("sh mqshutdown namesrv").expect(1, "No mqnamesrv running.");
        host.run("sh mqshutdown broker").expect(1, "No mqbroker running.");

        let mut namesrv = host.start_until("sh mqnamesrv", NAMESRV_LINE);
        let output = host.run("sh mqshutdown namesrv").ok();
        assert_eq!(output, format!("Send shutdown request to mqnamesrv({}) OK\n", namesrv.pid()));
        wait_until("the NameServer exits", || namesrv.has_exited());
        assert!(namesrv.output().contains("stopped"));
        for mut other in others {
            assert!(!other.has_exited() && !other.output().contains("stopping"), "{}", other.output());
        }
        Ok(())
    })
}

#[test]
fn servers_of_other_users_are_left_alone() -> TestResult<()> {
    on_new_host(|host| {
        const AS_OTHER_USER: &str = "setpriv --reuid 3000 --regid 3000 --clear-groups";
        if host.run(&format!("{AS_OTHER_USER} true")).code != 0 {
            skip("needs `setpriv` and permission to change the user");
            return Ok(());
        }
        // The path is relative, because the other user may not be able to enter the directories above the binary.
        let in_binary_dir = format!("-C \"$(dirname \"$(readlink mqcontainer)\")\" HOME=/nonexistent {AS_OTHER_USER}");
        let mut namesrv = host.start_until(&format!("{in_binary_dir} ./mqcontainer mqnamesrv"), NAMESRV_LINE);
        host.run("sh mqshutdown namesrv").expect(1, "No mqnamesrv running.");
        assert!(host.run("./mqcontainer health").expect(1, "").contains("no mqcontainer server"));

        host.run(&format!("env {in_binary_dir} ./mqcontainer health")).ok();
        host.run(&format!("env {in_binary_dir} ./mqcontainer mqshutdown namesrv")).ok();
        wait_until("the NameServer exits", || namesrv.has_exited());
        Ok(())
    })
}
