//! A test fleet of three containers and three broker groups, like Java's `ContainerIntegrationTestBase`.
//!
//! Each container has the master of one group and a slave of each of the other two. The NameServer runs in a fourth
//! container, which stays up for the whole test.
//!
//! ```text
//! container 0: g0-0  g2-1  g1-2
//! container 1: g1-0  g0-1  g2-2       g0-1 is the slave with id 1 of group g0
//! container 2: g2-0  g1-1  g0-2
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use mqcontainer_protocol::body::route::BrokerMemberGroupBody;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use rustix::process::{Resource, getrlimit};
use tempfile::TempDir;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::support::{TestClient, TestContainer, TestResult, broker_table, configuration, free_port, until};

/// The number of containers, which is also the number of groups and of replicas in a group.
pub const SIZE: usize = 3;

/// The broker settings of Java's integration tests, with shorter intervals. Only `slaveTimeout` is longer, to give
/// slaves time to replicate metadata.
const GROUP_CONFIG: &str = "brokerClusterName = \"DefaultCluster\"\ntotalReplicas = 3\ninSyncReplicas = 2\nminInSyncReplicas = 1\n\
    enableSlaveActingMaster = true\ncompatibleWithOldNameSrv = false\nslaveReadEnable = true\nlockInStrictMode = true\n\
    brokerHeartbeatInterval = 200\nbrokerNotActiveTimeoutMillis = 5000\nsyncBrokerMemberGroupPeriod = 100\nslaveTimeout = 20000\n";

/// Lets fleets, which need hundreds of descriptors each, take turns if this process may open only few files.
static ROOM_FOR_FLEETS: LazyLock<Semaphore> = LazyLock::new(|| {
    let open_files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    Semaphore::new((open_files / 512).clamp(1, 64) as usize)
});

/// The broker settings that vary between tests.
#[derive(Clone, Copy)]
pub struct FleetSettings {
    /// The value of `enableAutoInSyncReplicas`.
    pub auto_in_sync: bool,
    /// The value of `enableRemoteEscape`.
    pub remote_escape: bool,
}

pub struct Fleet {
    /// The client with which the test sends requests.
    pub peer: TestClient,
    pub namesrv_container: TestContainer,
    containers: [Option<TestContainer>; SIZE],
    /// The text of the configuration file of each container.
    configs: [String; SIZE],
    /// The admin port and the NameServer port of each container.
    ports: [(u16, u16); SIZE],
    /// The port of each broker, by group number and broker id.
    broker_ports: BTreeMap<(usize, usize), u16>,
    /// The directories of the stopped containers, by container number.
    stopped_dirs: BTreeMap<usize, TempDir>,
    _room: SemaphorePermit<'static>,
}

impl Fleet {
    pub async fn start(settings: FleetSettings) -> TestResult<Fleet> {
        let room = ROOM_FOR_FLEETS.acquire().await?;
        let (dir, ports) = (tempfile::tempdir()?, (free_port(), free_port()));
        let text = configuration(dir.path(), ports.0, ports.1, "");
        let text = text.replacen("[namesrv]", "[namesrv]\nsupportActingMaster = true", 1);
        let namesrv_container = TestContainer::from_text(dir, &text, ports, |env| env).await?;
        let broker_ports: BTreeMap<(usize, usize), u16> =
            (0..SIZE * SIZE).map(|number| ((number / SIZE, number % SIZE), free_port())).collect();
        let mut fleet = Fleet {
            peer: TestClient::new(),
            namesrv_container,
            containers: [const { None }; SIZE],
            configs: Default::default(),
            ports: std::array::from_fn(|_| (free_port(), free_port())),
            broker_ports,
            stopped_dirs: BTreeMap::new(),
            _room: room,
        };
        for container in 0..SIZE {
            let dir = tempfile::tempdir()?;
            fleet.configs[container] = fleet.container_config(container, dir.path(), settings);
            fleet.stopped_dirs.insert(container, dir);
            fleet.start_container(container).await?;
        }
        for group in 0..SIZE {
            fleet.until_members(group, SIZE).await;
        }
        Ok(fleet)
    }

