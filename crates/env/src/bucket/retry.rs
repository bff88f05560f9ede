//! When a failed request is repeated. This module does no I/O.

use std::time::Duration;

use super::failure::Failure;

/// The pauses after transient failures. They cover a stale connection or a brief overload, not an outage.
const TRANSIENT_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];
/// The pause after a throttled attempt starts at up to this and doubles.
const THROTTLED_PAUSE_FIRST: Duration = Duration::from_millis(100);
const THROTTLED_PAUSE_MAX: Duration = Duration::from_secs(3);

/// The failures of one request so far. Only the request's time limit ends the retries after throttling.
#[derive(Default)]
pub(super) struct Retries {
    transient: usize,
    throttled: u32,
}

impl Retries {
    /// Returns the pause before the next attempt, or `None` if the request has failed.
    pub(super) fn pause_after(&mut self, failure: &Failure, random: u64) -> Option<Duration> {
        if failure.is_throttling() {
            let longest = THROTTLED_PAUSE_FIRST.saturating_mul(2u32.saturating_pow(self.throttled));
            let half = longest.min(THROTTLED_PAUSE_MAX) / 2;
            self.throttled = self.throttled.saturating_add(1);
            // The random part keeps the brokers that share a bucket from returning all at once.
            return Some(half + half * (random % 101) as u32 / 100);
        }
        let pause = TRANSIENT_PAUSES.get(self.transient).filter(|_| failure.is_transient())?;
        self.transient += 1;
        Some(*pause)
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode};

    use super::*;

    fn pauses(status: u16, code: &str, random: u64) -> Vec<u128> {
        let status = StatusCode::from_u16(status).unwrap();
        let failure = Failure::of_response(status, &HeaderMap::new(), &format!("<Code>{code}</Code>"));
        let mut retries = Retries::default();
        std::iter::from_fn(|| retries.pause_after(&failure, random)).take(7).map(|pause| pause.as_millis()).collect()
    }

    #[test]
    fn only_throttling_is_retried_for_long() {
        assert_eq!(pauses(503, "SlowDown", 100), [100, 200, 400, 800, 1_600, 3_000, 3_000]);
        assert_eq!(pauses(429, "", 0), [50, 100, 200, 400, 800, 1_500, 1_500]);
        assert_eq!(pauses(503, "TotalQpsLimitExceeded", 0).len(), 7);
        assert_eq!(pauses(503, "ServiceUnavailable", 0), [50, 250]);
        assert_eq!(pauses(403, "AccessDenied", 0), [0; 0]);
    }
}
