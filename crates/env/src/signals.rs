//! Signal dispositions inherited from the parent process.

/// Returns whether the process was started with SIGHUP ignored (`nohup`) in order to outlive its terminal. The signal
/// must then stay ignored.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    is_sighup_ignored(&status)
}

/// Parses the `SigIgn` line of proc_pid_status(5), a hexadecimal mask whose lowest bit is signal 1, SIGHUP.
fn is_sighup_ignored(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sighup_bit_is_read_from_the_sigign_mask() {
        assert!(is_sighup_ignored("SigBlk:\t0000000000000001\nSigIgn:\t0000000000001001\n"));
        assert!(!is_sighup_ignored("SigBlk:\t0000000000000001\nSigIgn:\t0000000000001000\n"));
        assert!(!is_sighup_ignored(""));
    }
}
