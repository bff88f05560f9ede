//! The options of `mqcontainer import`.

use std::path::PathBuf;

use clap::Args;

/// Convert the directory of a Java DLedger broker into an ordinary store, for a master or a member of a DLedger group
///
/// Reads the log of a broker that ran with enableDLegerCommitLog=true (tested with RocketMQ 5.5.0) and writes a new
/// store with the same messages at the same queue offsets, and with its topics, groups, consumer offsets and delay
/// offsets. The source is never modified, so the Java broker can still use it. The brokers of the group must be
/// stopped.
///
/// Name all available members of the group. The member with the newest log is imported, by the election rule (last
/// term, then last index); among equal logs, the last leader's is chosen. If you name a majority of the group, that log
/// contains every acknowledged message. If you name one member, you must check that it is not behind. The table that is
/// printed first shows the values to compare.
///
/// The store is built in a temporary directory, the --to path with the suffix .importing, and is renamed once it is
/// complete and on disk. An interrupted import leaves only that directory, which the next import asks you to delete.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// storePathRootDir of a member; repeat for each member. If storePathDLedgerCommitLog or storePathCommitLog is
    /// elsewhere: ROOT,data=DIR,commitlog=DIR
    #[arg(long, required = true, value_name = "ROOT")]
    pub(super) from: Vec<String>,
    /// storePathRootDir of the new store; must be empty or not exist
    #[arg(long, value_name = "ROOT")]
    pub(super) to: PathBuf,
    /// The Java broker's .conf file. The new store uses its messageDelayLevel and index sizes, and the container.toml
    /// lines that the import prints load it with the include key
    #[arg(long, value_name = "FILE")]
    pub(super) conf: Option<PathBuf>,
    /// The broker's messageDelayLevel, if it was not the default and --conf is not given; it determines when delayed
    /// messages are due
    #[arg(long, value_name = "LEVELS", conflicts_with = "conf")]
    pub(super) delay_levels: Option<String>,
    /// Import the entries before the first corrupt one and discard all that follow
    #[arg(long)]
    pub(super) cut_damaged: bool,
}

const EXAMPLES: &str = "\
Examples:
  All three members of a group, copied to one machine or mounted there:
    mqcontainer import --from /mnt/n0/store --from /mnt/n1/store --from /mnt/n2/store --to /data/broker-a --conf conf/broker-a.conf

  One member, its data files on another disk (storePathDLedgerCommitLog):
    mqcontainer import --from /home/mq/store,data=/disk2/dledger --to /data/broker-a

docs/migration/from-dledger.md describes the whole migration.";
