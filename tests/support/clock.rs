//! A test clock that follows the system's wall and monotonic clocks and can be advanced by hours at once.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mqcontainer::env::{Clock, SystemClock};

#[derive(Default)]
pub struct SkippingClock {
    clock: SystemClock,
    skipped_millis: AtomicU64,
}

impl SkippingClock {
    pub fn advance(&self, duration: Duration) {
        self.skipped_millis.fetch_add(duration.as_millis() as u64, Ordering::SeqCst);
    }

    fn offset_millis(&self) -> u64 {
        self.skipped_millis.load(Ordering::SeqCst)
    }
}

impl Clock for SkippingClock {
    fn now_millis(&self) -> i64 {
        self.clock.now_millis() + self.offset_millis() as i64
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic() + Duration::from_millis(self.offset_millis())
    }
}
