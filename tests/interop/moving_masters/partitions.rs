//! Cuts each link, each direction and each whole host of three, while stock Java clients of both families connect as the
//! guide says, with and without HAProxy. The clients and the operator keep their links to all hosts.
//!
//! In each scene, all producers recover, or `status` fails and says who is affected. In the end, the consumers must have
//! received every acknowledged message. `INTEROP_SCENARIOS=a-b,b-to-c,c` selects scenes, and `--nocapture` shows the times.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::fs;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::outage::start_haproxy;
use crate::grpc::client::{Client, ClientProcess};
use crate::grpc::deployment::eventually;
use crate::grpc::is_chosen;
use crate::grpc::language::Language;
use crate::run::jvm;
use crate::server::skip_with_java_peer;
use crate::support::TestResult;
use crate::support::cluster::{Cluster, Mode};
use crate::support::namespaces::run_isolated;
use crate::support::network::{Host, LinkCondition, Network};
use crate::toolchain;

const HOSTS: [&str; 3] = ["a", "b", "c"];
const BROKERS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// HAProxy runs on the test's own host.
const BALANCER: &str = "198.18.0.1:8080";

/// HAProxy gives one to each Proxy.
const PRODUCERS_PER_SETUP: usize = 3;
const SEND_PAUSE: Duration = Duration::from_millis(200);

/// A producer counts as running after this many consecutive successes, with which it has tried each broker twice.
const STEADY_SENDS: usize = 6;

/// How long the producers get while one link fails. Those that need longer only require `status` to say so.
const LINK_PATIENCE: Duration = Duration::from_secs(40);

/// A failure of the network. The numbers are indices of `HOSTS`.
#[derive(Clone, Copy)]
enum Scene {
    Link(usize, usize),
    /// Drops only the packets from the first host to the second.
    OneWay(usize, usize),
    Isolated(usize),
}

/// Whole hosts come last, because the clients that leave a host stay away from it.
const SCENES: [Scene; 12] = [
    Scene::Link(0, 1),
    Scene::Link(0, 2),
    Scene::Link(1, 2),
    Scene::OneWay(0, 1),
    Scene::OneWay(1, 0),
    Scene::OneWay(0, 2),
    Scene::OneWay(2, 0),
    Scene::OneWay(1, 2),
    Scene::OneWay(2, 1),
    Scene::Isolated(0),
    Scene::Isolated(1),
    Scene::Isolated(2),
];

#[test]
fn clients_survive_a_sample_of_partitions() -> TestResult<()> {
    run_scenes(Mode::Dledger, &[Scene::OneWay(0, 1), Scene::Isolated(2)])
}

#[test]
fn slow_clients_survive_every_partition_in_dledger_mode() -> TestResult<()> {
    run_scenes(Mode::Dledger, &chosen_scenes())
}

#[test]
fn slow_clients_survive_every_partition_in_controller_mode() -> TestResult<()> {
    run_scenes(Mode::Controller, &chosen_scenes())
}

fn chosen_scenes() -> Vec<Scene> {
    SCENES.into_iter().filter(|scene| is_chosen("INTEROP_SCENARIOS", &scene.to_string())).collect()
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Scene::Link(one, other) => write!(f, "{}-{}", HOSTS[one], HOSTS[other]),
            Scene::OneWay(from, to) => write!(f, "{}-to-{}", HOSTS[from], HOSTS[to]),
            Scene::Isolated(host) => f.write_str(HOSTS[host]),
        }
    }
}

impl Scene {
    fn cut(self, network: &Network) {
        let directions = match self {
            Scene::Link(one, other) => vec![(one, other), (other, one)],
            Scene::OneWay(from, to) => vec![(from, to)],
            Scene::Isolated(host) => {
                let others = (0..HOSTS.len()).filter(|other| *other != host);
                others.flat_map(|other| [(host, other), (other, host)]).collect()
            }
        };
        for (from, to) in directions {
            // The network's first host is the test's own.
            network.set_link(Host(from + 1), Host(to + 1), LinkCondition::BLOCKED);
        }
    }

