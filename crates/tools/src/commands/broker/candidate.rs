//! The replica that `mqcontainer broker elect` names.

use clap::Args;
use mqcontainer_admin::internal::NamedReplica;
use mqcontainer_admin::{AdminClient, Broker};

use super::REPLICA_HELP;
use crate::commands::Error;

#[derive(Args)]
#[group(required = true, multiple = false)]
pub(super) struct Candidate {
    #[arg(help = REPLICA_HELP)]
    replica: Option<String>,
    /// Instead of REPLICA, the CONTROLLER ID that "broker show" lists, or the number in a DLedger member's name
    #[arg(long)]
    id: Option<i64>,
}

impl Candidate {
    /// Returns the candidate's id. The `running` replicas of the broker `name` have the ids that an election takes.
    pub(super) async fn id(&self, name: &str, running: &[Broker], admin: &AdminClient) -> Result<i64, Error> {
        if let Some(id) = self.id {
            return Ok(id);
        }
        let wanted = self.replica.as_deref().unwrap_or_default();
        let mut replicas = admin.name_replicas(running).await;
        // A host that is called like a member takes precedence.
        if replicas.iter().any(|replica| replica.is_at(wanted)) {
            replicas.retain(|replica| replica.is_at(wanted));
        }
        Ok(NamedReplica::select(&replicas, wanted, name, "running replica")?.broker.id)
    }
}
