//! Test deployments of an mqcontainer Proxy and the brokers behind it.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use mqcontainer::Credentials;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::{json, topic_name};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::client::DEADLINE;
use crate::server::{Broker, Server, free_ports};
use crate::support::{TestClient, create_topic_command};
use crate::toolchain;

/// Broker settings. A producer has 15 s to end a transaction before the first check-back.
const BROKER_CONFIG: &str = "transactionTimeOut=15000\ntransactionCheckInterval=1000\ntransactionCheckMax=1000\n\
                      brokerFastFailureEnable=false\nrecallMessageEnable=true\nenableLmq=true\nenableMultiDispatch=true";

/// Proxy settings. Long polls are short, so that consumers move on to the other broker and close quickly.
const PROXY_CONFIG: &str = "grpcClientConsumerMinLongPollingTimeoutMillis = 2000\n\
                     grpcClientConsumerMaxLongPollingTimeoutMillis = 2000\ndefaultInvisibleTimeMills = 15000";

/// Where the brokers run relative to the Proxy. "Native" means mqcontainer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// One broker runs in the Proxy's container, and one in another container.
    Colocated,
    /// Both brokers run in another container. gRPC clients connect to the Proxy's remoting port, which also accepts
    /// gRPC.
    StandaloneWithNative,
    /// The Proxy runs alone, in front of a Java NameServer and a Java broker.
    StandaloneWithJava,
}

/// The additional settings of a deployment with access control.
#[derive(Default)]
pub struct AccessSettings {
    /// Lines for each broker's `.conf` file.
    pub broker_config: String,
    /// Lines for the `[proxy]` table.
    pub proxy_config: String,
    /// The credentials with which the test administers the brokers.
    pub admin: Option<Credentials>,
}

pub struct Deployment {
    pub layout: Layout,
    pub brokers: Vec<Broker>,
    /// The Proxy's address for remoting clients.
    pub remoting: String,
    grpc: String,
    proxy: Mutex<Server>,
    /// A second, standalone Proxy and its address. It is started on first use.
    second_proxy: OnceLock<(Server, String)>,
    /// The configuration text and HTTP port of the Proxy's container, kept for restarts.
    configuration: (String, u16),
    /// The NameServer and the brokers that run outside the Proxy's container.
    pub cluster: Server,
    admin: TestClient,
    runtime: Runtime,
    dir: TempDir,
}

impl Deployment {
    /// Starts the deployment. Returns `None` if the layout needs Java and Java is not installed.
    pub fn start(layout: Layout) -> Option<Deployment> {
        Deployment::start_with(layout, AccessSettings::default())
    }

    /// Like `start`, but with access control.
    pub fn start_with(layout: Layout, access: AccessSettings) -> Option<Deployment> {
        let broker_config = format!("{BROKER_CONFIG}\n{}", access.broker_config);
        let dir = tempfile::tempdir().unwrap();
        let cluster_dir = dir.path().join("cluster");
        fs::create_dir(&cluster_dir).unwrap();
        let mut brokers =
            ["broker-a", "broker-b"].map(|name| Broker::replica(name, 0, &broker_config, &cluster_dir)).to_vec();
        let cluster = match layout {
            Layout::Colocated => Server::native(&cluster_dir, brokers[1..].to_vec(), None),
            Layout::StandaloneWithNative => Server::native(&cluster_dir, brokers.clone(), None),
            Layout::StandaloneWithJava => {
                let java = toolchain::java()?;
                let mut cluster = Server::java_namesrv(java, &cluster_dir);
                brokers.truncate(1);
                // In event mode, Java 5.5.0 can leave a lite topic's last message undelivered. `ackLite` wakes a pop
                // while it holds the queue's lock, and a pop that fails to get that lock discards the event.
                brokers[0].extra_config.push_str("\nenableLiteEventMode=false");
                cluster.add_java_brokers(java, brokers.clone());
                cluster
            }
        };
        let [grpc, remoting, http, container] = [(); 4].map(|()| free_ports(&[-2, 0]));
        let mut toml = format!(
            "[container]\nlistenPort = {container}\nnamesrvAddr = \"{}\"\nbindAddress = \"127.0.0.1\"\n\
             [http]\nlisten = \"127.0.0.1:{http}\"\n\
             [proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = {remoting}\n{PROXY_CONFIG}\n{}\n",
            cluster.namesrv, access.proxy_config
        );
        if layout == Layout::Colocated {
            fs::write(dir.path().join("broker.conf"), brokers[0].properties(&cluster.namesrv)).unwrap();
            toml.push_str("[[broker]]\ninclude = \"broker.conf\"\n");
        }
        let configuration = (toml, http);
        let proxy = Mutex::new(start_proxy(dir.path(), &configuration, &cluster, &brokers));
        let [grpc, remoting] = [grpc, remoting].map(|port| format!("127.0.0.1:{port}"));
        let runtime = Runtime::new().unwrap();
        let admin = runtime.block_on(async { TestClient::with_credentials(access.admin) });
        let second_proxy = OnceLock::new();
        Some(Deployment {
            layout,
            brokers,
            remoting,
            grpc,
            proxy,
            second_proxy,
            configuration,
            cluster,
            admin,
            runtime,
            dir,
        })
    }

