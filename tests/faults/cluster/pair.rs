//! A master, its slave and their NameServer. Each is a process that can be killed and restarted with the same store.

use bytes::Bytes;
use mqcontainer_protocol::codes::response;
use tempfile::TempDir;

use crate::cluster::member::{self, Member};
use crate::load;
use crate::support::network::NetworkHost;
use crate::support::{NO_FAST_FAILURE, TestClient, TestResult, broker_table, free_port, send_command, until};

/// The hosts on which the three processes run.
#[derive(Clone, Copy)]
pub struct PairHosts {
    pub name_server: NetworkHost,
    pub master: NetworkHost,
    pub slave: NetworkHost,
}

impl PairHosts {
    pub const LOOPBACK: PairHosts =
        PairHosts { name_server: NetworkHost::LOOPBACK, master: NetworkHost::LOOPBACK, slave: NetworkHost::LOOPBACK };
}

pub struct Pair {
    pub master: Member,
    pub slave: Member,
    name_server: Member,
    _dir: TempDir,
}

impl Pair {
    /// Starts the three processes and creates the topics of the test producers on both brokers. Commit log files are
    /// small so that they roll over. `extra_settings` is appended to the configuration of both brokers.
    pub async fn start(flush_disk_type: &str, hosts: PairHosts, extra_settings: &str) -> TestResult<Pair> {
        let dir = tempfile::tempdir()?;
        let path = dir.path();
        let (namesrv, master, slave) = (free_port(), free_port(), free_port());
        let container = |host: NetworkHost| {
            format!(
                "[container]\nlistenPort = {}\nbindAddress = \"{}\"\nnamesrvAddr = \"{}:{namesrv}\"\n",
                free_port(),
                host.ip,
                hosts.name_server.ip
            )
        };
        let kv_config = path.join("kvConfig.json");
        let namesrv_config = format!("[namesrv]\nlistenPort = {namesrv}\nkvConfigPath = \"{}\"\n", kv_config.display());
        let broker = |host: NetworkHost, port, name: &str, role: &str| {
            format!(
                "{}{}{role}brokerIP1 = \"{ip}\"\nbrokerIP2 = \"{ip}\"\nstorePathRootDir = \"{}\"\n\
                 flushDiskType = \"{flush_disk_type}\"\nmappedFileSizeCommitLog = \"2MiB\"\n{no_forced_cleanup}totalReplicas = 2\n\
                 inSyncReplicas = 2\nslaveTimeout = 1000\nsyncFlushTimeout = \"1h\"\n{NO_FAST_FAILURE}{extra_settings}",
                container(host),
                broker_table("a", port),
                path.join(name).display(),
                no_forced_cleanup = member::NO_FORCED_CLEANUP,
                ip = host.ip,
            )
        };
        let slave_settings = "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n";
        let configs = [
            container(hosts.name_server) + &namesrv_config,
            broker(hosts.master, master, "master", "brokerRole = \"SYNC_MASTER\"\n"),
            broker(hosts.slave, slave, "slave", slave_settings),
        ];
        let mut pair = Pair {
            name_server: Member::new(path, "names", &configs[0], (hosts.name_server, namesrv))?,
            master: Member::new(path, "master", &configs[1], (hosts.master, master))?,
            slave: Member::new(path, "slave", &configs[2], (hosts.slave, slave))?,
            _dir: dir,
        };
        pair.name_server.start()?;
        pair.master.start()?;
        pair.slave.start()?;
        pair.create_topics().await?;
        Ok(pair)
    }

    /// Creates the topics on the master and waits until the slave has them. Topics are synchronized separately from the
    /// commit log, and a slave cannot serve messages of a topic that it does not know yet.
    async fn create_topics(&self) -> TestResult<()> {
        let (client, queues) = (TestClient::new(), i32::try_from(load::QUEUES)?);
        for topic in (0..load::TOPICS).map(load::topic) {
            load::create_topic(&client, &self.master.address[0], &topic, queues).await?;
            until(&format!("the slave knows {topic}"), || async {
                load::queue_count(&client, &self.slave.address[0], &topic).await.is_ok_and(|known| known == queues)
            })
            .await;
        }
        Ok(())
    }

    /// Starts the master and waits until it accepts messages.
    pub async fn start_master(&mut self) -> TestResult<()> {
        self.master.start()?;
        let (client, address) = (TestClient::new(), &self.master.address[0]);
        until("the master accepts messages", || async {
            // Each probe needs a unique body, because the commit log is later checked for duplicates.
            let body = format!("{:?}", std::time::SystemTime::now());
            let probe = send_command("probe", None, Bytes::from(body));
            let response = client.call_any_code(address, probe).await;
            response.is_ok_and(|response| matches!(response.code, response::SUCCESS | response::FLUSH_SLAVE_TIMEOUT))
        })
        .await;
        Ok(())
    }

    /// Returns both brokers, with the slave first if `slave_first` is set.
    pub fn members(&mut self, slave_first: bool) -> (&mut Member, &mut Member) {
        if slave_first { (&mut self.slave, &mut self.master) } else { (&mut self.master, &mut self.slave) }
    }

    /// Waits until the slave's commit log is identical to the master's, byte for byte.
    pub async fn wait_for_equal_logs(&self) {
        member::wait_for_equal_logs(&self.master, &self.slave).await;
    }

    /// Shuts all processes down gracefully.
    pub fn stop(mut self) -> TestResult<()> {
        self.slave.stop()?;
        self.master.stop()?;
        self.name_server.stop()
    }
}