    /// Returns whether `status` reports this failure and the clients that it affects.
    fn is_reported(self, cluster: &Cluster) -> bool {
        let exited = cluster.shell().run("status --json");
        let Ok(status) = serde_json::from_str::<Value>(&exited.stdout) else { return false };
        let summary = status["clients"]["summary"].as_str().unwrap();
        let fails_for = |clients: String| exited.code != 0 && summary.contains(&clients);
        let has_master = |host: usize| {
            let prefix = format!("{}:", cluster.hosts[host].ip());
            let mut brokers = status["brokers"].as_array().unwrap().iter();
            brokers.any(|broker| broker["id"] == 0 && broker["address"].as_str().unwrap().starts_with(&prefix))
        };
        match self {
            Scene::Isolated(host) => fails_for(format!("Clients that reach only host {}", HOSTS[host])),
            // TCP needs both directions, so either host has lost the other.
            Scene::Link(one, other) | Scene::OneWay(one, other) => {
                [(one, other), (other, one)].into_iter().all(|(from, to)| {
                    let link = format!("host {} cannot reach host {}", HOSTS[from], HOSTS[to]);
                    status["warnings"].to_string().contains(&link)
                        && (!has_master(to) || fails_for(format!("Clients of the Proxy on host {}", HOSTS[from])))
                })
            }
        }
    }
}

/// One way to connect. It has its own topic and consumer group, both called `name`.
struct Setup<'a> {
    name: &'static str,
    program: &'a ClientProcess,
    is_grpc: bool,
    arguments: Vec<(&'static str, &'a str)>,
    producers: [Mutex<Progress>; PRODUCERS_PER_SETUP],
    /// The messages that a simple consumer has reported so far.
    received: Mutex<BTreeSet<String>>,
}

/// What one producer has achieved.
#[derive(Default)]
struct Progress {
    acknowledged: Vec<String>,
    last_success: Option<Instant>,
    longest_gap: Duration,
    streak: usize,
}

impl<'a> Setup<'a> {
    fn new(name: &'static str, program: &'a ClientProcess, arguments: &[(&'static str, &'a str)]) -> Setup<'a> {
        let (is_grpc, arguments) = (name.starts_with("grpc"), [arguments, &[("group", name)]].concat());
        Setup { name, program, is_grpc, arguments, producers: Default::default(), received: Mutex::default() }
    }

    fn start_client(&self, kind: &str) -> Client<'a> {
        self.program.client(kind, self.name, &self.arguments)
    }

    fn keep_sending(&self, index: usize, producer: &Client<'_>, is_done: &AtomicBool) {
        for number in (0_u64..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let body = format!("{index}-{number}");
            let is_sent = producer.try_run("send", &[("body", &body)]).is_ok();
            self.producers[index].lock().unwrap().record(is_sent.then_some(body));
            thread::sleep(SEND_PAUSE);
        }
    }

    /// The invisible time is short, so that a message becomes a retry soon if its delivery was lost.
    fn keep_receiving(&self, consumer: &Client<'_>, is_done: &AtomicBool) {
        while !is_done.load(Ordering::Relaxed) {
            let Ok(result) = consumer.try_run("receive", &[("invisible", "10")]) else {
                thread::sleep(SEND_PAUSE);
                continue;
            };
            for message in result.messages.try_iter() {
                self.received.lock().unwrap().insert(message["body"].to_owned());
                // The message returns if this fails.
                drop(consumer.try_run("ack", &[("id", &message["id"])]));
            }
        }
    }

    /// Waits until the consumer has every acknowledged message. The deadline applies to each step of progress, because
    /// a retry waits for the backlog of its topic, and a loaded machine can leave minutes of that.
    fn await_delivery(&self, push_consumer: Option<&Client<'_>>) {
        let acknowledged = self.producers.iter().flat_map(|progress| progress.lock().unwrap().acknowledged.clone());
        let mut missing = BTreeSet::from_iter(acknowledged);
        while !missing.is_empty() {
            if let Some(consumer) = push_consumer {
                let message = consumer.await_callbacks(1).remove(0);
                missing.remove(&message["body"]);
                continue;
            }
            let count = missing.len();
            let description = format!("any of the {count} missing messages of {}: {missing:?}", self.name);
            eventually(&description, || {
                let received = self.received.lock().unwrap();
                missing.retain(|body| !received.contains(body));
                (missing.len() < count).then_some(())
            });
        }
    }

    fn is_steady(&self) -> bool {
        self.producers.iter().all(|progress| progress.lock().unwrap().streak >= STEADY_SENDS)
    }

    fn cell(&self) -> String {
        let longest_gap = self.producers.iter().map(|progress| progress.lock().unwrap().longest_gap).max().unwrap();
        if self.is_steady() { format!("{:.1}", longest_gap.as_secs_f64()) } else { "fails".to_owned() }
    }
}

