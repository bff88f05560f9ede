//! Whether the next timers may be delivered. One batch is under way at a time, and the next is chosen when the wheel can know of it: when its progress
//! is dispatched, or all of its messages have escaped.

use super::recent_recalls::RecentRecalls;
use crate::broker::engine::context::Turn;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::store::NewMessage;
use crate::store::timers::{Delivery, ExternalProgress, TimerProgress};

/// The pause after a delivery that has failed.
const RETRY_MILLIS: i64 = 1_000;
/// For so long a leader whose log is damaged leaves timers to the member that is to take over.
const SUCCESSOR_WAIT_MILLIS: i64 = 10_000;
/// So often a slave with timers asks its master how far it is.
const MASTER_QUERY_INTERVAL_MILLIS: i64 = 1_000;

/// The delivery of timers at one broker.
#[derive(Debug, Default)]
pub struct TimerDelivery {
    /// What its role has it do.
    mode: Option<Delivery>,
    /// The log below may have progress, of this broker or of the one that led before.
    awaited_dispatch: PhysicalOffset,
    paused_until: Option<Moment>,
    successor_wait_start: Option<Moment>,
    /// Of the batch that escapes: what is done with it, its messages that are to be sent, and how many are on their way.
    escaping: Option<TimerProgress>,
    unsent: Vec<NewMessage>,
    escapes_in_flight: usize,
    pending_progress: Vec<ExternalProgress>,
    /// The wheel was told of timers that its checkpoint does not show yet.
    pub is_wheel_behind: bool,
    next_master_query: Option<Moment>,
    /// The latest recalls of this duty. After a change of the duty the log may have lost them.
    pub recalls: RecentRecalls,
}

impl TimerDelivery {
    /// `duty`, when nothing stands in its way.
    pub fn ready_mode(&mut self, turn: &Turn, mode: Option<Delivery>) -> Option<Delivery> {
        let end = turn.view.log_range().1;
        if mode != self.mode {
            (self.mode, self.awaited_dispatch, self.escaping, self.unsent) = (mode, end, None, Vec::new());
            self.recalls = RecentRecalls::default();
        }
        let is_idle = self.paused_until.is_none() && self.escaping.is_none() && self.escapes_in_flight == 0;
        mode.filter(|_| is_idle && turn.view.dispatched() >= self.awaited_dispatch.min(end))
    }

    /// What could be written of a batch is in the log up to `end`.
    pub fn on_appended(&mut self, end: PhysicalOffset) {
        self.awaited_dispatch = end;
    }

    /// A batch cannot be delivered now.
    pub fn pause(&mut self, now: Moment) {
        self.paused_until = Some(now.plus(RETRY_MILLIS));
    }

    /// Whether a leader that may lack timers holds the others back: its progress would tell every member to forget them.
    pub fn waits_for_successor(&mut self, now: Moment) -> bool {
        let waits = now.since(*self.successor_wait_start.get_or_insert(now)) < SUCCESSOR_WAIT_MILLIS;
        if waits {
            self.pause(now);
        }
        waits
    }

    /// Other masters are to store a batch.
    pub fn begin_escape(&mut self, messages: Vec<NewMessage>, progress: TimerProgress) {
        (self.unsent, self.escaping) = (messages, Some(progress));
        self.finish_escape();
    }

    /// Ends a pause that is over. The messages to send now; [`TimerDelivery::on_escaped`] follows for each.
    pub fn take_unsent(&mut self, now: Moment) -> Vec<NewMessage> {
        self.paused_until.take_if(|until| *until <= now);
        if self.paused_until.is_some() {
            return Vec::new();
        }
        self.escapes_in_flight += self.unsent.len();
        std::mem::take(&mut self.unsent)
    }

    /// Another master has stored a message, or none has.
    pub fn on_escaped(&mut self, now: Moment, message: NewMessage, is_stored: bool) {
        self.escapes_in_flight -= 1;
        if !is_stored && self.escaping.is_some() {
            self.unsent.push(message);
            self.pause(now);
        }
        self.finish_escape();
    }

    fn finish_escape(&mut self) {
        if self.escapes_in_flight == 0 && self.unsent.is_empty() {
            self.pending_progress.extend(self.escaping.take().map(ExternalProgress::from));
        }
    }

    /// Whether no message is on its way, and the wheel knows of all batches that are done.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.escapes_in_flight == 0 && self.pending_progress.is_empty() && !self.is_wheel_behind
    }

    /// Another broker has delivered timers.
    pub fn report_progress(&mut self, progress: ExternalProgress) {
        self.pending_progress.push(progress);
    }

    /// What the wheel is to hear.
    pub fn take_pending_progress(&mut self) -> Option<ExternalProgress> {
        self.pending_progress.pop()
    }

    /// Whether it is time to ask the master, for a slave that `follows` one.
    pub fn poll_master_query(&mut self, turn: &Turn, is_following: bool) -> bool {
        let now = turn.time.steady;
        let should_query = is_following && turn.view.has_timers();
        let is_time = should_query && self.next_master_query.is_none_or(|at| at <= now);
        self.next_master_query = if is_time {
            Some(now.plus(MASTER_QUERY_INTERVAL_MILLIS))
        } else {
            self.next_master_query.filter(|_| should_query)
        };
        is_time
    }

    /// When there is something to do without any event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.paused_until.into_iter().chain(self.next_master_query).min()
    }
}
