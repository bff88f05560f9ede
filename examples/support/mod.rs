//! Shared code of the examples: a container on free ports in a temporary directory, and a small client built on
//! mqcontainer's own remoting layer. Applications use RocketMQ's clients instead.
#![allow(dead_code, reason = "no example needs all of it")]
#![allow(clippy::disallowed_methods, reason = "examples are not part of the server")]

pub mod process;

use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use mqcontainer::config::Config;
use mqcontainer::container::{self, Container};
use mqcontainer::env::{Env, SystemClock, Tasks};
use mqcontainer::protocol::body::route::TopicRouteData;
use mqcontainer::protocol::body::stats::HaRuntimeInfo;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::container::{AddBrokerRequest, RemoveBrokerRequest};
use mqcontainer::protocol::headers::namesrv::RouteRequest;
use mqcontainer::protocol::headers::pull::PullRequest;
use mqcontainer::protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer::protocol::ids::{BrokerId, Millis, QueueId, QueueOffset};
use mqcontainer::protocol::json;
use mqcontainer::protocol::record::{BodyCrc, records};
use mqcontainer::remoting::{Client, Limits, Transport};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub type ExampleResult<T> = Result<T, Box<dyn Error>>;

/// Timeout for anything that must eventually happen. It detects hangs and is not a performance requirement.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// Returns a port `p` such that `p - 2` to `p + 1` are free, which is enough for one broker or container.
pub fn free_port() -> u16 {
    mqcontainer::env::claim_port(&[-2, -1, 0, 1]).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the `[[broker]]` TOML table for one broker.
pub fn broker_table(name: &str, port: u16) -> String {
    format!("[[broker]]\nbrokerName = \"{name}\"\nlistenPort = {port}\n")
}

/// Returns the `[[broker]]` tables of a DLedger group. Member `i` serves clients on `ports[i]` and communicates with
/// the other members on the next higher port.
pub fn member_tables(name: &str, ports: &[u16], dir: &Path) -> Vec<String> {
    let peer = |(number, port): (usize, &u16)| format!("n{number}-127.0.0.1:{}", port + 1);
    let peers: Vec<String> = ports.iter().enumerate().map(peer).collect();
    let table = |(number, port): (usize, &u16)| {
        format!(
            "{}enableDLegerCommitLog = true\ndLegerPeers = \"{}\"\ndLegerSelfId = \"n{number}\"\n\
             storePathRootDir = \"{}/${{brokerName}}-${{brokerId}}\"\n",
            broker_table(name, *port),
            peers.join(";"),
            dir.display()
        )
    };
    ports.iter().enumerate().map(table).collect()
}

/// Returns a broker `.conf` file in the format of a Java BrokerContainer.
pub fn java_conf(name: &str, port: u16, store: &Path) -> String {
    format!(
        "# a broker of a Java container\nbrokerClusterName=DefaultCluster\nbrokerName={name}\nbrokerId=0\n\
         brokerRole=ASYNC_MASTER\nflushDiskType=ASYNC_FLUSH\nlistenPort={port}\nbrokerIP1=127.0.0.1\n\
         storePathRootDir={}\nmappedFileSizeCommitLog=16777216\n",
        store.display()
    )
}

/// A running container. `admin` and `namesrv` are the addresses of its admin port and of its NameServer.
pub struct RunningContainer {
    pub container: Container,
    pub dir: TempDir,
    pub admin: String,
    pub namesrv: String,
    _env: Env,
}

impl RunningContainer {
    /// Starts a container with a NameServer, an HTTP server and the `[[broker]]` tables in `brokers`. Waits until each
    /// broker is serving or has failed.
    pub async fn start(brokers: &str) -> ExampleResult<RunningContainer> {
        RunningContainer::start_in(tempfile::tempdir()?, brokers).await
    }

    /// Like [`RunningContainer::start`], in the given directory.
    pub async fn start_in(dir: TempDir, brokers: &str) -> ExampleResult<RunningContainer> {
        let (admin, namesrv) = (free_port(), free_port());
        let text = configuration(dir.path(), admin, namesrv, brokers);
        // The configuration loader needs the host's files, environment variables and IP address.
        let host_env = container::host_env();
        let (config, _warnings) = Config::load(&dir.path().join("container.toml"), text.as_bytes(), &host_env)?;
        let env = container::environment(&config.container)?;
        let container = Container::start(config, host_env, &env).await?;
        container.settled().await;
        let (admin, namesrv) = (format!("127.0.0.1:{admin}"), format!("127.0.0.1:{namesrv}"));
        Ok(RunningContainer { container, dir, admin, namesrv, _env: env })
    }

    /// Returns the path of a file in the container's directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Sends an HTTP GET to the container and returns the status and body.
    pub async fn http_get(&self, path: &str) -> ExampleResult<(u16, String)> {
        get(self.container.http_address().ok_or("the configuration has no [http] table")?, path).await
    }

    /// Shuts the container down gracefully and returns its directory.
    pub async fn stop(self) -> TempDir {
        self.container.stop().await;
        self.dir
    }
}

/// Returns the configuration of a container that keeps all its data in `dir`.
pub fn configuration(dir: &Path, admin: u16, namesrv: u16, brokers: &str) -> String {
    let dir = dir.display();
    format!(
        "[container]\nlistenPort = {admin}\nbindAddress = \"127.0.0.1\"\n\
         [http]\nlisten = \"127.0.0.1:0\"\n\
         [namesrv]\nlistenPort = {namesrv}\nkvConfigPath = \"{dir}/kvConfig.json\"\n\
         [defaults]\nbrokerIP1 = \"127.0.0.1\"\nmappedFileSizeCommitLog = \"16MiB\"\n\
         storePathRootDir = \"{dir}/${{brokerName}}\"\n{brokers}"
    )
}

/// Sends an HTTP GET and returns the status and body.
pub async fn get(address: SocketAddr, path: &str) -> ExampleResult<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    let header = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(header.as_bytes()).await?;
    let mut response = String::new();
    tokio::time::timeout(DEADLINE, stream.read_to_string(&mut response)).await??;
    let (header, body) = response.split_once("\r\n\r\n").ok_or("not HTTP")?;
    let status = header.split(' ').nth(1).ok_or("no status")?.parse()?;
    Ok((status, body.to_owned()))
}

