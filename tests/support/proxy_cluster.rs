//! A cluster with a Proxy, for tests with gRPC clients.

use mqcontainer::Container;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::topic_admin::CreateTopicRequest;
use serde_json::Value;

use super::grpc::{Client, GROUP, TOPIC};
use super::{TestClient, TestContainer, broker_table, free_port, launch, until};

/// Lowers the Proxy's minimum polling and invisible times, so that tests can choose short waits.
pub const NO_MINIMUM_TIMEOUTS: &str =
    "grpcClientConsumerMinLongPollingTimeoutMillis = 0\nminInvisibleTimeMillsForRecv = 100\n";

// RocketMQ's topic permissions.
pub const WRITE_ONLY: i32 = 2;
pub const READ_ONLY: i32 = 4;
pub const READ_WRITE: i32 = 6;

/// A container with the brokers `b0`, `b1` and so on, a NameServer and a Proxy.
pub struct Cluster {
    pub running: TestContainer,
    /// The addresses of the brokers.
    pub brokers: Vec<String>,
    /// A remoting client for admin requests.
    pub admin: TestClient,
}

impl Cluster {
    /// Starts a cluster with one broker, on which [`TOPIC`] has one queue and the message type `message_type`.
    pub async fn with_topic(message_type: &str, proxy_settings: &str) -> Cluster {
        let cluster = Cluster::start(1, "", &format!("{NO_MINIMUM_TIMEOUTS}{proxy_settings}")).await;
        cluster.create_topic(TOPIC, message_type, 1, READ_WRITE).await;
        cluster
    }

    /// Starts a cluster without topics. The settings are TOML lines for all brokers and for the Proxy.
    pub async fn start(broker_count: usize, broker_settings: &str, proxy_settings: &str) -> Cluster {
        let ports: Vec<u16> = (0..broker_count).map(|_| free_port()).collect();
        let tables: String =
            ports.iter().zip(0..).map(|(port, number)| broker_table(&format!("b{number}"), *port)).collect();
        let running =
            TestContainer::start(&format!("{broker_settings}\n{tables}{}", proxy_table(proxy_settings))).await.unwrap();
        Cluster {
            running,
            brokers: ports.iter().map(|port| format!("127.0.0.1:{port}")).collect(),
            admin: TestClient::new(),
        }
    }

    /// Starts an additional Proxy in its own container. It reaches the brokers over sockets.
    pub async fn start_proxy(&self, settings: &str) -> Container {
        let settings = format!("namesrvAddr = \"{}\"\n{NO_MINIMUM_TIMEOUTS}{settings}", self.running.namesrv);
        launch(&proxy_table(&settings)).await.unwrap()
    }

    pub async fn client(&self, id: &str) -> Client {
        Client::connect(&self.running.container, id).await
    }

    /// Creates a topic on all brokers and waits for its route. `perm` is one of the permissions above, such as
    /// `READ_WRITE`.
    pub async fn create_topic(&self, topic: &str, message_type: &str, queues: i32, perm: i32) {
        self.call_all_brokers(update_topic(topic, message_type, queues, perm)).await;
        self.until_routed(topic).await;
    }

    pub async fn until_routed(&self, topic: &str) {
        let route = || self.admin.route(&self.running.namesrv, topic);
        until("the topic's route lists every broker", || async {
            route().await.is_ok_and(|masters| masters.len() == self.brokers.len())
        })
        .await;
    }

    /// Creates or updates [`GROUP`] on all brokers with the given settings.
    pub async fn create_group(&self, mut settings: Value) {
        settings["groupName"] = GROUP.into();
        let body = settings.to_string().into_bytes().into();
        self.call_all_brokers(Command {
            code: request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            body,
            ..Command::default()
        })
        .await;
    }

    pub async fn call_all_brokers(&self, command: Command) {
        for broker in &self.brokers {
            self.admin.call(broker, command.clone()).await.unwrap();
        }
    }

    /// Sends a request to the first broker and returns the response body as text.
    pub async fn query_first_broker(&self, code: i32, fields: &[(&str, &str)]) -> String {
        let mut command = Command { code, ..Command::default() };
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        let response = self.admin.call_any_code(&self.brokers[0], command).await.unwrap();
        String::from_utf8_lossy(&response.body.to_bytes()).into_owned()
    }

    /// Returns the sum of all series whose line in `/metrics` contains every one of `parts`.
    pub async fn metric(&self, parts: &[&str]) -> f64 {
        let (_, metrics) = self.running.http_get("/metrics").await.unwrap();
        let lines =
            metrics.lines().filter(|line| !line.starts_with('#') && parts.iter().all(|part| line.contains(part)));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }

    pub async fn until_metric(&self, series: &str, value: f64) {
        until(&format!("{series} {value}"), || async { self.metric(&[series]).await == value }).await;
    }
}

/// Returns the `[proxy]` table of a Proxy on a free port, with the TOML lines `settings` appended.
pub fn proxy_table(settings: &str) -> String {
    let port = free_port();
    format!("[proxy]\nbindAddress = \"127.0.0.1\"\ngrpcServerPort = {port}\nremotingListenPort = 0\n{settings}\n")
}

/// Builds the request that creates or updates a topic.
pub fn update_topic(topic: &str, message_type: &str, queues: i32, perm: i32) -> Command {
    let mut command = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
    let attributes = format!("+message.type={message_type}");
    let header = CreateTopicRequest {
        topic,
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm,
        topic_filter_type: "SINGLE_TAG",
        attributes: Some(&attributes),
        ..CreateTopicRequest::default()
    };
    header.encode(&mut command.ext);
    command
}
