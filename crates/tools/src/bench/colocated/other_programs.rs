//! Detects other programs that use the processors during a trial.

use std::path::Path;

use mqcontainer_env::Disk;

/// The share of the machine's CPU time from which a trial counts as disturbed. Some of what seems to be other programs
/// is the kernel writing the brokers' data.
const DISTURBED_PERCENT: u64 = 10;

/// CPU time so far, in clock ticks. Read it only while no server runs, because a child counts only once it is reaped.
#[derive(Clone, Copy)]
pub(super) struct CpuTicks {
    /// The time of all processors, whether idle or not.
    total: u64,
    /// The time of all programs, and the time that the hypervisor has withheld.
    busy: u64,
    /// The time of this process and its children.
    own: u64,
}

impl CpuTicks {
    pub(super) fn read(disk: &dyn Disk) -> Option<CpuTicks> {
        let text = |path: &str| String::from_utf8(disk.read(Path::new(path)).ok()?).ok();
        CpuTicks::parse(&text("/proc/stat")?, &text("/proc/self/stat")?)
    }

    /// See proc_stat(5), and fields 14 to 17 of proc_pid_stat(5). The first field after the name is field 3.
    fn parse(system_stat: &str, process_stat: &str) -> Option<CpuTicks> {
        let system_fields = system_stat.split_ascii_whitespace().skip(1);
        let ticks: Vec<u64> = system_fields.map_while(|field| field.parse().ok()).collect();
        let [user, nice, system, idle, iowait, irq, softirq, steal, ..] = ticks[..] else { return None };
        let busy = user + nice + system + steal;
        let own_fields = process_stat.rsplit_once(") ")?.1.split_ascii_whitespace().skip(14 - 3).take(4);
        let own = own_fields.map(|field| field.parse::<u64>().ok()).sum::<Option<u64>>()?;
        Some(CpuTicks { total: busy + idle + iowait + irq + softirq, busy, own })
    }

    fn others_percent_since(self, before: CpuTicks) -> Option<u64> {
        let others = self.busy.checked_sub(before.busy)?.saturating_sub(self.own.checked_sub(before.own)?);
        (100 * others).checked_div(self.total.checked_sub(before.total)?)
    }
}

/// Returns a warning unless the readings show that a trial had the processors to itself.
pub(super) fn disturbance(before: Option<CpuTicks>, after: Option<CpuTicks>) -> Option<String> {
    match before.zip(after).and_then(|(before, after)| after.others_percent_since(before)) {
        Some(percent) if percent < DISTURBED_PERCENT => None,
        Some(percent) => Some(format!("other programs used {percent}% of the machine's CPU time")),
        None => Some("/proc does not show whether other programs used the machine".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticks(user: u64, idle: u64, children: u64) -> Option<CpuTicks> {
        let process = format!("7 (a b) S 1 2 3 4 5 6 7 8 9 10 5 5 {children} 0 20 0");
        CpuTicks::parse(&format!("cpu  {user} 0 10 {idle} 0 0 0 0 0 0\ncpu0 1 2"), &process)
    }

    #[test]
    fn only_the_time_of_other_programs_disturbs_a_trial() {
        let before = ticks(100, 100, 0);
        assert_eq!(disturbance(before, ticks(1_000, 200, 850)), None);
        assert!(disturbance(before, ticks(1_000, 200, 400)).unwrap().contains("used 50%"));
        assert!(disturbance(before, None).unwrap().contains("does not show"));
        assert!(CpuTicks::read(&mqcontainer_env::SystemDisk).is_some());
    }
}
