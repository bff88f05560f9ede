//! Replicated deployments, in which each broker is a group with one replica on each of three hosts. All hosts are this
//! machine.

use std::path::Path;

use clap::ValueEnum;
use mqcontainer_admin::AdminClient;
use mqcontainer_admin::placement::{Group, spread};
use serde::Serialize;

const HOSTS: u32 = 3;

/// What elects the master of a group. The serialized names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(super) enum Replication {
    /// A send waits for a majority of the replicas.
    Dledger,
    /// A send waits for all replicas that are in sync.
    Controller,
}

/// Returns the number of replicas of each broker, which is also the number of hosts.
pub(super) fn replica_count(replication: Option<Replication>) -> u32 {
    if replication.is_some() { HOSTS } else { 1 }
}

impl Replication {
    /// Returns the `.conf` lines of the replica on `host`. `ports` are the client ports of its group, by host.
    pub(super) fn conf_lines(self, host: usize, ports: &[u16], controller_port: u16) -> String {
        match self {
            Replication::Dledger => {
                // A member has no HA port, so that port is free for Raft.
                let peers = ports.iter().enumerate().map(|(host, port)| format!("n{host}-127.0.0.1:{}", port + 1));
                let peers = Vec::from_iter(peers).join(";");
                format!("enableDLegerCommitLog=true\ndLegerPeers={peers}\ndLegerSelfId=n{host}\n")
            }
            Replication::Controller => format!(
                "enableControllerMode=true\ncontrollerAddr=127.0.0.1:{controller_port}\nallAckInSyncStateSet=true\n\
                 totalReplicas={HOSTS}\n"
            ),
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
pub(super) async fn prepare_groups(admin: &AdminClient, group_count: usize) -> Result<(), String> {
    let groups = admin.survey(|_| true).await.map_err(|error| error.to_string())?;
    let complete = groups.iter().filter(|group| is_complete(group)).count();
    if complete < group_count {
        return Err(format!("only {complete} of {group_count} groups have a master and {HOSTS} replicas in sync"));
    }
    let moves = spread::plan(&groups);
    if moves.is_empty() {
        return Ok(());
    }
    let failure = admin.move_masters(&moves).await.into_iter().find_map(|result| result.error);
    Err(failure.unwrap_or_else(|| "the masters are not spread evenly".to_owned()))
}

fn is_complete(group: &Group) -> bool {
    let fit_replicas = group.replicas.iter().filter(|replica| group.may_lead(replica).is_ok());
    group.master().is_some() && fit_replicas.count() == HOSTS as usize
}
