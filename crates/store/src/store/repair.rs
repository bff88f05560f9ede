//! Schedules the jobs of a repair (`repair/`), and applies their results.

use mqcontainer_protocol::body::log_copy::LogCopy;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::{Event, Store};
use crate::consume_queue::queue::OffsetSource;
use crate::dispatch::dispatcher::Arrival;
use crate::dispatch::jumps;
use crate::error::Error;
use crate::job::Work;
use crate::repair::compare::Compared;
use crate::repair::{ConfirmedJump, RepairEffects};

#[derive(Default)]
pub(super) struct RepairState {
    requested: Option<RequestedComparison>,
    /// Whether a recheck has failed. The next attempt follows the next disk usage check.
    pub(super) is_paused: bool,
    /// The repaired messages that the next call of `Store::reput` announces.
    pub(super) arrivals: Vec<Arrival>,
}

struct RequestedComparison {
    copy: LogCopy,
    truncations: u64,
}

impl Store {
    /// Repairs the log from another replica's `copy`, and reports the result with [`Event::Compared`]. The caller must
    /// have proved that the logs share this part of their history, at a time when [`crate::View::truncations`]
    /// was `truncations`. It may request one comparison at a time.
    pub fn compare(&mut self, copy: LogCopy, truncations: u64) {
        self.repair.requested = Some(RequestedComparison { copy, truncations });
    }

    /// Returns the position up to which records may be dispatched. A follower waits for the repair of records that may
    /// be anything, such as the deletion of a topic, so that they take effect in log order.
    pub(super) fn dispatch_limit(&self) -> PhysicalOffset {
        let damage = self.shared.log.damage.dispatch_limit(self.reput.dispatched()).filter(|_| self.is_following());
        self.flush.confirmed().min(damage.unwrap_or(PhysicalOffset(i64::MAX)))
    }

    /// Returns whether a promotion must wait, because it could assign the queue offsets of damaged records again.
    pub fn promotion_awaits_repair(&self) -> bool {
        let damage = &self.shared.log.damage;
        damage.unknown_queue_ends_before().is_some() || damage.dispatch_limit(self.reput.dispatched()).is_some()
    }

    pub(super) fn take_repair_work(&mut self) -> Option<Work> {
        if self.stopping {
            return None;
        }
        if !self.repair.is_paused && self.shared.log.damage.has_work() {
            return Some(Work::Recheck);
        }
        let RequestedComparison { copy, truncations } = self.repair.requested.take()?;
        Some(Work::Compare { copy, truncations, is_following: self.is_following() })
    }

    pub(super) fn on_compared(&mut self, effects: RepairEffects, result: Result<Compared, Error>) -> Event {
        self.apply_repair_effects(effects);
        Event::Compared(result.map_err(|error| error.to_string()))
    }

    pub(super) fn on_rechecked(&mut self, effects: RepairEffects, result: Result<(), Error>) {
        self.apply_repair_effects(effects);
        if let Err(error) = result {
            tracing::warn!(%error, "cannot update the list of damaged records; this will be retried");
            self.repair.is_paused = true;
        }
    }

    pub(super) fn apply_repair_effects(&mut self, mut effects: RepairEffects) {
        self.maintenance.is_job_running = false;
        if effects.has_rewritten_log {
            self.reput.discard_buffered();
        }
        for ConfirmedJump { queue, arrival } in effects.confirmed_jumps {
            let jump = queue.sequence().jump.filter(|it| !it.is_enqueued && it.position == arrival.physical_offset);
            let Some(held) = jump.filter(|_| self.is_following() && !queue.is_deleted()) else { continue };
            let change = jumps::accept(&self.shared.queues, &queue, held, OffsetSource::Replicated);
            effects.tail_growth += change.tail_growth;
            effects.queues_to_trim.extend(change.has_dropped_entries.then_some(queue));
            effects.arrivals.push(arrival);
        }
        if effects.has_resolved_findings || !effects.arrivals.is_empty() || !effects.queues_to_trim.is_empty() {
            self.maintenance.request_new_checkpoint();
        }
        self.maintenance.tail_units = self.maintenance.tail_units.saturating_add_signed(effects.tail_growth);
        self.maintenance.track_unsynced(effects.unsynced_files.into_iter().filter(|file| !file.queue.is_deleted()));
        self.maintenance.queues_to_trim.append(&mut effects.queues_to_trim);
        self.repair.arrivals.append(&mut effects.arrivals);
    }
}
