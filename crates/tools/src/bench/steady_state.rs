//! Detection of the end of a server's warm-up. Until Java's JIT compiler has finished, a message costs many times more
//! CPU.

use std::time::Duration;

/// The minimum number of messages in a warm-up. With fewer, Java's JIT compilers do not reach all the code that handles
/// a message.
const MESSAGES_MIN: u64 = 1_000_000;
/// Length of the two consecutive windows that are compared. A window of this length smooths out the 10 ms CPU
/// accounting ticks and occasional garbage collections.
const WINDOW_SECONDS: usize = 8;
/// CPU per message is considered stable when it drops by less than this fraction from one window to the next.
const CPU_DROP_THRESHOLD: f64 = 0.03;

/// Holds one sample per second of the cumulative message count and CPU time.
#[derive(Debug, Default)]
pub(super) struct SteadyStateDetector(Vec<(u64, Duration)>);

impl SteadyStateDetector {
    /// Adds a sample: the messages since the start of the load, and the server's cumulative CPU time.
    pub(super) fn record(&mut self, messages: u64, cpu: Duration) {
        self.0.push((messages, cpu));
    }

    /// Returns whether the CPU time per message has stopped falling.
    pub(super) fn is_steady(&self) -> bool {
        let Some(&(messages, _)) = self.0.last() else { return false };
        // Computes the CPU seconds per message in the window that ends with the sample at index `end`.
        let cpu_per_message = |end: usize| {
            let ((start_count, start_cpu), (end_count, end_cpu)) =
                (self.0.get(end.checked_sub(WINDOW_SECONDS)?)?, self.0.get(end)?);
            let messages = end_count.checked_sub(*start_count).filter(|messages| *messages > 0)? as f64;
            Some(end_cpu.saturating_sub(*start_cpu).as_secs_f64() / messages)
        };
        let last = self.0.len() - 1;
        let (current, previous) = (cpu_per_message(last), last.checked_sub(WINDOW_SECONDS).and_then(cpu_per_message));
        messages >= MESSAGES_MIN
            && current.zip(previous).is_some_and(|(current, previous)| current >= previous * (1.0 - CPU_DROP_THRESHOLD))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds until steady state for a server that handles `per_second` messages per second. `cpu_us`
    /// gives the CPU microseconds that one message costs in a given second.
    fn seconds_until_steady(per_second: u64, cpu_us: impl Fn(u64) -> f64) -> Option<u64> {
        let (mut detector, mut cpu) = (SteadyStateDetector::default(), Duration::ZERO);
        (1..=1_000).find(|second| {
            cpu += Duration::from_secs_f64(cpu_us(*second) * per_second as f64 / 1e6);
            detector.record(second * per_second, cpu);
            detector.is_steady()
        })
    }

    #[test]
    fn steady_state_needs_stable_cpu_and_a_million_messages() {
        assert_eq!(seconds_until_steady(100_000, |_| 10.0), Some(17), "the detector waits for two full windows");
        assert_eq!(seconds_until_steady(10_000, |_| 10.0), Some(100), "the detector waits for a million messages");
        let cpu_us_with_jit = |second: u64| if second < 120 { 300.0 - 2.0 * second as f64 } else { 60.0 };
        let warmup_seconds = seconds_until_steady(20_000, cpu_us_with_jit).unwrap();
        assert!((120..140).contains(&warmup_seconds), "{warmup_seconds}");
        assert_eq!(seconds_until_steady(0, |_| 0.0), None);
    }
}
