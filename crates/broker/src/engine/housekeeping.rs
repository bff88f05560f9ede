//! The periodic removal of inactive clients and expired state (Java: `ClientHousekeepingService`).

use super::core::Core;
use crate::messages::action::Action;

pub(super) const HOUSEKEEPING_INTERVAL_MILLIS: i64 = 10_000;
/// If no turn does the due housekeeping earlier, it runs on this tick, so that one wake-up serves many brokers.
pub(super) const HOUSEKEEPING_TICK_MILLIS: i64 = 1_000;

impl Core {
    pub(super) fn run_housekeeping(&mut self, actions: &mut Vec<Action>) {
        let now = self.context.time.steady;
        let mut inactive = self.clients.producers.expire(now);
        let (changed_groups, inactive_consumers) = self.clients.consumers.expire(now);
        self.clients.notifier.on_changed(changed_groups, now);
        inactive.extend(inactive_consumers);
        inactive.sort();
        inactive.dedup();
        let reason = "no heartbeat for 120 s";
        actions.extend(inactive.into_iter().map(|connection| Action::Disconnect { connection, reason }));
        self.refresh_filters();
        self.lite.housekeeping(&self.context);
        self.clients.locks.expire(now);
        self.consumer_state.throttles.remove_expired_claims(now);
        self.pop.remove_idle_poll_queues();
        self.retry_failed_starts();
        self.consumer_state.first_pulls.make_room(now);
        self.consumer_state.added_queues.repeat_failed(|topic| self.metadata.topics.get(topic).is_some());
    }
}
