//! The options of `mqcontainer import`.

use std::path::PathBuf;

use clap::Args;

/// Import the directory of a Java DLedger broker: an ordinary store, for a master or a member of a DLedger group
///
/// Reads the log of a broker that ran with enableDLegerCommitLog=true (tested with RocketMQ 5.5.0) and writes a new store with the same
/// messages at the same queue offsets, with its topics, groups, consumer offsets and delay offsets. What is read is never changed,
/// so Java can go on with it. The brokers of the group must be stopped.
///
/// Name all members of the group that you have: the one whose log is newest is imported, by the rule of an election (last term, then last
/// index); of equal ones that of the last leader. Any acknowledged message is in it if you name a majority of the group; with one member you must know yourself that
/// it is not behind. The table that is printed first shows what to compare.
///
/// The new store appears under its name when it is whole and on disk. An interrupted import leaves only TO.importing, which
/// the next import asks you to delete.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// storePathRootDir of a member; again for each further member. Where storePathDLedgerCommitLog or
    /// storePathCommitLog lie elsewhere: ROOT,data=FOLDER,commitlog=FOLDER
    #[arg(long, required = true, value_name = "ROOT")]
    pub(super) from: Vec<String>,
    /// storePathRootDir of the new store; must be empty or not exist
    #[arg(long, value_name = "ROOT")]
    pub(super) to: PathBuf,
    /// The broker's .conf: its messageDelayLevel and index sizes count, and the lines for container.toml include it
    #[arg(long, value_name = "FILE")]
    pub(super) conf: Option<PathBuf>,
    /// messageDelayLevel of the broker, when it was not the default and there is no --conf: due times of delayed messages depend on it
    #[arg(long, value_name = "LEVELS", conflicts_with = "conf")]
    pub(super) delay_levels: Option<String>,
    /// Import what stands before damaged entries and give up what follows them
    #[arg(long)]
    pub(super) cut_damaged: bool,
}

const EXAMPLES: &str = "\
Examples:
  All three members of a group, copied to one machine or mounted there:
    mqcontainer import --from /mnt/n0/store --from /mnt/n1/store --from /mnt/n2/store --to /data/broker-a --conf conf/broker-a.conf

  One member, its data files on another disk (storePathDLedgerCommitLog):
    mqcontainer import --from /home/mq/store,data=/disk2/dledger --to /data/broker-a

docs/migration/from-dledger.md leads through the whole move.";
