//! The command line of `archive`.

use std::time::Duration;

use clap::{Args, Subcommand};
use mqcontainer_store::ArchiveId;

use crate::commands::position::{PositionOption, parse_position};
use crate::durations::parse_duration;

const EXAMPLES: &str = "\
Examples:
  mqcontainer archive list -c container.toml
  mqcontainer archive verify --broker broker-a
  mqcontainer archive restore --broker broker-a --dry-run
  mqcontainer archive restore -c recovery.toml --include-removed";

/// List and verify the archives in the configured bucket or stores, and restore a lost broker from its archive
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    #[command(subcommand)]
    pub(super) action: Action,
    /// Only this broker; may be repeated. REPLICA is the configured brokerId, a DLedger member such as n1, or an address
    #[arg(long, global = true, value_name = "NAME[/REPLICA]")]
    pub(super) broker: Vec<String>,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    pub(super) json: bool,
}

#[derive(Subcommand)]
pub(super) enum Action {
    /// Show the archives and their topics, including those of brokers that only the bucket knows
    List,
    /// Read every object and check its checksum; exit code 5 if one is missing or corrupt
    Verify {
        /// Only the archive with this id
        #[arg(long)]
        id: Option<ArchiveId>,
    },
    /// Make the empty stores of the configured brokers serve their archives
    Restore(RestoreOptions),
}

#[derive(Args)]
pub(super) struct RestoreOptions {
    /// The archive to restore, if the broker has several
    #[arg(long)]
    pub(super) id: Option<ArchiveId>,
    /// Raise the retention of the restored topics to at least this, such as 90d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) retention: Option<Duration>,
    /// Also restore purged, expired and deleted messages whose objects still exist; for a separate broker
    #[arg(long)]
    pub(super) include_removed: bool,
    /// Only the uploads whose messages were all stored before this time, such as 2026-03-01T14:30
    #[arg(long, value_name = "TIME", value_parser = parse_position, requires = "include_removed")]
    pub(super) before: Option<PositionOption>,
    /// Restore even if the archive's state or a manifest is damaged; removed messages may then return
    #[arg(long)]
    pub(super) force: bool,
    /// Show what would be restored, without changing anything
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) yes: bool,
}
