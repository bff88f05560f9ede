//! Detection of a time zone that is named but not installed. Local time then falls back to UTC without an error.

use std::path::Path;

use super::checked::Broker;
use super::error::Warnings;
use super::host_env::HostEnv;

/// The directories in which the `chrono` crate looks for a time zone's file.
const ZONE_DIRS: [&str; 4] = ["/usr/share/zoneinfo", "/share/zoneinfo", "/etc/zoneinfo", "/usr/share/lib/zoneinfo"];

/// Names of UTC itself, for which the fallback is correct.
const UTC_NAMES: [&str; 5] = ["", "UTC", "GMT", "Etc/UTC", "Etc/GMT"];

/// Warns if the time zone is not installed, because the hour in `deleteWhen` is then taken as UTC. All brokers share
/// the time zone, so only the first one gets the warning.
pub(super) fn warn_missing_zone(brokers: &[Broker], host_env: &HostEnv, warnings: &mut Warnings) {
    const WARNING: &str = "the time zone named by TZ or /etc/timezone is not installed, so this hour may be taken as \
                           UTC; install the tzdata package, or set TZ to a rule such as CST-8";
    if let Some(broker) = brokers.first().filter(|_| is_zone_missing(host_env)) {
        warnings.push(&broker.values.location("deleteWhen"), "deleteWhen", WARNING);
    }
}

fn is_zone_missing(host_env: &HostEnv) -> bool {
    let read = |path: &Path| (host_env.read)(path).ok();
    let zone = match (host_env.var)("TZ") {
        Some(zone) => zone,
        None if read(Path::new("/etc/localtime")).is_some() => return false,
        None => String::from_utf8_lossy(&read(Path::new("/etc/timezone")).unwrap_or_default()).into_owned(),
    };
    let zone = zone.trim().trim_start_matches(':');
    // A POSIX rule, such as `CET-1CEST,M3.5.0,M10.5.0/3`, starts with a name and an offset and needs no file.
    let first_part = zone.split(',').next().unwrap_or_default();
    let is_rule = !first_part.contains('/') && first_part.contains(|c: char| c.is_ascii_digit());
    // This also works if `zone` is an absolute path, because `join` then ignores `dir`.
    let is_installed = || ZONE_DIRS.iter().any(|dir| read(&Path::new(dir).join(zone)).is_some());
    !UTC_NAMES.contains(&zone) && !is_rule && !is_installed()
}
