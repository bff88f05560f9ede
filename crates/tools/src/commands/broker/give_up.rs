//! `mqcontainer broker give-up`.

use clap::{ArgGroup, Args};
use mqcontainer_admin::{AdminClient, Broker};
use mqcontainer_protocol::body::waits::{Awaited, GiveUpRequest};
use serde_json::json;

use super::Confirmation;
use super::resync::address_of;
use crate::commands::{Error, Output};

#[derive(Args)]
#[command(group(ArgGroup::new("awaited").required(true)))]
pub(super) struct Arguments {
    /// The broker name
    pub(super) name: String,
    /// Make this replica, given by its name, address or host, stop waiting for the others; its consumers skip what it has lost
    #[arg(long, value_name = "REPLICA", group = "awaited")]
    replica: Option<String>,
    /// Abandon the open transactions whose check-backs no producer of this group answers
    #[arg(long, value_name = "GROUP", group = "awaited")]
    producer_group: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Arguments { name, replica, producer_group, confirmation } = arguments;
    let (target, action) = match &producer_group {
        Some(group) => {
            let master = admin.replica_group(&name).await?.master()?.clone();
            (master, format!("abandon the transactions on {name} that wait for producer group {group:?}"))
        }
        None => {
            let address = address_of(replica.as_deref().unwrap_or_default(), &name, admin).await?;
            let action = format!("make the consumers of {name} at {address} skip what only a silent replica may have");
            (Broker::from_address(&address), action)
        }
    };
    let mut given_up = Awaited::default();
    if confirmation.allows(&action, out)? {
        given_up = admin.give_up(&target, &GiveUpRequest { broker_name: name.clone(), producer_group }).await?;
        out.note(describe(&name, &given_up));
    }
    let result = json!({ "name": name, "replicas": given_up.replicas, "producer_groups": given_up.producer_groups });
    out.show(&result, |_| Ok(()))
}

fn describe(name: &str, given_up: &Awaited) -> String {
    match given_up.producer_groups.values().next() {
        Some(count) => format!("{name} moves the waiting transactions ({count}) to TRANS_CHECK_MAX_TIME_TOPIC."),
        None if given_up.replicas.is_empty() => format!("{name} has no such wait, so nothing was given up."),
        None => format!("{name} no longer waits for {}.", given_up.replicas.join(" and ")),
    }
}
