//! What the actor does by itself while there is little to do.
//!
//! ```text
//! busy    answers -> their connections' tasks, many in one write    pull -> a task that reads    another thread serves the sockets
//! quiet   answers -> written by the actor when the turn is over     pull -> read in the turn     no other thread is woken
//! ```
//!
//! A turn that wakes two tasks wakes a second thread of the runtime too, and that costs more than all they have to do. With one message a turn, its
//! answer and the pull that waits for it are two. With many, other threads are to help, and each write is to carry many answers.

use std::collections::VecDeque;
use std::time::Duration;

use super::Shell;
use crate::broker::engine::event::Event;
use crate::broker::engine::machine::Input;
use crate::broker::pull::long_poll::Pull;
use crate::broker::runtime::readers::ReadAtOnce;
use crate::protocol::command::Command;
use crate::remoting::{ReplySlot, Unsent};

/// A turn with more requests is busy.
const REQUESTS_MAX: usize = 2;
/// The same while they come from a few connections: as few writes carry all answers.
const REQUESTS_OF_FEW_MAX: usize = 32;
/// And so is one that gives so many answers more than it has requests.
const MORE_ANSWERS_MAX: usize = 3;

/// While a write of the log takes longer, other brokers miss this thread.
const SLOW_WRITE: Duration = Duration::from_millis(10);
/// For so long after one another thread is there for them during each write.
const WARY: Duration = Duration::from_secs(10);

/// What a quiet turn has brought.
#[derive(Default)]
pub(super) struct Quiet {
    is_quiet: bool,
    /// The disk was slow a moment ago, and may be so again.
    wary_until: Duration,
    answers: Vec<Unsent>,
    answers_max: usize,
    /// What has come of reads: the machine hears of it in the same turn.
    news: VecDeque<Event>,
}

impl Quiet {
    /// A turn begins.
    pub(super) fn begin(&mut self, requests: usize, is_crowded: bool) {
        self.is_quiet = requests <= if is_crowded { REQUESTS_MAX } else { REQUESTS_OF_FEW_MAX };
        self.answers_max = requests.max(1) + MORE_ANSWERS_MAX;
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// Whether the log may be written while no other thread serves the sockets.
    pub(super) fn may_write_alone(&self, now: Duration) -> bool {
        self.is_quiet && now >= self.wary_until
    }

    /// The log was written.
    pub(super) fn wrote(&mut self, began: Duration, took: Duration) {
        if took >= SLOW_WRITE {
            self.wary_until = began + took + WARY;
        }
    }

    /// The turn is over.
    pub(super) fn end(&mut self) {
        self.is_quiet = false;
        self.answers.drain(..).for_each(Unsent::send);
    }

    /// What the machine is to hear before the turn is over.
    pub(super) fn news(&mut self) -> Option<Event> {
        self.news.pop_front()
    }

    fn keep(&mut self, answer: Unsent) {
        self.answers.push(answer);
        if self.answers.len() > self.answers_max {
            // Their connections' tasks write them, at once.
            self.is_quiet = false;
            self.answers.clear();
        }
    }
}

impl Shell {
    pub(super) fn answer(&mut self, slot: ReplySlot, response: Command) {
        if !self.quiet.is_quiet {
            slot.answer(response);
        } else if let Some(answer) = slot.answer_later(response) {
            self.quiet.keep(answer);
        }
    }

    pub(super) fn pull(&mut self, pull: Box<Pull>, slot: ReplySlot) {
        if !self.quiet.is_quiet {
            return self.parts.readers.pull(pull, slot);
        }
        match self.parts.readers.pull_at_once(pull, slot) {
            ReadAtOnce::Found { slot, answer, pulled } => {
                self.quiet.news.push_back(Event::Pulled(pulled));
                self.answer(slot, answer);
            }
            ReadAtOnce::Nothing(news) => {
                if let Some(Input::Event(event)) = self.inbound(news) {
                    self.quiet.news.push_back(event);
                }
            }
            ReadAtOnce::Later => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_is_not_written_alone_for_a_while() {
        let (millis, mut quiet) = (Duration::from_millis, Quiet::default());
        let mut check = |requests: usize, wrote: (u64, u64), expected: [bool; 2]| {
            quiet.begin(requests, true);
            quiet.wrote(millis(wrote.0), millis(wrote.1));
            assert_eq!(
                [11_000, 12_000].map(|now| quiet.may_write_alone(millis(now))),
                expected,
                "{requests} {wrote:?}"
            );
        };
        check(1, (1_000, 9), [true, true]);
        check(3, (1_000, 9), [false, false]);
        check(1, (1_000, 20), [false, true]);
        check(2, (5_000, 1), [false, true]);
    }
}
