//! `mqcontainer broker resync`.

use clap::{ArgGroup, Args};
use mqcontainer_admin::internal::NamedReplica;
use mqcontainer_admin::resync::Resync;
use mqcontainer_admin::{AdminClient, ReplicaGroup};
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::resync::LogStanding;
use mqcontainer_protocol::host_port::HostPort;
use serde_json::json;

use super::Confirmation;
use super::replicas::known_group;
use crate::commands::{Error, Output};

#[derive(Args)]
#[command(group(ArgGroup::new("choice").required(true)))]
pub(super) struct Arguments {
    /// The broker name
    pub(super) name: String,
    /// Keep the log of this replica, given by its name, address or host; those with a conflicting log quarantine their stores and copy it
    #[arg(long, value_name = "REPLICA", group = "choice")]
    keep: Option<String>,
    /// Make only this replica quarantine its store and copy the master's log
    #[arg(long, value_name = "REPLICA", group = "choice")]
    replica: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Arguments { name, keep, replica, confirmation } = arguments;
    let resync = Resync { name: &name, brokers: admin, coordinators: admin };
    let address = address_of(keep.as_deref().or(replica.as_deref()).unwrap_or_default(), &name, admin).await?;
    let survey = resync.survey(&address, /* is_caller */ false).await?;
    let plan = if keep.is_some() { survey.keep_subject() } else { survey.resync_subject() }?;
    survey.errors.iter().for_each(|error| out.warn_incomplete(error));
    let mut steps = vec![format!("keep the log of {name} at {}", describe(&plan.kept))];
    steps.extend(plan.resynced.iter().map(|replica| format!("move the store of {} to set-aside", describe(replica))));
    if confirmation.allows(&steps.join(", and "), out)? {
        resync.apply(&plan).await?;
        out.note(format_args!(
            "{name} keeps the log of {}. To wait until it has been copied, run {}.",
            plan.kept.address,
            Advice::await_health()
        ));
    }
    let resynced = Vec::from_iter(plan.resynced.iter().map(|replica| &replica.address));
    out.show(&json!({ "name": name, "kept": plan.kept.address, "resynced": resynced }), |_| Ok(()))
}

/// An address is taken as it is, because a replica that cannot serve may be unknown to the NameServers.
pub(super) async fn address_of(wanted: &str, name: &str, admin: &AdminClient) -> Result<String, Error> {
    if HostPort::split(wanted).is_complete() {
        return Ok(wanted.to_owned());
    }
    let group = known_group(name, admin).await;
    let replicas = admin.name_replicas(group.iter().flat_map(ReplicaGroup::members)).await;
    match NamedReplica::select(&replicas, wanted, name, "known replica") {
        Ok(replica) => Ok(replica.broker.address.clone()),
        Err(error) => Err(Error::Failed(format!(
            "{error}; for a replica that is not listed or has no name here, give its HOST:PORT"
        ))),
    }
}

fn describe(replica: &LogStanding) -> String {
    // A replica that stays out knows only what its last checkpoint says.
    let end = match (replica.place.is_out, replica.log_end.0) {
        (false, end) => end.to_string(),
        (true, 0) => "unknown".to_owned(),
        (true, end) => format!("at least {end}"),
    };
    format!("{} (log end {end})", replica.address)
}
