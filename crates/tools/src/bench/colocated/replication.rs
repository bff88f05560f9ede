//! The kinds of replication: the keys that connect the replicas of a group, and when the group is ready for a load.

use std::path::Path;

use clap::ValueEnum;
use mqcontainer_admin::AdminClient;
use mqcontainer_admin::placement::{Group, spread};
use serde::Serialize;

use super::layout::{self, Layout, Settings, running_name};

/// What chooses the master of a group. The serialized names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(super) enum Replication {
    /// Two hosts, each with half of the masters and the slaves of the others; a send waits for the slave.
    MasterSlave,
    /// Three hosts; a send waits for a majority of the replicas.
    Dledger,
    /// Three hosts; a send waits for all replicas that are in sync.
    Controller,
}

impl Replication {
    /// Returns the number of replicas that `--replication` gives each broker, which is also the number of hosts.
    pub(super) fn default_group_size(self) -> u32 {
        if self == Replication::MasterSlave { 2 } else { 3 }
    }

    /// Returns the settings that `--replication` gives the replica with this index.
    pub(super) fn default_settings(self, replica: u32) -> Settings {
        let size = self.default_group_size().to_string();
        let role = if replica == 0 { "SYNC_MASTER" } else { "SLAVE" }.to_owned();
        match self {
            Replication::MasterSlave => {
                [("brokerRole", role), ("totalReplicas", size.clone()), ("inSyncReplicas", size)].into()
            }
            Replication::Dledger => Settings::new(),
            Replication::Controller => {
                let all_ack = ("allAckInSyncStateSet", "true".to_owned());
                [all_ack, ("totalReplicas", size), ("minInSyncReplicas", "2".to_owned())].into()
            }
        }
    }
}

/// Returns the `.conf` lines with which a replica finds its group. `ports` are the client ports of the group's replicas.
pub(super) fn connection_lines(group: &layout::Group, replica: usize, ports: &[u16], controller_port: u16) -> String {
    match group.replication {
        // A slave asks the NameServer for its master.
        None | Some(Replication::MasterSlave) => String::new(),
        Some(Replication::Dledger) => {
            // A member has no HA port, so that port is free for Raft.
            let peers =
                group.replicas.iter().zip(ports).map(|(peer, port)| format!("n{}-127.0.0.1:{}", peer.member, port + 1));
            let (peers, member) = (Vec::from_iter(peers).join(";"), group.replicas[replica].member);
            format!("enableDLegerCommitLog=true\ndLegerPeers={peers}\ndLegerSelfId=n{member}\n")
        }
        Some(Replication::Controller) => {
            format!("enableControllerMode=true\ncontrollerAddr=127.0.0.1:{controller_port}\n")
        }
    }
}

/// Returns the configuration table of a single Controller that keeps its data in `dir`.
pub(super) fn controller_table(port: u16, dir: &Path) -> String {
    let store = dir.join("controller");
    let store = store.display();
    format!("\n[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{port}\"\ncontrollerStorePath = \"{store}\"\n")
}

/// Checks that all replicas are in sync and that the masters are spread evenly, and moves masters if they are not.
/// Returns the reason if the groups are not ready yet.
pub(super) async fn prepare_groups(admin: &AdminClient, layout: &Layout) -> Result<(), String> {
    let groups = admin.survey(|_| true).await.map_err(|error| error.to_string())?;
    for (index, planned) in layout.groups.iter().enumerate() {
        let voters = planned.replicas.iter().filter(|replica| !replica.is_learner).count();
        if !groups.iter().any(|group| group.name == running_name(index) && is_complete(group, voters)) {
            return Err(format!("{} does not have a master and {voters} replicas in sync", planned.name));
        }
    }
    let moves = spread::plan(&groups);
    if moves.is_empty() {
        return Ok(());
    }
    let failure = admin.move_masters(&moves).await.into_iter().find_map(|result| result.error);
    Err(failure.unwrap_or_else(|| "the masters are not spread evenly".to_owned()))
}

fn is_complete(group: &Group, voters: usize) -> bool {
    let fit_replicas = group.replicas.iter().filter(|replica| group.may_lead(replica).is_ok());
    group.master().is_some() && fit_replicas.count() >= voters
}
