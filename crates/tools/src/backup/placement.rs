//! Checks that a backup or a restored store can be placed in a directory without harming the stores on that disk.

use std::path::{Path, PathBuf};

use indicatif::HumanBytes;
use mqcontainer_config::{Broker, StoreOptions};
use mqcontainer_env::{Disk, DiskSpace, PoolId, is_same_file};
use mqcontainer_store::ARCHIVE_DIR;

use super::arguments::label;
use super::error::Error;

/// Returns the nearest ancestor of `path` that exists, which may be `path` itself, without symbolic links.
fn existing_ancestor(path: &Path) -> Result<PathBuf, Error> {
    let absolute = std::path::absolute(path).map_err(Error::io("resolve", path))?;
    Ok(absolute.ancestors().find_map(|ancestor| ancestor.canonicalize().ok()).unwrap_or_default())
}

/// Returns the pool of space in which `path` is, or would be created.
pub(super) fn pool(disk: &dyn Disk, path: &Path) -> Result<PoolId, Error> {
    disk.pool(&existing_ancestor(path)?).map(|pool| pool.id).map_err(Error::io("inspect", path))
}

/// Fails if `backup` lies inside the store, where a resync or a restore would move it.
pub(super) fn check_outside(backup: &Path, store: &StoreOptions) -> Result<(), Error> {
    let existing = existing_ancestor(backup)?;
    let contains_backup = |dir: &&PathBuf| existing.ancestors().any(|ancestor| is_same_file(ancestor, dir));
    match [&store.root, &store.commit_log, &store.root.join(ARCHIVE_DIR)].into_iter().find(contains_backup) {
        Some(dir) => Err(Error::Refused(format!(
            "{} is inside the store directory {}; keep backups elsewhere",
            backup.display(),
            dir.display()
        ))),
        None => Ok(()),
    }
}

/// Fails unless `bytes` fit into `dir`, and leave the disk empty enough that none of `brokers` deletes messages early.
pub(super) fn check_space(disk: &dyn Disk, dir: &Path, bytes: u64, brokers: &[Broker]) -> Result<(), Error> {
    let space = disk.space(&existing_ancestor(dir)?).map_err(Error::io("measure", dir))?;
    let need = format!("{} needs about {}", dir.display(), HumanBytes(bytes));
    let Some(available) = space.available.checked_sub(bytes) else {
        return Err(Error::Refused(format!("{need}, but its disk has only {} free", HumanBytes(space.available))));
    };
    let used_percent = DiskSpace { available, ..space }.used_ratio() * 100.0;
    for broker in brokers {
        let retention = &broker.store.retention;
        if retention.clean_forcibly
            && used_percent > f64::from(retention.disk_clean_forcibly_percent)
            && pool(disk, &broker.store.commit_log)? == pool(disk, dir)?
        {
            return Err(Error::Refused(format!(
                "{need}. Its disk would then be {used_percent:.0}% full, so {} would delete messages that have not \
                 expired (diskSpaceCleanForciblyRatio); free some space or use another disk",
                label(broker)
            )));
        }
    }
    Ok(())
}