    fn container_config(&self, container: usize, dir: &Path, settings: FleetSettings) -> String {
        let table = |id: usize| {
            let group = (container + SIZE - id) % SIZE;
            let role = if id == 0 { "SYNC_MASTER" } else { "SLAVE" };
            let identity = format!("brokerId = {id}\nbrokerRole = \"{role}\"\n");
            let feature_flags = format!(
                "enableAutoInSyncReplicas = {}\nenableRemoteEscape = {}\n",
                settings.auto_in_sync, settings.remote_escape
            );
            let store = format!("storePathRootDir = \"{}\"\n", dir.join(format!("g{group}-{id}")).display());
            broker_table(&group_name(group), self.broker_ports[&(group, id)])
                + &identity
                + GROUP_CONFIG
                + &feature_flags
                + &store
        };
        let tables: String = (0..SIZE).map(table).collect();
        let text = configuration(dir, self.ports[container].0, self.ports[container].1, &tables);
        let namesrv_setting = format!("[container]\nnamesrvAddr = \"{}\"", self.namesrv_container.namesrv);
        // Remove the `[namesrv]` table in favour of the shared NameServer. A NameServer in this container would not
        // know the brokers of the other two.
        let (before_namesrv, rest) = text.split_once("[namesrv]").unwrap_or((&text, ""));
        let rest = rest.split_once("[defaults]").map_or("", |(_, rest)| rest);
        format!("{before_namesrv}[defaults]{rest}").replacen("[container]", &namesrv_setting, 1)
    }

    /// Writes a broker's configuration as a Java properties file and returns the path.
    pub fn conf(&self, group: usize, id: usize) -> TestResult<PathBuf> {
        let container = (group + id) % SIZE;
        let name_line = format!("brokerName = \"{}\"\n", group_name(group));
        let is_match = |table: &&str| table.trim_start().starts_with(&name_line);
        let table = self.configs[container].split("[[broker]]").find(is_match).ok_or("no such broker")?;
        let file = self.container(container).file(&format!("{}-{id}.conf", group_name(group)));
        std::fs::write(
            &file,
            format!("brokerIP1 = 127.0.0.1\nmappedFileSizeCommitLog = 16777216\n{}", table.replace('"', "")),
        )?;
        Ok(file)
    }

    /// Starts a stopped container with its existing stores.
    pub async fn start_container(&mut self, container: usize) -> TestResult<()> {
        let dir = self.stopped_dirs.remove(&container).ok_or("the container is already running")?;
        let running = TestContainer::from_text(dir, &self.configs[container], self.ports[container], |env| env).await?;
        running.container.settled().await;
        self.containers[container] = Some(running);
        Ok(())
    }

    /// Stops a container and keeps its stores for a later start.
    pub async fn stop_container(&mut self, container: usize) -> TestResult<()> {
        let running = self.containers[container].take().ok_or("the container is not running")?;
        self.stopped_dirs.insert(container, running.stop().await);
        Ok(())
    }

    pub fn container(&self, container: usize) -> &TestContainer {
        self.containers[container].as_ref().unwrap()
    }

    /// Returns the address of broker `id` in `group`.
    pub fn broker(&self, group: usize, id: usize) -> String {
        format!("127.0.0.1:{}", self.broker_ports[&(group, id)])
    }

    /// Returns the members of a group according to the NameServer (`GET_BROKER_MEMBER_GROUP`, 901).
    pub async fn members(&self, group: usize) -> TestResult<BTreeMap<i64, String>> {
        let mut command = Command { code: request::GET_BROKER_MEMBER_GROUP, ..Command::default() };
        command.ext.set("clusterName", "DefaultCluster");
        command.ext.set("brokerName", group_name(group));
        let response = self.peer.call(&self.namesrv_container.namesrv, command).await?;
        let body: BrokerMemberGroupBody = json::from_java(&response.body.to_bytes())?;
        Ok(body.broker_member_group.broker_addrs)
    }

    /// Waits until the NameServer lists `count` members of the group.
    pub async fn until_members(&self, group: usize, count: usize) {
        until(&format!("{} has {count} members", group_name(group)), || async {
            self.members(group).await.is_ok_and(|members| members.len() == count)
        })
        .await;
    }

