//! Stock Java clients on topics and groups that the commands in `docs/messaging` have set up.
//!
//! Each test runs the commands of all pages on one cluster, as a reader would, and checks what their text promises.

use std::fs;

use mqcontainer_protocol::properties;
use tokio::runtime::Runtime;

use crate::grpc::client::{Client, ClientProcess, LONG_INVISIBLE_SECS};
use crate::grpc::deployment::eventually;
use crate::grpc::language::Language;
use crate::support::cluster::{Cluster, Mode};
use crate::support::requests::with_fields;
use crate::support::shell::{Exited, Shell};
use crate::support::{TestClient, paths, send_command};
use crate::toolchain::Java;
use crate::{run, toolchain};

/// The pages with commands, in reading order. `pop.md` changes the mode of the group, so its test runs it separately.
const PAGES: [&str; 4] = ["send-and-consume.md", "grpc-clients.md", "retries.md", "lite-topics.md"];
const POP_PAGE: &str = "pop.md";

/// The address that the pages give to `mqadmin`.
const DEFAULT_NAMESRV: &str = "127.0.0.1:9876";

/// Returns the commands in the first `console` block of a page.
fn setup_commands(page: &str) -> Vec<String> {
    let text = fs::read_to_string(paths::repository().join("docs/messaging").join(page)).unwrap();
    let block = text.lines().skip_while(|line| *line != "```console").take_while(|line| *line != "```");
    block.filter_map(|line| line.strip_prefix("$ ")).map(str::to_owned).collect()
}

struct Setup {
    grpc: ClientProcess,
    remoting: ClientProcess,
    cluster: Cluster,
    java: &'static Java,
}

impl Setup {
    fn start() -> Option<Setup> {
        let (java, grpc_program) = (toolchain::java()?, Language::Java.command()?);
        let settings = "defaults.enablePropertyFilter = true\nproxy.grpcClientConsumerMaxLongPollingTimeoutMillis = 5000\n\
                        defaults.groups.expiring_prefixes = ['cache-']\ndefaults.groups.idle_timeout = '2s'";
        let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).proxies().settings(settings).start();
        for line in PAGES.into_iter().flat_map(setup_commands) {
            let line = line.strip_prefix("mqcontainer ").unwrap().replace(DEFAULT_NAMESRV, &cluster.namesrvs());
            Shell::new(&cluster.namesrvs()).ok(&line);
        }
        let mut remoting_program = run::jvm(&java.client_5_5_0);
        remoting_program.args(["-Duser.home=.", run::FAST_REBALANCE, "PushConsumers"]);
        let start = |name, program, endpoint| {
            let home = cluster.dir().join(name);
            fs::create_dir(&home).unwrap();
            ClientProcess::start_in(&home, Language::Java, program, endpoint)
        };
        let grpc = start("grpc", grpc_program, cluster.host("a").address("proxy.grpcServerPort"));
        let remoting = start("remoting", remoting_program, cluster.namesrvs());
        Some(Setup { grpc, remoting, cluster, java })
    }

    /// Sends a message to a queue of `orders`. Its tag is also its body.
    fn send(&self, queue: u32, tag: &str) {
        let send = send_command("orders", Some(&properties::from_pairs([("TAGS", tag)])), tag.to_owned().into());
        // `e` is the queue id.
        let send = with_fields(send, &[("e", &queue.to_string())]);
        let broker = self.cluster.host("a").broker("a");
        Runtime::new().unwrap().block_on(async { TestClient::new().call(&broker, send).await.unwrap() });
    }
}

/// Returns a field of the next `count` deliveries.
fn next(consumer: &Client, count: usize, field: &str) -> Vec<String> {
    consumer.await_callbacks(count).iter().map(|message| message[field].to_owned()).collect()
}

#[test]
fn every_page_with_commands_is_covered() {
    for entry in fs::read_dir(paths::repository().join("docs/messaging")).unwrap() {
        let page = entry.unwrap().file_name().into_string().unwrap();
        assert_eq!(!setup_commands(&page).is_empty(), PAGES.contains(&&*page) || page == POP_PAGE, "{page}");
    }
}

#[test]
fn fifo_and_lite_groups_consume_in_order() {
    let Some(setup) = Setup::start() else { return };
    let bodies = Vec::from_iter((0..64).map(|number| number.to_string()));
    for (topic, group, kind, key) in
        [("chat", "gateways", "lite-push", "lite"), ("payments", "ledger", "push", "order")]
    {
        let producer = setup.grpc.client("producer", topic, &[]);
        bodies.iter().for_each(|body| drop(producer.send(body, &[(key, "ann")])));
        let consumer = setup.grpc.client(kind, topic, &[("group", group)]);
        if key == "lite" {
            consumer.run("subscribe", &[("lite", "ann")]);
        }
        assert_eq!(next(&consumer, bodies.len(), "body"), bodies, "{topic}");
    }
}

#[test]
fn every_instance_receives_every_new_message_and_its_group_expires() {
    let Some(setup) = Setup::start() else { return };
    setup.send(0, "old");
    setup.cluster.shell().await_messages("orders", 1);
    let push = setup.grpc.client("push", "orders", &[("group", "cache-1")]);
    let simple = setup.grpc.client("simple", "orders", &[("group", "cache-2")]);
    setup.send(0, "new");
    assert_eq!(next(&push, 1, "body"), ["new"]);
    assert_eq!(&simple.consume(1)[0]["body"], "new");
    drop((push, simple));
    setup.cluster.shell().json_when("group list", |groups| !groups.to_string().contains("cache-"));
}

