//! Tests of `mqcontainer reload`. The plans themselves are tested in `src/container/reload/tests.rs`.

mod cluster;
mod replicas;
mod safety;

use std::path::PathBuf;

use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use serde_json::{Value, json};

use super::{FAILED, column};
use crate::support::process::isolated;
use crate::support::raw_connection::RawConnection;
use crate::support::shell::{Exited, Shell};
use crate::support::{
    Refused, TestClient, TestContainer, TestResult, broker_table, configuration, free_port, java_conf,
};

/// A container whose file a test can rewrite.
struct Site {
    running: TestContainer,
    shell: Shell,
    file: PathBuf,
    /// The part of the file that ends within `[defaults]`.
    head: String,
}

impl Site {
    /// In `tables`, `DIR` stands for the container's directory.
    async fn start(tables: &str) -> TestResult<Site> {
        Site::start_with("", tables).await
    }

    /// `container` has further lines for that table.
    async fn start_with(container: &str, tables: &str) -> TestResult<Site> {
        let dir = tempfile::tempdir()?;
        let ports = (free_port(), free_port());
        let head = configuration(dir.path(), ports.0, ports.1, "")
            .replace("[container]\n", &format!("[container]\nmasters.route_wait = 0\n{container}\n"));
        let text = head.clone() + &tables.replace("DIR", &dir.path().display().to_string());
        let running = TestContainer::from_text(dir, &text, ports, |env| env).await?;
        running.container.settled().await;
        let site = Site { shell: Shell::new(&running.namesrv), file: running.file("container.toml"), running, head };
        site.write(tables);
        Ok(site)
    }

    fn write(&self, tables: &str) {
        let tables = tables.replace("DIR", &self.running.dir.path().display().to_string());
        std::fs::write(&self.file, self.head.clone() + &tables).unwrap();
    }

    /// Writes the file, and runs the command as the systemd unit does.
    fn reload(&self, tables: &str, flags: &str) -> Exited {
        self.write(tables);
        let mut command = isolated(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["reload", "--timeout=60s", "--config"]).arg(&self.file).args(flags.split_whitespace());
        Exited::run(&mut command, b"")
    }

    /// Returns the name and the state of each broker.
    fn brokers(&self) -> Vec<String> {
        let brokers = self.running.container.brokers();
        brokers.iter().map(|broker| format!("{} {}", broker.identity.name, broker.state.name())).collect()
    }

