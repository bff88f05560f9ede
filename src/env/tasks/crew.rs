//! Whether one thread runs the tasks, or all. Pure.
//!
//! ```text
//! all ── the process has needed well under one processor for a while ──> one
//! all <── that one is hardly ever idle, or a disk is slow ────────────── one
//! ```
//!
//! The runtime wakes a second thread whenever two tasks are ready. While one thread has time to spare that gains nothing, and the wake-ups, the cold
//! caches and the smaller batches cost a quarter more CPU.

use std::time::Duration;

/// Time between two looks,
pub(super) const LOOK: Duration = Duration::from_millis(100);
/// and while the one thread has more to do than [`LIGHT`].
const CLOSE_LOOK: Duration = Duration::from_millis(25);

/// Parts of the time for which it is busy: little, and too much.
const LIGHT: f64 = 0.3;
const FULL: f64 = 0.9;
/// Processors below which one thread can do the work of all,
const CALM: f64 = 0.75;
/// if so many looks in a row have seen that.
const CALM_LOOKS: u32 = 2;

/// What was seen since the last look.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// Processors that the process has used.
    pub(super) processors: f64,
    /// Threads that ran no task, on average; looking at the sockets counts as that.
    pub(super) idle_threads: f64,
    pub(super) is_disk_slow: bool,
}

/// The threads that run tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crew {
    All { calm_looks: u32 },
    One { is_busy: bool },
}

impl Crew {
    pub(super) const ALL: Crew = Crew::All { calm_looks: 0 };

    pub(super) fn after(self, load: Load) -> Crew {
        let busy = 1.0 - load.idle_threads;
        match self {
            _ if load.is_disk_slow || busy > FULL => Crew::ALL,
            Crew::One { .. } if busy > CALM && load.processors > FULL => Crew::ALL,
            Crew::One { .. } => Crew::One { is_busy: busy > LIGHT },
            Crew::All { .. } if load.processors > CALM => Crew::ALL,
            Crew::All { calm_looks } if calm_looks + 1 < CALM_LOOKS => Crew::All { calm_looks: calm_looks + 1 },
            Crew::All { .. } => Crew::One { is_busy: true },
        }
    }

    pub(super) fn next_look(self) -> Duration {
        if self == (Crew::One { is_busy: true }) { CLOSE_LOOK } else { LOOK }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_rest_after_a_calm_and_are_back_at_once() {
        let (busy, light) = (Crew::One { is_busy: true }, Crew::One { is_busy: false });
        let steps = [
            ((0.5, 1.4, false), Crew::All { calm_looks: 1 }),
            ((1.2, 0.7, false), Crew::ALL),
            ((0.5, 1.4, false), Crew::All { calm_looks: 1 }),
            ((0.5, 1.4, false), busy),
            ((0.1, 0.9, false), light),
            // The I/O pool's work is not the thread's.
            ((1.5, 0.4, false), busy),
            // It stands still.
            ((0.0, 0.0, false), Crew::ALL),
            ((0.1, 1.9, false), Crew::All { calm_looks: 1 }),
            ((0.1, 1.9, false), busy),
            ((0.1, 0.8, true), Crew::ALL),
            ((0.1, 1.8, true), Crew::ALL),
            ((0.1, 1.9, false), Crew::All { calm_looks: 1 }),
            ((0.1, 1.9, false), busy),
            // The rest of its time goes to the sockets.
            ((1.0, 0.2, false), Crew::ALL),
        ];
        let mut crew = Crew::ALL;
        for (step, ((processors, idle_threads, is_disk_slow), expected)) in steps.into_iter().enumerate() {
            crew = crew.after(Load { processors, idle_threads, is_disk_slow });
            assert_eq!(crew, expected, "step {step}");
        }
    }
}
