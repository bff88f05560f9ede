//! The timer of a link's task.

use std::pin::Pin;
use std::time::Duration;

use mqcontainer_protocol::ids::Moment;
use tokio::time::Sleep;

/// A timer for a deadline that moves later with every frame. Registering a new timer each time would cost more than an
/// occasional early wake-up.
pub(super) struct Alarm {
    sleep: Pin<Box<Sleep>>,
    /// When `sleep` ends, or `None` once it has.
    set_for: Option<Moment>,
}

impl Alarm {
    pub(super) fn new() -> Alarm {
        Alarm { sleep: Box::pin(tokio::time::sleep(Duration::ZERO)), set_for: None }
    }

    /// Waits until `deadline`, or until an earlier deadline whose wait was cancelled.
    pub(super) async fn wait(&mut self, now: Moment, deadline: Moment) {
        if self.set_for.is_none_or(|at| at > deadline) {
            self.set_for = Some(deadline);
            self.sleep.set(tokio::time::sleep(Duration::from_millis(deadline.since(now).max(1).unsigned_abs())));
        }
        self.sleep.as_mut().await;
        self.set_for = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn rings_within(alarm: &mut Alarm, now: i64, deadline: i64, millis: u64) -> bool {
        tokio::time::timeout(Duration::from_millis(millis), alarm.wait(Moment(now), Moment(deadline))).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn an_alarm_rings_once_at_the_earliest_deadline() {
        let alarm = &mut Alarm::new();
        assert!(!rings_within(alarm, 0, 5_000, 100).await);
        assert!(!rings_within(alarm, 100, 300, 100).await);
        assert!(rings_within(alarm, 200, 5_000, 150).await);
        assert!(!rings_within(alarm, 300, 5_000, 4_000).await);
    }
}
