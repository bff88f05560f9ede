//! The memory limit of the process's control group (cgroup), and the default memory budgets that follow from it.

use std::path::Path;

use super::host_env::HostEnv;
use super::values::{Value, Values};

/// At or above this memory limit, the budgets keep their full defaults. The defaults add up to less than half of this
/// limit, which leaves the rest to the page cache and to the brokers' tables.
const MEMORY_FOR_FULL_BUDGETS: i64 = 4 << 30;

/// The smallest scaled budget. It holds two remoting frames of the maximum size.
const BUDGET_MIN: i64 = 32 << 20;

/// The smallest scaled cache of the archive. It lets a few queues be replayed at a time.
const CACHE_MIN: i64 = 8 << 20;

/// The keys of `[container]` and `[proxy]` that budget memory for the whole process.
const BUDGET_KEYS: [&str; 5] = [
    "limits.inbound_bytes",
    "limits.partial_bytes",
    "limits.outbound_bytes",
    "limits.request_bytes",
    "limits.response_bytes",
];

/// Scales the budgets that are not set explicitly in proportion to the cgroup's memory limit, if that limit is below
/// `MEMORY_FOR_FULL_BUDGETS`.
pub(super) fn scale_default_budgets(values: &mut Values, host_env: &HostEnv) {
    let Some(limit) = memory_limit(host_env) else { return };
    for key in BUDGET_KEYS {
        // An entry without a location in a configuration file holds the default value.
        let default = values.entries.get_mut(key).filter(|entry| entry.location.is_none());
        if let Some(Value::Int(bytes)) = default.map(|entry| &mut entry.value) {
            *bytes = scale(*bytes, limit, BUDGET_MIN);
        }
    }
}

/// Scales the default size of the archive's cache like the budgets.
pub(super) fn scale_default_cache(bytes: u64, host_env: &HostEnv) -> u64 {
    memory_limit(host_env).map_or(bytes, |limit| scale(bytes.cast_signed(), limit, CACHE_MIN).unsigned_abs())
}

fn scale(bytes: i64, limit: i64, bytes_min: i64) -> i64 {
    if limit < MEMORY_FOR_FULL_BUDGETS {
        (bytes.saturating_mul(limit) / MEMORY_FOR_FULL_BUDGETS).max(bytes_min)
    } else {
        bytes
    }
}

/// Returns the lowest memory limit in bytes of the process's cgroup and its ancestors, under cgroup v1 or v2.
pub fn memory_limit(host_env: &HostEnv) -> Option<i64> {
    let read = |path: &Path| String::from_utf8((host_env.read)(path).ok()?).ok();
    // Each line is `hierarchy:controllers:path`, see cgroups(7). The line of v2 lists no controllers.
    let limit_of = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // Check the cgroup and all its ancestors, including the root of the mount. In a Linux container, such as
        // Docker's, that root may be the process's own cgroup, whatever `path` says.
        let cgroups = Path::new(path.trim_start_matches('/')).ancestors();
        // A cgroup without a limit has the value `max`, which is not a number.
        cgroups.filter_map(|cgroup| read(&Path::new(mount).join(cgroup).join(file))?.trim().parse::<i64>().ok()).min()
    };
    read(Path::new("/proc/self/cgroup"))?.lines().filter_map(limit_of).min()
}
