//! Transfer rate of a replication connection. As in Java's `FlowMonitor`, the rate is the byte count of the last
//! complete second.

use mqcontainer_protocol::ids::Moment;

/// A byte counter with one-second windows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    window_start: Moment,
    /// The bytes transferred since `window_start`.
    current_second_bytes: u64,
    previous_second_bytes: u64,
}

impl Rate {
    /// Records transferred bytes.
    pub fn add(&mut self, now: Moment, bytes: usize) {
        self.roll_window(now);
        self.current_second_bytes += bytes as u64;
    }

    /// Returns the bytes transferred so far in the current second.
    pub(crate) fn current_second_bytes(&mut self, now: Moment) -> u64 {
        self.roll_window(now);
        self.current_second_bytes
    }

    /// Returns the bytes transferred in the last complete second.
    pub fn per_second(&mut self, now: Moment) -> u64 {
        self.roll_window(now);
        self.previous_second_bytes
    }

    /// Returns the end of the current one-second window. Unlike the other methods, it does not advance the window
    /// first, so the result may lie in the past.
    #[must_use]
    pub(crate) fn window_end(&self) -> Moment {
        self.window_start.plus(1_000)
    }

    fn roll_window(&mut self, now: Moment) {
        match now.since(self.window_start) {
            0..1_000 => {}
            1_000..2_000 => {
                *self = Rate {
                    window_start: self.window_end(),
                    current_second_bytes: 0,
                    previous_second_bytes: self.current_second_bytes,
                }
            }
            _ => *self = Rate { window_start: now, current_second_bytes: 0, previous_second_bytes: 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_last_complete_second() {
        let mut rate = Rate::default();
        let mut add_and_assert_rate = |now, bytes, expected_rate| {
            rate.add(Moment(now), bytes);
            assert_eq!(rate.per_second(Moment(now)), expected_rate, "at {now}");
        };
        // The arguments are the time in milliseconds, the bytes to add, and the expected bytes of the last complete
        // second.
        add_and_assert_rate(5_000, 10, 0);
        add_and_assert_rate(5_999, 20, 0);
        add_and_assert_rate(6_000, 5, 30);
        add_and_assert_rate(7_500, 0, 5);
        add_and_assert_rate(7_999, 0, 5);
        add_and_assert_rate(8_000, 0, 0);
        // A time before the current window resets the counter.
        add_and_assert_rate(100, 7, 0);
    }
}