    /// Waits until the group's master has exactly `slaves` in-sync slaves and no slave lags behind.
    pub async fn until_in_sync(&self, group: usize, slaves: i32) {
        until(&format!("{} has {slaves} slaves in sync", group_name(group)), || async {
            self.peer.ha_status(&self.broker(group, 0)).await.is_ok_and(|status| {
                status.in_sync_slave_nums == slaves && status.ha_connection_info.iter().all(|slave| slave.diff == 0)
            })
        })
        .await;
    }

    /// Creates a topic of one queue on the master of each group, and waits until all slaves know it.
    pub async fn create_topic(&self, topic: &str) -> TestResult<()> {
        for group in 0..SIZE {
            let mut command = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
            let fields = [
                ("topic", topic),
                ("defaultTopic", "TBW102"),
                ("readQueueNums", "1"),
                ("writeQueueNums", "1"),
                ("perm", "6"),
                ("topicFilterType", "SINGLE_TAG"),
            ];
            fields.iter().for_each(|(key, value)| command.ext.set(key, value));
            // The master waits only 3 s for its slaves, whatever `slaveTimeout` says.
            until("the slaves confirm the topic", || async {
                self.peer.call(&self.broker(group, 0), command.clone()).await.is_ok()
            })
            .await;
            for id in 1..SIZE {
                until("the slave knows the topic", || async {
                    let mut command = Command { code: request::GET_TOPIC_CONFIG, ..Command::default() };
                    command.ext.set("topic", topic);
                    self.peer.call(&self.broker(group, id), command).await.is_ok()
                })
                .await;
            }
        }
        Ok(())
    }

    /// Returns whether a slave is the acting master, according to its container's metrics.
    pub async fn is_acting_master(&self, group: usize, id: usize) -> TestResult<bool> {
        let (_, metrics) = self.container((group + id) % SIZE).http_get("/metrics").await?;
        let (node, broker) = (format!("node_id=\"{}\"", group_name(group)), format!("broker_id=\"{id}\""));
        let is_match =
            |line: &&str| line.starts_with("mqcontainer_acting{") && line.contains(&node) && line.contains(&broker);
        Ok(metrics.lines().find(is_match).ok_or("no such slave")?.ends_with(" 1"))
    }

    /// Returns the store directory of a broker whose container is stopped.
    pub fn store(&self, group: usize, id: usize) -> PathBuf {
        self.stopped_dirs[&((group + id) % SIZE)].path().join(format!("{}-{id}", group_name(group)))
    }

    pub async fn stop(mut self) -> TestResult<()> {
        for container in 0..SIZE {
            if self.containers[container].is_some() {
                self.stop_container(container).await?;
            }
        }
        self.namesrv_container.stop().await;
        Ok(())
    }
}

/// Returns the broker name of a group.
pub fn group_name(group: usize) -> String {
    format!("g{group}")
}

/// Sends the offset query `code` for queue 0. Returns the `offset` field of the response, or `None` if the response
/// code is not `SUCCESS`.
pub async fn query_offset(
    peer: &TestClient,
    broker: &str,
    code: i32,
    topic: &str,
    group: &str,
) -> TestResult<Option<i64>> {
    let mut command = Command { code, ..Command::default() };
    for (key, value) in [("topic", topic), ("queueId", "0"), ("consumerGroup", group)] {
        command.ext.set(key, value);
    }
    let response = peer.call_any_code(broker, command).await?;
    match response.code {
        response::SUCCESS => Ok(Some(response.ext.get("offset").ok_or("no offset")?.parse()?)),
        _ => Ok(None),
    }
}

/// Commits a consumer group's offset for queue 0.
pub async fn commit_offset(peer: &TestClient, broker: &str, topic: &str, group: &str, offset: i64) -> TestResult<()> {
    let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
    let offset = offset.to_string();
    for (key, value) in [("topic", topic), ("queueId", "0"), ("consumerGroup", group), ("commitOffset", &offset)] {
        command.ext.set(key, value);
    }
    peer.call(broker, command).await?;
    Ok(())
}