    fn await_healthy(&self, brokers: usize) -> Value {
        self.shell.json(&format!("status --wait 60s --brokers {brokers}"))
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// A connection to a broker. It fails if the broker has been restarted since it was opened.
struct Probe(RawConnection);

impl Probe {
    async fn open(port: u16) -> TestResult<Probe> {
        let mut probe = Probe(RawConnection::connect(&address(port)).await?);
        probe.setting("brokerName").await?;
        Ok(probe)
    }

    async fn setting(&mut self, key: &str) -> TestResult<String> {
        let response = self.0.call(&Command { code: request::GET_BROKER_CONFIG, ..Command::default() }).await?;
        let text = String::from_utf8(response.body.to_bytes().to_vec())?;
        Ok(text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).ok_or("no such key")?.to_owned())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_adds_removes_updates_and_restarts_only_what_differs() -> TestResult<()> {
    let ports = [(); 4].map(|()| free_port());
    let [a, b, c, d] = [0, 1, 2, 3].map(|index| broker_table(["a", "b", "c", "d"][index], ports[index]));
    let site = Site::start(&[&*a, &b, &c].concat()).await?;
    let peer = TestClient::new();
    for port in [ports[1], ports[2]] {
        peer.send(&address(port), "t", "kept").await?;
    }
    let mut probe_a = Probe::open(ports[0]).await?;
    let mut probe_b = Probe::open(ports[1]).await?;
    let new = format!("{a}traceOn = false\nlimits.cpu_weight = 2\nlimits.io_weight = 3\n{b}enableLmq = true\n{d}");

    let plan: Value = serde_json::from_str(&site.reload(&new, "--dry-run --json").ok())?;
    assert_eq!(column(&plan["steps"], "action"), json!(["update", "remove", "add", "restart"]));
    let printed = site.reload(&new, "").expect(FAILED, "add --yes to confirm");
    assert!(printed.contains("enableLmq false -> true [risk: no other replica can take over"), "{printed}");
    assert_eq!(site.brokers(), ["a serving", "b serving", "c serving"]);
    assert_eq!([probe_a.setting("traceOn").await?, probe_b.setting("enableLmq").await?], ["true", "false"]);

    assert!(site.reload(&new, "--yes").ok().contains("Applied 4 changes"));
    assert_eq!(site.brokers(), ["a serving", "b serving", "d serving"]);
    assert_eq!([probe_a.setting("traceOn").await?, probe_a.setting("limits.io_weight").await?], ["false", "3"]);
    assert!(probe_b.setting("enableLmq").await.is_err());
    assert_eq!(Probe::open(ports[1]).await?.setting("enableLmq").await?, "true");
    assert_eq!(TestClient::new().pull_all(&address(ports[1]), "t", 1).await?, ["kept"]);
    assert_eq!(site.await_healthy(3)["missing_brokers"], json!([]));
    assert!(site.reload(&new, "").ok().starts_with("The container matches "));

    // The removed broker returns with its messages, which needs no confirmation.
    site.reload(&(new + &c), "").ok();
    assert_eq!(TestClient::new().pull_all(&address(ports[2]), "t", 1).await?, ["kept"]);
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_apply_to_open_connections_of_a_broker_and_the_proxy() -> TestResult<()> {
    const QUOTA: &str = "quota.topic.send_bytes_per_second = 1\n";
    let [port, grpc, proxy] = [(); 3].map(|()| free_port());
    let tables = |at_broker: &str, at_proxy: &str| {
        let broker = broker_table("a", port);
        format!("{broker}{at_broker}[proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {proxy}\n{at_proxy}")
    };
    let site = Site::start(&tables("", "")).await?;
    site.await_healthy(1);
    site.shell.ok("topic create t");
    for (port, limited) in [(port, tables(QUOTA, "")), (proxy, tables("", QUOTA))] {
        let mut connection = RawConnection::connect(&address(port)).await?;
        let mut send = crate::support::send_command("t", None, vec![b'x'; 1000].into());
        send.ext.set("bname", "a");
        let mut codes = async || -> TestResult<[i32; 2]> {
            Ok([connection.call(&send).await?.code, connection.call(&send).await?.code])
        };
        assert_eq!(codes().await?, [response::SUCCESS; 2]);
        site.reload(&limited, "").ok();
        assert_eq!(codes().await?, [response::SUCCESS, response::SYSTEM_BUSY]);
        site.reload(&tables("", ""), "").ok();
        assert_eq!(codes().await?, [response::SUCCESS; 2]);
    }
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_needs_a_new_process_is_named_and_shown_by_status() -> TestResult<()> {
    let port = free_port();
    let tables = broker_table("b", free_port()) + &broker_table("a", port);
    let site = Site::start(&tables).await?;
    let changed = format!("{tables}traceOn = false\n[container.limits]\nio_threads = 2\n");
    site.reload(&changed, "--dry-run").ok();
    assert_eq!(site.await_healthy(2)["warnings"], json!([]));

    let printed = site.reload(&changed, "").ok();
    assert!(printed.contains("pending until the container restarts: limits.io_threads of [container]"), "{printed}");
    assert_eq!(Probe::open(port).await?.setting("traceOn").await?, "false");
    let status = site.shell.ok("status");
    assert_eq!(status.matches("restart the container to apply: limits.io_threads of [container]").count(), 1);

    site.reload(&tables, "").ok();
    assert_eq!(site.await_healthy(2)["warnings"], json!([]));
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_file_wins_over_changes_at_run_time() -> TestResult<()> {
    let [port, added_port] = [free_port(), free_port()];
    let a = broker_table("a", port);
    let site = Site::start(&a).await?;
    let tables = format!("regionId = \"new\"\n{a}");
    site.reload(&tables, "").ok();
    let peer = TestClient::new();
    let conf = site.running.file("b.conf");
    std::fs::write(&conf, java_conf("b", added_port, &site.running.file("b")))?;
    peer.add_broker(&site.running.admin, &conf).await?;
    let mut added = Probe::open(added_port).await?;
    assert_eq!(added.setting("regionId").await?, "new", "an added broker gets the reloaded defaults");
    let body = b"traceOn=false".to_vec().into();
    peer.call(&address(port), Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await?;

    let printed = site.reload(&tables, "").expect(FAILED, "starting with remove ");
    assert!(printed.contains("traceOn false -> true"), "{printed}");
    site.reload(&format!("{tables}[[broker]]\ninclude = \"b.conf\"\n"), "").ok();
    assert_eq!(added.setting("brokerName").await?, "b");
    assert_eq!(Probe::open(port).await?.setting("traceOn").await?, "true");
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_java_container_reloads_its_files_and_a_text_configuration_has_none() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let [admin, port_a, port_b] = [(); 3].map(|()| free_port());
    let file = dir.path().join("container.conf");
    let write = |paths: &str| {
        std::fs::write(&file, format!("listenPort={admin}\nbindAddress=127.0.0.1\nbrokerConfigPaths={paths}\n"))
    };
    let conf_a = java_conf("a", port_a, &dir.path().join("a"));
    std::fs::write(dir.path().join("a.conf"), &conf_a)?;
    write("a.conf")?;
    let container = mqcontainer::Container::launch(mqcontainer::Configuration::from_file(&file)?).await?;
    container.ready().await?;
    let mut probe = Probe::open(port_a).await?;
    std::fs::write(dir.path().join("a.conf"), conf_a + "traceOn=false\n")?;
    std::fs::write(dir.path().join("b.conf"), java_conf("b", port_b, &dir.path().join("b")))?;
    write("a.conf:b.conf")?;
    let reload = || Shell::new("").run(&format!("reload --container {}", address(admin)));
    reload().ok();
    assert_eq!((probe.setting("traceOn").await?.as_str(), container.brokers().len()), ("false", 2));
    container.stop().await;

    // The working directory has a container.toml, which is not this container's.
    let text = configuration(dir.path(), admin, free_port(), "");
    let container = mqcontainer::Container::launch(mqcontainer::Configuration::from_text(&text)?).await?;
    let error = TestClient::new().call(&address(admin), plan_request()).await.unwrap_err();
    assert!(error.downcast_ref::<Refused>().unwrap().remark.contains("not started from a file"), "{error}");
    container.stop().await;
    Ok(())
}

fn plan_request() -> Command {
    Command { code: own::PLAN_RELOAD, ..Command::default() }
}
