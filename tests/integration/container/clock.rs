//! The clocks of a machine on which hours pass when a test says so.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mqcontainer::env::{Clock, SystemClock};

#[derive(Default)]
pub struct Hasty {
    clock: SystemClock,
    passed_millis: AtomicU64,
}

impl Hasty {
    pub fn pass(&self, time: Duration) {
        self.passed_millis.fetch_add(time.as_millis() as u64, Ordering::SeqCst);
    }

    fn passed(&self) -> u64 {
        self.passed_millis.load(Ordering::SeqCst)
    }
}

impl Clock for Hasty {
    fn now_millis(&self) -> i64 {
        self.clock.now_millis() + self.passed() as i64
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic() + Duration::from_millis(self.passed())
    }
}
