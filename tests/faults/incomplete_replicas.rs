//! Replicas that lack old messages, tables or offsets which another replica has.

use std::fs;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use serde_json::json;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::light_queues::{commit_offset, pop, query_offset};
use crate::support::requests::{command, command_with_body, with_fields};
use crate::support::{TestClient, create_topic_command, get, pull_command, send_command, until};

const SETTINGS: &str = "[defaults]\nmappedFileSizeCommitLog = '64KiB'\nmaxMessageSize = '16KiB'\n\
    enableLmq = true\nenableMultiDispatch = true\nlimits.repair_wait = '1h'";

const LACKS_MESSAGES: &str = "lacks unexpired messages";

/// The application of one broker name.
struct Application {
    client: TestClient,
    name: &'static str,
}

impl Application {
    fn new(name: &'static str) -> Application {
        Application { client: TestClient::new(), name }
    }

    /// Returns the address of the running master.
    async fn master(&self, cluster: &Cluster) -> Option<String> {
        for address in cluster.hosts.iter().map(|host| host.broker(self.name)) {
            if self.client.ha_status(&address).await.is_ok_and(|status| status.master) {
                return Some(address);
            }
        }
        None
    }

    async fn try_call(&self, cluster: &Cluster, request: &Command) -> Option<Command> {
        self.client.call_any_code(&self.master(cluster).await?, request.clone()).await.ok()
    }

    /// Repeats a request until the master's response is final.
    async fn call_until(&self, cluster: &Cluster, request: &Command, is_final: fn(&Command) -> bool) -> Command {
        let last = std::cell::Cell::new(None);
        until(&format!("a final response to request {}", request.code), || async {
            let response = self.try_call(cluster, request).await.filter(is_final);
            let is_done = response.is_some();
            last.set(response);
            is_done
        })
        .await;
        last.take().unwrap()
    }

    async fn call(&self, cluster: &Cluster, request: Command) -> Command {
        self.call_until(cluster, &request, |response| response.code == response::SUCCESS).await
    }

