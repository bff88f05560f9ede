//! Maintenance and the spread of masters, on three containers that each have a Controller and a replica of every name.
//!
//! Run these tests with `--test-threads 1`. In a debug build, one such cluster needs most of a core, and its Controllers
//! keep no leader if they get less.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::consumer::Consumer;
use crate::support::shell::{Exited, Shell, run_with_config};
use crate::support::{TestContainer, TestResult, broker_table, configuration, free_port, member_tables, until};

const FAILED: i32 = 2;

/// Keeps a stall of the machine from causing elections, which would change the spread.
const LONG_ELECTION_TIMEOUT: &str = "raft.election_timeout_millis = [6000, 8000]\n";

struct Cluster {
    namesrv: TestContainer,
    shell: Shell,
    hosts: Vec<TestContainer>,
}

impl Cluster {
    /// The names that begin with `d` use DLedger, and the others Controller mode.
    async fn start(names: &[&str], container_keys: &str) -> TestResult<Cluster> {
        let namesrv = TestContainer::start("").await?;
        let ports = Vec::from_iter(names.iter().map(|_| [(); 3].map(|()| free_port())));
        let controllers = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let peers = [0, 1, 2].map(|host| format!("n{host}-{}", controllers[host])).join(";");
        // The tests go on right after a handover, before the third replica is in sync with the new master.
        let controller_mode =
            format!("enableControllerMode = true\ncontrollerAddr = {controllers:?}\nminInSyncReplicas = 1\n");
        let mut hosts = Vec::new();
        for host in 0..3 {
            let dir = tempfile::tempdir()?;
            let table = |(name, ports): (&&str, &[u16; 3])| match name.starts_with('d') {
                true => member_tables(name, ports, dir.path()).remove(host) + LONG_ELECTION_TIMEOUT,
                false => broker_table(name, ports[host]) + &controller_mode,
            };
            let tables = format!(
                "{}[controller]\ncontrollerDLegerPeers = \"{peers}\"\ncontrollerDLegerSelfId = \"n{host}\"\n\
                 controllerStorePath = \"{}/controller\"\n",
                String::from_iter(names.iter().zip(&ports).map(table)),
                dir.path().display()
            );
            let head = format!("[container]\nnamesrvAddr = \"{}\"\n{container_keys}\n", namesrv.namesrv);
            let text = configuration(dir.path(), free_port(), free_port(), &tables).replace("[container]\n", &head);
            fs::write(dir.path().join("container.toml"), text)?;
            hosts.push(start_host(dir).await?);
        }
        let cluster = Cluster { shell: Shell::new(&namesrv.namesrv), namesrv, hosts };
        cluster.warnings();
        Ok(cluster)
    }

    fn run(&self, host: usize, line: &str) -> Exited {
        run_with_config(&self.hosts[host].file("container.toml"), line)
    }

    /// Adds a line to a table of a container's file, and reloads it.
    fn reload(&self, host: usize, table: &str, line: &str) -> TestResult<Exited> {
        let file = self.hosts[host].file("container.toml");
        fs::write(&file, fs::read_to_string(&file)?.replace(table, &format!("{table}\n{line}")))?;
        Ok(self.run(host, "reload"))
    }

    async fn restart(&mut self, host: usize) -> TestResult<()> {
        let dir = self.hosts.remove(host).stop().await;
        self.hosts.insert(host, start_host(dir).await?);
        Ok(())
    }

    /// Returns the number of masters in each container.
    fn masters(&self) -> Vec<usize> {
        let count = |host: &TestContainer| {
            host.container.brokers().iter().filter(|broker| ["leader", "master"].contains(&broker.role_now())).count()
        };
        self.hosts.iter().map(count).collect()
    }

    /// Waits until the cluster is healthy, and returns its warnings.
    fn warnings(&self) -> String {
        let brokers = 3 * self.hosts[0].container.brokers().len();
        self.shell.json(&format!("status --wait 60s --brokers {brokers}"))["warnings"].to_string()
    }

    async fn controller_leader(&self) -> TestResult<usize> {
        for (index, host) in self.hosts.iter().enumerate() {
            let status: Value = serde_json::from_str(&host.http_get("/brokers").await?.1)?;
            if status["controller"]["role"] == "leader" {
                return Ok(index);
            }
        }
        Err("no Controller leads".into())
    }

    async fn stop(self) {
        futures_util::future::join_all(self.hosts.into_iter().map(TestContainer::stop)).await;
        self.namesrv.stop().await;
    }
}