/// A client of brokers, NameServers and containers.
pub struct TestClient {
    client: Client,
}

/// Error for a response whose code is not SUCCESS (0).
#[derive(Debug, thiserror::Error)]
#[error("code {code}: {remark}")]
pub struct Refused {
    pub code: i32,
    pub remark: String,
}

impl TestClient {
    pub fn new() -> TestClient {
        let transport = Transport::new(Limits::default());
        TestClient {
            client: Client::new(&"peer".into(), &transport, Arc::new(SystemClock::new()), &Tasks::new(), None),
        }
    }

    /// Sends a request and returns the response, whatever its code.
    pub async fn call_any_code(&self, address: &str, command: Command) -> ExampleResult<Command> {
        Ok(self.client.call(address, command, DEADLINE).await?)
    }

    /// Sends a request and returns the response. Fails unless its code is SUCCESS (0).
    pub async fn call(&self, address: &str, command: Command) -> ExampleResult<Command> {
        let response = self.call_any_code(address, command).await?;
        if response.code != response::SUCCESS {
            return Err(Box::new(Refused { code: response.code, remark: response.remark.unwrap_or_default() }));
        }
        Ok(response)
    }

    /// Sends one message to queue 0; returns its queue offset.
    pub async fn send(&self, broker: &str, topic: &str, body: &str) -> ExampleResult<QueueOffset> {
        let response = self.call(broker, send_command(topic, None, Bytes::copy_from_slice(body.as_bytes()))).await?;
        Ok(SendResponse::decode(&response.ext)?.queue_offset)
    }

    /// Pulls up to 32 messages from queue 0 and returns their bodies.
    pub async fn pull(&self, broker: &str, topic: &str, from: QueueOffset) -> ExampleResult<Vec<String>> {
        let command = pull_command(topic, from);
        let response = self.call_any_code(broker, command).await?;
        match response.code {
            response::SUCCESS => {}
            response::PULL_NOT_FOUND | response::PULL_RETRY_IMMEDIATELY => return Ok(Vec::new()),
            code => return Err(Box::new(Refused { code, remark: response.remark.unwrap_or_default() })),
        }
        let body = response.body.to_bytes();
        let mut bodies = Vec::new();
        for record in records(&body, BodyCrc::Check) {
            bodies.push(String::from_utf8_lossy(record?.body).into_owned());
        }
        Ok(bodies)
    }

