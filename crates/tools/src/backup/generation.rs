//! Gives a store that is restored with `--new-group` its generation.
//!
//! The hosts of one group each run the command by themselves, and must reach the same generation. Only the sole replica
//! of a group therefore draws a random id. The others derive theirs from what they have in common.

use mqcontainer_config::Broker;
use mqcontainer_env::{Disk, Entropy, SystemEntropy};
use mqcontainer_protocol::generation::Generation;
use mqcontainer_replication::generation_file::{GenerationFile, electors};
use mqcontainer_store::owner;

use super::Context;
use super::error::Error;

/// Begins the next generation in a store that has just received the backup of the time `backup_time`.
pub(super) fn begin_after_backup(context: &Context<'_>, broker: &Broker, backup_time: i64) -> Result<(), Error> {
    let restored = GenerationFile::load(context.disk.as_ref(), broker)?.generation;
    begin(context, broker, |id| restored.next(id), backup_time)
}

/// Begins the next generation in a store that has not been marked as restored yet.
pub(super) fn begin_in_place(context: &Context<'_>, broker: &Broker) -> Result<(), Error> {
    let disk = context.disk.as_ref();
    // A Java broker has no generations, and uses the command only to forget its id.
    if owner::read_marker(disk, &broker.store.root).is_none() {
        return Ok(());
    }
    let GenerationFile { generation, founded_with, .. } = GenerationFile::load(disk, broker)?;
    // A repetition before the first start must not carry this host ahead of the others.
    let is_repeated = founded_with.is_some() && owner::is_restored(disk, &broker.store);
    begin(context, broker, |id| if is_repeated { generation.with_id(id) } else { generation.next(id) }, 0)
}

fn begin(
    context: &Context<'_>,
    broker: &Broker,
    with_id: impl FnOnce(u64) -> Generation,
    backup_time: i64,
) -> Result<(), Error> {
    if !broker.uses_elections() {
        return Ok(());
    }
    let id = shared_id(broker, context.is_cluster_file, backup_time).unwrap_or_else(|| SystemEntropy.next_u64());
    let file = GenerationFile { founded_with: Some(electors(broker).len()), ..with_id(id).into() };
    let disk: &dyn Disk = context.disk.as_ref();
    Ok(file.write(disk, broker)?)
}

/// Returns `None` if the configuration shows that the group has no other replica.
fn shared_id(broker: &Broker, is_cluster_file: bool, backup_time: i64) -> Option<u64> {
    let electors = match &broker.dledger {
        Some(group) if group.peers.len() == 1 => return None,
        None if is_cluster_file && broker.listed_replicas.is_empty() => return None,
        // Separate files may spell the Controllers differently.
        None if !is_cluster_file => Vec::new(),
        _ => electors(broker),
    };
    let group = crc32fast::hash(electors.join(";").as_bytes());
    Some(u64::from(group) << u32::BITS | u64::from(crc32fast::hash(&backup_time.to_be_bytes())))
}
