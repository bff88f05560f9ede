//! Timer delivery state, which decides whether the next batch may start.
//!
//! A master appends each batch of due messages together with a *progress record*, a commit log record that says which
//! timers have been delivered. A slave acting as master forwards the messages to other masters instead, which RocketMQ
//! calls an *escape*.
//!
//! One batch is in progress at a time. The timer wheel may choose the next only once it knows that the previous one was
//! delivered. It knows this once the batch's progress record has been dispatched (added to its consume queue), or once
//! all its messages have escaped.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_store::NewMessage;
use mqcontainer_store::timers::{DeliveryMode, ExternalProgress, TimerProgress};

use super::recent_recalls::RecentRecalls;
use crate::basics::context::BrokerContext;

/// The pause after a delivery that has failed.
const RETRY_MILLIS: i64 = 1_000;
/// How long a DLedger leader with a corrupt commit log delays timers, so that a member with an intact log can take over
/// and deliver them.
const SUCCESSOR_WAIT_MILLIS: i64 = 10_000;
/// The interval at which a slave with timers queries its master's delivery progress.
const MASTER_QUERY_INTERVAL_MILLIS: i64 = 1_000;

/// The state of timer delivery on one broker.
#[derive(Debug, Default)]
pub(crate) struct TimerDelivery {
    /// How the broker delivers timers in its current role (by append or by escape), or `None` if it delivers no timers.
    mode: Option<DeliveryMode>,
    /// The commit log offset that dispatch must reach before the next batch. The log below it may contain progress
    /// records from this broker or the previous leader. Until the wheel has seen them, it would deliver the same timers
    /// again.
    awaited_dispatch_offset: PhysicalOffset,
    paused_until: Option<Moment>,
    /// When this leader began to wait for a member with an intact log to take over (`SUCCESSOR_WAIT_MILLIS`).
    successor_wait_start: Option<Moment>,
    /// The delivery progress to pass to the timer wheel once the current batch has been forwarded.
    progress_after_escape: Option<TimerProgress>,
    /// The messages of the current batch that still have to be forwarded.
    unsent_messages: Vec<NewMessage>,
    /// The number of forwarded messages that await a response.
    escapes_in_flight: usize,
    /// Deliveries that left no progress record in this commit log, and that the timer wheel has not been told about.
    pending_progress: Vec<ExternalProgress>,
    /// Whether progress has been passed from `pending_progress` to the timer wheel but is not in the wheel's checkpoint
    /// yet.
    pub(crate) has_unsaved_wheel_progress: bool,
    next_master_query: Option<Moment>,
    /// Recent recalls (cancellations) of timers. They are cleared when `mode` changes, because a role change may
    /// truncate their records from the commit log.
    pub(crate) recalls: RecentRecalls,
}

impl TimerDelivery {
    /// Switches to the delivery mode `mode`. Returns `mode` if the next batch may start now, and otherwise `None`.
    pub(crate) fn set_mode_and_check_ready(
        &mut self,
        context: &BrokerContext,
        mode: Option<DeliveryMode>,
    ) -> Option<DeliveryMode> {
        let end = context.view.log_range().1;
        if mode != self.mode {
            (self.mode, self.awaited_dispatch_offset, self.progress_after_escape, self.unsent_messages) =
                (mode, end, None, Vec::new());
            self.recalls = RecentRecalls::default();
        }
        let is_idle =
            self.paused_until.is_none() && self.progress_after_escape.is_none() && self.escapes_in_flight == 0;
        mode.filter(|_| is_idle && context.view.dispatched() >= self.awaited_dispatch_offset.min(end))
    }

    /// Records that the batch's records appended so far end at commit log offset `end`. The next batch waits until
    /// dispatch has reached that offset.
    pub(crate) fn on_appended(&mut self, end: PhysicalOffset) {
        self.awaited_dispatch_offset = end;
    }

    /// Pauses delivery briefly because a batch cannot be delivered now.
    pub(crate) fn pause(&mut self, now: Moment) {
        self.paused_until = Some(now.plus(RETRY_MILLIS));
    }

    /// Called on a leader that may have lost timers to corruption. For `SUCCESSOR_WAIT_MILLIS` from the first call, it
    /// pauses delivery and returns `true`, so that another member can take over. If this leader delivered its remaining
    /// timers, its progress record would mark the lost timers as delivered on every member.
    pub(crate) fn pause_for_successor(&mut self, now: Moment) -> bool {
        let must_wait = now.since(*self.successor_wait_start.get_or_insert(now)) < SUCCESSOR_WAIT_MILLIS;
        if must_wait {
            self.pause(now);
        }
        must_wait
    }

    /// Starts forwarding a batch to other masters.
    pub(crate) fn begin_escape(&mut self, messages: Vec<NewMessage>, progress: TimerProgress) {
        (self.unsent_messages, self.progress_after_escape) = (messages, Some(progress));
        self.finish_escape_if_complete();
    }

    /// Ends an expired pause, and returns the messages to forward now, or none while delivery is still paused. The
    /// caller must call [`TimerDelivery::on_escaped`] for each.
    pub(crate) fn take_messages_to_escape(&mut self, now: Moment) -> Vec<NewMessage> {
        self.paused_until.take_if(|until| *until <= now);
        if self.paused_until.is_some() {
            return Vec::new();
        }
        self.escapes_in_flight += self.unsent_messages.len();
        std::mem::take(&mut self.unsent_messages)
    }

    /// Records the result of forwarding a message. A message that was not stored is retried after a pause.
    pub(crate) fn on_escaped(&mut self, now: Moment, message: NewMessage, is_stored: bool) {
        self.escapes_in_flight -= 1;
        if !is_stored && self.progress_after_escape.is_some() {
            self.unsent_messages.push(message);
            self.pause(now);
        }
        self.finish_escape_if_complete();
    }

    fn finish_escape_if_complete(&mut self) {
        if self.escapes_in_flight == 0 && self.unsent_messages.is_empty() {
            self.pending_progress.extend(self.progress_after_escape.take().map(ExternalProgress::from));
        }
    }

    /// Returns whether no message is being forwarded and all queued progress is in the timer wheel's checkpoint.
    #[must_use]
    pub(crate) fn is_all_progress_saved(&self) -> bool {
        self.escapes_in_flight == 0 && self.pending_progress.is_empty() && !self.has_unsaved_wheel_progress
    }

    /// Queues another broker's delivery progress for the timer wheel.
    pub(crate) fn queue_external_progress(&mut self, progress: ExternalProgress) {
        self.pending_progress.push(progress);
    }

    /// Takes the most recently queued progress report, to pass it to the timer wheel.
    pub(crate) fn take_pending_progress(&mut self) -> Option<ExternalProgress> {
        self.pending_progress.pop()
    }

    /// Returns whether a slave should query its master's progress now, and schedules the next query. `polls_master`
    /// says whether this broker is a slave that learns the progress by such queries.
    pub(crate) fn take_due_master_query(&mut self, context: &BrokerContext, polls_master: bool) -> bool {
        let now = context.time.steady;
        let should_query = polls_master && context.view.has_timers();
        let is_query_due = should_query && self.next_master_query.is_none_or(|at| at <= now);
        self.next_master_query = if is_query_due {
            Some(now.plus(MASTER_QUERY_INTERVAL_MILLIS))
        } else {
            self.next_master_query.filter(|_| should_query)
        };
        is_query_due
    }

    /// Returns when the pause ends or the next master query is due, whichever is first.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.paused_until.into_iter().chain(self.next_master_query).min()
    }
}