#[test]
fn slow_groups_allow_five_retries() {
    let Some(setup) = Setup::start() else { return };
    for (topic, group, args) in [("orders", "billing", &[][..]), ("payments", "ledger", &[("order", "ann")])] {
        let sent = setup.grpc.client("producer", topic, &[]).send("poison", args);
        let consumer = setup.grpc.client("simple", topic, &[("group", group)]);
        for attempt in 1..=6 {
            assert_eq!(consumer.receive(1, LONG_INVISIBLE_SECS)[0]["attempt"], attempt.to_string(), "{group}");
            consumer.run("change", &[("id", &sent["id"]), ("invisible", "1")]);
        }
        eventually("a dead letter", || {
            assert!(consumer.run("receive", &[("invisible", LONG_INVISIBLE_SECS)]).messages.try_recv().is_err());
            setup.cluster.shell().ok("dlq list").contains(group).then_some(())
        });
    }
}

#[test]
fn slow_a_remoting_consumer_switches_to_pop() {
    let Some(setup) = Setup::start() else { return };
    let mut mqadmin = run::jvm(&setup.java.client_5_5_0);
    mqadmin.current_dir(setup.cluster.dir()).args(["-Duser.home=.", "AdminCommands"]);
    for line in setup_commands(POP_PAGE) {
        mqadmin.arg(line.strip_prefix("mqadmin ").unwrap().replace(DEFAULT_NAMESRV, &setup.cluster.namesrvs()));
    }
    Exited::run(&mut mqadmin, b"").ok();
    let consumer = setup.remoting.client("push", "orders", &[("group", "billing"), ("balance", "broker")]);
    (0..8).for_each(|queue| setup.send(queue, "paid"));
    assert_eq!(next(&consumer, 8, "popped"), ["true"; 8]);
}

#[test]
fn slow_a_new_instance_receives_its_added_tag_beside_an_old_one() {
    let Some(setup) = Setup::start() else { return };
    let mut instances = Vec::new();
    for endpoint in [setup.cluster.namesrvs(), setup.cluster.host("a").address("proxy.remotingListenPort")] {
        for (kind, new, old) in [("tags", "paid || refunded", "paid"), ("sql", "TAGS <> 'other'", "TAGS = 'paid'")] {
            instances.push((endpoint.clone(), format!("group-{}", instances.len()), kind, [new, old]));
        }
    }
    // The new instances read queue 0. The old ones rebalance last, which gives their subscriptions the higher version.
    let [new, _old] = [0, 1].map(|queue: u32| {
        setup.send(queue, "paid");
        let consumers = Vec::from_iter(instances.iter().map(|(endpoint, group, kind, filters)| {
            let args = [
                ("endpoint", &**endpoint),
                ("group", group),
                (kind, filters[queue as usize]),
                ("queue", &queue.to_string()),
            ];
            setup.remoting.client("push", "orders", &args)
        }));
        consumers.iter().for_each(|consumer| assert_eq!(next(consumer, 1, "body"), ["paid"]));
        consumers
    });
    for _ in 0..3 {
        ["refunded", "other", "paid"].into_iter().for_each(|tag| setup.send(0, tag));
        for tag in ["refunded", "paid"] {
            new.iter().for_each(|consumer| assert_eq!(next(consumer, 1, "body"), [tag]));
        }
    }
    let report = setup.cluster.shell().run("doctor").stdout;
    assert_eq!(report.matches("subscribe differently").count(), instances.len(), "{report}");
}

#[test]
fn slow_an_added_tag_in_the_queue_of_an_old_instance_arrives_as_a_first_attempt() {
    let Some(setup) = Setup::start() else { return };
    let (group, new_tags) = (("group", "billing"), ("tags", "paid || refunded"));
    let [new, old] = [(0, new_tags), (1, ("tags", "paid"))].map(|(queue, tags)| {
        setup.send(queue, "paid");
        let consumer = setup.remoting.client("push", "orders", &[group, tags, ("queue", &queue.to_string())]);
        assert_eq!(next(&consumer, 1, "body"), ["paid"]);
        consumer
    });
    ["refunded", "paid"].into_iter().for_each(|tag| setup.send(1, tag));
    assert_eq!(next(&old, 1, "body"), ["paid"]);
    setup.cluster.shell().json_when("group show billing", |group| {
        group["queues"].as_array().unwrap().iter().all(|queue| queue["topic"] != "orders" || queue["lag"] == 0)
    });
    drop((new, old));
    let diverted = &setup.remoting.client("push", "orders", &[group, new_tags]).await_callbacks(1)[0];
    assert_eq!([&diverted["topic"], &diverted["body"], &diverted["attempt"]], ["orders", "refunded", "1"]);
}

#[test]
fn slow_a_retry_follows_its_group_to_grpc_and_back() {
    let Some(setup) = Setup::start() else { return };
    let group = [("group", "billing")];
    setup.send(0, "fail");
    assert_eq!(next(&setup.remoting.client("push", "orders", &group), 1, "attempt"), ["1"]);
    let consumer = setup.grpc.client("simple", "orders", &group);
    let retry = &consumer.receive(1, "10")[0];
    let attempt: u32 = retry["attempt"].parse().unwrap();
    assert!(attempt > 1 && retry["body"] == *"fail", "{retry:?}");
    drop(consumer);
    // Until the copy is flushed, a pull consumer would also receive the original.
    setup.cluster.shell().json_when("group show billing", |group| {
        group["queues"].as_array().unwrap().iter().any(|queue| queue["topic"] == "%RETRY%billing" && queue["lag"] == 0)
    });
    let retry = &setup.remoting.client("push", "orders", &group).await_callbacks(1)[0];
    assert_eq!([&retry["topic"], &retry["body"], &retry["attempt"]], ["orders", "fail", &(attempt + 1).to_string()]);
}