    pub fn directory(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the endpoint for gRPC clients.
    pub fn endpoint(&self) -> String {
        if self.layout == Layout::StandaloneWithNative { self.remoting.clone() } else { self.grpc.clone() }
    }

    /// Returns the endpoints of the main Proxy and of a second Proxy, which is started on first use.
    pub fn two_endpoints(&self) -> [String; 2] {
        let (_, second_address) = self.second_proxy.get_or_init(|| {
            let ([grpc, http], dir) = ([(); 2].map(|()| free_ports(&[0])), self.directory().join("second"));
            fs::create_dir(&dir).unwrap();
            let toml = format!(
                "[http]\nlisten = \"127.0.0.1:{http}\"\n[proxy]\nnamesrvAddr = \"{}\"\nbindAddress = \"127.0.0.1\"\n\
                 grpcServerPort = {grpc}\nremotingListenPort = 0\n{PROXY_CONFIG}\n",
                self.cluster.namesrv
            );
            (start_proxy(&dir, &(toml, http), &self.cluster, &[]), format!("127.0.0.1:{grpc}"))
        });
        [self.endpoint(), second_address.clone()]
    }

    /// Returns the Proxy's container.
    pub fn proxy(&self) -> MutexGuard<'_, Server> {
        self.proxy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn kill_and_start_proxy(&self) {
        let mut proxy = self.proxy();
        proxy.kill();
        *proxy = start_proxy(self.directory(), &self.configuration, &self.cluster, &self.brokers);
    }

    /// Creates a topic of message type `kind` with one queue on each of `brokers`, and waits until its route is
    /// complete.
    pub fn create_topic(&self, topic: &str, kind: &str, brokers: &[Broker]) {
        self.create_topic_with_queues(topic, kind, 1, brokers);
    }

    pub fn create_topic_with_queues(&self, topic: &str, kind: &str, queues: i32, brokers: &[Broker]) {
        self.call_brokers(brokers, &create_topic_command(topic, kind, queues));
        let route = || self.runtime.block_on(self.admin.route(&self.cluster.namesrv, topic));
        eventually("a route", || route().ok().filter(|masters| masters.len() == brokers.len()));
    }

    pub fn create_group(&self, group: &SubscriptionGroupConfig) {
        let (code, body) = (request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, Bytes::from(json::to_java(group)).into());
        self.call_brokers(&self.brokers, &Command { code, body, ..Command::default() });
    }

    /// Waits until the first broker has dead letters of this group, and returns their bodies.
    pub fn dead_letters(&self, group: &str) -> Vec<String> {
        let (broker, topic) = (self.brokers[0].address(), format!("%DLQ%{group}"));
        let pull = || self.runtime.block_on(self.admin.pull(&broker, &topic, QueueOffset(0)));
        eventually("a dead letter", || pull().ok().filter(|bodies| !bodies.is_empty()))
    }

    /// Waits until the first broker has a timer message whose body contains all `fragments`, and returns that body.
    pub fn timer_with(&self, fragments: &[&str]) -> String {
        let (broker, mut next_offset) = (self.brokers[0].address(), QueueOffset(0));
        eventually("a timer", || {
            let bodies = self.runtime.block_on(self.admin.pull(&broker, topic_name::WHEEL_TIMER, next_offset)).ok()?;
            next_offset.0 += bodies.len() as i64;
            bodies.into_iter().find(|body| fragments.iter().all(|fragment| body.contains(fragment)))
        })
    }

    pub fn call_brokers(&self, brokers: &[Broker], command: &Command) {
        // Send one admin request at a time. A Java broker registers with the NameServer after each change, so many
        // concurrent changes would delay the Proxy's requests.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        for broker in brokers {
            self.runtime.block_on(self.admin.call(&broker.address(), command.clone())).unwrap();
        }
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!(
                "{}{}the client libraries' logs are kept in {:?}",
                self.proxy().logs(),
                self.cluster.logs(),
                self.directory()
            );
        }
    }
}

fn start_proxy(dir: &Path, (toml, http): &(String, u16), cluster: &Server, brokers: &[Broker]) -> Server {
    let program = Path::new(env!("CARGO_BIN_EXE_mqcontainer"));
    Server::container(program, dir, toml, *http, (&cluster.namesrv, brokers.to_vec()))
}

/// Calls `poll` until it returns a value. Panics with `description` after the deadline.
#[track_caller]
pub fn eventually<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(started_at.elapsed() < DEADLINE, "timed out waiting for: {description}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
