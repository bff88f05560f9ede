//! The clocks of a test.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mqcontainer_env::{Clock, SystemClock};

use crate::simulation;

/// Returns the clock of the calling test: that of its simulation, or else the system's.
pub fn current() -> Arc<dyn Clock> {
    simulation::current().map_or_else(|| Arc::new(SystemClock::new()) as _, |simulation| simulation.clock())
}

/// Follows the [`current`] clock, and can be advanced by hours at once.
pub struct SkippingClock {
    clock: Arc<dyn Clock>,
    skipped_millis: AtomicU64,
}

impl Default for SkippingClock {
    fn default() -> SkippingClock {
        SkippingClock { clock: current(), skipped_millis: AtomicU64::new(0) }
    }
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
