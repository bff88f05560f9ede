//! A master and its slave, each a process with a store that outlives its kills, and the NameServer that both know.

use bytes::Bytes;
use mqcontainer::protocol::codes::response;
use tempfile::TempDir;

use crate::cluster::member::{self, Member, Place};
use crate::load;
use crate::support::{Outcome, PATIENT, Peer, broker_table, free_port, send_command, until};

/// Where each of a pair's processes runs.
#[derive(Clone, Copy)]
pub struct Places {
    pub names: Place,
    pub master: Place,
    pub slave: Place,
}

impl Places {
    pub const LOOPBACK: Places = Places { names: Place::LOOPBACK, master: Place::LOOPBACK, slave: Place::LOOPBACK };
}

pub struct Pair {
    pub master: Member,
    pub slave: Member,
    names: Member,
    _folder: TempDir,
}

impl Pair {
    /// Starts the three, with small segments so that files roll, and makes the topics of the load known to both brokers.
    /// `more` lines go to both.
    pub async fn start(flush: &str, places: Places, more: &str) -> Outcome<Pair> {
        let folder = tempfile::tempdir()?;
        let path = folder.path();
        let (namesrv, master, slave) = (free_port(), free_port(), free_port());
        let container = |place: Place| {
            format!(
                "[container]\nlistenPort = {}\nbindAddress = \"{}\"\nnamesrvAddr = \"{}:{namesrv}\"\n",
                free_port(),
                place.ip,
                places.names.ip
            )
        };
        let kv = path.join("kvConfig.json");
        let names = format!("[namesrv]\nlistenPort = {namesrv}\nkvConfigPath = \"{}\"\n", kv.display());
        let broker = |place: Place, port, name: &str, role: &str| {
            format!(
                "{}{}{role}brokerIP1 = \"{ip}\"\nbrokerIP2 = \"{ip}\"\nstorePathRootDir = \"{}\"\n\
                 flushDiskType = \"{flush}\"\nmappedFileSizeCommitLog = \"2MiB\"\n{kept}totalReplicas = 2\n\
                 inSyncReplicas = 2\nslaveTimeout = 1000\nsyncFlushTimeout = \"1h\"\n{PATIENT}{more}",
                container(place),
                broker_table("a", port),
                path.join(name).display(),
                kept = member::KEPT,
                ip = place.ip,
            )
        };
        let as_slave = "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n";
        let texts = [
            container(places.names) + &names,
            broker(places.master, master, "master", "brokerRole = \"SYNC_MASTER\"\n"),
            broker(places.slave, slave, "slave", as_slave),
        ];
        let mut pair = Pair {
            names: Member::new(path, "names", &texts[0], (places.names, namesrv))?,
            master: Member::new(path, "master", &texts[1], (places.master, master))?,
            slave: Member::new(path, "slave", &texts[2], (places.slave, slave))?,
            _folder: folder,
        };
        pair.names.start()?;
        pair.master.start()?;
        pair.slave.start()?;
        pair.create_topics().await?;
        Ok(pair)
    }

    /// Topics travel beside the log; a slave could not give out messages of a topic it has not heard of yet.
    async fn create_topics(&self) -> Outcome<()> {
        let (client, queues) = (Peer::new(), i32::try_from(load::QUEUES)?);
        for topic in (0..load::TOPICS).map(load::topic) {
            load::create_topic(&client, &self.master.address[0], &topic, queues).await?;
            until(&format!("the slave knows {topic}"), || async {
                load::queues_of(&client, &self.slave.address[0], &topic).await.is_ok_and(|known| known == queues)
            })
            .await;
        }
        Ok(())
    }

    /// Starts the master and waits until it takes messages.
    pub async fn start_master(&mut self) -> Outcome<()> {
        self.master.start()?;
        let (client, address) = (Peer::new(), &self.master.address[0]);
        until("the master takes messages", || async {
            // No two messages are the same: the log is searched for those that are.
            let body = format!("{:?}", std::time::SystemTime::now());
            let probe = send_command("probe", None, Bytes::from(body));
            let answer = client.ask(address, probe).await;
            answer.is_ok_and(|answer| matches!(answer.code, response::SUCCESS | response::FLUSH_SLAVE_TIMEOUT))
        })
        .await;
        Ok(())
    }

    /// Both brokers in one of the two orders.
    pub fn members(&mut self, slave_first: bool) -> (&mut Member, &mut Member) {
        if slave_first { (&mut self.slave, &mut self.master) } else { (&mut self.master, &mut self.slave) }
    }

    /// Waits until the slave's log is the master's, byte for byte.
    pub async fn logs_become_equal(&self) {
        member::logs_become_equal(&self.master, &self.slave).await;
    }

    /// Stops all in order.
    pub fn stop(mut self) -> Outcome<()> {
        self.slave.stop()?;
        self.master.stop()?;
        self.names.stop()
    }
}
