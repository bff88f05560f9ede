//! The program with the brokers of some of the folders.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support::process::Process;
use crate::support::{Outcome, Peer, configuration, free_port};

/// Folders of stores that a test may change.
pub struct Folders(TempDir);

impl Folders {
    pub fn new() -> Outcome<Folders> {
        Ok(Folders(tempfile::tempdir()?))
    }

    pub fn copy(version: &Path) -> Outcome<Folders> {
        let folders = Folders::new()?;
        copy(version, folders.0.path())?;
        Ok(folders)
    }

    /// Puts the stores at `target`, without what belongs to a running process only.
    pub fn keep(&self, target: &Path) -> Outcome<()> {
        for name in ["master", "slave", "n0", "n1", "n2"] {
            copy(&self.0.path().join(name), &target.join(name))?;
        }
        Ok(())
    }
}

fn copy(from: &Path, to: &Path) -> Outcome<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// A running container with a NameServer.
pub struct Server {
    process: Process,
    admin: String,
    pub namesrv: String,
    /// Where clients reach each broker.
    pub addresses: BTreeMap<&'static str, String>,
}

impl Server {
    /// Waits until its brokers have opened their stores; a group may still elect its leader.
    pub fn start(folders: &Folders, names: &[&'static str]) -> Outcome<Server> {
        let ports: BTreeMap<&str, u16> =
            ["master", "slave", "n0", "n1", "n2"].into_iter().map(|name| (name, free_port())).collect();
        let folder = folders.0.path();
        let members = ["n0", "n1", "n2"].map(|name| format!("{name}-127.0.0.1:{}", ports[name] + 1)).join(";");
        let table = |name: &&str| {
            let role = match *name {
                "master" => "brokerName = \"pair\"\nbrokerRole = \"SYNC_MASTER\"\ninSyncReplicas = 1\n".to_owned(),
                "slave" => "brokerName = \"pair\"\nbrokerRole = \"SLAVE\"\nbrokerId = 1\n".to_owned(),
                _ => format!(
                    "brokerName = \"group\"\nenableDLegerCommitLog = true\ndLegerSelfId = \"{name}\"\n\
                     dLegerPeers = \"{members}\"\nraft.election_timeout_millis = [2500, 3500]\n"
                ),
            };
            format!(
                "[[broker]]\n{role}listenPort = {}\nstorePathRootDir = \"{}\"\n{SMALL}",
                ports[*name],
                folder.join(name).display()
            )
        };
        let tables: String = names.iter().map(table).collect();
        let (admin, namesrv) = (free_port(), free_port());
        let file = folder.join("container.toml");
        fs::write(&file, configuration(folder, admin, namesrv, &tables))?;
        let program = std::env::var("WRITER").unwrap_or_else(|_| env!("CARGO_BIN_EXE_mqcontainer").to_owned());
        let (process, _table) = Process::begin(Command::new(program).args(["--log", "warn", "-c"]).arg(&file))?;
        let [admin, namesrv] = [admin, namesrv].map(|port| format!("127.0.0.1:{port}"));
        let addresses = names.iter().map(|name| (*name, format!("127.0.0.1:{}", ports[name]))).collect();
        Ok(Server { process, admin, namesrv, addresses })
    }

    pub fn stop(self) -> Outcome<()> {
        self.process.stop()
    }

    /// Stops the slave in order and the others not at all.
    pub async fn stop_broker_then_kill(self, client: &Peer, name: &str) -> Outcome<()> {
        assert_eq!(name, "slave", "only it has an id of its own in this container");
        let answer = client.remove_broker_id(&self.admin, "pair", 1).await?;
        assert_eq!(answer.code, 0, "{:?}", answer.remark);
        self.process.kill()
    }
}

/// Files of some kilobytes, so that there are several of each kind; their messages never get old.
const SMALL: &str = "mappedFileSizeCommitLog = 16384\nmappedFileSizeConsumeQueue = 400\nmaxHashSlotNum = 50\nmaxIndexNum = 100\n\
                     fileReservedTime = 1000000\nmessageDelayLevel = \"1s 1000d\"\nslaveReadEnable = true\n";
