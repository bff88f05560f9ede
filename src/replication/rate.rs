//! Bytes per second, as Java's `FlowMonitor` counts them: those of the last whole second.

use crate::protocol::ids::Moment;

/// A count that starts anew each second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    window_start: Moment,
    current: u64,
    previous: u64,
}

impl Rate {
    /// So many bytes were carried.
    pub fn add(&mut self, now: Moment, bytes: usize) {
        self.roll_window(now);
        self.current += bytes as u64;
    }

    /// Bytes of the second that is running.
    pub fn current(&mut self, now: Moment) -> u64 {
        self.roll_window(now);
        self.current
    }

    /// Bytes of the last whole second.
    pub fn per_second(&mut self, now: Moment) -> u64 {
        self.roll_window(now);
        self.previous
    }

    /// When the second that is running ends.
    #[must_use]
    pub fn next_second(&self) -> Moment {
        self.window_start.plus(1_000)
    }

    fn roll_window(&mut self, now: Moment) {
        match now.since(self.window_start) {
            0..1_000 => {}
            1_000..2_000 => *self = Rate { window_start: self.next_second(), current: 0, previous: self.current },
            _ => *self = Rate { window_start: now, current: 0, previous: 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_last_complete_second() {
        let mut rate = Rate::default();
        let mut check = |now, bytes, previous| {
            rate.add(Moment(now), bytes);
            assert_eq!(rate.per_second(Moment(now)), previous, "at {now}");
        };
        check(5_000, 10, 0);
        check(5_999, 20, 0);
        check(6_000, 5, 30);
        check(7_500, 0, 5);
        check(7_999, 0, 5);
        check(8_000, 0, 0);
        check(100, 7, 0);
    }
}
