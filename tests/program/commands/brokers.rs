//! Tests of `mqcontainer broker`, and of the `mqadmin` commands that serve the same purposes.

use serde_json::{Value, json};

use super::{FAILED, INCOMPLETE, UNHEALTHY, column, one_master, start};
use crate::support::consumer::Consumer;
use crate::support::shell::{Background, Shell};
use crate::support::{TestContainer, TestResult, broker_table, configuration, free_port, java_conf, until};

const DRAIN_AND_WAIT: &str = "broker drain a --quiet-period 1ms --wait";

/// Returns the remaining messages by kind.
fn remaining(shown: &Value) -> Value {
    let items = shown["remaining"]["items"].as_array().unwrap().iter();
    Value::Object(items.map(|item| (item["kind"].as_str().unwrap().to_owned(), item["messages"].clone())).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_replaced_by_a_new_one_once_nothing_remains_on_it() -> TestResult<()> {
    let (running, shell, old) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("send t old --count 2");
    shell.await_messages("t", 2);
    let consumer = Consumer::new(&old, "g");
    consumer.pull("t").await;
    consumer.commit("t", 1).await;
    shell.run("broker drain a").expect(FAILED, "make all sends to t fail");

    let conf = running.file("b.conf");
    std::fs::write(&conf, java_conf("b", free_port(), &running.file("b")))?;
    shell.ok(&format!("broker add {} --container {}", conf.display(), running.admin));
    shell.ok("status --wait 60s --brokers 2");
    shell.ok("send t timer --delay 2s");
    shell.ok("topic create t --queues 1");
    shell.run("broker drain a --dry-run").expect(0, "Nothing was changed");
    assert_eq!(shell.json("broker show a")["is_writable"], true);

    shell.ok("broker drain a");
    assert!(shell.json_lines("send t new --count 4").iter().all(|receipt| receipt["broker"] == "b"));
    assert!(shell.ok("status").contains("a has no write permission"));
    shell.json_when("broker show a", |shown| remaining(shown) == json!({ "lag": 2 }));
    shell.run(&format!("{DRAIN_AND_WAIT} 1s")).expect(UNHEALTHY, "waiting for lag");
    let remove = format!("broker remove a --container {}", running.admin);
    shell.run(&remove).expect(FAILED, "the last of its name, with remaining messages (lag: 2)");

    consumer.commit("t", 3).await;
    assert_eq!(shell.ok(&format!("{DRAIN_AND_WAIT} 60s")), "a can be removed.\n");
    shell.ok(&format!("{remove} --yes"));
    shell.json_when("broker list", |brokers| column(brokers, "name") == json!(["b"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_waits_for_every_kind_of_remaining_message_unless_it_is_ignored() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    for topic in ["unread", "popped", "failed"] {
        shell.ok(&format!("topic create {topic} --queues 1"));
        shell.ok(&format!("send {topic} x"));
        shell.await_messages(topic, 1);
    }
    shell.ok("send unread timer --delay 1h --count 2");
    shell.ok("send unread delayed -p DELAY=18 --count 3");
    shell.ok("send unread half -p TRAN_MSG=true -p PGROUP=p --count 4");
    Consumer::new(&broker, "popper").pop("popped", 1, 3_600_000).await;
    let puller = Consumer::new(&broker, "puller");
    puller.send_to_dead_letter_queue(&puller.pull("failed").await[0]).await;
    puller.commit("failed", 1).await;

    let expected =
        json!({ "in-flight": 1, "timers": 2, "delayed": 3, "transactions": 4, "dead-letters": 1, "untracked": 1 });
    shell.json_when("broker drain a --yes", |drained| remaining(drained) == expected);
    let others = "--ignore in-flight,delayed,transactions,dead-letters,untracked";
    shell.run(&format!("{DRAIN_AND_WAIT} 1s {others}")).expect(UNHEALTHY, "waiting for timers\n");
    shell.ok(&format!("{DRAIN_AND_WAIT} 60s {others},timers"));

    // A broker that is resumed during the wait can get new messages, although none remains.
    let waiting = shell.start(&format!("broker drain a --quiet-period 1h --wait 2h {others},timers"));
    while !waiting.next_stderr_line().contains("waiting for the quiet period") {}
    shell.ok("broker resume a");
    while !waiting.next_stderr_line().contains("a is writable") {}
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_a_broker_leaves_its_read_only_topics_read_only() -> TestResult<()> {
    let (_running, shell) = start(&(broker_table("a", free_port()) + &broker_table("b", free_port())), 2).await?;
    shell.ok("topic create ordered --type fifo");
    shell.ok("topic create open --broker a");
    shell.ok("topic create closed --broker a --permission read");
    shell.run("broker drain a --yes").expect(0, "the message groups of ordered move to other queues");
    shell.run("send open x").expect(FAILED, "no writable queue");
    shell.ok("broker resume a");
    shell.ok("send open x");
    shell.run("send closed x").expect(FAILED, "no writable queue");

    assert!(shell.ok("mqadmin wipeWritePerm -b a").starts_with("wipe write perm of broker[a] in name server["));
    shell.run("send open x").expect(FAILED, "no writable queue");
    shell.ok("mqadmin addWritePerm -b a");
    shell.ok("send open x");
    shell.run("mqadmin wipeWritePerm -b typo").expect(INCOMPLETE, "no topic of a broker named typo");
    shell.run("broker elect a --id 1").expect(FAILED, "a is not in Controller mode");
    assert_eq!(shell.ok("mqadmin deleteExpiredCommitLog"), "success\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_that_misses_a_name_server_is_incomplete() -> TestResult<()> {
    let other = TestContainer::start("").await?;
    let dir = tempfile::tempdir()?;
    let [admin, namesrv] = [free_port(), free_port()];
    let both = format!("127.0.0.1:{namesrv};{}", other.namesrv);
    let text = configuration(dir.path(), admin, namesrv, &broker_table("a", free_port()));
    let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = {both:?}"), 1);
    let _running = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    let shell = Shell::new(&both);
    shell.ok("status --wait 60s --brokers 1");

    Shell::new(&other.namesrv).run("broker drain a").expect(INCOMPLETE, "a registers with 2 NameServers");
    assert!(shell.run("status").expect(UNHEALTHY, "").contains("a is writable on only some NameServers"));
    other.stop().await;
    shell.run("broker drain a").expect(INCOMPLETE, "only partly made");
    shell.run(&format!("{DRAIN_AND_WAIT} 60s")).expect(FAILED, "only partly drained");
    Ok(())
}

/// Three Controllers, each in a container of its own, and a container with a NameServer and three replicas of `g`.
struct ControlledCluster {
    controllers: Vec<TestContainer>,
    controller_addresses: Vec<String>,
    brokers: TestContainer,
    shell: Shell,
}

impl ControlledCluster {
    async fn start() -> TestResult<ControlledCluster> {
        let controller_addresses: Vec<String> = (0..3).map(|_| format!("127.0.0.1:{}", free_port())).collect();
        let peers: Vec<String> =
            controller_addresses.iter().enumerate().map(|(id, at)| format!("n{id}-{at}")).collect();
        let mut controllers = Vec::new();
        for id in 0..3 {
            let dir = tempfile::tempdir()?;
            let table = format!(
                "[controller]\ncontrollerDLegerPeers = \"{}\"\ncontrollerDLegerSelfId = \"n{id}\"\n\
                 controllerStorePath = \"{}/controller\"\n",
                peers.join(";"),
                dir.path().display()
            );
            controllers.push(TestContainer::start_without_waiting(dir, &table, |env| env).await?);
        }
        let dir = tempfile::tempdir()?;
        let replica = |id| {
            format!(
                "{}brokerId = {id}\nstorePathRootDir = \"{}/g-{id}\"\nenableControllerMode = true\n\
                 controllerAddr = \"{}\"\nallAckInSyncStateSet = true\n",
                broker_table("g", free_port()),
                dir.path().display(),
                controller_addresses.join(";")
            )
        };
        let tables = (0..3).map(replica).collect::<String>();
        let brokers = TestContainer::start_in(dir, &tables, |env| env).await?;
        let shell = Shell::new(&brokers.namesrv);
        shell.ok("status --wait 60s --brokers 3");
        Ok(ControlledCluster { controllers, controller_addresses, brokers, shell })
    }

    /// Waits until `count` replicas are in sync, and returns the ids of the master and of a slave.
    fn master_and_slave(&self, count: usize) -> [Value; 2] {
        let shown = self
            .shell
            .json_when("broker show g", |shown| column(&shown["replicas"], "is_in_sync") == json!(vec![true; count]));
        let replicas = shown["replicas"].as_array().unwrap();
        [true, false].map(|is_master| replicas.iter().find(|it| it["is_master"] == is_master).unwrap()["id"].clone())
    }

    /// Repeats `status` until it fails with a problem that contains `text`.
    async fn until_problem(&self, text: &str) {
        until(text, || async {
            let status = self.shell.run("status");
            status.code == UNHEALTHY && status.stdout.contains(text)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_replica_is_reported_until_it_is_forgotten_and_lost_controllers_are_reported_too() -> TestResult<()> {
    let mut cluster = ControlledCluster::start().await?;
    let shell = &cluster.shell;
    let [master, slave] = cluster.master_and_slave(3);
    shell.run(&format!("broker forget g --id {slave} --yes")).expect(FAILED, "is still running");
    // The configured ids start at 0 and the Controller's at 1, so only an address means the same in every command.
    assert_eq!(column(&shell.json("broker list"), "replica"), json!([null, null, null]));
    for address in column(&shell.json("broker list"), "address").as_array().unwrap() {
        let address = address.as_str().unwrap();
        shell.run(&format!("broker remove g {address} --dry-run")).expect(0, &format!("of g at {address} in"));
        shell.run(&format!("broker forget g {address}")).expect(FAILED, &format!("still running at {address}"));
    }
    shell.run("broker elect g --id 9").expect(FAILED, "g has no replica 9");
    shell.run(&format!("broker elect g --id {slave}")).expect(FAILED, "add --yes");
    shell.run(&format!("broker elect g --id {slave} --dry-run")).expect(0, "Nothing was changed");
    assert_eq!(cluster.master_and_slave(3)[0], master);
    shell.ok(&format!("broker elect g --id {slave} --yes"));
    shell.ok("status");
    assert_eq!(cluster.master_and_slave(3)[0], slave);

    let controller = &cluster.controller_addresses[2];
    let elected = shell.ok(&format!("mqadmin electMaster -a {controller} -c DefaultCluster -bn g -b {master}"));
    assert!(elected.contains("#BrokerName\tg\n"), "{elected}");
    let shown = shell.ok(&format!("mqadmin getSyncStateSet -a {controller} -c DefaultCluster"));
    assert!(shown.contains(&format!("#MasterBrokerId\t{master}\n")), "{shown}");
    cluster.master_and_slave(3);

    shell.ok(&format!("mqadmin removeBroker -c {} -b DefaultCluster:g:2", cluster.brokers.admin));
    cluster.until_problem("is down; if it will not return").await;
    let shown =
        shell.json_when("broker show g", |shown| column(&shown["replicas"], "is_master").to_string().contains("true"));
    let lost = &shown["replicas"].as_array().unwrap().iter().find(|it| it["is_alive"] == false).unwrap()["id"];
    shell.run(&format!("broker elect g --id {lost} --yes")).expect(FAILED, "until it runs and is in sync");
    shell.run(&format!("broker forget g --id {lost}")).expect(FAILED, "add --yes");
    shell.run(&format!("broker forget g --id {lost} --dry-run")).expect(0, "Nothing was changed");
    assert_eq!(column(&shell.json("broker show g")["replicas"], "id"), column(&shown["replicas"], "id"));
    shell.ok(&format!("broker forget g --id {lost} --yes"));
    shell.ok("status --wait 60s");
    let clean = format!("mqadmin cleanBrokerMetadata -a {controller} -c DefaultCluster -bn g");
    shell.run(&clean).expect(FAILED, "is still alive");

    let conf = cluster.brokers.file("h.conf");
    let keys = format!("enableControllerMode=true\ncontrollerAddr={}\n", cluster.controller_addresses.join(";"));
    std::fs::write(&conf, java_conf("h", free_port(), &cluster.brokers.file("h")) + &keys)?;
    shell.ok(&format!("mqadmin addBroker -c {} -b {}", cluster.brokers.admin, conf.display()));
    shell.ok("status --wait 60s --brokers 3");
    shell.ok(&format!("broker remove h --container {} --yes", cluster.brokers.admin));
    cluster.until_problem("h has no master, so its messages are unavailable").await;
    let forget = format!("broker forget h --all --controller {controller} --yes");
    until("h is forgotten", || async { shell.run(&forget).code == 0 }).await;
    shell.ok("status --wait 60s");

    // The NameServer misses a name that was not removed, and one command makes both servers forget it.
    let keys = format!("enableControllerMode = true\ncontrollerAddr = {:?}\n", cluster.controller_addresses.join(";"));
    let peer = cluster.brokers.start_peer(&(broker_table("i", free_port()) + &keys), |env| env).await?;
    shell.ok("status --wait 60s --brokers 3");
    peer.stop().await;
    cluster.until_problem("i has no master, so its messages are unavailable").await;
    let forget = format!("broker forget i --all --controller {controller} --yes");
    until("i is forgotten", || async { shell.run(&forget).code == 0 }).await;
    shell.ok("status --wait 60s");

    cluster.controllers.remove(2).stop().await;
    cluster.until_problem(&format!("Controller {controller}")).await;
    cluster.controllers.remove(1).stop().await;
    cluster.until_problem("no failover is possible").await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_follows_a_failover() -> TestResult<()> {
    let cluster = ControlledCluster::start().await?;
    let shell = &cluster.shell;
    let [_, slave] = cluster.master_and_slave(3);
    shell.ok("topic create bench --queues 1");
    let mut bench = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    bench.args(["bench", "send", "-n", &shell.namesrv, "--rate", "20", "--connections", "1", "--duration", "5m"]);
    let _bench = Background::start(&mut bench);
    let stored = |topic: &Value| topic["messages"].as_i64().unwrap();
    shell.json_when("topic show bench", |topic| stored(topic) > 0);
    let former = cluster.brokers.container.brokers().into_iter().find(|broker| broker.role_now() == "master").unwrap();
    shell.ok(&format!("broker elect g --id {slave} --yes"));
    shell.ok("status --wait 60s --brokers 3");
    // Otherwise the former master would relay the sends.
    shell.ok(&format!("mqadmin removeBroker -c {} -b DefaultCluster:g:{}", cluster.brokers.admin, former.identity.id));
    let before = stored(&shell.json_when("topic show bench", |_| true));
    shell.json_when("topic show bench", |topic| stored(topic) > before + 20);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_stopped_replicas_of_a_lost_host_are_forgotten() -> TestResult<()> {
    let cluster = ControlledCluster::start().await?;
    let shell = &cluster.shell;
    cluster.master_and_slave(3);
    shell.ok(&format!("mqadmin removeBroker -c {} -b DefaultCluster:g:2", cluster.brokers.admin));
    until("the replica can be forgotten", || async {
        shell.run("broker forget-host 127.0.0.1").stderr.contains("forget 1 stopped replica on 127.0.0.1; add --yes")
    })
    .await;
    assert_eq!(shell.json("broker forget-host 127.0.0.2 --yes"), json!([]));
    assert_eq!(shell.json("broker forget-host 127.0.0.1 --yes --cluster other"), json!([]));
    assert_eq!(column(&shell.json("broker forget-host 127.0.0.1 --yes"), "name"), json!(["g"]));
    shell.ok("status --wait 60s --brokers 2");
    Ok(())
}
