//! Checks that the temporary directory can take the stores of a run, without harm to the real stores of a file.

use std::path::Path;
use std::time::Duration;

use mqcontainer_config::{Broker, Retention};
use mqcontainer_env::{DiskSpace, Env, is_on_tmpfs};

use super::Arguments;
use super::layout::{Group, Layout};
use crate::bench::Error;

/// Required free disk space, because a run that fills the disk gives no useful result. Saturated brokers write most of
/// the data.
const DISK_FREE_BYTES_MIN: u64 = 4 << 30;
/// The duration of a load for which that space is enough, even on a fast machine.
const COVERED_DURATION: Duration = Duration::from_millis(1500);

pub(super) fn check(env: &Env, arguments: &Arguments, layout: &Layout) -> Result<(), Error> {
    let dir = std::env::temp_dir();
    let unusable =
        |error| Error::Arguments(format!("cannot use {}: {error}; set TMPDIR to another directory", dir.display()));
    if layout.groups.iter().any(Group::is_durable) && is_on_tmpfs(&dir).map_err(unusable)? {
        return Err(Error::Arguments(format!(
            "SYNC_FLUSH cannot be measured in {}, because an fsync does nothing on tmpfs: set TMPDIR to a directory on a disk",
            dir.display()
        )));
    }
    let space = env.disk.space(&dir).map_err(unusable)?;
    let copies = layout.groups.iter().map(|group| group.replicas.len()).max().unwrap_or(1);
    // Saturated brokers write more with larger messages, until the disk limits them.
    let size_factor = (arguments.size as u64 / 1024).clamp(1, 4) * copies as u64;
    let required = size_factor * if arguments.quick { DISK_FREE_BYTES_MIN / 8 } else { DISK_FREE_BYTES_MIN };
    if space.available < required {
        let (dir, mib) = (dir.display(), required >> 20);
        return Err(Error::Arguments(format!("{dir} has less than {mib} MiB free: set TMPDIR to another directory")));
    }
    let periods = arguments.duration.as_millis().div_ceil(COVERED_DURATION.as_millis());
    let written = required.saturating_mul(periods.try_into().unwrap_or(u64::MAX));
    let pool = env.disk.pool(&dir).map_err(unusable)?.id;
    // A store that does not exist on this machine has no pool.
    let is_on_same_disk = |log: &Path| env.disk.pool(log).is_ok_and(|other| other.id == pool);
    let real_brokers = arguments.file.iter().flat_map(|file| &file.hosts).flat_map(|config| &config.brokers);
    for Broker { identity, store, .. } in real_brokers.filter(|broker| is_on_same_disk(&broker.store.commit_log)) {
        let percent = harmful_percent(&store.retention);
        if would_exceed(space, written, percent) {
            return Err(Error::Arguments(format!(
                "the run may write {} MiB to {} and fill its disk beyond {percent}%, at which {} deletes messages or \
                 refuses sends: set TMPDIR to a directory on another disk",
                written >> 20,
                dir.display(),
                identity.name
            )));
        }
    }
    Ok(())
}

/// Returns the disk usage above which a broker deletes unexpired messages or refuses sends.
fn harmful_percent(retention: &Retention) -> u8 {
    let deletes_above = if retention.clean_forcibly { retention.disk_clean_forcibly_percent } else { u8::MAX };
    deletes_above.min(retention.disk_warning_percent)
}

fn would_exceed(space: DiskSpace, written: u64, percent: u8) -> bool {
    let afterwards = DiskSpace { available: space.available.saturating_sub(written), ..space };
    100.0 * afterwards.used_ratio() > f64::from(percent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_of_the_run_counts_towards_the_limit() {
        let space = DiskSpace { total: 1000, available: 200 };
        assert!(!would_exceed(space, 49, 85));
        assert!(would_exceed(space, 51, 85));
        assert!(would_exceed(space, u64::MAX, 99));
    }
}