async fn start_host(dir: TempDir) -> TestResult<TestContainer> {
    let text = fs::read_to_string(dir.path().join("container.toml"))?;
    // The commands take the ports from the file.
    TestContainer::from_text(dir, &text, (0, 0), |env| env).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_leads_nothing_from_maintenance_on_until_off() -> TestResult<()> {
    let mut cluster = Cluster::start(&["c0", "c1", "c2", "d0", "d1", "d2"], "masters.route_wait = 0").await?;
    cluster.shell.ok("broker rebalance");
    assert_eq!(cluster.warnings(), "[]");
    let host = cluster.controller_leader().await?;
    assert_eq!(cluster.run(host, "maintenance on --dry-run").ok().matches("Would move").count(), 2);
    assert_eq!(cluster.masters(), [2, 2, 2]);

    cluster.run(host, "maintenance on").ok();
    assert_eq!(cluster.masters()[host], 0);
    // The command waits only until this container's Controller has stepped down.
    until("a Controller leads", || async { cluster.controller_leader().await.is_ok() }).await;
    assert_ne!(cluster.controller_leader().await?, host);
    let second = cluster.run((host + 1) % 3, "maintenance on --yes");
    assert!(second.stderr.contains("the other Controllers would lack a majority"), "{second:?}");
    assert_eq!(second.stderr.matches("sends need this container").count(), 1, "{second:?}");
    second.expect(FAILED, "the one on 127.0.0.1 is in maintenance");
    cluster.shell.run(&format!("broker elect d0 --id {host} --yes")).expect(FAILED, "in maintenance");

    cluster.run(host, "maintenance on --until-restart").ok();
    cluster.restart(host).await?;
    assert!(cluster.warnings().contains("is in maintenance until you run"));
    assert_eq!(cluster.run(host, "maintenance off --dry-run").ok().matches("Would move").count(), 2);
    assert_eq!(cluster.masters()[host], 0);
    cluster.run(host, "maintenance off").ok();
    // The next host follows at once, although its former masters have yet to register as slaves.
    cluster.run((host + 1) % 3, "maintenance on --dry-run").ok();
    assert_eq!(cluster.warnings(), "[]");
    assert_eq!(cluster.masters(), [2, 2, 2]);
    cluster.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_uneven_spread_is_reported_and_one_key_evens_it_out() -> TestResult<()> {
    let cluster = Cluster::start(&["d0", "d1"], "").await?;
    cluster.shell.run("broker elect d0 --id 7 --yes").expect(FAILED, "no running voter n7");
    let shown = cluster.shell.ok("broker show d0");
    assert!(shown.lines().any(|line| line.split_whitespace().skip(1).take(2).eq(["d0", "n2"])), "{shown}");
    cluster.shell.ok("broker elect d0 --id 0 --yes");
    cluster.shell.ok("broker elect d1 --id 0 --yes");
    assert!(cluster.warnings().contains("spread unevenly over the containers (2, 0, 0)"));
    cluster.shell.ok("doctor --skip file-limit,disk,inodes,clock,authentication");
    assert_eq!(cluster.shell.json("broker rebalance --dry-run")[0]["name"], "d0");
    assert_eq!(cluster.masters(), [2, 0, 0]);
    cluster.reload(0, "[container]", "masters.rebalance_delay = 1")?.ok();
    until("a master has moved", || async { matches!(cluster.masters()[..], [1, 1, 0] | [1, 0, 1]) }).await;

    cluster.reload(1, "[defaults]", "preferredLeaderId = \"n0\"")?.ok();
    cluster.reload(0, "[defaults]", "preferredLeaderId = \"n1\"")?.ok();
    assert!(cluster.warnings().contains("the members of d0 disagree on preferredLeaderId"));
    cluster.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_waits_once_for_the_routes_of_its_clients() -> TestResult<()> {
    let cluster = Cluster::start(&["c0", "c1", "c2", "c3"], "masters.route_wait = \"2s\"").await?;
    cluster.shell.ok("broker rebalance");
    cluster.warnings();
    let host = cluster.masters().iter().position(|count| *count >= 2).unwrap();
    let brokers = cluster.hosts[host].container.brokers();
    let consumers = Vec::from_iter(brokers.iter().map(|broker| Consumer::new(&broker.endpoint, "g")));
    for consumer in &consumers {
        consumer.subscribe("client", &[]).await;
    }
    let reloaded = cluster.reload(host, "[defaults]", "enableLmq = true")?;
    assert_eq!(reloaded.stderr.matches("waiting for clients to fetch their routes").count(), 1, "{reloaded:?}");
    reloaded.ok();
    let mut masters = cluster.masters();
    assert_eq!(masters.remove(host), 0);
    assert_eq!(masters, [2, 2], "the Controller prefers the even spread");
    cluster.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_waits_for_a_producer_that_has_sent_no_heartbeat() -> TestResult<()> {
    let cluster = Cluster::start(&["c0"], "masters.route_wait = \"2s\"").await?;
    cluster.shell.ok("send t hello");
    let host = cluster.masters().iter().position(|count| *count == 1).unwrap();
    cluster.reload(host, "[defaults]", "enableLmq = true")?.expect(0, "waiting for clients to fetch their routes");
    cluster.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_cannot_move_needs_a_confirmation_and_only_a_saved_maintenance_returns() -> TestResult<()> {
    let table = broker_table("a", free_port());
    let running = TestContainer::start(&table).await?;
    let shell = Shell::new(&running.namesrv);
    let maintenance = |words: &str| shell.run(&format!("maintenance {words} --container {}", running.admin));
    maintenance("on").expect(FAILED, "the stop interrupts sends to a");
    assert_eq!(shell.json("status")["warnings"], json!([]));
    assert!(maintenance("on --yes").ok().contains("stopping it interrupts sends to a"));
    maintenance("off").ok();
    maintenance("on --yes --until-restart").ok();
    assert!(shell.ok("status").contains("is in maintenance until it restarts"));

    let running = TestContainer::start_in(running.stop().await, &table, |env| env).await?;
    assert_eq!(Shell::new(&running.namesrv).json("status --wait 60s")["warnings"], json!([]));
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_moves_a_master_and_waits_for_its_clients_before_it_removes_it() -> TestResult<()> {
    let cluster = Cluster::start(&["c0"], "masters.route_wait = \"2s\"").await?;
    cluster.shell.ok("send t hello");
    let host = cluster.masters().iter().position(|count| *count == 1).unwrap();
    let file = cluster.hosts[host].file("container.toml");
    let mut text = fs::read_to_string(&file)?;
    let table = text.find("[[broker]]").unwrap()..text.find("[controller]").unwrap();
    text.replace_range(table, "");
    fs::write(&file, text)?;
    cluster.run(host, "reload --yes").expect(0, "waiting for clients to fetch their routes");
    cluster.shell.await_messages("t", 1);
    cluster.stop().await;
    Ok(())
}
