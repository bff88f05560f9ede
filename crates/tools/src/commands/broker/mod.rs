//! `mqcontainer broker`: shows and verifies brokers, and changes which of them run, lead and accept sends.

mod afresh;
mod candidate;
mod container;
mod drain;
mod findings;
mod give_up;
mod lost_host;
pub(super) mod masters;
mod replicas;
mod resync;
mod verify;

use clap::{Args, Subcommand};
use mqcontainer_admin::{AdminClient, BrokerHealth, LogEnd, Remaining};
use mqcontainer_config::advice::Advice;
use serde::Serialize;

use self::replicas::Replica;
use super::{Error, Output, status};

const REPLICA_HELP: &str = "The replica: its name under REPLICA in \"broker list\", its address or its host";

#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the registered masters and slaves
    List,
    /// Show the replicas of a broker name, and the messages that remain on it
    Show {
        /// The broker name
        name: String,
        /// Any of the Controllers [default: those that a registered replica uses]
        #[arg(long, value_name = "HOST:PORT")]
        controller: Option<String>,
    },
    /// Start a broker in a running container
    Add(container::Add),
    /// Stop a broker of a running container, and keep its store
    Remove(container::Remove),
    /// Make a replica the master, in Controller or DLedger mode
    Elect(replicas::Elect),
    /// Spread the masters evenly over the containers, in Controller and DLedger mode
    Rebalance {
        /// Show the moves without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Accepted as by the other commands; a rebalance needs no confirmation
        #[arg(short = 'y', long = "yes", hide = true)]
        _yes: bool,
    },
    /// Stop reporting a broker name or a replica that is lost for good
    Forget(replicas::Forget),
    /// Stop reporting the replicas of all broker names on a lost host, in Controller mode
    ForgetHost(lost_host::ForgetHost),
    /// Give up a broker name's lost data, so that the remaining replicas may start without it
    StartAfresh(afresh::StartAfresh),
    /// Stop new sends to a broker name, and show what remains on it
    Drain(drain::Drain),
    /// Let producers send to a drained broker name again
    Resume {
        /// The broker name
        name: String,
        /// Do not ask before moving the message groups of unconsumed messages
        #[arg(short, long)]
        yes: bool,
    },
    /// Check the commit logs of all replicas of a running broker, and repair them from each other
    Verify(verify::Verify),
    /// Choose between the conflicting commit logs of a broker name, or make one replica copy its master's again
    Resync(resync::Arguments),
    /// Stop reporting the damage and losses that the replicas of a broker name have found so far; deletes no data
    ClearFindings {
        /// The broker name
        name: String,
    },
    /// Stop waiting for replicas or producers that do not answer, and give up the messages that depend on them
    GiveUp(give_up::Arguments),
}

// The options of an action that asks before it changes something.
#[derive(Args)]
struct Confirmation {
    /// Say what would happen, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Confirmation {
    /// Returns whether to carry out `action`, a phrase such as "stop broker-a".
    fn allows(&self, action: &str, out: &mut Output) -> Result<bool, Error> {
        if self.dry_run {
            out.note(format_args!("This would {action}. Nothing was changed."));
            return Ok(false);
        }
        out.confirm(self.yes, action).map(|()| true)
    }
}

#[derive(Serialize)]
struct Details {
    name: String,
    is_writable: bool,
    brokers: Vec<BrokerHealth>,
    /// The replicas that the Controller knows. The list is empty outside Controller mode.
    replicas: Vec<Replica>,
    /// Without a master, where the logs of the running replicas end, the most recent first.
    logs: Vec<LogEnd>,
    remaining: Option<Remaining>,
}

impl Action {
    fn broker_name(&self) -> Option<&str> {
        match self {
            Action::List | Action::Add(_) | Action::Rebalance { .. } | Action::ForgetHost(_) => None,
            Action::Show { name, .. } | Action::Resume { name, .. } | Action::ClearFindings { name } => Some(name),
            Action::Remove(arguments) => Some(&arguments.name),
            Action::Elect(arguments) => Some(&arguments.target.name),
            Action::Forget(arguments) => Some(&arguments.target.name),
            Action::StartAfresh(arguments) => Some(&arguments.name),
            Action::Drain(arguments) => Some(&arguments.name),
            Action::Verify(arguments) => Some(&arguments.name),
            Action::Resync(arguments) => Some(&arguments.name),
            Action::GiveUp(arguments) => Some(&arguments.name),
        }
    }
}

