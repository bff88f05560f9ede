//! The command lines of `backup` and `restore`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mqcontainer_config::Broker;
use mqcontainer_protocol::raft::MemberId;

use super::error::Error;
use crate::connection::ConnectionOptions;
use crate::durations::parse_duration;

const BACKUP_EXAMPLES: &str = "\
Examples:
  mqcontainer backup /backup/monday -c container.toml
  mqcontainer backup /backup/monday --verify";

const RESTORE_EXAMPLES: &str = "\
Examples:
  mqcontainer restore /backup/monday -c container.toml --dry-run
  mqcontainer restore /backup/monday --broker broker-a
  mqcontainer restore --in-place --broker broker-a";

/// Back up the stores of the configured brokers, which may be running
#[derive(Args)]
#[command(after_help = BACKUP_EXAMPLES)]
pub struct BackupArguments {
    /// The directory to create
    pub(super) dir: PathBuf,
    /// Only this broker; may be repeated. REPLICA is the configured brokerId, a DLedger member such as n1, or an address
    #[arg(long, value_name = "NAME[/REPLICA]")]
    pub(super) broker: Vec<String>,
    /// Read the broker's store from this directory, such as one in set-aside; implies --local
    #[arg(long, value_name = "DIR")]
    pub(super) store: Option<PathBuf>,
    /// Do not ask the masters whether the replicas here have every acknowledged message
    #[arg(long)]
    pub(super) local: bool,
    /// How long to wait for a master to respond, and for its replica here to catch up
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30s")]
    pub(super) wait: Duration,
    /// Check the checksums of the existing backup in the directory instead
    #[arg(long, conflicts_with_all = ["broker", "store", "local", "wait"])]
    pub(super) verify: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) connection: ConnectionOptions,
}

/// Restore the stores of the configured brokers, which must be stopped
#[derive(Args)]
#[command(after_help = RESTORE_EXAMPLES)]
pub struct RestoreArguments {
    /// The backup
    #[arg(required_unless_present = "in_place", conflicts_with_all = ["in_place", "rename"])]
    pub(super) dir: Option<PathBuf>,
    /// Only this broker; may be repeated. REPLICA is the configured brokerId, a DLedger member such as n1, or an address
    #[arg(long, value_name = "NAME[/REPLICA]")]
    pub(super) broker: Vec<String>,
    /// Forget the DLedger group's membership and votes, and the id from the Controllers; use it on every replica
    #[arg(long)]
    pub(super) new_group: bool,
    /// Keep the files that are in the store, such as a volume snapshot, and mark them as restored
    #[arg(long)]
    pub(super) in_place: bool,
    /// With --in-place, give a store of another broker or cluster name to the configured broker
    #[arg(long, requires = "in_place")]
    pub(super) rename: bool,
    /// Verify the backup and show what would be restored, without changing anything
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) yes: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub(super) json: bool,
    /// Whether the caller promotes a standby, and has its own advice about consumers.
    #[arg(skip)]
    pub(super) is_promotion: bool,
}

impl RestoreArguments {
    /// Returns a confirmed `restore --new-group` of all brokers, from a backup or else in place.
    pub(crate) fn of_promotion(backup: Option<PathBuf>) -> RestoreArguments {
        RestoreArguments {
            in_place: backup.is_none(),
            dir: backup,
            broker: Vec::new(),
            new_group: true,
            rename: false,
            dry_run: false,
            yes: true,
            json: false,
            is_promotion: true,
        }
    }
}

/// Returns the name by which `--broker` selects exactly this broker.
pub(crate) fn label(broker: &Broker) -> String {
    format!("{}/{}", broker.identity.name, broker.identity.id)
}

/// Returns whether a value of `--broker` selects this broker.
pub(crate) fn is_named(broker: &Broker, value: &str) -> bool {
    let Some(rest) = value.strip_prefix(&broker.identity.name) else { return false };
    let Some(replica) = rest.strip_prefix('/') else { return rest.is_empty() };
    replica == broker.identity.id.to_string()
        || replica == broker.client_endpoint()
        || broker.dledger.as_ref().is_some_and(|dledger| replica == MemberId(dledger.me).to_string())
}

/// Returns the brokers that the values of `--broker` select, or all brokers if there are no values.
pub(crate) fn select<'a>(brokers: &'a [Broker], names: &[String]) -> Result<Vec<&'a Broker>, Error> {
    if brokers.is_empty() {
        return Err(Error::Refused("the configuration has no broker; name the right file with -c".to_owned()));
    }
    if let Some(unknown) = names.iter().find(|name| !brokers.iter().any(|broker| is_named(broker, name))) {
        let known: Vec<String> = brokers.iter().map(label).collect();
        return Err(Error::Refused(format!("the configuration has no broker {unknown}, only {}", known.join(", "))));
    }
    Ok(brokers.iter().filter(|broker| names.is_empty() || names.iter().any(|name| is_named(broker, name))).collect())
}
