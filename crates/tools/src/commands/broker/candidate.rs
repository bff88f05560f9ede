//! The replica that `mqcontainer broker elect` names, by its host or by its id.

use clap::Args;
use futures_util::future::join_all;
use mqcontainer_admin::{AdminClient, Broker};
use mqcontainer_protocol::host_port::HostPort;

use crate::commands::Error;

#[derive(Args)]
#[group(required = true, multiple = false)]
pub(super) struct Candidate {
    /// The replica's host: its name in the cluster file, its address, or the first part of its DNS name
    #[arg(value_name = "HOST")]
    replica_host: Option<String>,
    /// Instead of the host, the id that "broker show" lists under REPLICA, or the number in a DLedger member's name
    #[arg(long)]
    id: Option<i64>,
}

pub(super) struct RunningReplica<'a> {
    pub id: i64,
    pub address: &'a str,
}

impl Candidate {
    /// Returns the candidate's id. A host must have exactly one of the `running` replicas of the broker `name`.
    pub(super) async fn id(
        &self,
        name: &str,
        running: &[RunningReplica<'_>],
        admin: &AdminClient,
    ) -> Result<i64, Error> {
        if let Some(id) = self.id {
            return Ok(id);
        }
        let wanted = self.replica_host.as_deref().unwrap_or_default();
        let host_names = join_all(running.iter().map(|replica| host_name(replica.address, admin))).await;
        let matching = running.iter().zip(&host_names).filter(|(replica, host_name)| {
            let address = HostPort::split(replica.address);
            [host_name.as_str(), replica.address, address.host(), address.host_text].contains(&wanted)
        });
        match Vec::from_iter(matching.map(|(replica, _)| replica.id))[..] {
            [id] => Ok(id),
            [] if running.is_empty() => Err(Error::Failed(format!("{name} has no running replica; start one first"))),
            [] => Err(Error::Failed(format!(
                "{name} has no running replica on {wanted}; choose one of {}",
                host_names.join(", ")
            ))),
            _ => Err(Error::Failed(format!("{name} has several replicas on {wanted}; choose one with --id"))),
        }
    }
}

/// Returns the name that the replica reports, or else one from its address, which on Kubernetes is the pod's name.
async fn host_name(address: &str, admin: &AdminClient) -> String {
    admin.cluster_host_name(&Broker::from_address(address)).await.unwrap_or_else(|| {
        let address = HostPort::split(address);
        let first_label = address.host().split('.').next().filter(|_| address.ip().is_none());
        first_label.unwrap_or(address.host()).to_owned()
    })
}