    /// Pulls until it has at least `count` messages. It retries because a message becomes readable only shortly after
    /// it was sent.
    pub async fn pull_all(&self, broker: &str, topic: &str, count: usize) -> ExampleResult<Vec<String>> {
        let mut bodies = Vec::new();
        let all = async {
            while bodies.len() < count {
                let more = self.pull(broker, topic, QueueOffset(i64::try_from(bodies.len())?)).await?;
                if more.is_empty() {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                bodies.extend(more);
            }
            Ok::<(), Box<dyn Error>>(())
        };
        tokio::time::timeout(DEADLINE, all).await??;
        Ok(bodies)
    }

    /// Fetches a topic's route from a NameServer.
    pub async fn route_data(&self, namesrv: &str, topic: &str) -> ExampleResult<TopicRouteData> {
        let mut command = Command { code: request::GET_ROUTEINFO_BY_TOPIC, ..Command::default() };
        RouteRequest { topic, accept_standard_json_only: Some(true) }.encode(&mut command.ext);
        let response = self.call(namesrv, command).await?;
        Ok(json::from_java(&response.body.to_bytes())?)
    }

    /// Fetches a broker's replication status (GET_BROKER_HA_STATUS, 907), as `mqadmin haStatus` does.
    pub async fn ha_status(&self, broker: &str) -> ExampleResult<HaRuntimeInfo> {
        let command = Command { code: request::GET_BROKER_HA_STATUS, ..Command::default() };
        Ok(json::from_java(&self.call(broker, command).await?.body.to_bytes())?)
    }

    /// Returns the broker name and address of each master that serves a topic, as a client would find them.
    pub async fn route(&self, namesrv: &str, topic: &str) -> ExampleResult<Vec<(String, String)>> {
        let route = self.route_data(namesrv, topic).await?;
        let mut masters: Vec<(String, String)> = route
            .broker_datas
            .into_iter()
            .filter_map(|broker| Some((broker.broker_name, broker.broker_addrs.get(&BrokerId(0).0)?.clone())))
            .collect();
        masters.sort();
        Ok(masters)
    }

    /// Sends ADD_BROKER (902) with the path of a file on the container's host. Returns the response, whatever its code.
    pub async fn add_broker(&self, admin: &str, conf: &Path) -> ExampleResult<Command> {
        let mut command = Command { code: request::ADD_BROKER, ..Command::default() };
        let conf = conf.display().to_string();
        AddBrokerRequest { config_path: Some(&conf) }.encode(&mut command.ext);
        self.call_any_code(admin, command).await
    }

    /// Sends REMOVE_BROKER (903) for the master named `name`. Returns the response, whatever its code.
    pub async fn remove_broker(&self, admin: &str, name: &str) -> ExampleResult<Command> {
        self.remove_broker_id(admin, name, 0).await
    }

    /// Sends REMOVE_BROKER (903) for the given broker id. For a DLedger member, the id is its number in the group.
    pub async fn remove_broker_id(&self, admin: &str, name: &str, id: i64) -> ExampleResult<Command> {
        let mut command = Command { code: request::REMOVE_BROKER, ..Command::default() };
        let header =
            RemoveBrokerRequest { broker_name: name, broker_cluster_name: "DefaultCluster", broker_id: BrokerId(id) };
        header.encode(&mut command.ext);
        self.call_any_code(admin, command).await
    }
}

/// Builds a SEND_MESSAGE_V2 (310) request for queue 0.
pub fn send_command(topic: &str, properties: Option<&str>, body: Bytes) -> Command {
    let mut command = Command { code: request::SEND_MESSAGE_V2, body: body.into(), ..Command::default() };
    let born = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let header = SendRequest {
        producer_group: "examples",
        topic,
        default_topic: "TBW102",
        default_topic_queue_nums: 4,
        queue_id: QueueId(0),
        sys_flag: 0,
        born_timestamp: Millis(i64::try_from(born).unwrap_or(i64::MAX)),
        flag: 0,
        properties,
        reconsume_times: None,
        unit_mode: false,
        max_reconsume_times: None,
        batch: false,
        broker_name: None,
    };
    header.encode_v2(&mut command.ext);
    command
}

/// Builds a PULL_MESSAGE (11) request for up to 32 messages of queue 0, without long polling.
pub fn pull_command(topic: &str, from: QueueOffset) -> Command {
    // This flag says that the request carries its own subscription.
    const SUBSCRIPTION: i32 = 4;
    let mut command = Command { code: request::PULL_MESSAGE, ..Command::default() };
    let header = PullRequest {
        consumer_group: "examples",
        topic,
        queue_id: QueueId(0),
        queue_offset: from,
        max_msg_nums: 32,
        sys_flag: SUBSCRIPTION,
        commit_offset: QueueOffset(0),
        suspend_timeout_millis: 0,
        subscription: Some("*"),
        sub_version: 0,
        expression_type: Some("TAG"),
        max_msg_bytes: None,
        request_source: None,
        proxy_forward_client_id: None,
        lite_topic: None,
    };
    header.encode(&mut command.ext);
    command
}

/// Waits until `condition` holds.
pub async fn wait_until<F: Future<Output = bool>>(description: &str, mut condition: impl FnMut() -> F) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(DEADLINE, waiting).await.is_ok(), "timed out waiting until: {description}");
}