    /// Writes `count` numbered messages each to the topic `t` and to a lite topic. Six of them fill a commit log file.
    async fn fill(&self, cluster: &Cluster, count: usize) {
        self.call(cluster, create_topic_command("t", "NORMAL", 1)).await;
        self.call(cluster, create_topic_command("chat", "LITE", 1)).await;
        let group = json!({"groupName": "lite", "attributes": {"+lite.bind.topic": "chat"}});
        self.call(cluster, command_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group)).await;
        for body in (0..count).map(|number| format!("{number:010000}")) {
            self.call(cluster, send_command("t", None, body.clone().into())).await;
            self.call(cluster, send_command("chat", Some("__LITE_TOPIC\u{1}one\u{2}"), body.into())).await;
        }
        for address in cluster.hosts.iter().map(|host| host.broker(self.name)) {
            until("every replica has the messages", || async {
                let offsets = self.client.own_offsets(&address, "t").await;
                offsets.is_ok_and(|offsets| offsets.max_offset >= i64::try_from(count).unwrap())
            })
            .await;
        }
    }

    /// Returns a pull, a pop and a lite pop that ask for the first message.
    async fn first_reads(&self, cluster: &Cluster) -> [Command; 3] {
        let subscription = json!({"clientId": "c", "group": "lite", "topic": "chat", "liteTopicSet": ["one"]});
        let body = json!({"subscriptionSet": [subscription]});
        self.call(cluster, command_with_body(request::LITE_SUBSCRIPTION_CTL, &[], &body)).await;
        let names = [("clientId", "c"), ("consumerGroup", "lite"), ("topic", "chat")];
        let limits = [("maxMsgNum", "1"), ("invisibleTime", "600000"), ("pollTime", "300")];
        let lite_pop = command(request::POP_LITE_MESSAGE, &[names, limits].concat());
        // Without a time of birth, the pop does not expire while it is repeated.
        let pop = with_fields(pop("t", "pop", 600_000, 300), &[("bornTime", "0")]);
        [pull_command("t", QueueOffset(0)), pop, lite_pop]
    }

    async fn assert_reads_from_start(&self, cluster: &Cluster) {
        for read in self.first_reads(cluster).await {
            let body = self.call_until(cluster, &read, |response| !response.body.is_empty()).await.body.to_bytes();
            let first = records(&body, BodyCrc::Check).next().unwrap().unwrap();
            assert!(first.body.iter().all(|digit| *digit == b'0'), "request {} has skipped messages", read.code);
        }
    }

    /// Commits offset 7 for the group `g`, and waits until the replica on `witness` has it.
    async fn commit(&self, cluster: &Cluster, witness: &Host) {
        self.call(cluster, commit_offset("t", "g", 7)).await;
        self.await_commit(witness).await;
    }

    async fn await_commit(&self, host: &Host) {
        until("the replica has the offset", || async {
            let table = self.client.call(&host.broker(self.name), command(request::GET_ALL_CONSUMER_OFFSET, &[])).await;
            table.is_ok_and(|it| String::from_utf8_lossy(&it.body.to_bytes()).contains(r#""t@g":{"0":7}"#))
        })
        .await;
    }

    async fn assert_committed(&self, cluster: &Cluster) {
        let is_answer = |it: &Command| matches!(it.code, response::SUCCESS | response::QUERY_NOT_FOUND);
        assert_eq!(self.call_until(cluster, &query_offset("t", "g"), is_answer).await.ext.get("offset"), Some("7"));
    }
}

fn delete_oldest_file(host: &Host, name: &str) {
    fs::remove_file(host.store(name).join(format!("commitlog/{:020}", 0))).unwrap();
}

async fn await_status(cluster: &Cluster, is_expected: impl Fn(i32, &str) -> bool) {
    until("the expected status", || async {
        let status = cluster.shell().run("status");
        is_expected(status.code, &status.stdout)
    })
    .await;
}

async fn a_shorter_log_leads_only_after_a_resync(mode: Mode) {
    let mut cluster = Cluster::builder(mode).settings(SETTINGS).start();
    let application = Application::new("a");
    application.fill(&cluster, 10).await;
    let index = (cluster.master() + 1) % 3;
    let slave = &mut cluster.hosts[index];
    slave.stop();
    delete_oldest_file(slave, "a");
    slave.start();
    let (address, http) = (slave.broker("a"), slave.http().parse().unwrap());

    let resync = format!("broker resync a --replica {address}");
    await_status(&cluster, |code, text| code == 0 && text.contains(LACKS_MESSAGES) && text.contains(&resync)).await;
    until("the metrics and the page show the replica", || async {
        let metrics = get(http, "/metrics").await.unwrap().1;
        metrics.lines().any(|line| line.contains(r#"reason="old_messages""#) && line.ends_with(" 1"))
            && get(http, "/api/v1/overview").await.unwrap().1.contains(LACKS_MESSAGES)
    })
    .await;
    let elect = || cluster.shell().run(&format!("broker elect a {address} --yes"));
    elect().expect(2, if mode == Mode::Dledger { LACKS_MESSAGES } else { "incomplete" });

    cluster.shell().ok(&format!("{resync} --yes"));
    await_status(&cluster, |code, text| code == 0 && !text.contains(LACKS_MESSAGES)).await;
    until("the replica is elected", || async { elect().code == 0 }).await;
    until("the replica leads", || async { application.master(&cluster).await.as_ref() == Some(&address) }).await;
    application.assert_reads_from_start(&cluster).await;
}

#[tokio::test]
async fn slow_a_dledger_member_with_a_shorter_log_leads_only_after_a_resync() {
    a_shorter_log_leads_only_after_a_resync(Mode::Dledger).await;
}

#[tokio::test]
async fn slow_a_controller_elects_a_shorter_log_only_after_a_resync() {
    a_shorter_log_leads_only_after_a_resync(Mode::Controller).await;
}

/// Only the host `a` is complete, and it is down during the election.
async fn consumers_wait_for_the_complete_replica(mode: Mode) {
    let mut cluster = Cluster::builder(mode).brokers(&["log", "tables"]).settings(SETTINGS).start();
    let (log, tables) = (Application::new("log"), Application::new("tables"));
    tokio::join!(log.fill(&cluster, 10), tables.fill(&cluster, 10));
    tables.commit(&cluster, cluster.host("a")).await;
    for host in &mut cluster.hosts {
        host.stop();
        // A DLedger member could otherwise rebuild its tables from the log.
        delete_oldest_file(host, "tables");
    }
    std::thread::scope(|scope| {
        for host in &mut cluster.hosts[1..] {
            delete_oldest_file(host, "log");
            fs::remove_dir_all(host.store("tables").join("config")).unwrap();
            scope.spawn(|| host.start());
        }
    });

    for read in log.first_reads(&cluster).await {
        let response = log.call_until(&cluster, &read, |_| true).await;
        assert!(response.body.is_empty() && response.code != response::PULL_OFFSET_MOVED, "request {}", read.code);
    }
    log.call(&cluster, pull_command("t", QueueOffset(9))).await;
    await_status(&cluster, |code, text| code != 0 && text.contains("has lost a file")).await;
    let early = tables.call_until(&cluster, &query_offset("t", "g"), |_| true).await;
    assert!(!matches!(early.code, response::SUCCESS | response::QUERY_NOT_FOUND), "{early:?}");

    cluster.host_mut("a").start();
    let complete = Some(cluster.host("a").broker("log"));
    until("the complete replica leads", || async { log.master(&cluster).await == complete }).await;
    log.assert_reads_from_start(&cluster).await;
    tables.assert_committed(&cluster).await;
    await_status(&cluster, |code, text| code == 0 && !text.contains("has lost a file")).await;
    for host in &cluster.hosts {
        tables.await_commit(host).await;
    }
}

#[tokio::test]
async fn slow_consumers_of_an_incomplete_dledger_leader_wait_for_its_handover() {
    consumers_wait_for_the_complete_replica(Mode::Dledger).await;
}

#[tokio::test]
async fn consumers_of_an_incomplete_master_wait_for_the_controllers_handover() {
    consumers_wait_for_the_complete_replica(Mode::Controller).await;
}

#[tokio::test]
async fn replicas_with_configured_roles_fetch_truncated_offsets() {
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(2).settings(SETTINGS).start();
    let application = Application::new("a");
    application.fill(&cluster, 10).await;
    application.commit(&cluster, cluster.host("b")).await;
    let restart_with_old_offsets = |host: &mut Host| {
        host.stop();
        let file = host.store("a").join("config/lmqConsumerOffset.json");
        fs::write(file.with_added_extension("bak"), r#"{"offsetTable":{"t@g":{"0":2}}}"#).unwrap();
        fs::write(file, r#"{"offsetTa"#).unwrap();
        host.start();
    };
    restart_with_old_offsets(cluster.host_mut("a"));
    application.assert_committed(&cluster).await;

    // The second start finds intact files, which the first one has written.
    cluster.host_mut("a").stop();
    restart_with_old_offsets(cluster.host_mut("b"));
    cluster.host_mut("b").stop();
    cluster.host_mut("b").start();
    await_status(&cluster, |_, text| text.contains("has lost a file")).await;
    cluster.host_mut("a").start();
    await_status(&cluster, |code, text| code == 0 && !text.contains("has lost a file")).await;
    application.await_commit(cluster.host("b")).await;
}

#[tokio::test]
async fn cleaning_on_all_replicas_allows_a_maintenance_which_reloads_then_respect() {
    let limit = "container.masters.route_wait = 0\n[defaults]\ncleanFileForciblyEnable = true\n\
        limits.max_store_size = '1MiB'";
    let cluster = Cluster::builder(Mode::Dledger).settings(SETTINGS).settings(limit).start();
    let application = Application::new("a");
    application.fill(&cluster, 70).await;
    let has_skipped = |response: &Command| response.code == response::PULL_OFFSET_MOVED;
    application.call_until(&cluster, &pull_command("t", QueueOffset(0)), has_skipped).await;
    await_status(&cluster, |code, text| code == 0 && !text.contains(LACKS_MESSAGES)).await;

    let spared = &cluster.hosts[cluster.master()];
    spared.run("maintenance on").ok();
    cluster.await_health(3);
    cluster.edit("defaults.enableMultiDispatch = false\ndefaults.enableLmq = false");
    for host in cluster.hosts.iter().filter(|host| host.name != spared.name) {
        let plan = host.run("reload --dry-run");
        assert!(plan.stdout.contains("sends fail"), "{}{}", plan.stdout, plan.stderr);
    }
}