/// Fails if the NameServers know the broker that `action` names in another cluster than `cluster`.
async fn check_cluster(action: &Action, cluster: &str, admin: &AdminClient) -> Result<(), Error> {
    let Some(name) = action.broker_name() else { return Ok(()) };
    // Without a NameServer, the commands that are given a container or a Controller must still work.
    match replicas::known_group(name, admin).await.map(|group| group.primary.cluster) {
        Some(actual) if actual != cluster => {
            Err(Error::Failed(format!("{name} is in the cluster {actual}, not in {cluster}; nothing was changed")))
        }
        _ => Ok(()),
    }
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    // The NameServers have each broker name only once. A broker of another cluster must not look as if it were gone.
    let cluster = admin.cluster();
    let admin = &admin.across_clusters();
    if let Some(cluster) = cluster {
        check_cluster(&arguments.action, cluster, admin).await?;
    }
    match arguments.action {
        Action::List => {
            let mut brokers = brokers(None, admin, out).await?;
            brokers.retain(|state| cluster.is_none_or(|cluster| state.broker.cluster == cluster));
            out.show(&brokers, |out| out.table(&status::broker_table(&brokers)))
        }
        Action::Show { name, controller } => show(name, controller.as_deref(), admin, out).await,
        Action::Add(_) if cluster.is_some() => {
            Err(Error::Failed("the broker's file names its cluster, so omit --cluster".to_owned()))
        }
        Action::Add(arguments) => container::add(arguments, admin, out).await,
        Action::Remove(arguments) => container::remove(arguments, cluster, admin, out).await,
        Action::Elect(arguments) => replicas::elect(arguments, cluster, admin, out).await,
        Action::Rebalance { dry_run, .. } => masters::rebalance(dry_run, cluster, admin, out).await,
        Action::Forget(arguments) => replicas::forget(arguments, cluster, admin, out).await,
        Action::ForgetHost(arguments) => lost_host::forget(arguments, cluster, admin, out).await,
        Action::StartAfresh(arguments) => afresh::start_afresh(arguments, cluster, admin, out).await,
        Action::Drain(arguments) => drain::drain(arguments, admin, out).await,
        Action::Resume { name, yes } => drain::resume(&name, yes, admin, out).await,
        Action::Verify(arguments) => verify::verify(arguments, admin, out).await,
        Action::Resync(arguments) => resync::run(arguments, admin, out).await,
        Action::ClearFindings { name } => findings::clear(&name, admin, out).await,
        Action::GiveUp(arguments) => give_up::run(arguments, admin, out).await,
    }
}

/// Returns the state of all brokers or of those with one name, and warns about those that did not report it.
async fn brokers(name: Option<&str>, admin: &AdminClient, out: &mut Output) -> Result<Vec<BrokerHealth>, Error> {
    let health = admin.health().await?;
    for missing in health.missing_names().into_iter().filter(|missing| name.is_none_or(|name| name == *missing)) {
        out.warn_incomplete(mqcontainer_admin::Error::BrokerMissing { broker: missing.to_owned() });
    }
    let mut brokers = health.brokers;
    brokers.retain(|state| name.is_none_or(|name| state.broker.name == name));
    for state in brokers.iter().filter(|state| !state.is_reachable) {
        out.warn_incomplete(format_args!("{} did not report its state; {} says why", state.broker, Advice::status()));
    }
    Ok(brokers)
}

async fn show(
    name: String,
    controller_address: Option<&str>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let group = admin.replica_group(&name).await;
    let controller = match (controller_address, &group) {
        (Some(address), _) => admin.controller(address).await,
        (None, Ok(group)) => admin.controller_of(group).await,
        (None, Err(error @ mqcontainer_admin::Error::BrokerMissing { .. })) => {
            let known = replicas::known_group(&name, admin).await.ok_or_else(|| error.clone())?;
            admin.controller_of(&known).await
        }
        (None, Err(error)) => return Err(replicas::unregistered(error)),
    };
    let replicas = match controller {
        Ok(controller) => replicas::known_to(&controller, &name).await,
        Err(mqcontainer_admin::Error::NoController { .. }) => Ok(Vec::new()),
        Err(error) => Err(error),
    };
    let logs = match group.as_ref().is_ok_and(|group| group.master().is_ok()) {
        true => Vec::new(),
        false => replicas::log_ends(&name, replicas.as_deref().unwrap_or_default(), admin, out).await,
    };
    if let (Err(error), Err(_), [], None) = (&group, &replicas, logs.as_slice(), controller_address) {
        out.note("In Controller mode, name a --controller to list the replicas.");
        return Err(error.clone().into());
    }
    let master = group.and_then(|group| group.master().cloned());
    let remaining = match &master {
        Ok(master) => admin.remaining_on(master).await,
        Err(error) => Err(error.clone()),
    };
    let brokers = brokers(Some(&name), admin, out).await?;
    let details = Details {
        is_writable: brokers.iter().any(BrokerHealth::accepts_sends)
            && admin.write_permissions().await.value.is_writable(&name),
        brokers,
        replicas: replicas.map_err(|error| out.warn_incomplete(error)).unwrap_or_default(),
        logs,
        remaining: remaining.map_err(|error| out.warn_incomplete(error)).ok(),
        name,
    };
    out.show(&details, |out| {
        out.line(format!("Broker:    {}", details.name))?;
        out.line(format!("Writable:  {}", if details.is_writable { "yes" } else { "no" }))?;
        out.section(&status::broker_table(&details.brokers))?;
        out.section(&replicas::table(&details.replicas))?;
        out.section(&replicas::log_table(&details.logs))?;
        details.remaining.iter().try_for_each(|remaining| out.section(&drain::table(remaining)))
    })
}
