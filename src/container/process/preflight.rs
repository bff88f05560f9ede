//! What `mqcontainer check` finds out about this machine. These are only warnings, because the server may run as
//! another user, with other limits or elsewhere.

use mqcontainer_config::{Broker, Config, FlushDiskType};
use mqcontainer_env::{dir_write_problem, file_write_problem, is_btrfs_with_copy_on_write};
use rustix::process::{Resource, getrlimit};

use super::fd_budget;

/// Returns warnings about paths that this user cannot write, unsuitable file systems, and too low a limit on open files.
pub(crate) fn machine_warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn = |subject: &str, problem: Option<String>| {
        warnings.extend(problem.map(|problem| format!("{subject} cannot be written: {problem}")));
    };
    for broker in &config.brokers {
        let problem = dir_write_problem(&broker.store.root).or_else(|| dir_write_problem(&broker.store.commit_log));
        warn(&format!("the store of {}", broker.identity), problem);
    }
    warn("controllerStorePath", config.controller.as_ref().and_then(|it| dir_write_problem(&it.store)));
    warn("kvConfigPath", config.namesrv.as_ref().and_then(|it| file_write_problem(&it.kv_config)));
    warn("log.file", config.container.log.as_ref().and_then(|it| file_write_problem(&it.path)));
    warn("audit.file", config.security.audit.as_ref().and_then(|it| file_write_problem(&it.path)));
    warnings.extend(config.brokers.iter().filter_map(file_system_warning));
    // The server raises its soft limit to the hard limit.
    if let Some(limit) = getrlimit(Resource::Nofile).maximum {
        warnings.extend(fd_budget::shortage(limit, config.brokers.len(), config.container.limits.connections));
    }
    warnings
}

/// Warns if the commit log will take more space than the broker counts. Each flush rewrites the last block, and Btrfs
/// keeps the old extent while any of its blocks is in use. The remedy is the operator's choice, because it also disables
/// the checksums of Btrfs.
pub(crate) fn file_system_warning(broker: &Broker) -> Option<String> {
    let dir = &broker.store.commit_log;
    (broker.store.flush.disk == FlushDiskType::Sync && is_btrfs_with_copy_on_write(dir)).then(|| {
        format!(
            "the commit log of {} is on Btrfs, where SYNC_FLUSH can take twice the space that the broker counts; run \
             chattr +C on the directory {}, or use ext4 or XFS (docs/reference/resources.md#btrfs)",
            broker.identity,
            dir.display()
        )
    })
}
