//! Stock Java consumers of every kind are paused, slowed and resumed. The broker's unit tests check the accuracy of a
//! rate in simulated time, so this test asserts only what holds on a machine of any speed.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;

use crate::grpc::client::ClientProcess;
use crate::grpc::deployment::{Deployment, Layout, eventually};
use crate::grpc::language::Language;
use crate::run::ClientProgram;
use crate::support::shell::Shell;
use crate::toolchain;

/// The groups of the Java program `Limited`.
const REMOTING_GROUPS: [&str; 4] = ["push", "pop", "lite-pull", "pull"];
/// The groups of the gRPC client, each with its kind of consumer and its topic.
const GRPC_GROUPS: [[&str; 3]; 3] =
    [["grpc-push", "push", "plain"], ["grpc-simple", "simple", "plain"], ["grpc-lite", "lite-push", "parent"]];

const BACKLOG: usize = 60;
const RATE: usize = 20;
/// Longer than the longest poll time of these clients, 20 s, so that each of them sees a poll end without messages.
const PAUSE: Duration = Duration::from_secs(21);

#[test]
fn slow_java_consumers_are_paused_slowed_and_resumed_without_errors() {
    let (Some(java), Some(grpc_command)) = (toolchain::java(), Language::Java.command()) else { return };
    let deployment = Deployment::start(Layout::Colocated).unwrap();
    let shell = Shell::new(&deployment.proxy().namesrv);
    let groups = [&REMOTING_GROUPS[..], &GRPC_GROUPS.map(|[group, ..]| group)].concat();
    create_topics_and_groups(&deployment, &groups);
    let remoting = ClientProgram::java(java, &deployment.proxy(), "Limited", &["plain"]);
    let grpc = ClientProcess::start(Language::Java, grpc_command, &deployment);
    let grpc_log_path = deployment.directory().join("logs/rocketmq/rocketmq-client.log");
    let logs = || [remoting.output(), std::fs::read_to_string(&grpc_log_path).unwrap()];
    let (deliveries, delivered) = mpsc::channel();
    let mut grpc_deliveries = Vec::new();
    let mut counts = || -> Vec<usize> {
        grpc_deliveries.extend(delivered.try_iter());
        let output = remoting.output();
        let names =
            || output.lines().filter_map(|line| line.strip_prefix("GOT ")).chain(grpc_deliveries.iter().copied());
        groups.iter().map(|group| names().filter(|name| name == group).count()).collect()
    };
    let for_each_group = |line: &str| groups.iter().for_each(|group| drop(shell.ok(&format!("group {line} {group}"))));
    let producers = ["plain", "parent"].map(|topic| grpc.client("producer", topic, &[]));
    let send = || {
        producers[0].send("x", &[]);
        producers[1].send("x", &[("lite", "mine")]);
    };
    send();
    std::thread::scope(|scope| {
        let consumers = GRPC_GROUPS.map(|definition| {
            let (grpc, deliveries) = (&grpc, deliveries.clone());
            scope.spawn(move || consume(grpc, definition, &deliveries))
        });
        eventually("every consumer has started", || counts().iter().all(|count| *count == 1).then_some(()));

        // The clients log warnings and errors while they start, whatever the broker does.
        let startup_lengths = logs().map(|log| log.len());
        for_each_group("pause");
        (0..BACKLOG).for_each(|_| send());
        for_each_group(&format!("update --max-rate {RATE}"));
        std::thread::sleep(PAUSE);
        assert_eq!(counts(), vec![1; groups.len()], "{groups:?}");

        let resumed_at = Instant::now();
        for_each_group("resume");
        eventually("every consumer has the backlog", || {
            let counts = counts();
            let allowed = 2.0 + RATE as f64 * resumed_at.elapsed().as_secs_f64();
            assert!(counts.iter().all(|count| *count as f64 <= allowed), "{groups:?}: {counts:?} of {allowed}");
            counts.iter().all(|count| *count == 1 + BACKLOG).then_some(())
        });
        // The logs are read before the consumers close, which ends their polls with errors.
        for (log, start) in logs().iter().zip(startup_lengths) {
            assert_no_complaints(&log[start..]);
        }
        for_each_group("update --max-rate none");
        send();
        eventually("every consumer is free", || counts().iter().all(|count| *count == 2 + BACKLOG).then_some(()));
        consumers.into_iter().for_each(|consumer| consumer.join().unwrap());
    });
}

fn create_topics_and_groups(deployment: &Deployment, groups: &[&str]) {
    deployment.create_topic("plain", "NORMAL", &deployment.brokers[..1]);
    deployment.create_topic("parent", "LITE", &deployment.brokers[..1]);
    for group in groups {
        let mut config = SubscriptionGroupConfig { group_name: (*group).to_owned(), ..Default::default() };
        if *group == "grpc-lite" {
            config.consume_message_orderly = true;
            config.attributes.insert("+lite.bind.topic".to_owned(), "parent".to_owned());
        }
        deployment.create_group(&config);
    }
}

/// Runs one gRPC consumer until it has all messages, and reports its group for each.
fn consume(grpc: &ClientProcess, [group, kind, topic]: [&'static str; 3], deliveries: &mpsc::Sender<&'static str>) {
    let consumer = grpc.client(kind, topic, &[("group", group)]);
    if kind == "lite-push" {
        consumer.run("subscribe", &[("lite", "mine")]);
    }
    let mut count = 0;
    while count < 2 + BACKLOG {
        for _ in if kind == "simple" { consumer.consume(1) } else { consumer.await_callbacks(1) } {
            count += 1;
            deliveries.send(group).unwrap();
        }
    }
}

/// Asserts that a client's log has no error, and no warning about fetching messages.
#[track_caller]
fn assert_no_complaints(log: &str) {
    let is_about_fetching =
        |line: &str| ["pull", "pop", "receiv", "flow"].iter().any(|word| line.to_lowercase().contains(word));
    let is_complaint = |line: &&str| line.contains(" ERROR ") || line.contains(" WARN ") && is_about_fetching(line);
    // Every push consumer warns until its retry topic exists, whose name contains that of the group.
    let lines = log.lines().filter(|line| !line.contains("RouteInfoFromNameServer is not exist"));
    assert_eq!(lines.filter(is_complaint).collect::<Vec<_>>(), [""; 0]);
}

/// Returns whether the group file of a store says that some group is paused.
pub fn is_pause_saved(store: &std::path::Path) -> bool {
    std::fs::read_to_string(store.join("config/subscriptionGroup.json"))
        .is_ok_and(|text| text.contains("consume.paused"))
}