impl Progress {
    fn record(&mut self, acknowledged: Option<String>) {
        let Some(body) = acknowledged else {
            self.streak = 0;
            return;
        };
        let gap = self.last_success.replace(Instant::now()).map(|previous| previous.elapsed());
        self.longest_gap = self.longest_gap.max(gap.unwrap_or_default());
        self.streak += 1;
        self.acknowledged.push(body);
    }
}

/// Sets its flag when it is dropped, so that the clients' threads also end after a failed assertion.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn run_scenes(mode: Mode, scenes: &[Scene]) -> TestResult<()> {
    // The first call builds the programs, for which it needs this machine's network.
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return Ok(()) };
    let Some(grpc_command) = Language::Java.command().filter(|_| toolchain::is_installed("haproxy", "-v")) else {
        return Ok(());
    };
    let mut remoting_command = jvm(&java.client_5_5_0);
    remoting_command.args(["-Duser.home=.", "LineClient"]);
    run_isolated(|| {
        let runtime = tokio::runtime::Runtime::new()?;
        let network = runtime.block_on(async { Network::create(0, HOSTS.len()) })?;
        let mut cluster = build_cluster(mode, &network);
        let remoting = start_program(&cluster, "remoting", remoting_command);
        let grpc = start_program(&cluster, "grpc", grpc_command).with_defaults(&[("timeout", "default")]);
        cluster.start();
        settle(&cluster);
        let _haproxy = start_haproxy(&cluster, BALANCER);
        let namesrvs = cluster.namesrvs();
        let proxies = Vec::from_iter(cluster.hosts.iter().map(|host| host.address("proxy.grpcServerPort"))).join(";");
        let setups = [
            Setup::new("remoting-haproxy", &remoting, &[]),
            Setup::new("grpc-haproxy", &grpc, &[]),
            Setup::new("remoting-direct", &remoting, &[("endpoint", namesrvs.as_str()), ("poll", "1000")]),
            Setup::new("grpc-direct", &grpc, &[("endpoint", proxies.as_str())]),
        ];
        println!("{mode:?} mode: the longest time without an acknowledged send, in seconds, for the worst producer\n");
        println!("| Scene | {} |", Vec::from_iter(setups.iter().map(|setup| setup.name)).join(" | "));
        println!("|---|{}", "---|".repeat(setups.len()));
        with_clients(&cluster, &setups, || scenes.iter().for_each(|scene| play(*scene, &cluster, &network, &setups)));
        Ok(())
    })
}

fn build_cluster(mode: Mode, network: &Network) -> Cluster {
    let mut cluster = Cluster::builder(mode).brokers(&BROKERS).proxies().build();
    cluster.edit(&format!("proxy.remotingAccessAddr = {BALANCER:?}\ncontainer.masters.route_wait = 0"));
    if mode == Mode::Controller {
        // This is the value in docs/deployment/controller-mode.md.
        cluster.edit("defaults.controllerHeartBeatTimeoutMills = 2000");
    } else {
        // The figures are for the default election timeout.
        cluster.remove("defaults.raft");
    }
    cluster.move_into(network);
    cluster
}

