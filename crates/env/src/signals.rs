//! Signal dispositions inherited from the parent process.

use procfs::FromRead;
use procfs::process::Stat;

/// The bit of signal 1 in a mask of signals.
const SIGHUP_BIT: u64 = 1;

/// Returns whether the process was started with SIGHUP ignored (`nohup`) in order to outlive its terminal. The signal
/// must then stay ignored.
#[must_use]
pub fn ignores_hangup() -> bool {
    Stat::from_file("/proc/self/stat").is_ok_and(|stat| stat.sigignore & SIGHUP_BIT != 0)
}
