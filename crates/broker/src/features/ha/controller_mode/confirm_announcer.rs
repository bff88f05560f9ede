//! Decides when a master tells its slaves the confirm offset.
//!
//! A slave needs that offset only to dispatch its log: responses to producers and elections do not depend on it. An
//! announcement of its own costs each slave a TCP segment and a turn, so it normally waits for the next data.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

/// The minimum time between two announcements. One per message would double a busy slave's work.
const INTERVAL_MILLIS_MIN: i64 = 10;

/// An announcement waits this long for data, and then until the next tick of this period.
const DATA_WAIT_MILLIS: i64 = 100;

#[derive(Debug, Default)]
pub(super) struct ConfirmAnnouncer {
    announced: PhysicalOffset,
    not_before: Moment,
    /// When a higher offset is announced even without data, or `None` if there is none.
    due_at: Option<Moment>,
    /// The end of the log at the last update.
    written: PhysicalOffset,
}

impl ConfirmAnnouncer {
    /// Announces `confirmed` if that is due. With `is_urgent`, it does not wait for `written` to advance.
    pub fn update(&mut self, now: Moment, confirmed: PhysicalOffset, written: PhysicalOffset, is_urgent: bool) {
        let has_new_data = std::mem::replace(&mut self.written, written) < written;
        let due_at = match self.due_at {
            _ if is_urgent => self.not_before,
            Some(due_at) => due_at,
            None => now.plus(DATA_WAIT_MILLIS).next_tick(DATA_WAIT_MILLIS),
        };
        if confirmed > self.announced && (now >= due_at || has_new_data && now >= self.not_before) {
            self.announced = confirmed;
            self.not_before = now.plus(INTERVAL_MILLIS_MIN);
        }
        self.due_at = (confirmed > self.announced).then_some(due_at);
    }

    /// Returns the confirm offset that the replication links send.
    pub fn announced(&self) -> PhysicalOffset {
        self.announced
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.due_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the announced offset and the deadline after an update.
    fn update(
        announcer: &mut ConfirmAnnouncer,
        now: i64,
        confirmed: i64,
        written: i64,
        is_urgent: bool,
    ) -> (i64, Option<i64>) {
        announcer.update(Moment(now), PhysicalOffset(confirmed), PhysicalOffset(written), is_urgent);
        (announcer.announced().0, announcer.next_deadline().map(|at| at.0))
    }

    #[test]
    fn the_offset_travels_with_the_next_data_or_else_after_a_bounded_wait() {
        let announcer = &mut ConfirmAnnouncer::default();
        assert_eq!(update(announcer, 0, 0, 10, false), (0, None));
        assert_eq!(update(announcer, 1, 10, 10, false), (0, Some(200)));
        assert_eq!(update(announcer, 40, 10, 20, false), (10, None));
        assert_eq!(update(announcer, 41, 20, 30, false), (10, Some(200)), "too soon after the last announcement");
        assert_eq!(update(announcer, 199, 30, 30, false), (10, Some(200)));
        assert_eq!(update(announcer, 200, 30, 30, false), (30, None));
    }

    #[test]
    fn an_urgent_offset_waits_only_for_the_minimum_interval() {
        let announcer = &mut ConfirmAnnouncer::default();
        assert_eq!(update(announcer, 0, 0, 20, true), (0, None));
        assert_eq!(update(announcer, 1, 10, 20, true), (10, None));
        assert_eq!(update(announcer, 2, 20, 20, true), (10, Some(11)));
        assert_eq!(update(announcer, 11, 20, 20, true), (20, None));
    }
}