fn start_program(cluster: &Cluster, name: &str, command: Command) -> ClientProcess {
    let home = cluster.dir().join(name);
    fs::create_dir(&home).unwrap();
    ClientProcess::start_in(&home, Language::Java, command, BALANCER.to_owned())
}

/// Waits until the cluster is healthy, with one master on each host.
fn settle(cluster: &Cluster) {
    let replicas = HOSTS.len() * BROKERS.len();
    cluster.await_ready(replicas);
    eventually("an even spread", || (cluster.shell().run("broker rebalance").code == 0).then_some(()));
    cluster.await_health(replicas);
}

/// Runs `scenes` while the clients of all setups work, and then requires that they have lost nothing.
fn with_clients(cluster: &Cluster, setups: &[Setup<'_>], scenes: impl FnOnce()) {
    let (is_sending_done, is_done) = (&AtomicBool::new(false), &AtomicBool::new(false));
    thread::scope(|scope| {
        let _stop_consumers = SetOnDrop(is_done);
        let stop_producers = SetOnDrop(is_sending_done);
        let (mut senders, mut push_consumers) = (Vec::new(), Vec::new());
        for setup in setups {
            cluster.shell().ok(&format!("topic create {} --queues 1", setup.name));
            for index in 0..PRODUCERS_PER_SETUP {
                let producer = setup.start_client("producer");
                // Connecting one after the other spreads the producers over the Proxies.
                eventually("a first send", || producer.try_run("send", &[("body", "first")]).ok());
                senders.push(scope.spawn(move || {
                    setup.keep_sending(index, &producer, is_sending_done);
                    producer
                }));
            }
            push_consumers.push(if setup.is_grpc {
                let consumer = setup.start_client("simple");
                scope.spawn(move || setup.keep_receiving(&consumer, is_done));
                None
            } else {
                Some(setup.start_client("push"))
            });
        }
        await_producers(setups);
        scenes();
        // A simple consumer acknowledges one message at a time. If a call takes over 100 ms, it never catches up with
        // running producers.
        drop(stop_producers);
        let _producers = Vec::from_iter(senders.into_iter().map(|sender| sender.join().unwrap()));
        setups.iter().zip(&push_consumers).for_each(|(setup, consumer)| setup.await_delivery(consumer.as_ref()));
    });
}

fn for_each_producer(setups: &[Setup<'_>], change: fn(&mut Progress)) {
    setups.iter().flat_map(|setup| &setup.producers).for_each(|progress| change(&mut progress.lock().unwrap()));
}

fn await_producers(setups: &[Setup<'_>]) {
    for_each_producer(setups, |progress| progress.streak = 0);
    for setup in setups {
        eventually(&format!("steady sends of {}", setup.name), || setup.is_steady().then_some(()));
    }
}

/// Causes and ends one failure, and prints its row.
fn play(scene: Scene, cluster: &Cluster, network: &Network, setups: &[Setup<'_>]) {
    for_each_producer(setups, |progress| progress.longest_gap = Duration::ZERO);
    scene.cut(network);
    eventually(&format!("the report of the scene {scene}"), || scene.is_reported(cluster).then_some(()));
    if let Scene::Isolated(_) = scene {
        await_producers(setups);
    } else {
        for_each_producer(setups, |progress| progress.streak = 0);
        let started = Instant::now();
        let is_over = || setups.iter().all(Setup::is_steady) || started.elapsed() > LINK_PATIENCE;
        eventually("the end of the scene", || is_over().then_some(()));
        if started.elapsed() > LINK_PATIENCE {
            let status = cluster.shell().run("status");
            assert!(status.code != 0 && status.stdout.contains("Clients of the "), "{scene}: {status:#?}");
        }
    }
    let mut row = format!("| {scene} |");
    setups.iter().for_each(|setup| write!(row, " {} |", setup.cell()).unwrap());
    println!("{row}");
    network.heal();
    settle(cluster);
    await_producers(setups);
}
